// The client of a legacy scatter job, whose input and results the cluster does not store. Such a job exists if the
// cluster runs below feature level 2, or if an older client created it.
import API
import Client
import CommandKit
import EventLoop
import Glibc
import Manifests
import Model
import ScatterGather
import ScatterJobs
import Transport
import Wire

enum LegacyScatterRun {
    /// Creates the job that `spec` describes, sends it its input, and exits with its exit code.
    static func submit(
        _ spec: ScatterGatherSpec, _ options: GatherClientOptions, summary: String?, _ client: ClusterClient,
        _ loop: EventLoop
    ) async throws {
        var options = options
        options.creation = creation(spec, detach: options.detach)
        if options.detach { options = try await holdingItsInput(options, spec, loop) }
        try await run(options, summary: summary, client, loop)
    }

    private static func creation(
        _ spec: ScatterGatherSpec, detach: Bool, isComplete: Bool = false
    ) -> GatherClientOptions.Creation {
        let (root, leaves) = Expansion.gather(spec, id: spec.name)
        var definition = GatherDefinitions.definition(of: spec, id: spec.name, caller: hostName())
        if detach { definition.options["detach"] = "true" }
        return GatherClientOptions.Creation(definition: definition, pods: [root] + leaves, isComplete: isComplete)
    }

    /// Embeds small input in the specification of the root pod, as a manifest does. This is for detached jobs: if the
    /// root's node dies, no client is left to send the input to the new root.
    private static func holdingItsInput(
        _ options: GatherClientOptions, _ spec: ScatterGatherSpec, _ loop: EventLoop
    ) async throws -> GatherClientOptions {
        var (options, spec) = (options, spec)
        guard options.files.isEmpty else { return options }
        let limit = 256 << 10
        switch options.input {
        case .none: break
        case .path(let path):
            let (bytes, isWhole) = try await InputFile(path).readBeginning(loop, limit: limit)
            guard isWhole else { return options }
            spec.input = bytes
        case .descriptor(let descriptor, let begun):
            let (rest, isWhole) = try await InputFile("-").readBeginning(loop, limit: limit)
            let bytes = begun + rest
            guard isWhole, bytes.count <= limit else {
                // The input is too large to embed. For a file, seek back over the bytes already read. A pipe cannot
                // seek, so those bytes are passed on in `begun`.
                let isBack = lseek(descriptor, -off_t(bytes.count), SEEK_CUR) >= 0
                options.input = .descriptor(descriptor, begun: isBack ? [] : bytes)
                return options
            }
            spec.input = bytes
        }
        options.creation = creation(spec, detach: true, isComplete: true)
        options.input = .none
        return options
    }

    static func run(_ options: GatherClientOptions, summary: String?, _ client: ClusterClient, _ loop: EventLoop)
        async throws
    {
        let line = ProgressLine()
        let run = GatherClientRun(loop: loop, options: options, client: client, report: { line.report($0) })
        var rate = WorkRate(now: loop.now)
        var rates: [String: WorkRate] = [:]
        var nodes: [String] = []
        run.onProgress = { [unowned run] counts in
            rate.add(done: UInt64(counts.successful + counts.failed + counts.timedOut), now: loop.now)
            line.show(GatherReport.progress(counts, rate: rate, knowsTotal: run.knowsTotal), more: nodes)
        }
        if line.isShown {
            let began = loop.now
            run.onNodes = { shares in
                for share in shares {
                    rates[share.node, default: WorkRate(now: began)].add(done: UInt64(share.done), now: loop.now)
                }
                nodes = GatherReport.nodes(shares, rates: rates, limit: 12)
            }
        }
        run.onOutput = { line.output(isAtLineStart: $0) }
        var watchers: [SignalWatcher] = []
        for number in [SIGINT, SIGTERM] {
            watchers.append(try SignalWatcher(loop: loop, signal: number) { run.cancel() })
        }
        defer { for watcher in watchers { watcher.close() } }
        try run.start()
        var code: Int32 = 0
        var document = JSONValue.null
        await withCheckedContinuation { (continuation: CheckedContinuation<Void, Never>) in
            run.onFinished = { result, counts, state in
                code = result
                document = counts.document(id: options.id, state: state)
                continuation.resume()
            }
        }
        line.clear()
        if let summary { try writeFileDurably(summary, Array((document.text() + "\n").utf8), mode: 0o644) }
        if code != 0 { throw Invocation.Exit(code: code) }
    }
}
