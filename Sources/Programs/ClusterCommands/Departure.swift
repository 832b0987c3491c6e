// Empties a node for `leave`, `remove` and `drain --finish`. The nodes move the data themselves. This class only sets
// flags ("marks") on the node in the cluster's state, and polls until the node is empty. The mark `finishing` stops new
// queue jobs for the node's pods, and the mark `emptying` makes other nodes take over its data.
import Client
import CommandKit
import EventLoop
import Model
import Scheduling
import Wire

final class Departure {
    /// The command fails if the node reports why its data cannot move, and no data has moved for this long.
    private static let timeout: TimeSpan = .seconds(10)
    /// How long the command waits without progress for further replicas, after all data has at least one copy on
    /// another node.
    private static let copyTimeout: TimeSpan = .seconds(30)
    /// How long the departing node may take to learn of the mark `emptying`, after the mark is committed.
    private static let markTimeout: TimeSpan = .seconds(10)
    private static let pollInterval: TimeSpan = .milliseconds(200)
    private static let reportInterval: TimeSpan = .seconds(10)

    private let client: ClusterClient
    private let loop: EventLoop
    let id: NodeID
    private let before: JSONValue
    private let line: ProgressLine = ProgressLine()
    private var nextReport: MonotonicTime
    private var markDeadline: MonotonicTime
    /// Whether an answer of the departing node has shown the `emptying` mark that this command has set.
    private var hasSeenMark: Bool = false
    /// Whether the node was already down when this command began, although gossip noticed that only later.
    private var wasDownAllAlong: Bool = false

    var name: String { before.string("name") }

    init(of node: String, _ client: ClusterClient, _ loop: EventLoop) async throws(CoterieError) {
        before = try await client.admin(["verb": "handover", "node": .string(node)])
        guard let id = NodeID(text: before.string("id")) else {
            throw CoterieError(.failed, "the answer names no node")
        }
        (self.client, self.loop, self.id, nextReport) = (client, loop, id, loop.now + .seconds(1))
        markDeadline = loop.now
    }

    /// Moves the data of a running node unless `force` is set, and then calls `order`, which sends the admin request
    /// that removes the node.
    func remove(force: Bool, by order: () async throws(CoterieError) -> Void) async throws(CoterieError) {
        guard before["running"] == true, before["joined"] == true, !force else {
            try await order()
            return warnOfLoss()
        }
        try await markEmptying()
        do throws(CoterieError) {
            do throws(CoterieError) { try await moveData(remedy: "or give the data up with --force") } catch {
                guard wasDownAllAlong else { throw error }
            }
            try await order()
            if wasDownAllAlong { warnOfLoss() }
        } catch {
            let undo: SchedulingCommand =
                before["cordoned"] == true ? .mark(id, .emptying, before["emptying"] == true) : .cordon(id, false)
            if error.code != .outcomeUnknown { _ = try? await client.schedule(undo) }
            throw error
        }
    }

    /// Lets running work end, moves pods and data, and returns when the node is empty.
    func finish() async throws(CoterieError) {
        defer { line.clear() }
        try await client.schedule(.mark(id, .finishing, true))
        try await markEmptying()
        // Wait until the answer has `logBytes`. Only the departing node adds that field, and only after it has applied
        // both marks.
        _ = try await state(until: { $0["logBytes"] != nil }, saying: { _ in "waiting for \(self.name) to answer" })
        func movable(_ key: String, _ state: JSONValue) -> [String] {
            state.list(key).filter { !state.list("tied").contains($0) }.compactMap(\.stringValue)
        }
        _ = try await state(until: { $0.list("working").isEmpty }) { state in
            let tied: [String] = state.list("working").filter(state.list("tied").contains).compactMap(\.stringValue)
            let working: [String] = state.list("working").compactMap(\.stringValue).map { pod in
                let jobs: [String] = (state["queueJobs"]?.list(pod) ?? []).map { "job \($0.text())" }
                return pod + (jobs.isEmpty ? "" : " (\(Departure.listed(jobs)))")
            }
            return "waiting for work on \(self.name) to end: \(Departure.listed(working))"
                + (tied.isEmpty ? "" : " (no other node can take \(Departure.listed(tied)))")
                + "; to cut it, run `coterie drain \(self.name)`"
        }
        try await client.schedule(.drain(id))
        let last: JSONValue = try await state(until: { movable("pods", $0).isEmpty }) {
            "moving pods off \(self.name): \(Departure.listed(movable("pods", $0)))"
        }
        try await moveData(remedy: "and run this again")
        let tied: [String] = Set((before.list("tied") + last.list("tied")).compactMap(\.stringValue))
            .filter { !$0.hasPrefix("gather-") }.sorted()
        guard tied.isEmpty else {
            throw CoterieError(
                .conflict, "\(name) is drained, but no other node can take these pods: \(Departure.listed(tied))",
                hint: "they wait for coterie uncordon; see why with: coterie describe pod \(tied[0])")
        }
    }

