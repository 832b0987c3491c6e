// Decides when repeated failures in a standing service (a scatter-gather service whose shards keep running and answer
// requests) are reported as a problem in `coterie status`. Used by the root and by each shard. No I/O.
import Model

/// The failures since the last success.
struct FailureStreak {
    /// The number of consecutive failures that counts as a problem. Fewer failures may be the fault of individual
    /// requests.
    static let threshold: Int = 3

    private var count: Int = 0
    private var reason: String = ""
    private var expiry: MonotonicTime?

    /// - Parameters:
    ///   - errors: the end of the command's standard error.
    ///   - life: how long the failure counts. Set it if the cause can go away without any request succeeding. If nil,
    ///     the failure counts until the next success.
    mutating func failed(_ reason: String, errors: [UInt8] = [], now: MonotonicTime, life: TimeSpan? = nil) {
        count = hasExpired(now) ? 1 : count + 1
        let line: Substring? = String(decoding: errors, as: UTF8.self).split(whereSeparator: \.isNewline)
            .last { !$0.allSatisfy(\.isWhitespace) }
        self.reason = reason + (line.map { ": " + $0 } ?? "")
        expiry = life.map { now + $0 }
    }

    mutating func succeeded() { count = 0 }

    func problem(now: MonotonicTime) -> String? { count >= FailureStreak.threshold && !hasExpired(now) ? reason : nil }

    private func hasExpired(_ now: MonotonicTime) -> Bool { expiry.map { now >= $0 } ?? false }
}
