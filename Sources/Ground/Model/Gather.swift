// The state and progress of a scatter-gather job. `GatherSpec.swift` describes what such a job does.

/// The state of a whole scatter-gather job.
public enum GatherState: String, Sendable, CaseIterable {
    case running
    /// All shards succeeded.
    case succeeded
    /// Some shards did not succeed, but at least as many did as the user required.
    case partial
    /// Fewer shards succeeded than the user required, or the merge failed.
    case failed
    case cancelled

    public var isTerminal: Bool { self != .running }
}

/// The reason why one shard, or the job as a whole, did not succeed.
public struct GatherFailure: Hashable, Sendable {
    /// Longest ``error``, in bytes.
    public static let errorBytes = 1_000
    /// Longest ``standardError``, in bytes.
    public static let standardErrorBytes = 3 << 10

    /// The number of the shard, starting at 0. Nil if the merge or the root failed, rather than a shard.
    public var shard: Int?
    /// The node of the last attempt. Empty if there was no attempt.
    public var node: String
    public var attempts: Int
    public var error: String
    /// The last part of the standard error of the last attempt's command.
    public var standardError: String
    /// The machine-readable cause, as it was recorded. Nil in failures from older releases, and in the replicated state
    /// below feature level 4. To make decisions, use ``cause``, which derives a missing cause from `error`.
    public var recordedCause: Cause?

    public init(
        shard: Int?, node: String, attempts: Int, error: String, standardError: String = "", cause: Cause? = nil
    ) {
        self.shard = shard
        self.node = node
        self.attempts = attempts
        self.error = error
        self.standardError = standardError
        recordedCause = cause
    }

    public var cause: Cause { recordedCause ?? LegacyWording.cause(ofGatherFailure: error) }

    public func caused(by cause: Cause) -> GatherFailure {
        var failure: GatherFailure = self
        failure.recordedCause = cause
        return failure
    }
}

/// Numbers about one scatter-gather job. Every shard is counted in exactly one of six states, so that the six numbers
/// add up to `total`. Nobody can therefore mistake a partial result for a complete one.
public struct GatherProgress: Hashable, Sendable {
    /// Maximum number of failures in the list. Further failures are only counted.
    public static let failureLimit = 100
    /// Maximum number of bytes of standard error that the cluster's state keeps for all failures of a job together.
    public static let standardErrorBytes = 16 << 10
    /// Maximum number of shards in a job.
    public static let shardLimit = 1 << 32

    public var total: Int
    public var successful: Int
    public var failed: Int
    public var timedOut: Int
    public var cancelled: Int
    public var running: Int
    public var pending: Int
    /// Number of attempts that followed a failed attempt of the same shard.
    public var retried: Int
    /// Number of attempts that were started because another attempt of the same shard was slow.
    public var hedged: Int
    /// Time since the job was created.
    public var milliseconds: UInt64
    public var bytesIn: UInt64
    public var bytesOut: UInt64
    /// The first ``failureLimit`` failures: the failure of the job as a whole, then those of shards, sorted by shard.
    public var failures: [GatherFailure]
    /// How many of the successful shards came from the result cache; nil for a job that does not use the cache.
    public var reused: Int?

    public init(
        total: Int = 0, successful: Int = 0, failed: Int = 0, timedOut: Int = 0, cancelled: Int = 0, running: Int = 0,
        pending: Int = 0, retried: Int = 0, hedged: Int = 0, milliseconds: UInt64 = 0, bytesIn: UInt64 = 0,
        bytesOut: UInt64 = 0,
        failures: [GatherFailure] = []
    ) {
        self.total = total
        self.successful = successful
        self.failed = failed
        self.timedOut = timedOut
        self.cancelled = cancelled
        self.running = running
        self.pending = pending
        self.retried = retried
        self.hedged = hedged
        self.milliseconds = milliseconds
        self.bytesIn = bytesIn
        self.bytesOut = bytesOut
        self.failures = failures
    }

    /// Whether every number is within its limits, and the states add up to `total`.
    public var isConsistent: Bool {
        let states = [successful, failed, timedOut, cancelled, running, pending]
        guard (states + [total, retried, hedged]).allSatisfy({ (0...GatherProgress.shardLimit).contains($0) }) else {
            return false
        }
        return states.reduce(0, +) == total && failures.count <= GatherProgress.failureLimit
    }

    /// Adds the reason why the job as a whole failed.
    public mutating func fail(_ failure: GatherFailure) {
        failures.insert(failure, at: 0)
        if failures.count > GatherProgress.failureLimit { failures.removeLast() }
    }

    /// Shortens the failures' standard error texts until they have at most `limit` bytes in total. Short texts stay
    /// whole. A longer one gets an equal share of the remaining bytes, but at least 512, because a shorter excerpt is
    /// of little use. So the bytes may run out, and the last failures then keep no text.
    public mutating func shortenStandardErrors(to limit: Int = GatherProgress.standardErrorBytes) {
        guard failures.reduce(0, { $0 + $1.standardError.utf8.count }) > limit else { return }
        var left = limit
        for index in failures.indices {
            let share = min(left, max(left / (failures.count - index), 512))
            failures[index].standardError = failures[index].standardError.ending(bytes: share)
            left -= failures[index].standardError.utf8.count
        }
    }

    /// Counts all unfinished shards as cancelled, because the job has ended.
    public mutating func cancelRest() {
        cancelled += running + pending
        running = 0
        pending = 0
    }
}
