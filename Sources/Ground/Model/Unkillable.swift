// No signal ends a process that waits in the kernel for a frozen file system, a dead mount or a stuck driver. Such a process
// runs no more code of its own, but the call in which it waits may still write.
//
// A leaf with such a process reports the attempt, leaves its workspace as it is, and exits once its results are
// committed. Its container cannot end, so the leaf tells its node first; `PodLifecycle` also finds such a process after
// a SIGKILL of its own. The leader deletes that leaf, or takes a root from its node.

extension TimeSpan {
    /// How long killed processes may take to vanish before they count as unkillable. Releasing much memory or a GPU takes
    /// seconds. A slower process loses nothing by that verdict, which only lets others go on without it.
    public static let dyingTime: TimeSpan = .seconds(10)
}

extension PodStatus {
    /// The `reason` of a pod while it has an unkillable process. Its phase stays, because the pod cannot end.
    public static let unkillable: String = "Unkillable"
}
