// A snapshot (census) of the running scatter jobs: where their pods are, which resources they hold, and how many leaves
// each job could use. The census is derived from the replicated state and the member list, so the leader, which adds
// leaves, and the nodes, which dismiss them, agree on it. A *slot* is a node's capacity for one running shard, and
// *room* is its free resources. Jobs without `--parallel` normally *share slots*: their leaves take turns on a node's
// slots. An *unbound* pod is one that the scheduler has not given a node yet.
import Model
import Scheduling

/// Nodes are identified by their index in `nodes`.
public struct LeafCensus: Sendable {
    /// The leaves of one job on one node.
    struct Presence {
        /// The number of leaves that run or are about to run.
        var leaves = 0
        /// The number of leaves that hold their slots for a long-running shard.
        var holding = 0
    }

    struct Job {
        let record: ScatterJob
        let leaf: PodSpec
        let requests: ResourceAmounts
        /// The usable nodes that match the job's node selector and other placement rules.
        let selected: [Int]
        /// How many leaves would have work.
        let demand: Int
        /// The job's root and leaves.
        var pods: [PodRecord] = []
        var presence: [Int: Presence] = [:]
        /// The total number of leaves in ``presence``, and the uid of the newest of them.
        var working = 0
        var newest: UInt64 = 0
        /// The nodes that get no new leaf of the job (`avoided`), because a leaf cannot start there or the node is
        /// unfit. A node is `unfit` if the root has found that the job's program is missing there or its setup command
        /// fails.
        var avoided: Set<Int> = []
        var unfit: Set<Int> = []
        /// The nodes that have a ``SlowLeaf``, and the nodes of those that are passed over, by the names of their pods.
        var slow: Set<Int> = []
        var passedOver: [String: Int] = [:]
        /// An unbound leaf that is not assigned to a particular node. Its uid gives the job's position among the jobs
        /// that wait for room.
        var placeholder: PodRecord?
        /// Unbound leaves that are no longer useful, for example because another pod has taken the room on their node.
        var displaced: [PodRecord] = []

        var sharesSlots: Bool { record.spec.sharesSlots }
        var leaves: [PodRecord] {
            let root: String = ScatterPods.rootName(record.id)
            return pods.filter { $0.name != root && !$0.deleting }
        }
    }

    /// After a failed attempt, a job gets leaves on up to this many nodes, so that retries can run elsewhere.
    static let retryNodes = 4

    let nodes: [ScatterNode]
    let usable: [Int]
    /// Nodes that are down or cordoned but may take pods again later, because they have been neither removed nor
    /// replaced.
    private let absent: [Int]
    let slots: [Int]
    /// The running jobs, oldest first.
    private(set) var jobs: [Job] = []
    private(set) var positions: [String: Int] = [:]
    private(set) var places: PodPlaces
    private(set) var room: FreeRoom
    /// The resources that would be free without the leaves that share slots.
    private(set) var sharedRoom: FreeRoom
    /// For each node: the slots of leaves that have work (`claimed`), and the slots held by long-running shards
    /// (`held`).
    private(set) var claimed: [Int]
    private(set) var held: [Int]
    /// For each node, the part of ``claimed`` whose leaves cannot get their slots until a long-running shard ends.
    /// Shards that need fewer slots may run meanwhile.
    private(set) var stalled: [Int]
    private let machine: ScatterJobMachine
    /// The pods that the scheduler could not place, apart from leaves that share slots. One may stand for many.
    private(set) var unplaced: [PodSpec] = []

