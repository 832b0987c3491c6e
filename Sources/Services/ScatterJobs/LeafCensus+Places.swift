// Finds other nodes for a job whose leaves are on a cordoned or unfit node. A node is unfit for a job if the job's
// program is missing there or its setup command fails.
import Model
import Scheduling

extension LeafCensus {
    /// The nodes that may get a leaf of the job, whether or not its root has found them unfit.
    private func places(for job: Job) -> [Int] {
        guard job.leaf.volumeClaims.isEmpty else { return [] }
        let refusing: Set<NodeID?> = Set(job.pods.filter(\.isTurnedAway).map(\.node))
        return job.selected.filter { node in
            !refusing.contains(nodes[node].view.id) && (job.unfit.contains(node) || !job.avoided.contains(node))
        }
    }

    public func places(for id: String) -> [String] {
        positions[id].map { places(for: jobs[$0]).map { nodes[$0].view.name } } ?? []
    }

    /// The nodes that could run a shard of the job, if need be after other shards have ended.
    public func placesWithRoom(for id: String) -> [String] {
        guard let job = positions[id].map({ jobs[$0] }) else { return [] }
        let failing: [String] = job.record.status.unfitNodes.filter { !$0.isForMerge && !$0.isLosingRoot }.map(\.node)
        let running: Set<NodeID?> = Set(job.leaves.filter { $0.status.phase == .running }.map(\.node))
        return places(for: job).filter { running.contains(nodes[$0].view.id) || sharedRoom.fits(job.requests, at: $0) }
            .map { nodes[$0].view.name }.filter { !failing.contains($0) }
    }

    /// The nodes for `count` leaves that stand in for those of a job with `--parallel` that are passed over. Nodes that have
    /// no leaf of the job come first, because a retry may be kept from the others.
    func standIns(_ count: Int, for job: Job) -> [Int] {
        var (free, chosen): (FreeRoom, [Int]) = (room, [])
        let others: [Int] = places(for: job).filter { !job.slow.contains($0) && !job.unfit.contains($0) }
        var leaves: [NodeID?: Int] = job.leaves.reduce(into: [:]) { $0[$1.node, default: 0] += 1 }
        func rank(_ node: Int) -> (Int, Int) { (leaves[nodes[node].view.id] ?? 0, -places.free[node]) }
        while chosen.count < count,
            let node = others.filter({ free.fits(job.requests, at: $0) }).min(by: { rank($0) < rank($1) })
        {
            free.take(job.requests, at: node)
            leaves[nodes[node].view.id, default: 0] += 1
            chosen.append(node)
        }
        return chosen
    }

    /// Whether a node other than `node` can run the job. Also true if the job is not running.
    public func hasOtherNodes(_ id: String, than node: NodeID) -> Bool {
        guard let job = positions[id].map({ jobs[$0] }) else { return true }
        return places(for: job).contains { nodes[$0].view.id != node && !job.unfit.contains($0) }
    }

    /// Whether the job's leaves on this node must end after their current shards, because the node is cordoned.
    func mustLeave(_ job: Job, _ node: Int) -> Bool {
        guard nodes[node].view.isCordoned else { return false }
        let others: [Int] = places(for: job).filter { !job.unfit.contains($0) }
        let running: Set<NodeID?> = Set(job.leaves.filter { $0.status.phase == .running }.map(\.node))
        if others.contains(where: { running.contains(nodes[$0].view.id) }) { return true }
        // No leaf runs elsewhere yet. A job that takes turns on the nodes' slots keeps its leaves here until one does.
        // A job with `--parallel` must not exceed its number of leaves, so its leaf ends first, provided that another
        // node has room.
        return !job.sharesSlots && !job.leaf.sharesDirectory && others.contains { room.fits(job.requests, at: $0) }
    }

    /// The number of the job's leaves that are on nodes without a cordon.
    func staying(_ job: Job) -> Int {
        job.presence.reduce(0) { $0 + (nodes[$1.key].view.isCordoned ? 0 : $1.value.leaves) }
    }

    /// The uids of the job's leaves on unfit nodes, except those that run a shard.
    func unfitLeaves(of job: Job) -> [UInt64] {
        guard !job.unfit.isEmpty else { return [] }
        let unfit: Set<NodeID?> = Set(job.unfit.map { nodes[$0].view.id })
        let names: Set<String?> = Set(job.unfit.map { nodes[$0].view.name })
        return job.leaves.filter { unfit.contains($0.node) || names.contains($0.spec.nodeName) }
            .filter { leaf in !job.record.status.runningShards.contains { $0.pod == leaf.name } }.map(\.uid)
    }
}
