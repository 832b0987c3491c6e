// `coterie gather …`: shows and controls the scatter-gather jobs that the cluster knows.
import API
import ArgumentParser
import Client
import CommandKit
import ScatterGather
import EventLoop
import Model
import Protocol
import ScatterClient
import ScatterJobs
import Scheduling
import Wire

package struct GatherGroup: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "gather", abstract: "Scatter-gather jobs.",
        discussion: "coterie gather list\ncoterie gather wait 4f2a91c07e",
        subcommands: [
            GatherList.self, GatherShow.self, GatherWatch.self, GatherWait.self, GatherCancel.self, GatherUpdate.self,
            GatherRetry.self,
            GatherAttach.self, GatherResult.self, GatherShards.self, GatherLogs.self, GatherDelete.self,
        ])

    package init() {}
}

package struct GatherShow: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "show", abstract: "Show a job.", discussion: "coterie gather show 4f2a91c07e --json")
    @Argument(help: "The job's id.") var id: String
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let id = id
        try Invocation.withClientAndLoop { client, loop in
            var gather = try await client.query(.gather(id))
            if GatherText.isOver(gather), let loss = await GatherShow.loss(of: id, ClusterAPI(client, loop)) {
                gather = gather.adding("dataLost", .string("\(loss)"))
            }
            gather = await ClusterAPI(client, loop).addingLabels(to: gather)
            if gather["durable"] != nil { gather = gather.adding(await ClusterAPI(client, loop).recipe(of: id)) }
            if GatherText.isOver(gather) { gather = await UsageText.adding(to: gather, client) }
            Invocation.show(gather, human: UsageText.text(ofGather:))
        }
    }

    /// The error if stored data of the job is lost. The job's record does not show that, so the nodes are asked. Nil if
    /// nothing is lost, or the caller may not read the job's data.
    private static func loss(of id: String, _ api: ClusterAPI) async -> CoterieError? {
        guard let handle = try? await api.job(id) else { return nil }
        defer { handle.close() }
        try? await handle.checkOutputIsStored()
        if handle.loss == nil, handle.job.state != .succeeded { try? await handle.checkRetry() }
        return handle.loss
    }
}

extension ClusterAPI {
    /// Names the shards in an ended job's failures and warnings by their rows or files, if the caller may read its results.
    fileprivate func addingLabels(to gather: JSONValue) async -> JSONValue {
        guard GatherText.isOver(gather), !gather.list("failures").isEmpty || gather["sourceWarnings"] != nil,
            let handle = try? await job(gather.string("id"))
        else { return gather }
        defer { handle.close() }
        return handle.job.addingLabels(to: gather)
    }
}

/// Follows a job until it is over, and returns its final document.
private func follow(_ id: String, _ client: ClusterClient, _ loop: EventLoop, onChange: @escaping (JSONValue) -> Void)
    async throws -> JSONValue
{
    let path: Query = .gather(id)
    var last = try await client.awaitJob(id)
    onChange(last)
    // A watch may be silent for long, so only a request shows that the network or the leader is lost.
    let heartbeat = LoopTimer(loop: loop)
    defer { heartbeat.close() }
    heartbeat.start(every: .seconds(3)) { if !client.hasWaited(.zero) { client.awaitJob(id) { _ in } } }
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
            handle?.onMissed(writeWarning)
        }
        if let end, !end.isTransient { throw end }
        if !GatherText.isOver(last) {
            await loop.sleep(.milliseconds(100))
            last = try await client.awaitJob(id)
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

package struct GatherWatch: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "watch", abstract: "Show each change of a job until it is over.",
        discussion: "coterie gather watch 4f2a91c07e")
    @Argument(help: "The job's id.") var id: String
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let id = id
        try Invocation.withClientAndLoop(waitsForNetwork: true) { client, loop in
            _ = try await follow(id, client, loop) { Invocation.showItem($0, human: GatherText.line) }
        }
    }
}

