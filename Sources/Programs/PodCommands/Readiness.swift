// Waits until pods and workloads are ready, and says why they are not: for `apply --wait` and `rollout status`.
import API
import Client
import CommandKit
import EventLoop
import Model
import Protocol
import Wire

/// Whether a pod or a workload is ready, and the reason if it is not.
enum Readiness: Hashable {
    case ready
    case waits(String)
    /// It will never be ready, or its rollout has failed.
    case failed(String)

    init(of document: JSONValue) {
        guard document["kind"] == "Pod" else {
            let row = WorkloadRow(document: document)
            if let rollout = row.rollout, rollout.hasFailed {
                self = .failed(rollout.trouble)
            } else {
                self = row.isRolledOut ? .ready : .waits(row.progress)
            }
            return
        }
        let row = PodRow(document: document)
        let isReady = row.status.list("conditions").contains { $0["type"] == "Ready" && $0["status"] == "True" }
        switch row.status.string("phase") {
        case _ where isReady, "Succeeded": self = .ready
        case "Failed": self = .failed(row.reason.isEmpty ? row.state : row.reason)
        default: self = .waits(row.reason.isEmpty ? row.state : row.reason)
        }
    }
}

/// An object whose readiness the cluster knows.
struct AwaitedObject: Hashable, Sendable {
    /// All objects must become ready, so it is enough to watch one that is not. The others are read at least this often,
    /// for their failures and their progress.
    private static let readInterval: TimeSpan = .milliseconds(500)
    /// The least time between two lines about the progress of a workload, whose pods change many times a second.
    private static let lineInterval: TimeSpan = .seconds(5)

    var kind: String
    var name: String

    /// Nil for a kind that has no readiness, such as a Job, which runs to completion instead.
    init?(kind: String, name: String) {
        guard kind == "Pod" || KindName.rollable.contains(kind) else { return nil }
        self.kind = kind
        self.name = name
    }

    var text: String { "\(kind.lowercased())/\(name)" }

    private func hint(_ document: JSONValue) -> String {
        let row = WorkloadRow(document: document)
        guard kind != "Pod", row.rollout?.isComplete != true else {
            return "see: coterie describe \(kind.lowercased()) \(name)"
        }
        guard let rollout = row.rollout, let advice = rollout.advice else {
            return "if the new pods never become ready: correct their ConfigMap or Secret if that has changed, "
                + "and otherwise: coterie rollout undo \(text)"
        }
        return rollout.isStalled || rollout.hasFailed ? advice : "if the new pods do not work, " + advice
    }

    /// The workloads in which the ConfigMaps and Secrets of an apply have started a rollout that is not complete.
    static func users(of response: ApplyResponse, _ client: ClusterClient) async throws -> [AwaitedObject] {
        var users: [AwaitedObject] = []
        for item in response.items {
            guard let kind = ConfigReference.Kind(rawValue: item.object.kind) else { continue }
            let object = ConfigReference(kind, item.object.name)
            let document: JSONValue
            do { document = try await client.query(.config(object)) } catch {
                guard error.code == .notAllowed else { throw error }
                writeError("coterie: the workloads that use \(object) are not waited for: \(error.message)")
                continue
            }
            for user in document["status"]?.list("usedBy") ?? [] {
                let words: [String] = (user.stringValue ?? "").split(separator: "/", maxSplits: 1).map(String.init)
                guard words.count == 2, words[0] != "Pod", let awaited = AwaitedObject(kind: words[0], name: words[1]),
                    !users.contains(awaited)
                else { continue }
                let row = WorkloadRow(
                    document: try await client.query(.workload(kind: awaited.kind, name: awaited.name)))
                if row.rollout?.follows(object.description) == true { users.append(awaited) }
            }
        }
        return users
    }

    /// Waits until all objects are ready; without --timeout for as long as it takes. `onReady` receives each one's document.
    static func untilReady(
        _ objects: [AwaitedObject], _ client: ClusterClient, _ loop: EventLoop,
        onReady: (AwaitedObject, JSONValue) -> Void
    ) async throws {
        let deadline = Invocation.options.timeoutGiven ? loop.now + Invocation.options.timeout : .distantFuture
        var open = objects
        var reasons: [String: String] = [:]
        var lines: [AwaitedObject: (reason: String, at: MonotonicTime)] = [:]
        var changes: [AwaitedObject: (number: Int64, isStalled: Bool)] = [:]
        var watch: ObjectWatch?
        defer { watch?.cancel() }
        while true {
            var left: [AwaitedObject] = []
            var hints: [String] = []
            for object in open {
                let query: Query = .objects(kind: object.kind, name: object.name)
                let document = try await client.query(query)
                let rollout: RolloutRow? = WorkloadRow(document: document).rollout
                if let rollout { object.tell(rollout, after: &changes[object]) }
                switch Readiness(of: document) {
                case .ready: onReady(object, document)
                case .failed(let why):
                    throw CoterieError(.failed, "\(object.text) has failed: \(why)", hint: object.hint(document))
                case .waits(let why):
                    if left.isEmpty, watch?.query != query || watch?.hasEnded == true {
                        watch?.cancel()
                        watch = ObjectWatch(query, since: document, client)
                    }
                    left.append(object)
                    hints.append(object.hint(document))
                    let pause: TimeSpan = object.kind == "Pod" ? .zero : lineInterval
                    if lines[object].map({ $0.reason != why && loop.now - $0.at >= pause }) ?? true {
                        writeError("coterie: \(object.text): \(why)")
                        lines[object] = (why, loop.now)
                    }
                    reasons[object.text] = why
                }
            }
            open = left
            guard !open.isEmpty else { return }
            guard loop.now < deadline else {
                let all = open.map { "\($0.text): \(reasons[$0.text] ?? "")" }.joined(separator: "; ")
                throw CoterieError(
                    .deadline, "not ready in time: \(all)",
                    hint: hints[open.firstIndex { changes[$0]?.isStalled == true } ?? 0])
            }
            await watch?.nextChange(within: min(readInterval, deadline - loop.now), on: loop)
        }
    }

    /// Says once which change is followed, that it has stalled, and that another has taken its place.
    private func tell(_ rollout: RolloutRow, after last: inout (number: Int64, isStalled: Bool)?) {
        let number: Int64 = rollout.document.int("number")
        if let last, last.number != number {
            writeError("coterie: \(text) was \(rollout.document.cell("summary")); following that change now")
        } else if last == nil, rollout.document["verdict"] == "progressing", rollout.document["cause"] != "create" {
            writeError("coterie: \(text): change \(number), \(rollout.document.cell("summary"))")
        }
        if rollout.isStalled, last?.isStalled != true || last?.number != number {
            writeError("coterie: \(text) is stalled in \(rollout.trouble)")
            if let advice = rollout.advice { writeError("coterie: if that lasts, \(advice)") }
        }
        last = (number, rollout.isStalled)
    }
}
