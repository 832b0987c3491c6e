// Decides how many leaves each job should have on each node. A slot is a node's capacity for one running shard. Leaves
// are allotted one at a time, with max-min fairness: each goes to the credential (the submitter) that has the fewest
// slots so far, and there to the job with the fewest slots. This stops when the slots, the memory and devices, or the
// work run out.
//
// The leader creates the leaves that are missing. A leaf beyond its job's share stays, and takes turns on the cores,
// until another pod needs its resources. Its node then dismisses the leaf between two shards.
import Model
import Scheduling

/// How many leaves of a job a node keeps.
public struct LeafLimit: Hashable, Sendable {
    public var count: Int
    /// Whether the job is to lose all its leaves in the cluster, so that another job gets a turn. If so, a leaf is
    /// dismissed only after it has had time to run shards.
    public var endsTurn: Bool

    public init(count: Int, endsTurn: Bool) { (self.count, self.endsTurn) = (count, endsTurn) }
}

public struct LeafAllotment: Sendable {
    struct Share {
        /// Whether the pod limits allow the job to have pods.
        var isAdmitted = false
        /// The node of each leaf to create; nil leaves the choice to the scheduler.
        var new: [String?] = []
        fileprivate var candidates: [Int] = []
        fileprivate var leaves: [Int: Int] = [:]
        fileprivate var total = 0
        fileprivate var slots = 0
        /// The node of each allotted leaf that does not exist yet, and whether that node had an idle core.
        fileprivate var missing: [(node: Int, isIdle: Bool)] = []
    }

    let census: LeafCensus
    /// Each job's share, in the same order as `census.jobs`.
    private(set) var shares: [Share]
    private var places: PodPlaces
    /// The slots and resources of each node that have not been allotted yet.
    private var slots: [Int]
    private var room: FreeRoom
    /// For each node, the slots in use (`claimed`) and the free resources (`actualRoom`), as they will be once the
    /// missing leaves are created.
    private var claimed: [Int]
    private var actualRoom: FreeRoom
    /// The nodes on which a pod waits for memory or devices (`lackingRoom`), or because of the pod limit
    /// (`lackingPlaces`).
    private var lackingRoom: Set<Int> = []
    private var lackingPlaces: Set<Int> = []

    public init(_ census: LeafCensus) {
        self.census = census
        shares = Array(repeating: Share(), count: census.jobs.count)
        (places, slots, room) = (census.places, census.slots, census.sharedRoom)
        (claimed, actualRoom) = (census.claimed, census.room)
        for job in shares.indices { admit(job) }
        let admitted: [Int] = shares.indices.filter { shares[$0].isAdmitted }
        let sharing: [Int] = admitted.filter { census.jobs[$0].sharesSlots }.sorted { precedence($0) < precedence($1) }
        for job in sharing { shares[job].candidates = census.candidates(for: census.jobs[job]) }
        deal(among: sharing)
        // If there are more jobs than slots, each job still gets one leaf. That leaf waits on its node until a slot is
        // free.
        for job in sharing where shares[job].total == 0 { _ = allot(to: job, needsSlot: false) }
        actualRoom = census.room
        for job in sharing { addSharingLeaves(job) }
        for job in admitted where !census.jobs[job].sharesSlots {
            addFixedLeaves(job)
            addStandIns(job)
        }
        for pod in census.unplaced { makeRoom(for: pod) }
    }

    /// The leaf limits of the jobs that must give up leaves on this node, by the key of the job.
    public func limits(on id: NodeID) -> [UInt64: LeafLimit] {
        guard let node = census.nodes.firstIndex(where: { $0.view.id == id }) else { return [:] }
        var limits: [UInt64: LeafLimit] = [:]
        for (job, share) in zip(census.jobs, shares) {
            guard !census.mustLeave(job, node) else {
                limits[job.record.key] = LeafLimit(count: 0, endsTurn: false)
                continue
            }
            let count: Int = share.leaves[node] ?? 0
            guard job.presence[node]?.leaves ?? 0 > count else { continue }
            let isInTheWay: Bool =
                lackingPlaces.contains(node) || lackingRoom.contains(node) && job.requests != ResourceAmounts()
            // A leaf is misplaced if it waits for a slot here, while its shard could start at once on another node.
            let isMisplaced: Bool = job.demand > 0 && share.total >= job.demand && census.blocked(job, at: node) > 0
            guard isInTheWay || isMisplaced else { continue }
            limits[job.record.key] = LeafLimit(count: count, endsTurn: share.total == 0)
        }
        return limits
    }

