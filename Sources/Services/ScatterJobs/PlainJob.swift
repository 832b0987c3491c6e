// Which jobs `up --like-ssh` makes plain processes, and which jobs no node takes because of that setting.
import Model
import Scheduling

extension ScatterJob {
    /// Whether the job asks for something that plain processes cannot have.
    public var needsSandbox: Bool {
        [rootPod, leafPod].contains { pod in
            guard let pod, pod.initContainers.isEmpty, pod.containers.count == 1 else { return true }
            return !ImageReference.isHost(pod.containers[0].image) || !pod.volumes.isEmpty || !pod.hasEgress
                || !pod.hostAliases.isEmpty || pod.hostname != nil || pod.reachesServicesFromHost
        }
    }

    /// Whether the job is new enough for ``refusal(byIsolationOf:)``. Pods that need a sandbox may have waited for the
    /// result of a node's test.
    func mayBeRefused(with pods: [PodRecord]) -> Bool { pods.allSatisfy { $0.isUnbound && !$0.spec.isOfPlainJob } }

    /// The end of a new job if only their ``NodeIsolation`` keeps nodes from taking it, and no other node suits it, not even
    /// one that is down or is still testing its sandbox. A job that has begun waits instead.
    func refusal(byIsolationOf nodes: [ScatterNode]) -> JobEnd? {
        guard epoch == 0, let leaf = leafPod, !nodes.contains(where: { $0.view.selects(leaf) }) else { return nil }
        let names: [String] = nodes.compactMap { node in
            var willing: NodeView = node.view
            willing.isolation = .runsPlainJobs
            return willing.selects(leaf) ? willing.name : nil
        }
        guard !names.isEmpty else { return nil }
        let why: String = NodeIsolation.refusal(of: leaf, byOneNode: names.count == 1)
        return JobEnd(.failed, because: "no node can run the job: \(LeafCensus.list(names)) \(why)")
    }
}
