// How long a shard's processes have between SIGTERM and SIGKILL. The root, the leaves and `down` all take the time from
// here, so that none of them gives up on a command that another still waits for.
import Model

public enum StopWait {
    /// The wait of a job whose pod template sets no grace period.
    public static let usual: TimeSpan = .seconds(2)
    static let longest: TimeSpan = .seconds(600)
}

extension ScatterJob {
    /// How long a shard that is being stopped may take to end. The leaf's pod is killed when its own grace period ends,
    /// so that period must be at least as long.
    public var stopWait: TimeSpan {
        guard spec.checkpoint == nil else {
            let wait: TimeSpan? = leafPod.map { $0.terminationGracePeriod - ScatterGatherSpec.checkpointStoreTime }
            return min(max(wait ?? ScatterGatherSpec.checkpointStopWait, .zero), StopWait.longest)
        }
        guard let period = leafPod?.terminationGracePeriod, period != PodSpec.defaultGracePeriod else {
            return StopWait.usual
        }
        return min(max(period, .zero), StopWait.longest)
    }

    /// How long a leaf that is being stopped may take: ``stopWait``, and the time to store a last checkpoint.
    public var leafStopWait: TimeSpan {
        stopWait + (spec.checkpoint == nil ? .zero : ScatterGatherSpec.checkpointStoreTime)
    }

    /// The leaf pod for those who follow the job's record. It has only what ``stopWait`` and ``mixedResultsWarning(since:)``
    /// need, because the whole pod may contain Secrets. Every release can decode it, which a new field of the record would
    /// not allow.
    var leafPodForFollowers: PodSpec? {
        guard let leafPod else { return nil }
        var pod = PodSpec(name: leafPod.name, containers: [], terminationGracePeriod: leafPod.terminationGracePeriod)
        guard leafPod.isOfPlainJob, let mark = leafPod.loginMark else {
            return pod.terminationGracePeriod == PodSpec.defaultGracePeriod && spec.checkpoint == nil ? nil : pod
        }
        pod.containers = [ContainerSpec(name: "leaf", image: ImageReference.host)]
        pod.set(EnvironmentVariable(name: PodSpec.loginVariable, value: .literal(mark)))
        return pod
    }
}
