// A job whose client falls silent before it has sent all input is cancelled, which frees its cores. The client may only
// have lost its network, so it can resume the job for a while. That ends early if a user cancels the job, or if its data
// is released to make room.
import Model
import Scheduling

extension ScatterJob {
    /// Whether the job's client should try to resume it. Unlike `retention`, this is in a client's copy of the record.
    public var hasLostClient: Bool {
        state == .cancelled && end.failure?.cause == .clientGone && createdAtLevel >= FeatureLevel.resumedJobs
    }

    /// The blobs that a resumed job would not miss.
    var dispensableDigests: Set<ContentDigest> {
        var resumed: ScatterJob = self
        resumed.end = .absent
        return Set(spentInput.map(\.digest)).subtracting(resumed.keptRows.map(\.digest))
    }

    mutating func resume(now: UInt64) -> SchedulingResult {
        guard state.isTerminal else { return .unchanged }
        guard retention.awaitsClient else { return hasEnded }
        retention.awaitsClient = false
        end = .absent
        fedAt = now
        rootFailures = 0
        if !neededSources.isEmpty { chain.isReady = false }
        // The earlier root may still be alive.
        epoch += 1
        return .done
    }

    /// Keeps the job from being resumed.
    mutating func giveUpClient(isCancelledByUser: Bool) -> SchedulingResult {
        retention.awaitsClient = false
        if isCancelledByUser { end = JobEnd(.cancelled) }
        return .done
    }
}
