// Timeouts that follow the speed of the disk and the network. On a LAN with fast disks they are those of ``RaftOptions``.
import Model

struct RaftTiming: Sendable {
    /// Round trips up to this are covered by the options.
    private static let localRoundTrip = TimeSpan.milliseconds(20)
    /// Bounds the effect of a wrong measurement.
    private static let longestRoundTrip = TimeSpan.seconds(1)
    private static let longestSync = TimeSpan.seconds(5)

    private let options: RaftOptions
    /// The part of the round trip that the options do not cover.
    private(set) var distance = TimeSpan.zero
    /// How long the last two writes took, including their time in the disk's queue.
    private(set) var lastSync = TimeSpan.zero
    private var syncBefore = TimeSpan.zero

    init(_ options: RaftOptions) { self.options = options }

    mutating func noteRoundTrip(_ span: TimeSpan) {
        distance = max(min(span, RaftTiming.longestRoundTrip) - RaftTiming.localRoundTrip, .zero)
    }

    mutating func noteSync(_ span: TimeSpan) { (syncBefore, lastSync) = (lastSync, min(span, RaftTiming.longestSync)) }

    /// One slow write says nothing about the next.
    private var usualSync: TimeSpan { min(lastSync, syncBefore) }

    /// The range grows with the round trip, so that one candidate still tends to finish before the next begins.
    var electionMin: TimeSpan { options.electionTimeoutMin + distance * 2 }
    var electionMax: TimeSpan { options.electionTimeoutMax + distance * 4 }

    /// The target of a transfer writes the last entries, then its vote, and then this node writes its own.
    var transferLimit: TimeSpan { electionMax + usualSync * 3 }

    /// A disk that is always slow does not hang.
    var diskStallLimit: TimeSpan { max(options.diskStallLimit, usualSync * 4) }
}
