// How many shards a leaf holds ahead, and for how long.
import Model

struct Lookahead {
    /// A leaf holds quick commands for about this long.
    private static let horizon = TimeSpan.milliseconds(50)
    private static let largestCommandWindow = 32
    /// More input than this is held only for the running shard and the next one.
    private static let inputLimit: UInt64 = 4 << 20

    let isStream: Bool
    /// When a shard last ended, or began to run or wait at an idle leaf.
    var progressedAt = MonotonicTime.zero
    /// Of the latest shard.
    var inputBytes: UInt64 = 0
    /// A moving average of the time for one shard, in nanoseconds; nil before the first has succeeded.
    private var pace: Int64?
    private var commandWindow = 1

    init(isStream: Bool) { self.isStream = isStream }

    /// How many shards to hold, the running one included.
    func window(of runner: Int) -> Int {
        min(isStream ? runner : commandWindow, max(2, Int(Lookahead.inputLimit / max(inputBytes, 1))))
    }

    /// From then on the running shard counts as slow, and the others are better off elsewhere.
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