package struct GatherWait: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "wait", abstract: "Wait until a job is over, however it ends.",
        discussion:
            "Exit 0 if enough shards succeeded, 7 if not, 1 if it failed otherwise or was cancelled.\n\ncoterie gather wait 4f2a91c07e"
    )
    @Argument(help: "The job's id.") var id: String
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let id = id
        try Invocation.withClientAndLoop(waitsForNetwork: true) { client, loop in
            let pipeline = PipelineWatch(of: id, client: client, loop: loop) {
                if !Invocation.options.json { writeError("coterie: " + $0) }
            }
            defer { pipeline.stop() }
            var said = JSONValue.null
            let restarts = RestartNotices(client, loop: loop) { writeError("coterie: " + $0) }
            var checkpoints = CheckpointNotices()
            var cacheNotices: Set<String> = []
            func warnOfCheckpoints(in gather: JSONValue) {
                checkpoints.fresh(gather.list("checkpointWarnings").compactMap(\.stringValue)).forEach(writeWarning)
            }
            func sayCacheNotices(in gather: JSONValue) {
                for case .string(let notice) in gather.list("cacheNotices") where cacheNotices.insert(notice).inserted {
                    writeError("coterie: " + notice)
                }
            }
            var end = try await follow(id, client, loop) { gather in
                if !Invocation.options.json {
                    restarts.report(gather)
                    warnOfCheckpoints(in: gather)
                    sayCacheNotices(in: gather)
                }
                guard let waiting = gather["waiting"], waiting != said, !Invocation.options.json else { return }
                said = waiting
                let blockers = [WaitReason](inGather: gather)
                writeError("coterie: \(GatherReport.waiting(blockers, id: id))")
            }
            end = await ClusterAPI(client, loop).addingLabels(to: end)
            if !Invocation.options.json { sayCacheNotices(in: end) }
            Invocation.show(end, human: GatherText.line)
            if !Invocation.options.json { end.list("sourceWarnings").compactMap(\.stringValue).forEach(writeWarning) }
            await GatherText.explain(end, ClusterAPI(client, loop))
            let shards = end["shards"] ?? .null
            let required: Int = ScatterGatherSpec.required(
                end["minSuccess"]?.doubleValue ?? 1, of: Int(shards.int("total")))
            switch GatherState(rawValue: end.string("state")) {
            case .succeeded, .partial: break
            case .failed where shards.int("successful") > 0 && shards.int("successful") < required:
                throw Invocation.Exit(code: Model.ExitCode.partial.rawValue)
            case .failed, .cancelled, .running, nil: throw Invocation.Exit(code: Model.ExitCode.failed.rawValue)
            }
        }
    }
}

package struct GatherCancel: ParsableCommand {
    package static let configuration = CommandConfiguration(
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

    package init() {}

    private static func cancel(_ shards: [Int], of id: String, _ client: ClusterClient, _ loop: EventLoop)
        async throws(CoterieError)
    {
        let api = ClusterAPI(client, loop)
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
            if !Invocation.options.json,
                let advice = (try? await client.query(.gather(id))).flatMap(GatherReport.withoutCancelled)
            {
                writeError("coterie: " + advice)
            }
        }
        guard let other = Set(shards).subtracting(cancelled).min() else { return }
        throw CoterieError(
            .conflict,
            handle.job.isSettled(other) ? "shard \(other) of gather \(id) has finished" : "gather \(id) has ended")
    }

    package func run() throws {
        let id = id
        let shards = shard
        try Invocation.withClientAndLoop { client, loop in
            guard shards.isEmpty else { return try await GatherCancel.cancel(shards, of: id, client, loop) }
            _ = try await client.schedule(.cancelGather(id: id))
            // A job that had ended keeps its state. The login may lack the permission to read it.
            let found: String? = (try? await client.query(.gather(id)))?["state"]?.stringValue
            let state: GatherState = [.succeeded, .partial, .failed].first { $0.rawValue == found } ?? .cancelled
            Invocation.show(["id": .string(id), "state": .string(state.rawValue)]) { _ in
                guard state == .cancelled else { return "\(id) had already ended: \(state.rawValue)\n" }
                return "\(id) is cancelled\(found == nil ? ", unless it had already ended" : "")\n"
            }
        }
    }
}

extension GatherText {
    /// Prints to standard error why a job did not succeed.
    static func explain(_ gather: JSONValue, _ api: ClusterAPI) async {
        let id = gather.string("id")
        let failures = GatherProgress(document: gather).failures
        guard !Invocation.options.json, !failures.isEmpty else { return }
        var details: [Int: GatherReport.Details] = [:]
        // The caller may not be allowed to read results.
        if let handle = try? await api.job(id) {
            handle.dataTimeout = .seconds(2)
            details = await GatherReport.details(of: handle)
            handle.close()
        }
        let withheld: String? = GatherReport.withheldNote(gather)
        for text in GatherReport.failures(failures, id: id, details: details, withheldNote: withheld) {
            writeError("coterie: \(text)")
        }
        if let advice = GatherReport.withoutCancelled(gather) { writeError("coterie: " + advice) }
    }
}
