// Decides which leaf of a node runs its shard next. A slot is the capacity for one running shard. The credential (the
// submitter of jobs) that holds the fewest slots goes first, and in a tie the one whose last turn is longest ago.
// Within a credential, the job with the fewest slots goes first, and then the leaf that has waited longest. So a new
// job gets its share within one shard's time, and no job starves.
//
// A shard that may exhaust its node has a *crowd limit*: the most shards of any jobs that the node runs meanwhile. The
// leaves of jobs with `--parallel` need no slots, so they are recruited to take turns when such a shard appears.
import Model

public struct SlotShares: Sendable {
    private struct Leaf {
        var owner: String
        var job: UInt64
        var slots: Int
        var joinedAt: MonotonicTime
        /// When the leaf became ready. Nil while the leaf runs the job's setup command, and for a leaf of an earlier
        /// release, which cannot be dismissed.
        var readyAt: MonotonicTime?
        var firstGrant: MonotonicTime?
        /// The node numbers its grants of slots in order. `grant` is the number of this leaf's latest grant.
        /// `blockedSince` is the number of the node's latest grant at the moment when this leaf's current request first
        /// failed to fit.
        var grant: UInt64 = 0
        var blockedSince: UInt64?
        /// The crowd limit of the slot that the leaf wants or holds.
        var crowdLimit: Int?
        /// Whether the leaf runs shards without asking, and would take turns if it were told to.
        var isRecruitable: Bool = false
        var pod: String = ""
    }

    /// Before a job loses its last leaves, they run for at least this long, and at least twice as long as their setup
    /// took.
    static let shortestTurn = TimeSpan.seconds(1)

    public var slots = 1
    /// How many leaves each job may keep on this node, by the job's key.
    public var limits: [UInt64: LeafLimit] = [:]
    /// Whether the node is about to stop, so that no job may keep a leaf, whatever ``limits`` says.
    public var isClosed: Bool = false
    /// The pods that are dismissed as soon as they hold no slot: see ``ScatterJob/retiredLeaves(among:)``.
    public var retired: Set<String> = []
    private var leaves: [UInt64: Leaf] = [:]
    private var waiting: [UInt64] = []
    private var holding: [UInt64] = []
    /// The credentials that have had a turn, with the most recent one at the end.
    private var turns: [String] = []
    private var grants: UInt64 = 0

    public init() {}

    public mutating func join(_ leaf: UInt64, owner: String, job: UInt64, slots: Int, now: MonotonicTime) {
        leaves[leaf] = Leaf(owner: owner, job: job, slots: slots, joinedAt: now)
    }

    public mutating func join(_ leaf: UInt64, pod: String = "", of job: ScatterJob, now: MonotonicTime) {
        join(leaf, owner: job.owner, job: job.key, slots: job.spec.sharesSlots ? job.spec.slotsPerShard : 0, now: now)
        leaves[leaf]?.pod = pod
        leaves[leaf]?.isRecruitable = !job.spec.sharesSlots && job.createdAtLevel >= FeatureLevel.separation
    }

    public func crowdLimit(of leaf: UInt64) -> Int? { leaves[leaf]?.crowdLimit }

    /// Returns the leaves that must be told to take turns. Each counts as running a shard until it releases its slot.
    /// Call this before ``grant(now:)``.
    public mutating func recruit() -> [UInt64] {
        guard (waiting + holding).contains(where: { leaves[$0]?.crowdLimit != nil }) else { return [] }
        let recruits: [UInt64] = leaves.filter(\.value.isRecruitable).keys.sorted()
        for leaf in recruits { leaves[leaf]?.isRecruitable = false }
        holding += recruits
        return recruits
    }

    public mutating func isReady(_ leaf: UInt64, now: MonotonicTime) { leaves[leaf]?.readyAt = now }

    /// Queues the leaf's request for a slot, and releases any slot that the leaf holds.
    public mutating func want(_ leaf: UInt64, crowdLimit: Int? = nil) {
        release(leaf)
        leaves[leaf]?.crowdLimit = crowdLimit
        leaves[leaf]?.isRecruitable = false
        if leaves[leaf] != nil { waiting.append(leaf) }
    }

    /// The leaf neither holds nor wants a slot any more.
    public mutating func release(_ leaf: UInt64) {
        waiting.removeAll { $0 == leaf }
        holding.removeAll { $0 == leaf }
        leaves[leaf]?.blockedSince = nil
    }

    public mutating func remove(_ leaf: UInt64) {
        release(leaf)
        guard let owner = leaves.removeValue(forKey: leaf)?.owner else { return }
        if !leaves.values.contains(where: { $0.owner == owner }) { turns.removeAll { $0 == owner } }
    }

