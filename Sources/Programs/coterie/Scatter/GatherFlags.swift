// The options that describe a scatter-gather job. `coterie scatter` has them, and so has the root that it starts.
import ArgumentParser
import Model

struct GatherFlags: ParsableArguments {
    @Option(parsing: .unconditional, help: ArgumentHelp("The command for all results.", valueName: "command"))
    var merge: String?
    @Flag(help: "The merge also finds the results as files in $COTERIE_RESULTS.") var mergeFiles = false
    @Option(
        help: ArgumentHelp("At most so many lines a shard.", valueName: "number"),
        transform: parseNumber(in: 1...Int.max))
    var lines: Int?
    @Option(
        help: ArgumentHelp("So many near-equal shards.", valueName: "number"),
        transform: parseNumber(in: 1...ScatterGatherSpec.shardLimit))
    var shards: Int?
    @Option(
        help: ArgumentHelp("At most so many bytes a shard; lines stay whole.", valueName: "size"), transform: parseSize)
    var bytes: UInt64?
    @Option(
        help: ArgumentHelp("So many shards without input.", valueName: "number"),
        transform: parseNumber(in: 1...ScatterGatherSpec.shardLimit))
    var index: Int?
    @Flag(help: "Each input line is one shard's argument.") var args = false
    @Option(
        help: ArgumentHelp(
            "Shards at a time (default: one for each core, shared with other jobs).", valueName: "number"),
        transform: parseNumber(in: 1...ScatterGatherSpec.parallelLimit))
    var parallel: Int?
    @Option(
        help: ArgumentHelp("Longest time of one attempt.", valueName: "duration"), transform: parsePositiveDuration)
    var shardTimeout: TimeSpan?
    @Option(
        help: ArgumentHelp("Longest time of the whole; the result is partial then.", valueName: "duration"),
        transform: parsePositiveDuration)
    var deadline: TimeSpan?
    @Option(
        help: ArgumentHelp(
            "Attempts after the first (default \(ScatterGatherSpec.defaultRetries)).", valueName: "number"),
        transform: parseNumber(in: 0...ScatterGatherSpec.retryLimit))
    var retries = ScatterGatherSpec.defaultRetries
    @Option(
        help: ArgumentHelp(
            "When a slow shard is started a second time: auto, off or a duration (default off).", valueName: "when"),
        transform: parseHedge)
    var hedge = ScatterGatherSpec.Hedge.off
    @Option(help: ExitCodeList.help, transform: ExitCodeList.init) var okExit: ExitCodeList?
    @Option(
        help: ArgumentHelp("The share of shards that must succeed, 0 to 1 (default 1).", valueName: "share"),
        transform: parseShare)
    var minSuccess: Double?
    @Option(
        help: ArgumentHelp(
            "Number of lines at the start of each result that the output has only once; 0 keeps all lines.",
            valueName: "number"),
        transform: parseNumber(in: 0...ScatterGatherSpec.outputHeaderLimit))
    var outputHeader: Int?
    @Flag(help: "Results as they come.") var unordered = false
    @Flag(help: "Start the leaf once, and pass it many shards: a line of output for each line of input.")
    var streamLeaf = false
    @Flag(help: "With --stream-leaf: each shard and answer is a 4-byte big-endian length and that many bytes.")
    var frames = false
    @Option(
        parsing: .unconditional,
        help: ArgumentHelp("A command that prepares each leaf's directory, once.", valueName: "command"))
    var setup: String?
    @Option(help: ArgumentHelp("NAME=VALUE, or NAME to pass on yours; may be repeated.", valueName: "variable"))
    var env: [String] = []
    @Option(
        help: ArgumentHelp(
            "Nodes that must have synced input and results (default 2, or 1 on a single node).", valueName: "number"),
        transform: parseNumber(in: 1...ScatterGatherSpec.copyLimit))
    var copies: Int?
    @Option(
        help: ArgumentHelp("How long the job is kept after its end (default 7d).", valueName: "duration"),
        transform: parsePositiveDuration)
    var keep: TimeSpan?

