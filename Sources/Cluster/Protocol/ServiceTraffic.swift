// The recent requests of one root of a standing service. The root tells its node, which keeps the figures in memory only.
import Model
import Wire

public struct ServiceTraffic: Hashable, Sendable {
    /// How often a root reports while it has requests.
    public static let interval: TimeSpan = .seconds(2)
    /// A report names at most this many shards, so that it fits the path of a query.
    private static let shardLimit: Int = 32
    /// The bounds of the buckets rise by a factor of 1.2, from 0.1 ms to over an hour.
    private static let bounds: [TimeSpan] = Array(
        sequence(first: TimeSpan.microseconds(100)) { TimeSpan(nanoseconds: $0.nanoseconds * 6 / 5) }.prefix(97))
    /// Sums of many reports cannot overflow.
    private static let countLimit: Int64 = 1 << 40

    /// The time that the figures cover.
    public var milliseconds: Int = 0
    /// Answers with status 200 that lacked a shard.
    public var partial: Int = 0
    /// Answers with another status.
    public var failed: Int = 0
    /// How many answers lacked each shard.
    public var missing: [Int: Int] = [:]
    /// How many answers took a time in each bucket.
    private var latencies: [Int] = Array(repeating: 0, count: ServiceTraffic.bounds.count)

    public init() {}

    public var requests: Int { latencies.reduce(0, +) }

    /// The shards that were missed most often come first.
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

    /// The time within which this share of the requests was answered, at most a fifth too high. Nil without requests.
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

    /// Nil unless all figures are there and in range.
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
