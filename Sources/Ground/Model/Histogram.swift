/// A histogram of durations. Each bucket's upper bound is twice that of the one before, so that adding any duration
/// costs a few nanoseconds: the event loop does it for every command.
public struct Histogram: Hashable, Sendable {
    /// The upper bound of the first bucket.
    public let first: TimeSpan
    /// How many durations fell into each bucket. The last bucket has no upper bound.
    public private(set) var counts: [UInt64]
    public private(set) var sum = TimeSpan.zero

    /// `buckets` is the number of buckets with an upper bound.
    public init(first: TimeSpan, buckets: Int) {
        precondition(first > .zero && (1...40).contains(buckets))
        self.first = first
        counts = Array(repeating: 0, count: buckets + 1)
    }

    /// Buckets from 125 µs to 16 s, for requests, commits and disk operations.
    public static var ofRequests: Histogram { Histogram(first: .microseconds(125), buckets: 18) }
    /// Buckets from 1/8 s to over 4 minutes, for slow events such as the start of a pod or the detection of a dead
    /// member.
    public static var ofEvents: Histogram { Histogram(first: .milliseconds(125), buckets: 12) }
    /// Buckets from 1 ms to over 9 hours, for the waiting times of jobs.
    public static var ofWaits: Histogram { Histogram(first: .milliseconds(1), buckets: 26) }

    public mutating func add(_ span: TimeSpan) {
        let span = max(span, .zero)
        // A duration that equals a bucket's upper bound belongs to that bucket, as in Prometheus.
        let units = UInt64(max(span.nanoseconds - 1, 0)) / UInt64(first.nanoseconds)
        counts[min(UInt64.bitWidth - units.leadingZeroBitCount, counts.count - 1)] &+= 1
        sum = sum + span
    }

    public var total: UInt64 { counts.reduce(0, +) }

    /// The upper bounds of all buckets but the last.
    public var bounds: [TimeSpan] {
        (0..<counts.count - 1).map { TimeSpan(nanoseconds: first.nanoseconds << $0) }
    }
}
