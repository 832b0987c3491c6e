// The exchange of clock readings between nodes: wall clocks for `VoterClocks`, and the leader's time for `RealClock`.
import Membership
import Model
import Protocol
import Wire

extension NodeCore {
    /// By how many seconds this host's wall clock is ahead of the one that the voters agree on.
    public var wallClockError: Int64 { clocks.error(now: now) }

    /// The current time on the clock that measures the delays and ages of jobs.
    package var queueTime: UInt64 { realClock.time(state.queues, now: now) }

    mutating func compareClocks() {
        let voters: [NodeID] = raft?.isVoter == true ? raft?.configuration.voters.filter { $0 != options.id } ?? [] : []
        // A node that has just started may lead before gossip has told it of every voter.
        let answering: [NodeID] = voters.filter { membership.member($0)?.state.isPresent ?? true }
        for id in clocks.review(voters: voters, answering: answering, isLeader: raft?.isLeader == true, now: now) {
            send(.clockAsk, [now.nanoseconds], to: id)
        }
        if let time = clocks.time(now: now) { realClock.setWall(time, now: now) }
        // Small changes are not gossiped, because every reading differs a little.
        let error: Int64 = clocks.error(now: now)
        if abs(error - health.clockError) > 1 + abs(error) / 100 { health.clockError = error }
    }

    /// Call after an entry or a snapshot of `term` has been applied.
    mutating func followRealTime(term: UInt64) {
        realClock.applied(state.queues, isLeader: raft?.isLeader ?? false, isReplaying: isReplaying, now: now)
        guard let leader = raft?.leader, leader != options.id,
            realClock.asksLeader(state.queues, term: term, now: now)
        else { return }
        send(.clockAsk, [now.nanoseconds], to: leader)
    }

    /// An answer has the time of the question, the wall clock and a leader's real time. An unknown clock is 0.
    mutating func receiveClock(_ kind: FrameKind, _ payload: [UInt8], from: NodeID) throws(WireError) {
        var reader = ByteReader(payload)
        let askedAt = MonotonicTime(nanoseconds: try reader.u64())
        if kind == .clock {
            let (wall, real): (UInt64, UInt64) = (try reader.u64(), try reader.u64())
            if wall > 0 { clocks.read(wall, of: from, askedAt: askedAt, now: now) }
            if real > 0, from == raft?.leader { realClock.follow(leader: real, askedAt: askedAt, now: now) }
            compareClocks()
        } else {
            let definesTime: Bool = raft?.isLeader == true && !realClock.reliesOnWall(state.queues)
            let real: UInt64 = definesTime ? realClock.time(state.queues, now: now) : 0
            send(.clock, [askedAt.nanoseconds, clocks.ownTime(now: now) ?? 0, real], to: from)
        }
    }

    private mutating func send(_ kind: FrameKind, _ numbers: [UInt64], to id: NodeID) {
        guard let address = membership.address(of: id) else { return }
        var writer = ByteWriter()
        for number in numbers { writer.u64(number) }
        effects.append(.peerFrame(kind, writer.bytes, to: id, address: address))
    }
}
