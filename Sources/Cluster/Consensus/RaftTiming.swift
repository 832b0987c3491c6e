// Timeouts that follow the speed of the disk and the network. On a LAN with fast disks they are those of ``RaftOptions``.
import Model

struct RaftTiming: Sendable {
    /// The timeouts in ``RaftOptions`` already allow for round trips up to this length.
    private static let localRoundTrip = TimeSpan.milliseconds(20)
    /// Measured round trips and syncs are capped at these values, so that a wrong measurement has a bounded effect.
    private static let longestRoundTrip = TimeSpan.seconds(1)
    private static let longestSync = TimeSpan.seconds(5)

    /// The slowest link on which a leader waits for its entries to arrive.
    private static let leastBytesPerSecond: Int = 4_000

    private let options: RaftOptions
    /// The amount by which the measured round trip exceeds ``localRoundTrip``.
    private(set) var distance = TimeSpan.zero
    /// How long the last two writes took, including their time in the disk's queue.
    private(set) var lastSync = TimeSpan.zero
    private var syncBefore = TimeSpan.zero

    init(_ options: RaftOptions) { self.options = options }

    mutating func noteRoundTrip(_ span: TimeSpan) {
        distance = max(min(span, RaftTiming.longestRoundTrip) - RaftTiming.localRoundTrip, .zero)
    }

    mutating func noteSync(_ span: TimeSpan) { (syncBefore, lastSync) = (lastSync, min(span, RaftTiming.longestSync)) }

    /// The shorter of the last two sync times, so that a single slow write does not lengthen the timeouts.
    private var usualSync: TimeSpan { min(lastSync, syncBefore) }

    /// The range of the election timeout grows with the round trip, so that one candidate still tends to finish before
    /// the next begins.
    var electionMin: TimeSpan { options.electionTimeoutMin + distance * 2 }
    var electionMax: TimeSpan { options.electionTimeoutMax + distance * 4 }

    /// The timeout of a leadership transfer. It allows for five syncs in a row: the target writes the last entries,
    /// then its vote, and then this node writes its own vote. A vote takes two syncs.
    var transferLimit: TimeSpan { electionMax + usualSync * 5 }

    /// How long a sync may take before the disk counts as hung. The limit grows with the usual sync time, so that a
    /// disk that is always slow is not mistaken for a hung one.
    var diskStallLimit: TimeSpan { max(options.diskStallLimit, usualSync * 4) }

    /// How long a voter may acknowledge nothing while its stream keeps breaking.
    var brokenStreamLimit: TimeSpan { .seconds(4) + distance * 4 + usualSync * 4 }

    /// How long a voter may acknowledge nothing while so many bytes are on their way to it.
    func progressLimit(bytes: Int) -> TimeSpan {
        brokenStreamLimit * 3 + .seconds(1) * (bytes / RaftTiming.leastBytesPerSecond)
    }

    /// How long a leader that made no progress leaves elections to the others: enough for several attempts.
    var headStart: TimeSpan { transferLimit * 5 }
}