    public init(_ machine: ScatterJobMachine, _ scheduling: SchedulingMachine, nodes: [ScatterNode]) {
        self.machine = machine
        self.nodes = nodes
        usable = nodes.indices.filter { nodes[$0].isUsable }
        let liveNames: Set<String> = Set(nodes.filter(\.view.isAlive).map(\.view.name))
        absent = nodes.indices.filter {
            let view: NodeView = nodes[$0].view
            return !scheduling.isRetired(view.id) && (view.isAlive ? view.isCordoned : !liveNames.contains(view.name))
        }
        slots = nodes.map { $0.slots(among: nodes) }
        places = PodPlaces(limits: nodes.map(\.view.podLimit))
        room = FreeRoom(nodes.map(\.view))
        sharedRoom = room
        claimed = Array(repeating: 0, count: nodes.count)
        (held, stalled) = (claimed, claimed)
        for record in machine.running.compactMap({ machine[$0] }).sorted(by: { ($0.uid, $0.id) < ($1.uid, $1.id) }) {
            guard record.rootPod != nil, !record.awaitsSources, let leaf = record.leafPod else { continue }
            let selected: [Int] = usable.filter { nodes[$0].view.selects(leaf) }
            positions[record.id] = jobs.count
            jobs.append(
                Job(
                    record: record, leaf: leaf, requests: leaf.requests, selected: selected,
                    demand: min(LeafCensus.demand(of: record, nodes: selected.count), record.leafCap ?? .max)))
        }
        let byID = Dictionary(nodes.indices.map { (nodes[$0].view.id, $0) }) { first, _ in first }
        let byName = Dictionary(nodes.indices.filter { nodes[$0].isPresent }.map { (nodes[$0].view.name, $0) }) { $1 }
        for job in jobs.indices {
            let unfit: [UnfitNode] = jobs[job].record.status.unfitNodes.filter { !$0.isForMerge }
            jobs[job].unfit = Set(unfit.compactMap { byName[$0.node] })
            jobs[job].avoided = jobs[job].unfit
            noteSlowLeaves(of: job, byName, scheduling)
        }
        let pods: [PodRecord] = scheduling.unparkedPods
        unplaced = scheduling.parkedSpecs
        for pod in pods where !pod.isUnbound { count(pod, boundTo: pod.node.flatMap { byID[$0] }, scheduling) }
        for pod in pods where pod.isUnbound { count(unbound: pod, naming: pod.spec.nodeName.flatMap { byName[$0] }) }
        let sharing: [Int] = jobs.indices.filter { jobs[$0].sharesSlots }
        for job in sharing { countHeldSlots(of: job, byName) }
        for job in sharing { countClaimedSlots(of: job) }
    }

    private static func demand(of job: ScatterJob, nodes: Int) -> Int {
        guard !job.awaitsSourceFiles else { return 0 }
        var demand: Int = job.backlog
        if demand > 0, job.status.retried > 0 { demand = max(demand, min(nodes, retryNodes)) }
        // A hedge (an extra attempt of a slow shard) needs an idle leaf. The job may have none left from earlier shards.
        // The last slow shard may get two hedges.
        if job.mayHedge { demand = demand == 1 && job.spec.hedge == .automatic ? 3 : demand * 2 }
        // While input is still arriving, ask for at least one leaf in two cases. Before the first root has started,
        // this lets a leaf start together with the root. In a job with skipped shards, those count as finished even
        // before their input arrives, so the backlog is too low.
        if !job.inputEnded, job.epoch == 0 || job.skipped.count > 0 { demand = max(demand, 1) }
        guard !job.spec.sharesSlots else { return min(demand, ScatterGatherSpec.parallelLimit) }
        // A job with `streamFrames` whose input has not ended serves a client's executor, which sends one shard for
        // each function call. All its leaves stay, so that they are ready for the next call.
        return job.spec.streamFrames && !job.inputEnded ? job.spec.parallel : min(demand, job.spec.parallel)
    }

    /// The slots that the jobs could keep busy, whether or not the cluster has them. A job without a backlog wants one shard's,
    /// because it needs a node for its root.
    public var wantedSlots: Int {
        jobs.map(\.record).reduce(0) { sum, job in
            let width: Int = job.spec.sharesSlots ? ScatterGatherSpec.parallelLimit : job.spec.parallel
            return sum + max(1, min(job.backlog, width, job.steering.cap ?? .max)) * job.spec.slotsPerShard
        }
    }

