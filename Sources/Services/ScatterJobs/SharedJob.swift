// Jobs with the option `here`, which run in their submitter's directory on a file system that the nodes share.
import Model
import Scheduling
import Wire

extension ScatterJob {
    /// Nil unless the job runs under an account: with the option `here`, or with the login environment.
    public var sharedDirectory: SharedDirectory? { leafPod?.here }

    /// Why a job with `here` cannot be created like this; nil if it can.
    public var sharingViolation: (why: String, hint: String?)? {
        guard let path = spec.here, SharedDirectory.isValid(path: path), let rootPod, let leafPod,
            leafPod.here?.path == path, rootPod.here?.path == path
        else { return ("a job with here must be submitted, with an absolute path", "use coterie scatter or apply") }
        if spec.cache || spec.cacheSetup { return ("a job with here cannot use a cache", nil) }
        // Refuse images and volume claims: anyone who may change what an image name refers to could otherwise run
        // programs in the submitter's directory.
        guard (rootPod.allContainers + leafPod.allContainers).allSatisfy({ ImageReference.isHost($0.image) }),
            leafPod.volumeClaims.isEmpty
        else {
            return (
                "a job with here has no images or volume claims", "use the host's programs, and the shared directory"
            )
        }
        return nil
    }

    /// Sets the account under which the pods of a job with `here` run.
    public mutating func bind(to account: String) {
        let owner: String = owner
        func bind(_ pod: inout PodSpec?) {
            pod?.here?.account = account
            pod?.here?.owner = owner
        }
        bind(&rootPod)
        bind(&leafPod)
    }

    /// Gives the job the login environment, and with it the access rules of `here`. A job with an image or a volume claim
    /// stays as it is, because other people can change what those contain.
    /// - Parameter account: replaces the submitter's.
    public mutating func useLoginEnvironment(_ checksum: String, account: String? = nil) {
        var pods: [PodSpec] = [rootPod, leafPod].compactMap { $0 }
        guard pods.count == 2, pods.allSatisfy(\.volumeClaims.isEmpty),
            pods.flatMap(\.allContainers).allSatisfy({
                ImageReference.isHost($0.image) && $0.environment.count < PodLimits.environment
            })
        else { return }
        var mark: SharedDirectory = SharedDirectory(path: "", identity: nil)
        mark.owner = owner
        for index in pods.indices {
            pods[index].here = pods[index].here ?? mark
            if let account { pods[index].here?.account = account }
            pods[index].set(EnvironmentVariable(name: PodSpec.loginVariable, value: .literal(checksum)))
        }
        rootPod = pods[0]
        leafPod = pods[1]
    }

    /// Chooses the node for the job's root. A root that needs the shared directory goes to a node on which one of the
    /// job's pods already runs, because that node has the directory. If no pod runs, each failure of the root moves it
    /// to the next node. A root also avoids the nodes that lack the merge's program. Nil leaves the choice to the
    /// scheduler.
    func nodeForRoot(_ pods: [PodRecord], _ nodes: [ScatterNode]) -> String? {
        if let node = nodesNearLeaves(nodes).first { return node.name }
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

    /// Where the root must move because several nodes keep losing it: to one of them.
    func nodesNearLeaves(_ nodes: [ScatterNode]) -> [NodeView] {
        let names: [String] = status.nodesLosingRoot.filter { !status.nodesWithoutMerge.contains($0) }
        guard !names.isEmpty, let rootPod else { return [] }
        return nodes.filter { $0.isUsable && names.contains($0.view.name) && $0.view.selects(rootPod) }.map(\.view)
    }

    /// The uid of the job's root, if its node refused it for lack of the shared directory and no leaf runs yet. Such a
    /// root is not replaced until a leaf has found a node that has the directory.
    func rootAwaitingNode(_ pods: [PodRecord]) -> UInt64? {
        guard backlog > 0 || !inputEnded, pods.count > 1, !pods.contains(where: { $0.status.phase == .running }) else {
            return nil
        }
        return pods.first { $0.name == ScatterPods.rootName(id) && $0.status.reason == PodStatus.directoryNotShared }?
            .uid
    }
}
