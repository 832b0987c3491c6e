// Generated from codegen/job_options.py by `python3 -m codegen`. Do not edit.
// The stored form of what a retry changes.
// swift-format-ignore-file
import Model
import Wire

/// Nil leaves a setting as it is, and zero removes a limit.
public struct RetryChanges: TaggedRecord, Sendable {
    public var memoryBytes: UInt64?
    public var cpuMilli: UInt64?
    public var gpus: UInt64?
    public var retries: Int?
    public var shardTimeout: TimeSpan?
    public var deadline: TimeSpan?
    public var environment: [String: String] = [:]
    public var setup: String?
    public var failFast: Bool?
    public var nodeSelector: [String: String]?
    public var copyFiles: Bool?
    public var minSuccess: Double?

    public init() {}
    public static var absent: RetryChanges { RetryChanges() }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &memoryBytes)
        field(2, &cpuMilli)
        field(3, &shardTimeout)
        field(4, &deadline)
        field(5, &retries)
        field(6, &environment)
        field(7, &setup)
        field(8, &failFast)
        field(9, &gpus)
        field(10, &nodeSelector)
        field(11, &copyFiles)
        field(12, &minSuccess)
    }

    var rangeViolation: String? {
        if let value = memoryBytes, value != UInt64.absent, !(0...1_125_899_906_842_624).contains(value) { return "the memory limit is out of range" }
        if let value = cpuMilli, value != UInt64.absent, !(10...1_024_000).contains(value) { return "a shard has 0.01 to 1024 cores" }
        if let value = gpus, value != UInt64.absent, !(1...64).contains(value) { return "a shard has at most 64 GPUs" }
        if let value = retries, !(0...100).contains(value) { return "a shard has 0 to 100 retries" }
        if let value = shardTimeout, value != TimeSpan.absent, !(TimeSpan.milliseconds(0) ... TimeSpan.milliseconds(3_153_600_000_000)).contains(value) { return "a time limit is out of range" }
        if let value = deadline, value != TimeSpan.absent, !(TimeSpan.milliseconds(0) ... TimeSpan.milliseconds(3_153_600_000_000)).contains(value) { return "a time limit is out of range" }
        if let value = minSuccess, !(0...1).contains(value) { return "the share of shards that must succeed is 0 to 1" }
        return nil
    }

    func apply(to spec: inout ScatterGatherSpec) {
        if let value = memoryBytes { spec.resources.memoryBytes = value }
        if let value = cpuMilli { spec.resources.cpuMilli = value }
        if let value = gpus { spec.resources.gpus = value }
        if let value = retries { spec.retries = value }
        if let value = shardTimeout { spec.shardTimeout = value == TimeSpan.absent ? nil : value }
        if let value = deadline { spec.deadline = value == TimeSpan.absent ? nil : value }
        spec.environment.merge(environment) { $1 }
        if let value = setup { spec.setup = value == String.absent ? nil : value }
        if let value = failFast { spec.failFast = value }
        if let value = nodeSelector { spec.nodeSelector = value }
        if let value = copyFiles { spec.copyFiles = value }
        if let value = minSuccess { spec.minSuccess = value }
    }

    /// The changes that a running job can take.
    var ofUpdate: RetryChanges {
        var changes = RetryChanges()
        changes.memoryBytes = memoryBytes
        changes.retries = retries
        changes.shardTimeout = shardTimeout
        changes.minSuccess = minSuccess
        return changes
    }
}