    /// The next leaf that may run; nil if all must wait. A leaf that needs more slots than the node has runs when no
    /// other leaf holds a slot.
    public mutating func grant(now: MonotonicTime) -> UInt64? {
        guard !waiting.isEmpty else { return nil }
        var (byOwner, byJob, held): ([String: Int], [UInt64: Int], Int) = ([:], [:], 0)
        for leaf in holding.compactMap({ leaves[$0] }) {
            byOwner[leaf.owner, default: 0] += leaf.slots
            byJob[leaf.job, default: 0] += leaf.slots
            held += leaf.slots
        }
        guard held < max(slots, 1) || waiting.contains(where: { leaves[$0]?.slots == 0 }) else { return nil }
        let ranked: [(id: UInt64, leaf: Leaf, rank: (Int, Int, Int))] = waiting.compactMap { id in
            leaves[id].map {
                (id, $0, (byOwner[$0.owner] ?? 0, turns.firstIndex(of: $0.owner) ?? -1, byJob[$0.job] ?? 0))
            }
        }
        guard let id = firstToRun(of: ranked.sorted { $0.rank < $1.rank }.map(\.id)), let leaf = leaves[id]
        else { return nil }
        release(id)
        holding.append(id)
        grants += 1
        leaves[id]?.grant = grants
        leaves[id]?.firstGrant = leaf.firstGrant ?? now
        turns.removeAll { $0 == leaf.owner }
        turns.append(leaf.owner)
        return id
    }

    /// Chooses the next leaf, with backfilling. If a request for many slots does not fit, smaller requests may overtake
    /// it. They may do so only while the shards that were running when it first had to wait would still block it on
    /// their own. So the large request waits for those shards, and for at most one more shard in each slot.
    private mutating func firstToRun(of queue: [UInt64]) -> UInt64? {
        let holders: [Leaf] = holding.compactMap { leaves[$0] }
        var areSlotsReserved: Bool = false
        for id in queue {
            guard let leaf = leaves[id], leaf.slots == 0 || !areSlotsReserved else { continue }
            if fits(leaf, among: holders) { return id }
            let since: UInt64 = leaf.blockedSince ?? grants
            leaves[id]?.blockedSince = since
            guard fits(leaf, among: holders.filter { $0.grant <= since }) else { continue }
            if leaf.crowdLimit != nil { return nil }
            areSlotsReserved = true
        }
        return nil
    }

    private func fits(_ leaf: Leaf, among holders: [Leaf]) -> Bool {
        let held: Int = holders.reduce(0) { $0 + $1.slots }
        let crowdLimit: Int = holders.reduce(leaf.crowdLimit ?? .max) { min($0, $1.crowdLimit ?? .max) }
        return (leaf.slots == 0 || held == 0 || held + leaf.slots <= slots) && holders.count < crowdLimit
    }

    /// Removes and returns leaves of the jobs that have more than ``limits`` allows. Only leaves that hold no slot are
    /// chosen, and those that do not wait for one go first.
    public mutating func dismiss(now: MonotonicTime) -> [UInt64] {
        var dismissed: [UInt64] = (retired.isEmpty ? [] : leaves.keys.sorted()).filter { id in
            leaves[id].map { retired.contains($0.pod) } == true && mayDismiss(id, endsTurn: false, now: now)
        }
        for leaf in dismissed { remove(leaf) }
        var limits: [UInt64: LeafLimit] = limits
        if isClosed { for leaf in leaves.values { limits[leaf.job] = LeafLimit(count: 0, endsTurn: false) } }
        for (job, limit) in limits.sorted(by: { $0.key < $1.key }) {
            let own: [UInt64] = leaves.filter { $0.value.job == job }.keys.sorted(by: >)
            guard own.count > limit.count else { continue }
            let free: [UInt64] = own.filter { mayDismiss($0, endsTurn: limit.endsTurn, now: now) }
            let ordered: [UInt64] = free.filter { !waiting.contains($0) } + free.filter(waiting.contains)
            dismissed += ordered.prefix(own.count - limit.count)
        }
        for leaf in dismissed { remove(leaf) }
        return dismissed
    }

    private func mayDismiss(_ id: UInt64, endsTurn: Bool, now: MonotonicTime) -> Bool {
        guard let leaf = leaves[id], let readyAt = leaf.readyAt, !holding.contains(id) else { return false }
        guard endsTurn else { return true }
        guard leaf.firstGrant != nil || !waiting.contains(id) else { return false }
        return now - (leaf.firstGrant ?? readyAt) >= max(SlotShares.shortestTurn, (readyAt - leaf.joinedAt) * 2)
    }
}