    // MARK: - Dealing

    /// Decides whether the pod limits allow the job to have pods. If no node is usable, the job is admitted anyway, so
    /// that its root is created and the scheduler reports why the root waits.
    private mutating func admit(_ job: Int) {
        shares[job].isAdmitted =
            !census.jobs[job].pods.isEmpty || census.usable.isEmpty
            || places.take(.root, among: census.usable, for: census.jobs[job].record.owner)
        if !shares[job].isAdmitted { lackingPlaces.formUnion(census.usable) }
    }

    /// The sort key that breaks ties between jobs. Jobs without a leaf come first, longest wait first. The other jobs
    /// follow, the one with the newest leaf first. So jobs take turns if the resources do not suffice for all of them.
    private func precedence(_ position: Int) -> (Int, UInt64, Int) {
        let job: LeafCensus.Job = census.jobs[position]
        return job.working == 0 ? (0, job.placeholder?.uid ?? .max, position) : (1, .max - job.newest, position)
    }

    private mutating func deal(among jobs: [Int]) {
        var owners: [(name: String, slots: Int, jobs: [Int])] = []
        for job in jobs {
            let name: String = census.jobs[job].record.owner
            if let known = owners.firstIndex(where: { $0.name == name }) {
                owners[known].jobs.append(job)
            } else {
                owners.append((name, 0, [job]))
            }
        }
        // Order credentials by how long they have waited, so that a credential cannot get ahead by queueing more jobs.
        // A credential waits while none of its jobs has a leaf.
        let since: [UInt64] = owners.count > 1 ? owners.map { census.waitingSince($0.name) } : [0]
        owners = owners.indices.sorted { (since[$0], $0) < (since[$1], $1) }.map { owners[$0] }
        while let owner = owners.indices.min(by: { owners[$0].slots < owners[$1].slots }) {
            guard let job = owners[owner].jobs.min(by: { shares[$0].slots < shares[$1].slots }) else {
                owners.remove(at: owner)
                continue
            }
            if let weight = allot(to: job, needsSlot: true) {
                owners[owner].slots += weight
            } else {
                owners[owner].jobs.removeAll { $0 == job }
            }
        }
    }

    /// Gives the job one more leaf on the best node, and returns the number of slots that the leaf takes. Returns nil
    /// if no node can take another leaf, or the job has no work for one.
    private mutating func allot(to position: Int, needsSlot: Bool) -> Int? {
        let job: LeafCensus.Job = census.jobs[position]
        guard shares[position].total < job.demand else { return nil }
        var best: (node: Int, rank: (Option, Int, Int, Int))?
        for node in shares[position].candidates where slots[node] > 0 || !needsSlot {
            let count: Int = shares[position].leaves[node] ?? 0
            guard count < census.slots[node] / census.weight(of: job, at: node), room.fits(job.requests, at: node)
            else { continue }
            if job.slow.contains(node), count >= job.presence[node]?.leaves ?? 0 {
                // A leaf that stands in for a slow one must go where no leaf is slow.
                let isStandIn: Bool = shares[position].total + job.passedOver.count >= job.demand
                guard !isStandIn, !job.passedOver.values.contains(node) else { continue }
            }
            let rank = (
                option(for: job, at: node, beyond: count), count, claimed[node] - census.slots[node], -places.free[node]
            )
            if best.map({ rank < $0.rank }) ?? true { best = (node, rank) }
        }
        guard let (node, (option, _, _, _)) = best else { return nil }
        let weight: Int = census.weight(of: job, at: node)
        slots[node] -= weight
        room.take(job.requests, at: node)
        shares[position].leaves[node, default: 0] += 1
        shares[position].total += 1
        shares[position].slots += weight
        if ![.holding, .existing, .existingButBlocked].contains(option) {
            shares[position].missing.append((node, option == .idleCore))
            claimed[node] += weight
            actualRoom.take(job.requests, at: node)
        }
        return weight
    }

    /// The situation of a job's next leaf on a node, from the most to the least preferred.
    private enum Option: Comparable {
        case holding, existing, idleCore, existingButBlocked, busyCore, takenRoom
    }

