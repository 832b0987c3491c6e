// What a node's store of job data knows of the other nodes: whose copies count, and who has room.
import Model

struct StorePeers: Sendable {
    private struct Peer: Sendable {
        /// Nil while the peer is alive.
        var downSince: MonotonicTime?
        var keepsCopies: Bool = true
        /// A slow peer's last answer counts while the next is on its way, or a survey would never be complete.
        var room: StoreRoom?
        var isAsked: Bool = false
        /// When the peer got the first question that it has not answered.
        var silentSince: MonotonicTime?
        /// The first and the last of the peer's consecutive failures to take over a copy.
        var failures: (first: MonotonicTime, last: MonotonicTime)?
    }

    private let timing: StoreTiming
    private let startedAt: MonotonicTime
    private var table: [NodeID: Peer] = [:]

    init(timing: StoreTiming, now: MonotonicTime) { (self.timing, startedAt) = (timing, now) }

    mutating func follow(_ view: StoreView, now: MonotonicTime) {
        table = table.filter { view.peers[$0.key] != nil }
        for (id, isAlive) in view.peers {
            var peer: Peer = table[id] ?? Peer(downSince: startedAt)
            peer.downSince = isAlive ? nil : peer.downSince ?? now
            peer.keepsCopies = !view.leaving.contains(id)
            if !isStore(peer, now: now) { (peer.room, peer.silentSince) = (nil, nil) }
            table[id] = peer
        }
    }

    private func isOverdue(_ since: MonotonicTime?, now: MonotonicTime) -> Bool {
        since.map { now - $0 >= timing.grace } ?? false
    }

    private func isStore(_ peer: Peer, now: MonotonicTime) -> Bool {
        peer.keepsCopies && !isOverdue(peer.downSince, now: now)
    }

    /// The peers that are up, or have not been down for long.
    func living(now: MonotonicTime) -> Set<NodeID> {
        Set(table.filter { !isOverdue($0.value.downSince, now: now) }.keys)
    }

    // MARK: - Room

    func rooms(now: MonotonicTime) -> [NodeID: StoreRoom] {
        table.compactMapValues { isStore($0, now: now) && !isOverdue($0.silentSince, now: now) ? $0.room : nil }
    }

    /// Like ``rooms(now:)``, without the peers to which all handovers have failed for the grace period.
    func takers(now: MonotonicTime) -> [NodeID: StoreRoom] {
        rooms(now: now).filter { id, _ in failures(of: id, now: now).map { $0.last - $0.first < timing.grace } ?? true }
    }

    /// Whether the room of every peer that may still answer is known. A node that restarts may well have room.
    func isSurveyComplete(now: MonotonicTime) -> Bool {
        table.values.allSatisfy { !isStore($0, now: now) || $0.room != nil || isOverdue($0.silentSince, now: now) }
    }

    /// Returns the peers to ask for their room.
    mutating func beginSurvey(now: MonotonicTime) -> [NodeID] {
        let due: [NodeID: Peer] = table.filter { isStore($0.value, now: now) && !$0.value.isAsked }
        for (id, peer) in due {
            table[id]?.isAsked = true
            table[id]?.silentSince = peer.silentSince ?? now
        }
        return due.keys.sorted()
    }

    func isAsked(_ id: NodeID) -> Bool { table[id]?.isAsked == true }

    mutating func answered(_ id: NodeID, room: StoreRoom?) {
        table[id]?.isAsked = false
        table[id]?.room = room
        if room != nil { table[id]?.silentSince = nil }
    }

    mutating func charge(_ id: NodeID, bytes: Int, of owner: String) { table[id]?.room?.add(bytes, for: owner) }

    mutating func handoverEnded(to id: NodeID, isTaken: Bool, now: MonotonicTime) {
        let first: MonotonicTime = failures(of: id, now: now)?.first ?? now
        table[id]?.failures = isTaken ? nil : (first, now)
    }

    private func failures(of id: NodeID, now: MonotonicTime) -> (first: MonotonicTime, last: MonotonicTime)? {
        table[id]?.failures.flatMap { now - $0.last < timing.exclusion ? $0 : nil }
    }
}
