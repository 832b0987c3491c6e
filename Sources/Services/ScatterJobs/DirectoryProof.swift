// The proof of a shared directory (`here`) whose client could not give one. Before the job gets its root and leaves, a
// *probe* runs on one node after another. The first that can enter the directory marks it and reports its identity, which
// all later pods must then see. A probe is the root's program under a leaf's name, so a node that refuses it is avoided
// like one that has refused a leaf.
import Model
import Scheduling

extension ScatterJob {
    /// The variable that tells the root's program that it is a probe.
    public static let probeVariable: String = "COTERIE_DIRECTORY_PROBE"

    var awaitsDirectoryProof: Bool {
        rules == .checked && leafPod?.sharesDirectory == true && sharedDirectory?.identity == nil
    }

    /// Only the first report counts.
    mutating func identifyDirectory(as identity: DirectoryIdentity) -> SchedulingResult {
        guard awaitsDirectoryProof else { return .unchanged }
        rootPod?.here?.identity = identity
        leafPod?.here?.identity = identity
        return .done
    }
}

extension PodRecord {
    var isDirectoryProbe: Bool {
        spec.here != nil && spec.containers.first?.environment.contains { $0.name == ScatterJob.probeVariable } == true
    }
}

struct DirectoryProof {
    private let job: ScatterJob
    /// The last job that has run shards at the same path. If nodes have different directories there, this job must find
    /// the files of that one.
    private let earlier: ScatterJob?

    init(for job: ScatterJob, among jobs: ScatterJobMachine) {
        self.job = job
        earlier =
            jobs.jobs {
                $0.spec.here == job.spec.here && $0.sharedDirectory?.identity != nil && !$0.status.nodes.isEmpty
                    && !$0.isDeleted
            }.last
    }

    /// - Parameter awaitsNode: whether a node that is down or cordoned might run the job.
    func steps(_ pods: [PodRecord], _ nodes: [ScatterNode], awaitsNode: Bool) -> [ScatterPods.Step] {
        guard var probe = job.rootPod, let leaf = job.leafPod else { return [] }
        let current: [PodRecord] = pods.filter { !$0.deleting }
        let failed: [PodRecord] = current.filter { $0.status.phase.isTerminal }
        if let running = current.first(where: { !$0.status.phase.isTerminal }) {
            let place: ScatterNode? = nodes.first {
                $0.view.id == running.node || $0.view.name == running.spec.nodeName
            }
            return place?.isUsable == false ? [.pods(.deletePods([running.name]))] : []
        }
        let suitable: [ScatterNode] = nodes.filter { $0.view.selects(leaf) }
        let untried: [ScatterNode] = suitable.filter { node in !failed.contains { $0.node == node.view.id } }
            .sorted { $0.view.name < $1.view.name }
        let former: [ScatterNode] = untried.filter { node in
            earlier?.status.nodes.contains { $0.node == node.view.name } == true
        }
        let next: ScatterNode? = (former + untried).first(where: \.isUsable)
        // Without any usable node, the scheduler gets a probe that names none, and says why it cannot be placed.
        guard next != nil || failed.isEmpty else {
            return end(after: failed, nodes, leaf: leaf, missing: former, awaitsNode: awaitsNode).map {
                [.job(ScatterJobCommand(job.id, key: job.key, .finish(epoch: job.epoch, $0)))]
            } ?? []
        }
        // While the earlier job's nodes are away, only a node that has their directory may stand in.
        if !former.isEmpty, !former.contains(where: \.isUsable) {
            probe.here?.identity = earlier?.sharedDirectory?.identity
        }
        let taken: Set<String> = Set(pods.map(\.name))
        probe.name = (0...pods.count).map { ScatterPods.leafName(job.id, $0) }.first { !taken.contains($0) } ?? ""
        (probe.nodeName, probe.nodeSelector) = (next?.view.name ?? leaf.nodeName, leaf.nodeSelector)
        probe.set(EnvironmentVariable(name: ScatterJob.probeVariable, value: .literal("1")))
        return [.pods(.createPods([probe], owner: .gather(job.id)))]
    }

    /// How the job ends once every usable node has been tried; nil if it waits for another.
    private func end(
        after failed: [PodRecord], _ nodes: [ScatterNode], leaf: PodSpec, missing: [ScatterNode], awaitsNode: Bool
    ) -> JobEnd? {
        if let earlier, let node = missing.first?.view.name {
            return JobEnd(
                .failed,
                because: "gather \(earlier.id) used \(job.spec.here ?? "") on node \(node), which is down or cordoned, "
                    + "and no other node has that directory (retry when the node is back, or choose another one's with --on)"
            )
        }
        guard !awaitsNode else { return nil }
        let reason: String = failed.first.map { ScatterPods.reason($0.status) } ?? ""
        return UnenforcedLimits(failed, leaf: leaf, nodes).end
            ?? JobEnd(.failed, because: "no node could check the job's directory: \(reason)")
    }
}
