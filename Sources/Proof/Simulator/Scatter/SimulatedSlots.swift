// The slots of one simulated node: the cores that it grants to leaf pods, which need a slot to run a shard. Slots are
// shared fairly among the jobs' owners (credentials). This replaces `SlotBroker`, but uses the real ``SlotShares``,
// which gets its limits from the node's own ``LeafAllotment``. It also keeps its own account of which leaves wait for a
// slot and which hold one, and checks the grants against that account.
import Model
import ScatterCore
import ScatterJobs

final class SimulatedSlots {
    /// The longest time that a leaf may hold a slot without work: it may keep the slot for its time slice, and notices
    /// the end of the slice at its next heartbeat.
    static let longestIdleHold: TimeSpan = .milliseconds(600)
    /// How many grants may go to other credentials while a credential without a slot waits for one.
    static let overtakingLimit: Int = 3
    static let updateInterval: TimeSpan = .milliseconds(500)

    struct Seat {
        enum State { case idle, waiting, holding }

        let leaf: SimulatedLeaf
        let owner: String
        let weight: Int
        let pipe: SimulatedPipe<SlotEvent>
        var state: State = .idle
    }

    let life: Int
    var shares: SlotShares = SlotShares()
    var seats: [UInt64: Seat] = [:]
    var nextSeat: UInt64 = 1
    var updateAt: MonotonicTime = .zero
    /// For each waiting credential, the number of grants in a row that went to other credentials.
    var overtaken: [String: Int] = [:]

    init(life: Int) { self.life = life }
}

extension World {
    private func slots(of i: Int) -> SimulatedSlots {
        if let slots = scatter.slots[i], slots.life == hosts[i].life { return slots }
        let slots = SimulatedSlots(life: hosts[i].life)
        slots.shares.slots = settings.cores
        scatter.slots[i] = slots
        return slots
    }

    // MARK: - The leaf's side

    func dialSlots(for leaf: SimulatedLeaf, after delay: TimeSpan) {
        let i: Int = leaf.place.host
        onMachine(i, after: delay) { world in
            guard !leaf.isGone, !leaf.isFrozen, leaf.slots == nil, let job = leaf.job,
                world.hosts[i].life == leaf.place.life
            else {
                return
            }
            let out: SimulatedPipe<SlotRequest> = SimulatedPipe(from: i, to: i)
            let back: SimulatedPipe<SlotEvent> = SimulatedPipe(from: i, to: i)
            back.onMessage = { [weak leaf] world, event in
                if let leaf, let event { try world.change(leaf) { $0.slots(event, now: $1) } }
            }
            leaf.slots = (out, back)
            leaf.hasTurnWithoutSlot = leaf.machine.awaitsRecord
            world.seat(leaf, of: job, asking: out, answering: back)
            try world.change(leaf) { $0.slots(.connected, now: $1) }
        }
    }

    func closeSlots(of leaf: SimulatedLeaf) {
        guard let slots = leaf.slots.take() else { return }
        leaf.usesSlot = false
        slots.in.onMessage = nil
        write(nil, to: slots.out)
    }

    /// Breaks the leaf's stream to its node's slot service, as when the agent is replaced.
    func loseSlots(of leaf: SimulatedLeaf) throws {
        closeSlots(of: leaf)
        dialSlots(for: leaf, after: .seconds(1))
        try change(leaf) { $0.slots(.lost, now: $1) }
    }

    // MARK: - The node's side

    private func seat(
        _ leaf: SimulatedLeaf, of job: ScatterJob, asking: SimulatedPipe<SlotRequest>,
        answering: SimulatedPipe<SlotEvent>
    ) {
        let i: Int = leaf.place.host
        let node: SimulatedSlots = slots(of: i)
        let id: UInt64 = node.nextSeat
        node.nextSeat += 1
        node.seats[id] = .init(leaf: leaf, owner: job.owner, weight: job.spec.slotsPerShard, pipe: answering)
        node.shares.join(id, pod: leaf.pod, of: job, now: hosts[i].localTime(now))
        recruit(at: node)
        asking.onMessage = { [weak node] world, request in
            if let node, world.hosts[i].life == node.life { try world.serve(request, of: id, at: i) }
        }
    }

    private func recruit(at node: SimulatedSlots) {
        for id in node.shares.recruit() {
            node.seats[id]?.state = .holding
            if let seat = node.seats[id] { write(.takeTurns, to: seat.pipe) }
        }
    }

    private func serve(_ request: SlotRequest?, of id: UInt64, at i: Int) throws {
        let node: SimulatedSlots = slots(of: i)
        switch request {
        case .ready: node.shares.isReady(id, now: hosts[i].localTime(now))
        case .want:
            node.shares.want(id)
            node.seats[id]?.state = .waiting
        case .wantApart(let limit):
            node.shares.want(id, crowdLimit: limit)
            node.seats[id]?.state = .waiting
        case .release:
            node.shares.release(id)
            node.seats[id]?.state = .idle
        case nil:
            node.shares.remove(id)
            node.seats[id] = nil
        }
        try grantSlots(of: i)
        if request == .want, node.seats[id]?.state == .waiting { statistics.slotWaits += 1 }
    }

