// No signal ends a process that waits in the kernel for a frozen file system, a dead mount or a stuck driver. Such a process
// runs no more code of its own, but the call in which it waits may still write.

extension TimeSpan {
    /// How long killed processes may take to vanish before they count as unkillable. Releasing much memory or a GPU takes
    /// seconds. A slower process loses nothing by that verdict, which only lets others go on without it.
    public static let dyingTime: TimeSpan = .seconds(10)
}

extension PodStatus {
    /// The `reason` of a pod while it has an unkillable process. Its phase stays, because the pod cannot end.
    public static let unkillable: String = "Unkillable"
}
