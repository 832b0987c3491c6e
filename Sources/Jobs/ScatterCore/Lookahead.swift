// Decides how many shards a leaf requests in advance, and how long it keeps them while the running shard is slow.
import Model

struct Lookahead {
    /// A leaf that runs one command per shard holds about as many shards as it can finish in this time.
    private static let horizon = TimeSpan.milliseconds(50)
    private static let largestCommandWindow = 32
    /// The most input bytes that a leaf holds. It may always hold the running shard and the next one, whatever their
    /// size.
    private static let inputLimit: UInt64 = 4 << 20

    let isStream: Bool
    /// The time of the last progress: a shard ended, or the leaf got work after it had none.
    var progressedAt = MonotonicTime.zero
    /// The input size of the latest shard.
    var inputBytes: UInt64 = 0
    /// A moving average of the time for one shard, in nanoseconds; nil before the first has succeeded.
    private var pace: Int64?
    private var commandWindow = 1

    init(isStream: Bool) { self.isStream = isStream }

    /// How many shards to hold, the running one included.
    func window(of runner: Int) -> Int {
        min(isStream ? runner : commandWindow, max(2, Int(Lookahead.inputLimit / max(inputBytes, 1))))
    }

    /// The time from which the running shard counts as slow, so that the waiting shards should go to other leaves.
    var overrunsAt: MonotonicTime {
        progressedAt + max(.milliseconds(isStream ? 50 : 250), TimeSpan(nanoseconds: (pace ?? 0) * 4))
    }

    mutating func ended(succeeded: Bool, now: MonotonicTime) {
        let took: Int64 = (now - progressedAt).nanoseconds
        let average: Int64 = pace.map { $0 + (took - $0) / 4 } ?? took
        let fitting = Int(Lookahead.horizon.nanoseconds / max(average, 1))
        (progressedAt, pace) = (now, succeeded ? average : nil)
        commandWindow = succeeded ? max(2, min(fitting, commandWindow + 1, Lookahead.largestCommandWindow)) : 1
    }
}
