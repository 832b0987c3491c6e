// Generated from codegen/job_options.py by `python3 -m codegen`. Do not edit.
// What a retry changes, as properties.
// swift-format-ignore-file
import Model
import ScatterJobs

/// What a retry changes. Nil leaves a setting as it is, and zero removes a limit.
public struct RetryOptions: Hashable, Sendable {
    /// Bytes of memory that a leaf reserves, and may use; 0 for no limit.
    public var memory: UInt64?
    /// Thousandths of a core that a shard reserves, and may use; 0 for no limit.
    public var milliCPUs: UInt64?
    /// Whole GPUs that each shard has to itself; 0 for none.
    public var gpus: UInt64?
    /// Attempts after the first.
    public var retries: Int?
    /// Longest time of one attempt; 0 for no limit.
    public var shardTimeout: Duration?
    /// Longest time of this run; 0 for no limit.
    public var deadline: Duration?
    /// Variables beside those of the job.
    public var environment: [String: String] = [:]
    /// Another command that prepares each leaf's directory.
    public var setup: String?
    /// Whether to stop at the first shard that fails for good.
    public var failFast: Bool?
    /// Tags that the leaves' nodes must have, instead of those of the job.
    public var nodeSelector: [String: String]?
    /// Whether each leaf gets a plain copy of the shipped files, however large.
    public var copyFiles: Bool?
    /// The share of shards that must succeed, 0 to 1. If enough have, no shard runs.
    public var minSuccess: Double?
    /// Whether shards continue from their checkpoints. If nil they do, unless the retry changes what they run, which is then refused.
    public var keepsCheckpoints: Bool?

    public init() {}

    var changes: RetryChanges {
        var changes = RetryChanges()
        changes.memoryBytes = memory
        changes.cpuMilli = milliCPUs
        changes.gpus = gpus
        changes.retries = retries
        changes.shardTimeout = shardTimeout.map { TimeSpan($0) }
        changes.deadline = deadline.map { TimeSpan($0) }
        changes.environment = environment
        changes.setup = setup
        changes.failFast = failFast
        changes.nodeSelector = nodeSelector
        changes.copyFiles = copyFiles
        changes.minSuccess = minSuccess
        return changes
    }
}
