// A pod with a process that SIGKILL does not end. Its record stays until that process has ended, and shows what is stuck.
import Model

extension PodRecord {
    public var isUnkillable: Bool { status.reason == PodStatus.unkillable && !status.phase.isTerminal }

    /// What other pods cannot have on the pod's node. A killed process still has its memory and devices, but uses no CPU.
    public var heldResources: ResourceAmounts {
        var held: ResourceAmounts = spec.requests
        if isUnkillable, shouldStop { held.cpuMilli = 0 }
        return held
    }

    /// Why the pod's job does not go on without it; nil unless the pod may still write into the job's shared directory.
    var unkillableWriter: WaitReason? {
        guard isUnkillable, spec.sharesDirectory else { return nil }
        return WaitReason(
            "a killed process of the pod \(name) hangs in the kernel and may still write into the directory, so its work "
                + "runs nowhere else; repair the file system or device that it waits for, or restart its host "
                + "(coterie status names it)")
    }
}