    private func option(for job: LeafCensus.Job, at node: Int, beyond count: Int) -> Option {
        let present: Int = job.presence[node]?.leaves ?? 0
        if count < job.presence[node]?.holding ?? 0 { return .holding }
        if count < present { return count < present - census.blocked(job, at: node) ? .existing : .existingButBlocked }
        guard actualRoom.fits(job.requests, at: node), places.free[node] > 0 else { return .takenRoom }
        let busy: Int = claimed[node] - census.stalled[node]
        return busy + census.weight(of: job, at: node) <= census.slots[node] ? .idleCore : .busyCore
    }

    // MARK: - New leaves

    private mutating func addSharingLeaves(_ position: Int) {
        let job: LeafCensus.Job = census.jobs[position]
        var count: Int = census.staying(job)
        // If the job already has its share of leaves, but on other nodes than planned, add leaves only where a core is
        // idle.
        for (node, isIdle) in shares[position].missing where count < (isIdle ? job.demand : shares[position].total) {
            if !actualRoom.fits(job.requests, at: node) {
                lackingRoom.insert(node)
            } else if !places.take(count == 0 ? .firstLeaf : .furtherLeaf, among: [node], for: job.record.owner) {
                lackingPlaces.insert(node)
            } else {
                actualRoom.take(job.requests, at: node)
                shares[position].new.append(census.nodes[node].view.name)
                count += 1
            }
        }
        // A job without any leaf gets a placeholder: a leaf without a node, which marks the job's place in the queue.
        // Create none if all suitable nodes have rejected a leaf, because the rejected leaves then show why the job
        // waits.
        let isTurnedAway: Bool = !job.avoided.isEmpty && shares[position].candidates.isEmpty
        if count == 0, job.working == 0, job.demand > 0, job.placeholder == nil, !isTurnedAway, job.passedOver.isEmpty {
            shares[position].new.append(nil)
        }
    }

    /// Adds the leaves of a job with `--parallel`. These leaves do not share slots, and the scheduler places them.
    private mutating func addFixedLeaves(_ position: Int) {
        let job: LeafCensus.Job = census.jobs[position]
        let leaves: [PodRecord] = job.leaves
        let unenforced = UnenforcedLimits(leaves, leaf: job.leaf, census.nodes)
        var others: [String] = unenforced.otherNodes
        let present: Int = leaves.count - (others.isEmpty ? 0 : unenforced.leaves.count)
        if !job.unfit.isEmpty {
            let unfit: [String] = job.unfit.map { census.nodes[$0].view.name }
            others = census.places(for: job.record.id).filter { !unfit.contains($0) }
            guard !others.isEmpty else { return }
        }
        // Leaves without a node do not count against any node's pod limit, so they could pile up. Add no more while the
        // scheduler cannot place one of them.
        guard present < job.demand, !leaves.contains(where: { $0.isUnbound && !$0.pendingReasons.isEmpty }) else {
            return
        }
        let nodes: [Int] = job.selected.isEmpty ? census.usable : job.selected
        for number in present..<job.demand {
            guard places.take(.furtherLeaf, among: nodes, for: job.record.owner) || number == 0 else {
                return lackingPlaces.formUnion(nodes)
            }
            shares[position].new.append(others.isEmpty ? nil : others[number % others.count])
        }
    }

    private mutating func addStandIns(_ position: Int) {
        let job: LeafCensus.Job = census.jobs[position]
        guard !job.passedOver.isEmpty, !job.leaves.contains(where: \.isUnbound) else { return }
        let counted: Int = job.leaves.count - job.passedOver.count + shares[position].new.count
        for node in census.standIns(min(job.demand - counted, job.passedOver.count), for: job) {
            guard places.take(.furtherLeaf, among: [node], for: job.record.owner) else { continue }
            shares[position].new.append(census.nodes[node].view.name)
        }
    }

    private mutating func makeRoom(for pod: PodSpec) {
        let requests: ResourceAmounts = pod.requests
        for node in census.usable where census.nodes[node].view.selects(pod) && room.fits(requests, at: node) {
            if !census.room.fits(requests, at: node) { lackingRoom.insert(node) }
            if census.places.free[node] <= 0 { lackingPlaces.insert(node) }
        }
    }
}
