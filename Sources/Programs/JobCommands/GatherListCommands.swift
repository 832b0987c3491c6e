// `coterie gather list` and `coterie gather delete`, which select jobs by the same filters.
import API
import ArgumentParser
import Client
import CommandKit
import EventLoop
import Model
import Protocol
import ScatterJobs
import Wire

struct JobFilterFlags: ParsableArguments {
    @Option(help: "Only jobs that are running, succeeded, partial, failed or cancelled; may be repeated.")
    var state: [String] = []
    @Option(
        help: ArgumentHelp("Only jobs that ended at least this long ago.", valueName: "duration"),
        transform: parseDuration)
    var olderThan: TimeSpan?

    var isEmpty: Bool { state.isEmpty && olderThan == nil }

    func filter() throws(CoterieError) -> JobFilter {
        var filter = try JobFilter(parameters: state.isEmpty ? [:] : ["state": state.joined(separator: ",")])
        filter.olderThan = olderThan
        return filter
    }
}

package struct GatherList: ParsableCommand {
    private static let terminalLimit: Int = 50

    package static let configuration: CommandConfiguration = CommandConfiguration(
        commandName: "list", abstract: "List jobs.",
        discussion: "coterie gather list --json\ncoterie gather list --state failed --limit 10")

    @OptionGroup var selection: JobFilterFlags
    @Option(
        help: ArgumentHelp(
            "Only so many of the newest ended jobs (default: 50 on a terminal, else all).", valueName: "number"),
        transform: parseNumber(in: 0...1_000_000))
    var limit: Int?
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        var filter: JobFilter = try selection.filter()
        filter.limit = limit ?? (isTerminal(1) && !Invocation.options.json ? GatherList.terminalLimit : nil)
        try Invocation.withClient { [filter, limit] client in
            let answer: JSONValue = try await client.query(Query(gathers: filter))
            Invocation.show(answer) { GatherText.table($0.list("gathers")) }
            guard limit == nil, case let total = Int(answer.int("total")), total > answer.list("gathers").count else {
                return
            }
            writeError("coterie: these are \(answer.list("gathers").count) of \(total) jobs (all: --limit \(total))")
        }
    }
}

package struct GatherDelete: ParsableCommand {
    /// Jobs are selected again after so many, because they may have been retried or replaced meanwhile.
    private static let batchSize: Int = 100

    package static let configuration: CommandConfiguration = CommandConfiguration(
        commandName: "delete", abstract: "Remove jobs that have ended, with their input and results.",
        discussion:
            "A filter takes only your own jobs.\n\ncoterie gather delete 4f2a91c07e\ncoterie gather delete --older-than 3d"
    )
    @Argument(help: "The ids of the jobs.") var ids: [String] = []
    @OptionGroup var selection: JobFilterFlags
    @Flag(help: "With a filter: also jobs with results that you have not read in full.") var unread: Bool = false
    @Flag(help: "With a filter: also jobs that were submitted with --keep.") var kept: Bool = false
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    private struct Deleted {
        var ids: [String] = []
        var keepers: JSONMembers = []
        /// The jobs that match a filter, but have unread results or `--keep`.
        var spared: [String] = []

        mutating func add(_ id: String, keptFor others: [String]) {
            ids.append(id)
            keepers.texts(id, others)
            if !Invocation.options.json { writeOut("\(id) is deleted\(keepersNote(others))\n") }
        }
    }

    /// Nil if ids name the jobs.
    private func filter() throws(CoterieError) -> JobFilter? {
        guard ids.isEmpty else {
            if selection.isEmpty, !unread, !kept { return nil }
            throw CoterieError(.badInput, "give either ids or a filter")
        }
        guard !selection.isEmpty else {
            throw CoterieError(.badInput, "name the jobs to delete", hint: "give their ids, --older-than or --state")
        }
        var filter: JobFilter = try selection.filter()
        guard !filter.states.contains(.running) else {
            throw CoterieError(.badInput, "running jobs cannot be deleted", hint: "cancel them first")
        }
        (filter.sparesUnread, filter.sparesKept) = (!unread, !kept)
        return filter
    }

    package func run() throws {
        let filter: JobFilter? = try filter()
        try Invocation.withClientAndLoop { [ids] client, loop in
            var deleted = Deleted()
            for id in ids { deleted.add(id, keptFor: try await ClusterAPI(client, loop).forget(id)) }
            if let filter { deleted = try await GatherDelete.delete(filter, client, loop) }
            guard Invocation.options.json else { return }
            var members: JSONMembers = .pairs(["deleted": .strings(deleted.ids)])
            members.object("keptFor", deleted.keepers)
            members.texts("spared", deleted.spared)
            Invocation.print(.object(members))
        }
    }

    private static func delete(_ filter: JobFilter, _ client: ClusterClient, _ loop: EventLoop) async throws -> Deleted
    {
        func select(_ filter: JobFilter) async throws(CoterieError) -> [String] {
            try await client.query(.ownGathers(filter)).list("ids").compactMap(\.stringValue)
        }
        var wider: JobFilter = filter
        (wider.sparesUnread, wider.sparesKept) = (false, false)
        let all: [String] = try await select(wider)
        // Jobs that come to match later stay, so that the command ends beside a script that keeps submitting.
        var open: Set<String> = Set(all)
        var deleted = Deleted()
        while case let batch = try await select(filter).filter(open.contains).prefix(batchSize), !batch.isEmpty {
            open.subtract(batch)
            let calls: [LoopFuture<[String]>] = batch.map { id in
                LoopFuture(on: loop) { () throws(CoterieError) in try await ClusterAPI(client, loop).forget(id) }
            }
            var failure: CoterieError?
            for (id, call) in zip(batch, calls) {
                do throws(CoterieError) { deleted.add(id, keptFor: try await call.value()) } catch {
                    if error.code != .notFound { failure = error }
                }
            }
            if let failure { throw failure }
        }
        deleted.spared = try await select(wider).filter(open.contains)
        guard !Invocation.options.json else { return deleted }
        if all.isEmpty { writeError("coterie: none of your own jobs matches") }
        if case let spared = deleted.spared.count, spared > 0 {
            writeError(
                "coterie: left \(spared) with unread results or with --keep (--unread and --kept delete those too)")
        }
        return deleted
    }
}