    /// The slots that a shard of the job takes on the node.
    func weight(of job: Job, at node: Int) -> Int { min(job.record.spec.slotsPerShard, slots[node]) }

    /// The nodes that could take a leaf of the job if other jobs gave way.
    func candidates(for job: Job) -> [Int] {
        job.selected.filter { !job.avoided.contains($0) && sharedRoom.fits(job.requests, at: $0) }
    }

    /// The down or cordoned nodes that match the job and have not rejected it, and so might run it when they return.
    func awaitedNodes(for job: Job) -> [Int] {
        absent.filter { node in
            nodes[node].view.selects(job.leaf)
                && !job.pods.contains { $0.node == nodes[node].view.id && UnenforcedLimits.rejected($0) }
        }
    }

    /// How many of the job's leaves on the node can get no slot until a long shard ends.
    func blocked(_ job: Job, at node: Int) -> Int {
        guard let presence = job.presence[node], held[node] + weight(of: job, at: node) > slots[node] else { return 0 }
        return presence.leaves - presence.holding
    }

    /// Since when none of a credential's jobs has had a leaf, on the replicated log's clock. Returns `UInt64.max` if
    /// one of the jobs has a leaf, or has only just lost its last leaf.
    func waitingSince(_ owner: String) -> UInt64 {
        let own: [Job] = jobs.filter { $0.record.owner == owner && $0.sharesSlots && $0.demand > 0 }
        let queued: UInt64 =
            own.map { $0.working > 0 ? .max : $0.placeholder?.createdMilliseconds ?? .max }.max() ?? .max
        guard queued < .max else { return queued }
        return machine.table.groups(of: owner).map(\.lastEnd).reduce(queued, max)
    }

    /// How many shards of the job could run at a time if it had the cluster to itself.
    func width(of job: Job) -> Int {
        var (room, width): (FreeRoom, Int) = (sharedRoom, 0)
        for node in candidates(for: job) {
            for _ in 0..<slots[node] / weight(of: job, at: node) where room.fits(job.requests, at: node) {
                room.take(job.requests, at: node)
                width += 1
            }
        }
        return min(max(width, 1), ScatterGatherSpec.parallelLimit)
    }

    // MARK: - Counting

    private mutating func noteSlowLeaves(of job: Int, _ byName: [String: Int], _ scheduling: SchedulingMachine) {
        for leaf in jobs[job].record.status.slowLeaves {
            guard let node = byName[leaf.node], let pod = scheduling.pod(named: leaf.pod),
                pod.node == nodes[node].view.id, !pod.deleting
            else { continue }
            jobs[job].slow.insert(node)
            if leaf.isPassedOver { jobs[job].passedOver[leaf.pod] = node }
        }
    }

    /// Adds the pod to its job's list of pods. Returns the job's index in `jobs`, and whether the pod is a leaf that
    /// shares slots.
    private mutating func file(_ pod: PodRecord) -> (job: Int?, takesTurns: Bool) {
        guard case .gather(let id) = pod.owner, let job = positions[id] else { return (nil, false) }
        jobs[job].pods.append(pod)
        return (job, jobs[job].sharesSlots && pod.name != ScatterPods.rootName(id))
    }

    private mutating func count(_ pod: PodRecord, boundTo node: Int?, _ scheduling: SchedulingMachine) {
        let (job, takesTurns) = file(pod)
        guard let node else { return }
        let cannotStart: Bool =
            takesTurns && !pod.deleting && (pod.isTurnedAway || !scheduling.blockers(ofPods: [pod.name]).isEmpty)
        if let job, cannotStart { jobs[job].avoided.insert(node) }
        guard !pod.status.phase.isTerminal else { return }
        let requests: ResourceAmounts = pod.heldResources
        places.take(at: node, for: pod.deleting ? nil : job.map { jobs[$0].record.owner })
        room.take(requests, at: node)
        if case .gather = pod.owner, pod.shouldStop { return }
        if let job, takesTurns, !cannotStart, !jobs[job].unfit.contains(node), jobs[job].passedOver[pod.name] == nil {
            if nodes[node].isPresent { addLeaf(pod, of: job, at: node) }
        } else {
            sharedRoom.take(requests, at: node)
        }
    }