    /// - Parameter sharder: used if the options name none.
    func spec(id: String, leaf: String, sharder: ScatterGatherSpec.Sharder? = nil) throws(CoterieError)
        -> ScatterGatherSpec
    {
        guard let sharder = try self.sharder() ?? sharder else {
            throw CoterieError(.badInput, "a sharder is needed", hint: "--lines, --shards, --bytes, --index or --args")
        }
        if frames && !streamLeaf { throw CoterieError(.badInput, "--frames needs --stream-leaf") }
        for (flag, text) in [("--leaf", leaf), ("--merge", merge), ("--setup", setup)] where text?.isEmpty == true {
            throw CoterieError(.badInput, "\(flag): a command is needed")
        }
        var spec = ScatterGatherSpec(
            name: id, leaf: leaf, merge: merge, mergeFiles: mergeFiles, sharder: sharder, shardTimeout: shardTimeout,
            deadline: deadline, retries: retries, hedge: hedge, minSuccess: minSuccess ?? 1, unordered: unordered,
            streamLeaf: streamLeaf)
        (spec.parallel, spec.sharesSlots) = (parallel ?? spec.parallel, parallel == nil)
        (spec.okExit, spec.streamFrames, spec.setup) = (okExit?.codes ?? [], frames, setup)
        (spec.copies, spec.keep, spec.outputHeader) = (copies ?? 0, keep ?? spec.keep, outputHeader)
        spec.environment = try parsePairs(env.filter { $0.contains("=") }, for: "--env")
        for name in env where !name.contains("=") {
            guard let value = environment(name) else {
                throw CoterieError(
                    .badInput, "--env \(name): the variable is not set", hint: "export it, or write --env \(name)=VALUE"
                )
            }
            spec.environment[name] = value
        }
        return spec
    }

    /// Nil if the options name no way to cut the input. Throws unless they go together.
    func sharder() throws(CoterieError) -> ScatterGatherSpec.Sharder? {
        if unordered && merge != nil { throw CoterieError(.badInput, "--unordered does not go with --merge") }
        if mergeFiles && merge == nil { throw CoterieError(.badInput, "--merge-files needs --merge") }
        let sharders: [ScatterGatherSpec.Sharder?] = [
            lines.map { .lines($0) }, shards.map { .shards($0) }, bytes.map { .bytes($0) }, index.map { .index($0) },
            args ? .arguments : nil,
        ]
        let given = sharders.compactMap { $0 }
        guard given.count <= 1 else {
            throw CoterieError(
                .badInput, "only one sharder may be given", hint: "--lines, --shards, --bytes, --index or --args")
        }
        let sharder = given.first
        if case .bytes(0) = sharder { throw CoterieError(.badInput, "--bytes 0: a shard needs room", hint: "1MiB") }
        return sharder
    }
}

/// The value of `--ok-exit`.
struct ExitCodeList {
    static var help: ArgumentHelp {
        ArgumentHelp("Exit codes of the leaf that count as success, such as 0,1 for grep.", valueName: "codes")
    }

    let codes: [Int32]

    @Sendable init(_ text: String) throws {
        let listed: [Int32] = try text.split(separator: ",", omittingEmptySubsequences: false).map { word in
            guard let code = UInt8(word) else { throw ValidationError("expected codes from 0 to 255, such as 0,1") }
            return Int32(code)
        }
        codes = Set(listed).sorted()
    }
}

@Sendable private func parseHedge(_ text: String) throws -> ScatterGatherSpec.Hedge {
    guard let hedge = ScatterGatherSpec.Hedge(text: text) else { throw ValidationError("not auto, off or a duration") }
    return hedge
}

@Sendable func parseShare(_ text: String) throws -> Double {
    guard let share = Double(text), (0...1).contains(share) else { throw ValidationError("not a share from 0 to 1") }
    return share
}
