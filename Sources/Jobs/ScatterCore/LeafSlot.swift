// A slot is a node's permission for a leaf to run on its cores. If the leaf cannot reach the node, the leaf runs
// without a slot rather than not at all.
//
//     dialling ──▶ free ──▶ wanted ──▶ granted ──▶ held ──▶ spent ──▶ free
//         │                    ▲─────────────────────────────┘
//         └──▶ unreachable
import Model

/// The events on the stream over which a leaf requests slots from its node.
public enum SlotEvent: Hashable, Sendable {
    case connected
    /// The stream has ended, or could not be opened.
    case lost
    case granted
    /// The answer to a request with a crowd limit. It differs, because the answer to an earlier request may be under way.
    case grantedApart
    /// The node counts a leaf that runs without slots as holding one, because a shard there has a crowd limit.
    case takeTurns
    /// The node needs the leaf's resources for other pods, and will grant it no further slot.
    case dismissed
}

struct LeafSlot {
    /// A leaf that always has shards in flight lets others run after this long.
    static let timeSlice: TimeSpan = .milliseconds(250)

    enum State: Equatable {
        /// The job's leaves run without slots.
        case unneeded
        case dialling
        case unreachable
        /// The node has not been told yet that the leaf is prepared.
        case connected
        case free
        case wanted
        /// The node has just granted the slot, and the leaf has not yet tried to start a shard in it.
        case granted(at: MonotonicTime)
        case held(since: MonotonicTime)
        /// The leaf is done with the slot, but has not told the node yet. If the leaf needs a slot again before then,
        /// it sends only a new request. The node then considers this leaf too when it reassigns the slot.
        case spent
        case dismissed
    }

    private(set) var state: State

    /// Whether a leaf that runs without slots must still send `ready`, which tells the node that it can be dismissed.
    private var owesReady: Bool = false
    private var isConnected: Bool = false
    /// The crowd limit (see `SlotShares`) of the slot that the leaf wants or holds.
    private var crowdLimit: Int?

    init(isNeeded: Bool) { state = isNeeded ? .dialling : .unneeded }

    mutating func handle(_ event: SlotEvent, now: MonotonicTime) {
        guard state != .dismissed else { return }
        switch event {
        case .connected, .lost:
            isConnected = event == .connected
            owesReady = isConnected && state == .unneeded
            if state != .unneeded { state = isConnected ? .connected : .unreachable }
        case .granted, .grantedApart:
            if state == .wanted, (event == .granted) == (crowdLimit == nil) { state = .granted(at: now) }
        case .takeTurns: if state == .unneeded { state = .held(since: now) }
        case .dismissed: state = .dismissed
        }
    }

    /// Tells the node that the leaf's program is set up. From then on the leaf may request slots, and the node may
    /// dismiss it.
    mutating func sayReady(_ effects: inout FIFO<LeafEffect>) {
        guard state == .connected || owesReady else { return }
        if state == .connected { state = .free }
        owesReady = false
        effects.append(.slot(.ready))
    }

    /// Whether a shard may start now. Asks for a slot if the leaf has none.
    /// - Parameter limit: the shard's crowd limit. It may differ from the last one only while no shard runs.
    mutating func acquire(crowdLimit limit: Int?, now: MonotonicTime, _ effects: inout FIFO<LeafEffect>) -> Bool {
        switch state {
        case .unreachable: return true
        case .unneeded where limit == nil: return true
        case .unneeded where !isConnected: state = .dialling
        case .dialling, .connected, .dismissed: break
        case .wanted where limit == crowdLimit: break
        case .granted(let since) where limit == crowdLimit, .held(let since) where limit == crowdLimit:
            return now - since < LeafSlot.timeSlice
        case .unneeded, .free, .spent, .wanted, .granted, .held:
            (state, crowdLimit) = (.wanted, limit)
            effects.append(.slot(limit.map { .wantApart(crowdLimit: $0) } ?? .want))
        }
        return false
    }

    /// Withdraws a request with a crowd limit whose shard is gone, for which the node would hold other shards back.
    mutating func withdrawApart() { if state == .wanted, crowdLimit != nil { state = .spent } }

    /// Gives up the slot while no shard runs. With `unlessFresh`, the slot is kept for the rest of its time slice.
    mutating func release(unlessFresh: Bool, now: MonotonicTime) {
        guard case .held(let since) = state, !unlessFresh || now - since >= LeafSlot.timeSlice else { return }
        state = .spent
    }

    /// Call this after the leaf has started all shards that it could. Sends a pending release, or marks a new grant as
    /// held. Returns true in the second case. The leaf must then run its scheduling step again, which releases the slot
    /// if the shard that needed it is gone.
    mutating func settle(_ effects: inout FIFO<LeafEffect>) -> Bool {
        if state == .spent {
            state = .free
            effects.append(.slot(.release))
        }
        guard case .granted(let time) = state else { return false }
        state = .held(since: time)
        return true
    }
}
