// A leaf's turn on a core of its node. If the node cannot be asked, the leaf runs without a slot rather than not at all.
//
//     dialling ──▶ free ──▶ wanted ──▶ granted ──▶ held ──▶ spent ──▶ free
//         │                    ▲─────────────────────────────┘
//         └──▶ unreachable
import Model

/// What happens on a leaf's stream for slots.
public enum SlotEvent: Hashable, Sendable {
    case connected
    /// The stream has ended, or could not be opened.
    case lost
    case granted
    /// The node needs the leaf's room, and grants it no further slot.
    case dismissed
}

struct LeafSlot {
    /// A leaf that always has shards in flight lets others run after this long.
    static let timeSlice: TimeSpan = .milliseconds(250)

    enum State: Equatable {
        /// The job's leaves take no turns.
        case unneeded
        case dialling
        case unreachable
        /// The node has not been told yet that the leaf is prepared.
        case connected
        case free
        case wanted
        /// No shard has had the chance to start in the slot yet.
        case granted(at: MonotonicTime)
        case held(since: MonotonicTime)
        /// The node has not been told yet. A request replaces the release, so that the leaf competes for the slot that it
        /// gives up.
        case spent
        case dismissed
    }

    private(set) var state: State

    /// A leaf that takes no turns only tells its node that it can be dismissed.
    private var owesReady: Bool = false

    init(isNeeded: Bool) { state = isNeeded ? .dialling : .unneeded }

    mutating func handle(_ event: SlotEvent, now: MonotonicTime) {
        if state == .unneeded, event != .dismissed { return owesReady = event == .connected }
        guard state != .dismissed else { return }
        switch event {
        case .connected: state = .connected
        case .lost: state = .unreachable
        case .granted: if state == .wanted { state = .granted(at: now) }
        case .dismissed: state = .dismissed
        }
    }

    /// The leaf has a program, so it may ask for slots and be dismissed.
    mutating func sayReady(_ effects: inout FIFO<LeafEffect>) {
        guard state == .connected || owesReady else { return }
        if state == .connected { state = .free }
        owesReady = false
        effects.append(.slot(.ready))
    }

    /// Whether a shard may start now. Asks for a slot if the leaf has none.
    mutating func acquire(now: MonotonicTime, _ effects: inout FIFO<LeafEffect>) -> Bool {
        switch state {
        case .unneeded, .unreachable: return true
        case .dialling, .connected, .wanted, .dismissed: return false
        case .granted(let since), .held(let since): return now - since < LeafSlot.timeSlice
        case .free, .spent:
            state = .wanted
            effects.append(.slot(.want))
            return false
        }
    }

    /// Nothing runs. With `unlessFresh`, the slot is kept for the rest of its time slice.
    mutating func release(unlessFresh: Bool, now: MonotonicTime) {
        guard case .held(let since) = state, !unlessFresh || now - since >= LeafSlot.timeSlice else { return }
        state = .spent
    }

    /// The leaf has started what it could. Returns true if it must look again, because the shard that wanted a new slot may
    /// be gone.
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
