// `coterie gather …`: shows and controls the scatter-gather jobs that the cluster knows.
import API
import ArgumentParser
import Client
import ScatterGather
import EventLoop
import Model
import Protocol
import ScatterClient
import Scheduling
import Wire

struct GatherGroup: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "gather", abstract: "Scatter-gather jobs.",
        discussion: "coterie gather list\ncoterie gather wait 4f2a91c07e",
        subcommands: [
            GatherList.self, GatherShow.self, GatherWatch.self, GatherWait.self, GatherCancel.self, GatherRetry.self,
            GatherAttach.self, GatherResult.self, GatherShards.self, GatherLogs.self, GatherDelete.self,
        ])
}

enum GatherText {
    static func table(_ gathers: [JSONValue]) -> String {
        var table = Table("ID", "STATE", "SHARDS", "FAILED", "RETRIED", "TIME", "LEAF")
        for gather in gathers {
            let shards = gather["shards"] ?? .null
            table.add(
                gather.cell("id"), gather.cell("state"), "\(shards.int("successful"))/\(shards.int("total"))",
                "\(shards.int("failed") + shards.int("timedOut"))", gather.cell("retried"),
                age(milliseconds: gather.int("milliseconds")),
                String(gather.cell("leaf").prefix(48)))
        }
        return table.text()
    }

    static func line(_ gather: JSONValue) -> String {
        let shards = gather["shards"] ?? .null
        return
            "\(gather.cell("id"))  \(gather.cell("state"))  \(shards.int("successful")) of \(shards.int("total")) shards, "
            + "\(shards.int("running")) running, \(shards.int("failed") + shards.int("timedOut")) failed"
            + (gather["waiting"] == nil ? "" : "; waits: \(gather.cell("waiting"))") + "\n"
    }

    /// Prints to standard error why a job did not succeed.
    static func explain(_ gather: JSONValue, _ api: ClusterAPI) async {
        let (id, failures) = (gather.string("id"), GatherProgress(document: gather).failures)
        guard !Invocation.options.json, !failures.isEmpty else { return }
        var details: [Int: GatherReport.Details] = [:]
        // The caller may not be allowed to read results.
        if let handle = try? await api.job(id) {
            handle.dataTimeout = .seconds(2)
            details = await GatherReport.details(of: handle)
            handle.close()
        }
        for text in GatherReport.failures(failures, id: id, details: details) { writeError("coterie: \(text)") }
    }

    static func isOver(_ gather: JSONValue) -> Bool {
        GatherState(rawValue: gather.string("state"))?.isTerminal ?? false
    }
}

struct GatherList: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "list", abstract: "List jobs.", discussion: "coterie gather list --json")

    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        try Invocation.withClient { client in
            Invocation.show(try await client.query(.gathers)) { GatherText.table($0.list("gathers")) }
        }
    }
}

struct GatherShow: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "show", abstract: "Show a job.", discussion: "coterie gather show 4f2a91c07e --json")
    @Argument(help: "The job's id.") var id: String
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        let id = id
        try Invocation.withClientAndLoop { client, loop in
            var gather = try await client.query(.gather(id))
            if GatherText.isOver(gather), let loss = await GatherShow.loss(of: id, ClusterAPI(client, loop)) {
                gather = gather.adding("dataLost", .string("\(loss)"))
            }
            if GatherText.isOver(gather) { gather = await UsageText.adding(to: gather, client) }
            Invocation.show(gather, human: UsageText.text(ofGather:))
        }
    }

    /// The record cannot know of a loss, so the nodes are asked. Nil also if the caller may not read the job's data.
    private static func loss(of id: String, _ api: ClusterAPI) async -> CoterieError? {
        guard let handle = try? await api.job(id) else { return nil }
        defer { handle.close() }
        try? await handle.checkOutputIsStored()
        if handle.loss == nil, handle.job.state != .succeeded { try? await handle.checkRetry() }
        return handle.loss
    }
}

/// Follows a job until it is over, and returns its final document.
private func follow(_ id: String, _ client: ClusterClient, _ loop: EventLoop, onChange: @escaping (JSONValue) -> Void)
    async throws -> JSONValue
{
    let path: Query = .gather(id)
    var last = try await client.query(path)
    onChange(last)
    while !GatherText.isOver(last) {
        let end: CoterieError? = await withCheckedContinuation {
            (continuation: CheckedContinuation<CoterieError?, Never>) in
            var waiting: CheckedContinuation<CoterieError?, Never>? = continuation
            var handle: WatchHandle?
            handle = client.startWatch(
                path,
                onItem: { item in
                    if item != last { onChange(item) }
                    last = item
                    guard GatherText.isOver(item) else { return }
                    handle?.cancel()
                    waiting?.resume(returning: nil)
                    waiting = nil
                },
                onEnd: { error in
                    waiting?.resume(returning: error)
                    waiting = nil
                })
        }
        if let end, end.code != .unavailable { throw end }
        if !GatherText.isOver(last) {
            await loop.sleep(.milliseconds(100))
            last = try await client.query(path)
        }
    }
    return last
}

