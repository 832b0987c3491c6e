// Decides what a node's store of job data deletes, moves and repairs. `ContentController` drives it on a real node, and
// `SimulatedContent` in the simulator.
//
// The driver asks for a ``ContentPlan`` several times a second, and removes its files. Then it may begin a *round*, which
// makes room. A round waits for other nodes, so further plans are made meanwhile.
//
// A node under pressure asks the others for their room, and follows ``EvictionPlan``. No result goes before each of
// them has answered, or has been silent for the grace period. A write that no node can take is announced to the full
// nodes, and only then may results go. If none can, ``RoomPlan`` decides.
import Model

public struct StoreMachine: Sendable {
    /// What the last plan has seen.
    struct Planned: Sendable {
        var view: StoreView
        var living: Set<NodeID>
        var at: MonotonicTime
        var plan: ContentPlan
        var wantsRound: Bool
    }

    let node: NodeID
    let name: String
    let timing: StoreTiming
    private(set) var view: StoreView = StoreView()
    var peers: StorePeers
    public var refused: RefusedWrites
    var round: Round?
    var surveyedAt: MonotonicTime?
    var evictions: EvictionSearch = EvictionSearch()
    private(set) var planned: Planned?
    /// Whether the next plan is due as after a change of the jobs.
    var isStale: Bool = false
    /// The jobs that this node has seen. Their data is removed as soon as they are deleted.
    private var known: Set<UInt64> = []
    /// The jobs that the next plan must examine, even if their records stay the same.
    private var unsettled: Set<UInt64> = []
    private var removable: [String?: RemovableBytes] = [:]

    public init(node: NodeID, name: String, timing: StoreTiming = StoreTiming(), now: MonotonicTime) {
        (self.node, self.name, self.timing) = (node, name, timing)
        peers = StorePeers(timing: timing, now: now)
        refused = RefusedWrites(lifetime: timing.refusal)
    }

    /// Returns the keys of the jobs that have changed.
    @discardableResult
    public mutating func follow(_ next: StoreView, now: MonotonicTime) -> Set<UInt64> {
        let changed: Set<UInt64> = next.jobs.changedKeys(since: view.jobs)
        known.formUnion(changed)
        unsettled.formUnion(changed)
        view = next
        peers.follow(next, now: now)
        return changed
    }

    /// Call this when a file has turned out to be damaged.
    public mutating func lostFile() { isStale = true }

    /// The next plan; nil if none is due. Planning is rare unless something has changed or room is short.
    /// - Parameters:
    ///   - touched: the jobs that have gained or lost a file since the last call.
    ///   - stored: lists the files of these jobs, or of all.
    public mutating func plan(
        room: StoreRoom, touched: Set<UInt64>, now: MonotonicTime,
        stored: (Set<UInt64>?) -> [UInt64: [String: ContentPlan.Stored]]
    ) -> ContentPlan? {
        unsettled.formUnion(touched)
        refused.expire(now: now)
        guard view.isCurrent else { return nil }
        let living: Set<NodeID> = peers.living(now: now).union([node])
        let isShort: Bool = !room.needs(for: refused.writes, of: view.jobs).isEmpty
        let isChanged: Bool =
            isStale || planned?.view.jobs.table.mark != view.jobs.table.mark || planned?.living != living
        var pause: TimeSpan = !isChanged ? timing.pauses.idle : isShort ? .zero : timing.pauses.changed
        if !refused.isEmpty { pause = min(pause, timing.pauses.waiting) }
        if let planned, planned.view.leaving == view.leaving, now - planned.at < pause { return nil }

        let hasSameNodes: Bool =
            planned?.living == living && planned?.view.leaving == view.leaving && planned?.view.members == view.members
        let scope: Set<UInt64>? = hasSameNodes ? unsettled : nil
        let plan = ContentPlan(
            node: node, jobs: view.jobs, stored: stored(scope), known: known, living: living, leaving: view.leaving,
            members: view.members, scope: scope, hasWaitingWrite: !refused.isEmpty)
        for key in unsettled where view.jobs.table.id(ofKey: key) == nil { known.remove(key) }
        unsettled = plan.unsettled
        isStale = !plan.removals.isEmpty
        if !isShort { removable = [:] }
        for owner in removable.keys { removable[owner]?.follow(view.jobs) }
        let wantsRound: Bool = isChanged || isShort || !refused.isEmpty || !unsettled.isEmpty
        planned = Planned(view: view, living: living, at: now, plan: plan, wantsRound: wantsRound)
        return plan
    }

    // MARK: - Questions of writers

    /// The room of the other nodes, as they have last reported it.
    public func rooms(now: MonotonicTime) -> [NodeID: StoreRoom] { peers.rooms(now: now) }

    /// Counts a new copy against a peer's room, until the peer reports again.
    public mutating func copied(_ bytes: Int, of owner: String, to peer: NodeID) {
        peers.charge(peer, bytes: bytes, of: owner)
    }

    /// Copies that were given up return only to nodes with room to spare.
    public func isDue(_ repair: ContentPlan.Repair, of owner: String, now: MonotonicTime) -> Bool {
        !repair.isOptional
            || rooms(now: now).count {
                !repair.holders.contains($0.key) && $0.value.canSpare(repair.blob.size, for: owner)
            }
                >= repair.missing
    }

    /// Whether other results may go for a further copy of this job's data.
    public func deservesRoom(_ key: UInt64) -> Bool {
        view.jobs.job(withKey: key).map(view.jobs.isUsedUp) == false
    }

    /// Whether the node could end this shortage by removing data.
    public mutating func canFree(_ shortage: StorageShares.Shortage) -> Bool {
        let empty = RemovableBytes(on: node, of: shortage.owner)
        removable[shortage.owner, default: empty].follow(view.jobs)
        return removable[shortage.owner]?.total ?? 0 >= shortage.bytes
    }

    /// Stops the program if the parts of the state disagree. Only tests and the simulator call it.
    package func checkInvariants() {
        precondition(known.isSuperset(of: view.jobs.table.keys), "the store knows every job")
        precondition(
            known.subtracting(view.jobs.table.keys).isSubset(of: unsettled), "a deleted job is examined once more")
        precondition(round == nil || planned?.view.isCurrent == true, "a round follows a plan from a current state")
        for sum in removable.values { sum.checkInvariants() }
    }
}
