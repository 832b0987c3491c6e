// What the cluster remembers of an attempt that was worth something: where and when it ran, and how it ended.
import Model
import Wire

public struct SlowAttempt: TaggedRecord, Sendable {
    public enum State: String, TaggedName, Sendable {
        case running, failed, timedOut, lost, cancelled

        public static var absent: State { .running }
    }

    public struct ID: Hashable, Sendable {
        public let run: Int
        public let shard: Int
        /// The attempt's number among those of its shard, from 1.
        public let number: Int

        public init(run: Int, shard: Int, number: Int) {
            self.run = run
            self.shard = shard
            self.number = number
        }
    }

    /// An attempt is slow from this age on. Quicker ones cost no commit.
    public static let threshold: TimeSpan = .seconds(3)
    /// How much of the end of each stream is kept.
    public static let logBytes: Int = 1_024

    public private(set) var run: Int
    public private(set) var shard: Int
    public private(set) var number: Int
    public var node: String
    /// Milliseconds since 1970 on the root's clock.
    public var startedAt: UInt64
    public var milliseconds: UInt64 = 0
    public var state: State = .running
    public var error: String = ""
    public var output: String = ""
    public var standardError: String = ""
    /// Whether its end has made the shard start over.
    public var startsOver: Bool = false
    /// Whether its shard has failed for good with it, so that the results hold more of its log.
    public var endsShard: Bool = false
    /// The position among the job's restarts, from 1; 0 unless ``startsOver``.
    public internal(set) var restart: Int = 0
    /// When ``milliseconds`` was stored, on the log's clock.
    var notedAt: UInt64 = 0
    /// What counts against the shard: before this attempt while it runs, and afterwards with it.
    public var tally: ShardTally = .absent
    /// Whether it counts for nothing if the next root does not find this attempt, because it has succeeded, or its root
    /// was told to stop.
    public var isExcused: Bool = false
    /// Whether its shard had a checkpoint when this was noted.
    var hasCheckpoint: Bool = false

    public init(_ id: ID, node: String, startedAt: UInt64) {
        (run, shard, number) = (id.run, id.shard, id.number)
        self.node = node
        self.startedAt = startedAt
    }

    public static var absent: SlowAttempt { SlowAttempt(ID(run: 0, shard: 0, number: 0), node: "", startedAt: 0) }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &run)
        field(2, &shard)
        field(3, &number)
        field(4, &node)
        field(5, &startedAt)
        field(6, &milliseconds)
        field(7, &state)
        field(8, &error)
        field(9, &output)
        field(10, &standardError)
        field(11, &startsOver)
        field(12, &restart)
        field(13, &notedAt)
        field(14, &endsShard)
        field(15, &tally)
        field(16, &isExcused)
        field(17, &hasCheckpoint)
    }

    public var id: ID { ID(run: run, shard: shard, number: number) }
    var logSize: Int { output.utf8.count + standardError.utf8.count }

    /// The attempt within the limits of a record.
    var bounded: SlowAttempt {
        var kept: SlowAttempt = self
        kept.node = node.clipped(Limits.nameBytes)
        kept.error = error.clipped(GatherFailure.errorBytes)
        kept.output = output.ending(bytes: SlowAttempt.logBytes)
        kept.standardError = standardError.ending(bytes: SlowAttempt.logBytes)
        // The year 2100, so that both times fit their format.
        kept.startedAt = min(startedAt, 4_102_444_800_000)
        kept.milliseconds = min(milliseconds, 1 << 40)
        return kept
    }

    public var startText: String { LogTime.seconds(milliseconds: startedAt) }

    /// Such as `42s`, `3m20s` or `11h5m`.
    public var durationText: String { SlowAttempt.text(milliseconds: milliseconds) }

    public static func text(milliseconds: UInt64) -> String {
        let seconds: UInt64 = (milliseconds + 500) / 1_000
        if seconds < 60 { return "\(seconds)s" }
        return seconds < 3_600 ? "\(seconds / 60)m\(seconds % 60)s" : "\(seconds / 3_600)h\(seconds / 60 % 60)m"
    }

    /// Such as `shard 7 starts over: attempt 1 on node b ended after 12s: exit code 1`.
    public var restartText: String {
        "shard \(shard) \(hasCheckpoint ? "continues from its checkpoint" : "starts over"): "
            + "attempt \(number) on node \(node) ended after \(durationText): \(error)"
    }

    public var document: JSONValue {
        [
            "shard": JSONValue(shard), "run": JSONValue(run + 1), "attempt": JSONValue(number), "node": .string(node),
            "state": .string(state.rawValue), "startedAt": .string(LogTime.text(nanoseconds: startedAt * 1_000_000)),
            "milliseconds": JSONValue(milliseconds), "error": .string(error), "stdout": .string(output),
            "stderr": .string(standardError),
        ]
    }
}