    private mutating func count(unbound pod: PodRecord, naming node: Int?) {
        let (job, takesTurns) = file(pod)
        let isExplained: Bool = !pod.pendingReasons.isEmpty
        guard let job, takesTurns else {
            if isExplained { return unplaced.append(pod.spec) }
            if let likely = places.emptiest(of: usable.filter { nodes[$0].view.selects(pod.spec) }) {
                places.take(at: likely, for: job.map { jobs[$0].record.owner })
            }
            return
        }
        if pod.spec.nodeName == jobs[job].leaf.nodeName, !hasRoom(for: job, at: node) {
            if pod.uid < jobs[job].placeholder?.uid ?? .max {
                jobs[job].displaced += jobs[job].placeholder.map { [$0] } ?? []
                jobs[job].placeholder = pod
            } else {
                jobs[job].displaced.append(pod)
            }
        } else if let node, hasRoom(for: job, at: node) {
            // The node has room. If the scheduler has nevertheless failed to place the leaf, another constraint, such
            // as affinity, keeps it from the node, so avoid the node.
            guard !isExplained else { return _ = jobs[job].avoided.insert(node) }
            places.take(at: node, for: jobs[job].record.owner)
            room.take(jobs[job].requests, at: node)
            addLeaf(pod, of: job, at: node)
        } else {
            jobs[job].displaced.append(pod)
        }
    }

    private func hasRoom(for job: Int, at node: Int?) -> Bool {
        node.map { nodes[$0].isUsable && places.free[$0] > 0 && room.fits(jobs[job].requests, at: $0) } ?? false
    }

    private mutating func addLeaf(_ pod: PodRecord, of job: Int, at node: Int) {
        jobs[job].presence[node, default: Presence()].leaves += 1
        jobs[job].working += 1
        jobs[job].newest = max(jobs[job].newest, pod.uid)
    }

    private mutating func countHeldSlots(of job: Int, _ byName: [String: Int]) {
        for shard in jobs[job].record.status.runningShards {
            guard let node = byName[shard.node], let presence = jobs[job].presence[node],
                presence.holding < presence.leaves
            else { continue }
            jobs[job].presence[node]?.holding += 1
            held[node] += weight(of: jobs[job], at: node)
        }
    }

    private mutating func countClaimedSlots(of job: Int) {
        var others: Int = jobs[job].presence.values.reduce(jobs[job].demand) { $0 - $1.holding }
        // The job's record says where the long-running shards are, but not the others. Assume that those keep the
        // remaining leaves busy, node by node.
        for (node, presence) in jobs[job].presence.sorted(by: { $0.key < $1.key }) {
            let busy: Int = max(0, min(others, presence.leaves - presence.holding))
            claimed[node] += (presence.holding + busy) * weight(of: jobs[job], at: node)
            if blocked(jobs[job], at: node) > 0 { stalled[node] += busy * weight(of: jobs[job], at: node) }
            others -= busy
        }
    }
}

extension ScatterJob {
    /// The number of known shards without a committed result, plus the shards that clients send straight to the root.
    var backlog: Int {
        guard !awaitsSourceFiles else { return 0 }
        var total: Int = runnableCount
        if case .index(let count) = spec.sharder, !spec.cache { total = count }
        return total - min(total, settledCount) + status.directShards
    }

    /// Whether the root may start hedges now. Automatic ones begin when three quarters of the shards have ended.
    fileprivate var mayHedge: Bool {
        switch spec.hedge {
        case .off: false
        case .after: true
        case .automatic: inputEnded && settledCount * 4 >= shardCount * 3
        }
    }
}
