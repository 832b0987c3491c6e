// `coterie scatter`: runs a scatter-gather job that is described by flags instead of a manifest. The input comes from
// this process, and the result returns to it.
import API
import ArgumentParser
import Client
import ScatterGather
import EventLoop
import Glibc
import Manifests
import Model
import Transport
import Wire

struct ScatterCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "scatter",
        abstract: "Cut input into shards, run a command on each across the cluster, merge the results.",
        discussion: """
            Exactly one sharder: --lines, --shards, --bytes, --index or --args. Leaf and merge are lines for /bin/sh -c: a shard on \
            standard input, its result on standard output. A leaf's exit code 0 is done, 75 is tried again elsewhere, 64-74, 76-78, 126 \
            and 127 are final. Results come in shard order, or through --merge. Progress goes to stderr on a terminal.

            coterie scatter --leaf 'grep ERROR' --ok-exit 0,1 --shards 12 --input big.log
            seq 100 | coterie scatter --leaf './step "$1"' --args --file step
            coterie scatter --leaf 'echo $COTERIE_SHARD' --index 4 --summary summary.json
            """)
    @Option(parsing: .unconditional, help: ArgumentHelp("The command for one shard.", valueName: "command"))
    var leaf: String
    @OptionGroup var flags: GatherFlags
    @Option(
        help: ArgumentHelp("The input; - is standard input (default).", valueName: "file"), completion: .file())
    var input: String?
    @Option(
        help: ArgumentHelp(
            "A file for the working directories of leaves and merge; may be repeated.", valueName: "file"),
        completion: .file())
    var file: [String] = []
    @Option(help: "What the pods see as their root file system.") var image: String = ImageReference.host
    @Option(help: ArgumentHelp("KEY=VALUE of the nodes that may run leaves; may be repeated.", valueName: "tag"))
    var on: [String] = []
    @Flag(help: .hidden) var streamLeaf = false
    @Flag(help: "Return when the input is taken; prints the job's id.") var detach = false
    @Option(help: ArgumentHelp("Write the job's figures there, as JSON.", valueName: "file"), completion: .file())
    var summary: String?
    @Flag(help: "Exit with the leaf's code if it fails for good.") var propagate = false
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        let id = ScatterCommand.newID()
        let spec = try self.spec(id: id)
        var options = GatherClientOptions(id: id)
        options.creation = ScatterCommand.creation(spec, detach: detach)
        if case .index = spec.sharder {
            if input != nil { throw CoterieError(.badInput, "scatter: --index takes no input") }
        } else if let input, input != "-" {
            guard access(input, R_OK) == 0 else {
                throw CoterieError(errno == ENOENT ? .notFound : .failed, "cannot read \(input): \(errnoMessage())")
            }
            options.input = .path(input)
        } else {
            options.input = .descriptor(0)
        }
        options.files = file
        options.unordered = flags.unordered
        options.detach = detach
        options.propagate = propagate
        try GatherRun.run(options, summary: summary) { options, loop in
            options.detach ? try await ScatterCommand.holdingItsInput(options, spec, loop) : options
        }
        if detach { Invocation.show(["id": .string(id)]) { _ in id + "\n" } }
    }

    private static func creation(
        _ spec: ScatterGatherSpec, detach: Bool, isComplete: Bool = false
    ) -> GatherClientOptions.Creation {
        let (root, leaves) = Expansion.gather(spec, id: spec.name)
        var seed = GatherSeeds.seed(of: spec, id: spec.name, caller: hostName())
        if detach { seed.options["detach"] = "true" }
        return GatherClientOptions.Creation(seed: seed, pods: [root] + leaves, isComplete: isComplete)
    }

    /// Puts small input into the pod of the root, as a manifest does. A detached job has no client that could feed a
    /// second root if the node of the first one dies.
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
        case .descriptor(let descriptor, _):
            let (bytes, isWhole) = try await InputFile("-").readBeginning(loop, limit: limit)
            guard isWhole else {
                // A file can be read again from its old position. The bytes of a pipe must be passed on.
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

    static func newID() -> String { String(hexadecimal(.random(in: 0 ... .max)).prefix(10)) }

    private func spec(id: String) throws -> ScatterGatherSpec {
        let sharder = try flags.sharder()
        if streamLeaf { throw CoterieError(.badInput, "--stream-leaf is not built yet", hint: "leave it out") }
        for (flag, text) in [("--leaf", leaf), ("--merge", flags.merge ?? "true")]
        where text.isEmpty || text.utf8.contains(0) {
            throw CoterieError(.badInput, "\(flag): a command is needed")
        }
        for path in file where access(path, R_OK) != 0 {
            throw CoterieError(.badInput, "cannot read the file \(path): \(errnoMessage())")
        }
        var spec = ScatterGatherSpec(
            name: id, leaf: leaf, merge: flags.merge, mergeFiles: flags.mergeFiles, sharder: sharder,
            parallel: flags.parallel, shardTimeout: flags.shardTimeout, deadline: flags.deadline,
            retries: flags.retries, hedge: flags.hedge, minSuccess: flags.minSuccess, unordered: flags.unordered,
            image: image, nodeSelector: try parsePairs(on, for: "--on"))
        spec.okExit = flags.okExit?.codes ?? []
        return spec
    }
}

/// The client of one job: feeds it, shows its progress, and exits with its exit code.
enum GatherRun {
    /// - Parameter prepare: completes the options after a cluster has answered. No input is read before that.
    static func run(
        _ options: GatherClientOptions, summary: String?,
        prepare: @escaping @Sendable (GatherClientOptions, EventLoop) async throws -> GatherClientOptions = {
            options, _ in
            options
        }
    ) throws {
        // A pod of Kubernetes may start before the root to which it brings a job.
        let isInPod = environment("COTERIE_POD") != nil
        try Invocation.withClientAndLoop(givesUpOnNobody: !isInPod) { client, loop in
            let version = try await client.query("version")
            var options = try await prepare(options, loop)
            options.bringsAgain = version["pool"] != nil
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
}
