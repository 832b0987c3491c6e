// Statistics of the recent requests to one root of a standing service. The root is the pod that distributes each
// request to the service's long-running shards. It reports the statistics to its node, which keeps them in memory only.
import Model
import Wire

public struct ServiceTraffic: Hashable, Sendable {
    /// How often a root reports while it has requests.
    public static let interval: TimeSpan = .seconds(2)
    /// A report names at most this many shards, so that it fits the path of a query.
    private static let shardLimit: Int = 32
    /// The upper bounds of the latency buckets rise by a factor of 1.2, from 0.1 ms to over an hour.
    private static let bounds: [TimeSpan] = Array(
        sequence(first: TimeSpan.microseconds(100)) { TimeSpan(nanoseconds: $0.nanoseconds * 6 / 5) }.prefix(97))
    /// Each count in a report must be below this limit, so that sums of many reports cannot overflow.
    private static let countLimit: Int64 = 1 << 40

    /// The time that the statistics cover.
    public var milliseconds: Int = 0
    /// The number of answers with status 200 that lacked the result of a shard.
    public var partial: Int = 0
    /// The number of answers with a status other than 200.
    public var failed: Int = 0
    /// For each shard, the number of answers that lacked its result.
    public var missing: [Int: Int] = [:]
    /// The latency histogram: the number of answers in each bucket of ``bounds``.
    private var latencies: [Int] = Array(repeating: 0, count: ServiceTraffic.bounds.count)

    public init() {}

    public var requests: Int { latencies.reduce(0, +) }

    /// The shards whose results were missing, most often missed first, limited to ``shardLimit``.
    public var mostMissed: [(shard: Int, answers: Int)] {
        missing.sorted { ($1.value, $0.key) < ($0.value, $1.key) }.prefix(ServiceTraffic.shardLimit).map { ($0, $1) }
    }

    public mutating func addRequest(taking time: TimeSpan) {
        latencies[min(ServiceTraffic.bounds.partitioningIndex { $0 >= time }, latencies.count - 1)] += 1
    }

    /// Adds the counts, and leaves ``milliseconds`` as it is.
    public mutating func add(_ other: ServiceTraffic) {
        partial += other.partial
        failed += other.failed
        missing.merge(other.missing, uniquingKeysWith: +)
        for index in latencies.indices { latencies[index] += other.latencies[index] }
    }

    /// The latency at this percentile. It is the upper bound of a histogram bucket, and so up to 20 % too high. Nil
    /// without requests.
    public func latency(percentile: Int) -> TimeSpan? {
        var left: Int = (requests * percentile + 99) / 100
        for (count, bound) in zip(latencies, ServiceTraffic.bounds) where count > 0 {
            left -= count
            if left <= 0 { return bound }
        }
        return nil
    }

    public var document: JSONValue {
        [
            "milliseconds": JSONValue(milliseconds), "partial": JSONValue(partial), "failed": JSONValue(failed),
            "latencies": .array(latencies.map { JSONValue($0) }),
            "missing": .array(mostMissed.map { [JSONValue($0.shard), JSONValue($0.answers)] }),
        ]
    }

    /// Parses a report. Returns nil unless all values are present and in range.
    public init?(document: JSONValue) {
        func counts(_ values: [JSONValue?], expected: Int) -> [Int]? {
            let valid: [Int64] = values.compactMap { $0?.intValue }.filter((0..<ServiceTraffic.countLimit).contains)
            return values.count == expected && valid.count == expected ? valid.map { Int($0) } : nil
        }
        guard let totals = counts([document["milliseconds"], document["partial"], document["failed"]], expected: 3),
            let buckets = counts(document["latencies"]?.arrayValue ?? [], expected: latencies.count),
            let shards = document["missing"]?.arrayValue, shards.count <= ServiceTraffic.shardLimit
        else { return nil }
        milliseconds = totals[0]
        partial = totals[1]
        failed = totals[2]
        latencies = buckets
        for shard in shards {
            guard let pair = counts(shard.arrayValue ?? [], expected: 2) else { return nil }
            missing[pair[0]] = pair[1]
        }
    }
}
