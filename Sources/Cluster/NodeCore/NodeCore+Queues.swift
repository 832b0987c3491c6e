// The behavior of the queues that depends on the cluster's feature level, the version of the commands that its log may
// contain.
import Model
import Queues

extension NodeCore {
    /// Whether the cluster takes ``QueueCommand/pipeline(_:)``.
    public var takesQueuePipelines: Bool { state.level >= FeatureLevel.queueOutcomes }

    /// The current time on the clock that measures the delays and ages of jobs. From feature level 2 on, that clock
    /// always runs. Below that level it runs only while there is a leader: its value is the time of the last entry,
    /// plus the time with a leader that has passed since.
    package var queueTime: UInt64 {
        if state.level >= FeatureLevel.realTime { return realClock.time(state.queues, now: now) }
        guard let since = leaderSince, appliedAt > .zero else { return state.milliseconds }
        return state.milliseconds + UInt64(clamping: (now - max(since, appliedAt)).milliseconds)
    }
}
