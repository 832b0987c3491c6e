// How a job goes on beside a pod that cannot end, because a killed process hangs in the kernel. With `here`, a pod that
// could still write into the shared directory stays, and the job waits for it.
import Model
import Scheduling

extension ScatterJob {
    /// The leaves to delete. Their records stay, but no longer count, and new leaves get other names.
    func unkillableLeaves(among pods: [PodRecord]) -> [PodRecord] {
        spec.here != nil ? [] : pods.filter { $0.isUnkillable && $0.name != ScatterPods.rootName(id) }
    }

    /// The report that frees the root's name for a new root, whose epoch shuts the old one out.
    func replacement(ofUnkillableRoot root: PodRecord) -> PodReport? {
        guard root.isUnkillable, spec.here == nil || spec.merge == nil, let node = root.node else { return nil }
        return root.eviction(from: node, because: "a new root takes over, because \(root.status.message)", gone: true)
    }
}