    private func grantSlots(of i: Int) throws {
        let node: SimulatedSlots = slots(of: i)
        let time: MonotonicTime = hosts[i].localTime(now)
        for id in node.shares.dismiss(now: time) {
            guard let seat = node.seats.removeValue(forKey: id) else { continue }
            note(47, UInt64(i), id, text: "node \(i) dismisses \(seat.leaf.pod)")
            statistics.dismissedLeaves += 1
            write(.dismissed, to: seat.pipe)
        }
        recruit(at: node)
        while let id = node.shares.grant(now: time) {
            guard let seat = node.seats[id], seat.state == .waiting else {
                throw Violation("node \(i) grants a slot that nobody wants")
            }
            note(48, UInt64(i), id, text: "node \(i) grants \(seat.leaf.pod) a slot")
            try checkTurn(of: seat.owner, at: i)
            node.seats[id]?.state = .holding
            seat.leaf.idleInSlot = .zero
            write(node.shares.crowdLimit(of: id) == nil ? .granted : .grantedApart, to: seat.pipe)
        }
        let states: [SimulatedSlots.Seat.State] = node.seats.values.map(\.state)
        if states.contains(.waiting), !states.contains(.holding) {
            throw Violation("node \(i) has leaked its slots: a leaf waits, and none holds one")
        }
    }

    /// Advances the time of a node's slots: checks for slots that are held without work, and updates the limits.
    func keepSlots(of i: Int, elapsed: TimeSpan) throws {
        guard isWorking(i), case let node = slots(of: i), !node.seats.isEmpty else { return }
        for (_, seat) in node.seats.sorted(by: { $0.key < $1.key })
        where seat.state == .holding && seat.leaf.running.isEmpty {
            // A leaf also holds its slot while the root records a start, and a recruited one during its setup.
            // One that is stopped meanwhile keeps it until it has ended, as it would with a running shard.
            guard !seat.leaf.machine.awaitsRecord, seat.leaf.isSetUp, !seat.leaf.machine.isEnding else { continue }
            guard !seat.leaf.isFrozen else { continue }
            // A short pause can end a suspension before the host's clock runs again, and timers need that clock.
            guard hosts[i].localTime(now + .milliseconds(1)) > hosts[i].localTime(now) else { continue }
            seat.leaf.idleInSlot = seat.leaf.idleInSlot + elapsed
            // With long work, the simulation runs timers and this check up to 200 ms late.
            let lateness: TimeSpan = settings.hasLongWork ? .milliseconds(400) : .zero
            guard seat.leaf.idleInSlot > SimulatedSlots.longestIdleHold + lateness else { continue }
            throw Violation("\(seat.leaf.pod) has leaked a slot of node \(i): it holds one and runs nothing")
        }
        guard node.updateAt <= now, !hosts[i].isFlushScheduled, let limits = hosts[i].core?.leafLimits else { return }
        node.updateAt = now + SimulatedSlots.updateInterval
        node.shares.limits = limits
        node.shares.retired = hosts[i].core?.retiredLeaves ?? []
        try grantSlots(of: i)
    }

    // MARK: - Rules

    /// Checks that the shards that run on a node fit into its slots. A shard that runs alone may need more slots than
    /// the node has.
    func checkSlots(afterStartAt leaf: SimulatedLeaf) throws {
        leaf.idleInSlot = .zero
        try checkCrowd(on: leaf.place.host)
        guard leaf.slots != nil, !leaf.hasTurnWithoutSlot, leaf.job?.spec.sharesSlots == true else { return }
        leaf.usesSlot = true
        let weights: [Int] = scatter.leaves.compactMap {
            let isNeighbour: Bool = $0.place.host == leaf.place.host && $0.place.life == leaf.place.life
            return $0.usesSlot && isNeighbour ? $0.job?.spec.slotsPerShard : nil
        }
        guard weights.count > 1, weights.reduce(0, +) > settings.cores else { return }
        throw Violation("\(leaf.pod) shares a slot: shards of \(weights) slots run on \(settings.cores) cores")
    }

    private func checkCrowd(on i: Int) throws {
        let node: SimulatedSlots = slots(of: i)
        let busy: [UInt64] = node.seats.filter { $0.value.state == .holding && !$0.value.leaf.running.isEmpty }.map(
            \.key)
        guard let limit = busy.compactMap(node.shares.crowdLimit(of:)).min(), busy.count > limit else { return }
        throw Violation("node \(i) runs \(busy.count) shards, although one of them has the crowd limit \(limit)")
    }

    /// Checks that a waiting credential does not see too many grants in a row go to other credentials. Only waiting
    /// shards that need one slot count. A shard that needs several slots may legitimately wait longer, until a slow
    /// shard has ended.
    private func checkTurn(of served: String, at i: Int) throws {
        let node: SimulatedSlots = slots(of: i)
        // A shard with a crowd limit may wait for slow shards too.
        guard node.seats.keys.allSatisfy({ node.shares.crowdLimit(of: $0) == nil }) else { return node.overtaken = [:] }
        for owner in ScatterScene.owners {
            let own: [SimulatedSlots.Seat] = node.seats.values.filter { $0.owner == owner }
            let isOvertaken: Bool =
                owner != served && own.contains { $0.state == .waiting && $0.weight == 1 }
                && !own.contains { $0.state == .holding }
            let count: Int = isOvertaken ? node.overtaken[owner, default: 0] + 1 : 0
            node.overtaken[owner] = count
            guard count > SimulatedSlots.overtakingLimit else { continue }
            throw Violation("\(owner) starves on node \(i): \(count) slots in a row go to \(served)")
        }
    }
}