    private func markEmptying() async throws(CoterieError) {
        try await client.schedule(.mark(id, .emptying, true))
        markDeadline = loop.now + Departure.markTimeout
    }

    // MARK: - Waiting

    private func state(until isDone: (JSONValue) throws(CoterieError) -> Bool, saying text: (JSONValue) -> String)
        async throws(CoterieError) -> JSONValue
    {
        while true {
            let state: JSONValue = try await client.admin(["verb": "handover", "node": .string(id.description)])
            guard state["running"] == true else {
                wasDownAllAlong = !hasSeenMark
                throw CoterieError(
                    .unavailable, "\(name) is down, so nothing can be moved off it",
                    hint: "start its agent, or remove it now that it is down")
            }
            // Only uncordoning removes the mark `emptying`. But the first answers may lack the mark too, because the
            // node needs a moment to learn of it.
            guard state["emptying"] == true || !hasSeenMark && loop.now < markDeadline else {
                throw CoterieError(.conflict, "\(name) was uncordoned meanwhile")
            }
            hasSeenMark = state["emptying"] == true && (hasSeenMark || state["logBytes"] != nil)
            if try isDone(state) { return state }
            if loop.now >= nextReport {
                if line.isShown { line.show(text(state)) } else { writeError("coterie: \(text(state))") }
                if !line.isShown { nextReport = loop.now + Departure.reportInterval }
            }
            await loop.sleep(Departure.pollInterval)
        }
    }

    private func moveData(remedy: String) async throws(CoterieError) {
        defer { line.clear() }
        var least: (amount: Int64, at: MonotonicTime) = (.max, loop.now)
        var wasEmpty: Bool = false
        func isDone(_ state: JSONValue) throws(CoterieError) -> Bool {
            let isKnown: Bool = state["logBytes"] != nil
            let amount: Int64 = state.int("jobBytes") + state.int("logBytes") + Int64(state.list("images").count)
            if isKnown, amount < least.amount { least = (amount, loop.now) }
            let isSafe: Bool = isKnown && Departure.soleData(in: state).isEmpty
            let stall: TimeSpan = loop.now - least.at
            // Require two answers in a row that show all data copied elsewhere, because a write that began before the
            // node was marked may still be committed.
            defer { wasEmpty = isSafe }
            if isSafe { return wasEmpty && (amount == 0 || stall >= Departure.copyTimeout) }
            let noHome: Bool = isKnown && state.int("homes") == 0
            guard let why = noHome ? "no other full member is running without a drain" : state["obstacle"]?.stringValue,
                stall >= (noHome ? .seconds(2) : Departure.timeout)
            else { return false }
            throw CoterieError(
                .conflict, "\(isKnown ? Departure.soleData(in: state) : "data") cannot be moved off \(name): \(why)",
                hint: "add or start a node that has room, \(remedy)")
        }
        _ = try await state(until: isDone) { state in
            let parts: [String] =
                (state.int("jobBytes") > 0 ? ["\(Departure.size(state.int("jobBytes"))) of job data"] : [])
                + (state.int("logBytes") > 0 ? ["\(Departure.size(state.int("logBytes"))) of logs"] : [])
                + (state.list("images").isEmpty ? [] : ["\(state.list("images").count) of its images"])
            return "moving data off \(self.name)" + (parts.isEmpty ? "" : ": \(parts.joined(separator: ", ")) to go")
        }
    }

    // MARK: - Messages

    private func warnOfLoss() {
        guard before["joined"] == true else { return }
        let jobs: [String] = before.list("soleJobs").compactMap(\.stringValue)
        if !jobs.isEmpty {
            writeWarning(
                "no running member has a copy of data of these scatter jobs: \(Departure.listed(jobs)) "
                    + "(it stays on the disk of \(name); to get it back, run coterie reset there and join again)")
        }
        writeError("coterie: stored logs and imported images that only \(name) had are not moved")
    }

    /// Describes the data that only this node has; empty if all of it has a copy on another node.
    private static func soleData(in state: JSONValue) -> String {
        let (jobs, images): ([String], [String]) = (
            state.list("soleJobs").compactMap(\.stringValue), state.list("images").compactMap(\.stringValue)
        )
        let parts: [String] =
            (jobs.isEmpty ? [] : ["data of scatter jobs (\(listed(jobs)))"])
            + (state.int("logBytes") > 0 ? ["stored logs"] : [])
            + (images.isEmpty ? [] : ["images (\(listed(images)))"])
        return parts.joined(separator: " and ")
    }

    private static func listed(_ names: [String]) -> String {
        names.prefix(5).joined(separator: ", ") + (names.count > 5 ? " and \(names.count - 5) more" : "")
    }

    private static func size(_ bytes: Int64) -> String {
        bytes < 1 << 20 ? "\((bytes + 1_023) >> 10) KiB" : "\(bytes >> 20) MiB"
    }
}