/// The names of the job's pods that are running.
func existingPods(of gather: JSONValue, _ client: ClusterClient) async throws -> [String] {
    let wanted = Set(gather.list("pods").compactMap(\.stringValue))
    return try await client.query(.pods).list("items").map(PodRow.init(document:)).filter { pod in
        wanted.contains(pod.name) && pod.status.string("phase") == "Running"
    }.map(\.name)
}

struct GatherWatch: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "watch", abstract: "Show each change of a job until it is over.",
        discussion: "coterie gather watch 4f2a91c07e")
    @Argument(help: "The job's id.") var id: String
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        let id = id
        try Invocation.withClientAndLoop { client, loop in
            _ = try await follow(id, client, loop) { Invocation.showItem($0, human: GatherText.line) }
        }
    }
}

struct GatherWait: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "wait", abstract: "Wait until a job is over, however it ends.",
        discussion:
            "Exit 0 if enough shards succeeded, 7 if not, 1 if it failed otherwise or was cancelled.\n\ncoterie gather wait 4f2a91c07e"
    )
    @Argument(help: "The job's id.") var id: String
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        let id = id
        try Invocation.withClientAndLoop { client, loop in
            var said = JSONValue.null
            let end = try await follow(id, client, loop) { gather in
                guard let waiting = gather["waiting"], waiting != said, !Invocation.options.json else { return }
                said = waiting
                let obstacles = [WaitReason](inGather: gather)
                writeError("coterie: \(GatherReport.waiting(obstacles, id: id))")
            }
            Invocation.show(end, human: GatherText.line)
            if !Invocation.options.json { end.list("sourceWarnings").compactMap(\.stringValue).forEach(writeWarning) }
            await GatherText.explain(end, ClusterAPI(client, loop))
            let shards = end["shards"] ?? .null
            switch GatherState(rawValue: end.string("state")) {
            case .succeeded, .partial: break
            case .failed where shards.int("successful") > 0:
                throw Invocation.Exit(code: Model.ExitCode.partial.rawValue)
            case .failed, .cancelled, .running, nil: throw Invocation.Exit(code: Model.ExitCode.failed.rawValue)
            }
        }
    }
}

struct GatherCancel: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "cancel", abstract: "Cancel a job, or some of its shards.",
        discussion: """
            A cancelled shard counts as failed. The job continues, and gather retry runs the shard again.

            coterie gather cancel 4f2a91c07e
            coterie gather cancel 4f2a91c07e --shard 7
            """)
    @Argument(help: "The job's id.") var id: String
    @Option(
        help: ArgumentHelp("Only this shard; may be repeated.", valueName: "number"),
        transform: parseNumber(in: 0...ScatterGatherSpec.shardLimit))
    var shard: [Int] = []
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    private static func cancel(_ shards: [Int], of id: String, _ api: ClusterAPI) async throws(CoterieError) {
        let handle: JobHandle = try await api.storedJob(id)
        let root = RootConnection(api, handle)
        defer {
            root.close()
            handle.close()
        }
        let cancelled: [Int] = try await root.cancel(shards)
        if !cancelled.isEmpty {
            Invocation.show(["id": .string(id), "cancelled": .array(cancelled.map { JSONValue($0) })]) { _ in
                cancelled.map { "shard \($0) of \(id) is cancelled\n" }.joined()
            }
        }
        guard let other = Set(shards).subtracting(cancelled).min() else { return }
        throw CoterieError(
            .conflict,
            handle.job.isSettled(other) ? "shard \(other) of gather \(id) has finished" : "gather \(id) has ended")
    }

    func run() throws {
        let (id, shards) = (id, shard)
        try Invocation.withClientAndLoop { client, loop in
            guard shards.isEmpty else { return try await GatherCancel.cancel(shards, of: id, ClusterAPI(client, loop)) }
            _ = try await schedule(.cancelGather(id: id), client)
            Invocation.show(["id": .string(id), "state": "cancelled"]) { _ in "\(id) is cancelled\n" }
        }
    }
}

/// What follows the news of a deletion, if other jobs have yet to read the deleted job's results.
func keepersNote(_ keepers: [String]) -> String {
    keepers.isEmpty ? "" : "; its results are kept for: \(keepers.joined(separator: ", "))"
}

struct GatherDelete: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "delete", abstract: "Remove jobs that have ended, with their input and results.",
        discussion: "coterie gather delete 4f2a91c07e")
    @Argument(help: "The ids of the jobs.") var ids: [String]
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        let ids = ids
        try Invocation.withClientAndLoop { client, loop in
            var kept: [JSONValue.Member] = []
            for id in ids {
                let keepers: [String] = try await ClusterAPI(client, loop).forget(id)
                if !keepers.isEmpty { kept.append(.init(id, .array(keepers.map { .string($0) }))) }
                if !Invocation.options.json { writeOut("\(id) is deleted\(keepersNote(keepers))\n") }
            }
            guard Invocation.options.json else { return }
            let deleted: JSONValue.Member = .init("deleted", .array(ids.map { .string($0) }))
            Invocation.print(.object([deleted] + (kept.isEmpty ? [] : [.init("keptFor", .object(kept))])))
        }
    }
}
