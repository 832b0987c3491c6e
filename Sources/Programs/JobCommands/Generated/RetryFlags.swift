// Generated from codegen/job_options.py by `python3 -m codegen`. Do not edit.
// What a retry or an update changes, as flags.
// swift-format-ignore-file
import ArgumentParser
import CommandKit
import Model
import ScatterJobs

struct RetryFlags: ParsableArguments {
    @Option(help: ArgumentHelp("Memory that a leaf reserves, and may use; 0 for no limit.", valueName: "size"), transform: parseBytes(in: 0 ... .max))
    var memory: UInt64?
    @Option(help: ArgumentHelp("Cores that a shard reserves, and may use; 0 for no limit.", valueName: "number"), transform: parseCores(in: 0...1_024_000))
    var cpus: UInt64?
    @Option(help: ArgumentHelp("Whole GPUs that each shard has to itself; 0 for none.", valueName: "number"), transform: parseNumber(in: 0...64))
    var gpus: Int?
    @Option(help: ArgumentHelp("Attempts after the first.", valueName: "number"), transform: parseNumber(in: 0...100))
    var retries: Int?
    @Option(help: ArgumentHelp("Longest time of one attempt; 0 for no limit.", valueName: "duration"), transform: parseTimeLimit)
    var shardTimeout: TimeSpan?
    @Option(help: ArgumentHelp("Longest time of this run; 0 for no limit.", valueName: "duration"), transform: parseTimeLimit)
    var deadline: TimeSpan?
    @Option(help: ArgumentHelp("Variables beside those of the job: NAME=VALUE, or NAME to pass on yours; may be repeated.", valueName: "variable"))
    var env: [String] = []
    @Option(parsing: .unconditional, help: ArgumentHelp("Another command that prepares each leaf's directory; '' for none.", valueName: "command"))
    var setup: String?
    @Flag(inversion: .prefixedNo, help: "Whether to stop at the first shard that fails for good.")
    var failFast: Bool?
    @Option(help: ArgumentHelp("Tags that the leaves' nodes must have, instead of those of the job: KEY=VALUE; '' for none; may be repeated.", valueName: "tag"))
    var on: [String] = []
    @Flag(inversion: .prefixedNo, help: "Whether each leaf gets a plain copy of the shipped files, however large.")
    var copyFiles: Bool?
    @Option(help: ArgumentHelp("The share of shards that must succeed, 0 to 1. If enough have, no shard runs.", valueName: "share"), transform: parseShare)
    var minSuccess: Double?

    func changes() throws(CoterieError) -> RetryChanges {
        var changes = RetryChanges()
        if memory != nil { changes.memoryBytes = memory }
        if cpus != nil { changes.cpuMilli = cpus }
        if gpus != nil { changes.gpus = (gpus).map { UInt64($0) } }
        if retries != nil { changes.retries = retries }
        if shardTimeout != nil { changes.shardTimeout = shardTimeout }
        if deadline != nil { changes.deadline = deadline }
        if !env.isEmpty { changes.environment = try parseVariables(env, for: "--env") }
        if setup != nil { changes.setup = setup }
        if failFast != nil { changes.failFast = failFast }
        if !on.isEmpty { changes.nodeSelector = try parsePairs(on.filter { !$0.isEmpty }, for: "--on") }
        if copyFiles != nil { changes.copyFiles = copyFiles }
        if minSuccess != nil { changes.minSuccess = minSuccess }
        return changes
    }
}

struct UpdateFlags: ParsableArguments {
    @Option(help: ArgumentHelp("Memory that the leaves of later attempts reserve, and may use; 0 for no limit.", valueName: "size"), transform: parseBytes(in: 0 ... .max))
    var memory: UInt64?
    @Option(help: ArgumentHelp("Attempts after the first.", valueName: "number"), transform: parseNumber(in: 0...100))
    var retries: Int?
    @Option(help: ArgumentHelp("Longest time of one attempt, which for running ones can only rise; 0 for no limit.", valueName: "duration"), transform: parseTimeLimit)
    var shardTimeout: TimeSpan?
    @Option(help: ArgumentHelp("The share of shards that must succeed, 0 to 1.", valueName: "share"), transform: parseShare)
    var minSuccess: Double?

    func changes() throws(CoterieError) -> RetryChanges {
        var changes = RetryChanges()
        if memory != nil { changes.memoryBytes = memory }
        if retries != nil { changes.retries = retries }
        if shardTimeout != nil { changes.shardTimeout = shardTimeout }
        if minSuccess != nil { changes.minSuccess = minSuccess }
        return changes
    }
}
