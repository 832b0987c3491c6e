// Jobs that run in their submitter's directory.
import Model
import Scheduling

extension ScatterJob {
    /// Nil without `here`.
    public var sharedDirectory: SharedDirectory? { leafPod?.here }

    /// Why a job with `here` cannot be created like this; nil if it can.
    public var sharingViolation: (why: String, hint: String?)? {
        guard let path = spec.here, SharedDirectory.isValid(path: path), let rootPod, let leafPod,
            leafPod.here?.path == path, rootPod.here?.path == path
        else { return ("a job with here must be submitted, with an absolute path", "use coterie scatter or apply") }
        if spec.cache || spec.cacheSetup { return ("a job with here cannot use a cache", nil) }
        // Whoever may name images could put other programs into such a pod.
        guard (rootPod.allContainers + leafPod.allContainers).allSatisfy({ ImageReference.isHost($0.image) }),
            leafPod.volumeClaims.isEmpty
        else {
            return (
                "a job with here has no images or volume claims", "use the host's programs, and the shared directory"
            )
        }
        return nil
    }

    /// Gives the pods of a job with `here` to an account.
    public mutating func bind(to account: String) {
        let owner: String = owner
        func bind(_ pod: inout PodSpec?) {
            pod?.here?.account = account
            pod?.here?.owner = owner
        }
        bind(&rootPod)
        bind(&leafPod)
    }

    /// The node for a root that needs the directory: one on which a leaf runs, or after a failure each in turn. A root also
    /// avoids the nodes that lack the merge's program. Nil leaves the choice to the scheduler.
    func nodeForRoot(_ pods: [PodRecord], _ nodes: [ScatterNode]) -> String? {
        let avoided: [String] = status.nodesWithoutMerge
        guard let rootPod, rootPod.here != nil || !avoided.isEmpty else { return rootPod?.nodeName }
        let refusing: [NodeID] = pods.filter { $0.status.reason == PodStatus.directoryNotShared }.compactMap(\.node)
        let usable: [NodeView] = nodes.map(\.view).filter {
            $0.isAlive && !$0.isCordoned && $0.ailment == nil && $0.selects(rootPod) && !refusing.contains($0.id)
                && !avoided.contains($0.name)
        }
        let proven: NodeView? = usable.first { view in
            pods.contains { $0.node == view.id && $0.status.phase == .running }
        }
        let isFree: Bool = rootFailures == 0 && avoided.isEmpty || usable.isEmpty
        return (proven ?? (isFree ? nil : usable[rootFailures % usable.count]))?.name ?? rootPod.nodeName
    }

    /// The uid of a root that was refused the directory. It is not replaced while leaves still look for a node that has it.
    func rootAwaitingNode(_ pods: [PodRecord]) -> UInt64? {
        guard backlog > 0 || !inputEnded, pods.count > 1, !pods.contains(where: { $0.status.phase == .running }) else {
            return nil
        }
        return pods.first { $0.name == ScatterPods.rootName(id) && $0.status.reason == PodStatus.directoryNotShared }?
            .uid
    }
}
