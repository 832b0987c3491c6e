// The simulator's checks of what must be on disk before a node sends a Raft message, and of Raft configurations. Each
// message is compared with the writes that the node's disk has synced. So a bug is caught as soon as a message is sent
// too early, even if no crash follows that would lose the data.
import Consensus
import Model
import NodeCore
import Wire

/// One candidate's request for pre-votes in one term.
struct PreVote: Hashable {
    var candidate: NodeID
    var term: UInt64
}

extension ClusterOracle {
    // MARK: - Disks

    func noteUnsynced(_ request: PersistRequest, of host: SimulatedHost) {
        guard request.reset != nil || request.truncateFrom != nil || !request.entries.isEmpty else { return }
        let from = request.truncateFrom ?? 0
        let before = LogPosition(index: from == 0 ? 0 : from - 1, term: host.log[from == 0 ? 0 : from - 1]?.term ?? 0)
        host.unsyncedLogs.append(
            UnsyncedLog(
                ticket: request.ticket, reset: request.reset, truncateFrom: request.truncateFrom, before: before,
                last: request.entries.last?.position))
    }

    func logPersisted(through ticket: UInt64, of host: SimulatedHost) {
        while let next = host.unsyncedLogs.first, next.ticket <= ticket {
            host.unsyncedLogs.removeFirst()
            if let reset = next.reset { host.durableLast = reset }
            if let from = next.truncateFrom, from <= host.durableLast.index { host.durableLast = next.before }
            if let last = next.last { host.durableLast = last }
        }
    }

    /// Checks that a node starts with everything that was synced. Writes that were not synced may also have survived,
    /// including truncations.
    func checkDurableLog(of host: SimulatedHost, _ recovery: NodeRecovery) throws {
        let log = recovery.log
        let last = log.entries.last?.position ?? log.base
        defer {
            host.durableLast = last
            host.forgetSpoiling()
        }
        guard log.recovery == nil, !host.wasSpoiled,
            host.unsyncedLogs.allSatisfy({ $0.truncateFrom == nil && $0.reset == nil })
        else { return }
        guard last >= host.durableLast else {
            throw Violation("node \(host.index) had \(host.durableLast) on its disk and starts with \(last)")
        }
    }

    // MARK: - Messages

    /// Checks a message that is about to be sent. Votes and acknowledgements must be on disk first, and a candidate
    /// needs the pre-votes of a majority.
    mutating func checkSent(_ payload: [UInt8], by host: SimulatedHost, to: NodeID, _ world: World) throws {
        // Decode only the kinds that are checked here; the second byte holds the kind. See RaftEnvelope.
        guard payload.count > 1, [2, 3, 4, 6].contains(payload[1]) else { return }
        let message = try RaftEnvelope(decoding: payload).message
        switch message {
        case .preVoteResponse(let response) where response.granted:
            preVotes[PreVote(candidate: to, term: response.term), default: []].insert(host.id)
        case .vote(let request):
            guard host.durable == HardState(term: request.term, vote: host.id, commit: host.durable.commit) else {
                throw Violation(
                    "node \(host.index) asks for votes in \(request.term), but its disk has \(host.durable)")
            }
            guard !(host.storage?.isRecovering ?? false) else {
                throw Violation("node \(host.index) asks for votes without what its disk lost")
            }
            guard !request.isTransfer, let configuration = host.core?.raft?.configuration else { return }
            let willing = preVotes[PreVote(candidate: host.id, term: request.term)] ?? []
            guard ClusterOracle.isMajority(of: configuration, { $0 == host.id || willing.contains($0) }) else {
                throw Violation("node \(host.index) asks for votes in \(request.term), but no majority would vote")
            }
        case .voteResponse(let response) where response.granted:
            guard host.durable.term == response.term, host.durable.vote == to else {
                throw Violation("node \(host.index) votes in \(response.term), but its disk has \(host.durable)")
            }
            // A node with a damaged log may only vote for a candidate that has everything the node once had.
            guard host.storage?.isRecovering ?? false, let candidate = world.index(of: to),
                let last = world.hosts[candidate].log.entries.last?.position
            else { return }
            guard last >= host.owed else {
                throw Violation(
                    "node \(host.index) had \(host.owed) and votes for node \(candidate), which ends at \(last)")
            }
        case .appendResponse(let response):
            guard case .accepted(let match) = response.outcome else { return }
            guard match <= host.durableLast.index else {
                throw Violation("node \(host.index) acknowledges \(match), but its disk has \(host.durableLast)")
            }
        default: break
        }
    }

    /// Whether the agreeing nodes are a majority. This deliberately does not use Raft's own quorum code, so that a bug
    /// in that code is found.
    private static func isMajority(of configuration: RaftConfiguration, _ agrees: (NodeID) -> Bool) -> Bool {
        [configuration.voters, configuration.outgoing].allSatisfy { voters in
            voters.isEmpty || voters.count(where: agrees) >= voters.count / 2 + 1
        }
    }

    /// Checks that a node's promise to join a bootstrap attempt is on disk before the node sends it.
    func checkPromise(_ payload: [UInt8], by host: SimulatedHost) throws {
        var reader = ByteReader(payload)
        guard try reader.u8() == 2 else { return }
        let attempt = try reader.u64()
        guard let kept = try SimulatedStorage.durablePromise(host.disks.promises), kept.attempt == attempt else {
            throw Violation("node \(host.index) grants attempt \(attempt) and has no promise on its disk")
        }
    }

    // MARK: - Commits and waiting clients

    /// Checks that a committed entry is on the disks of a majority. With `inItsTerm`, also checks that the entry is
    /// from the current term: Raft forbids committing an older entry by counting its replicas.
    func checkCommit(of host: SimulatedHost, _ raft: Raft, _ world: World, inItsTerm: Bool) throws {
        guard let entry = host.log[raft.commitIndex] else { return }
        guard entry.term == raft.term || !inItsTerm else {
            throw Violation("node \(host.index) commits \(entry.position) in term \(raft.term)")
        }
        func isDurable(in configuration: RaftConfiguration, through index: UInt64? = nil) -> Bool {
            ClusterOracle.isMajority(of: configuration) { member in
                // Count members whose disks were damaged or wiped. They may have acknowledged the entry before that,
                // and their disks no longer show it.
                guard world.index(of: member) != nil else { return world.retired.contains { $0.id == member } }
                // The simulation may start a second process on a copy of a node's data, with the same id. Until the
                // cluster refuses that process, its acknowledgements by datagram count for the original node.
                return world.hosts.contains {
                    $0.id == member && ($0.hasEverBeenSpoiled || $0.durableLast.index >= index ?? raft.commitIndex)
                }
            }
        }
        // In one turn, a leader can commit a joint configuration, append the final one, commit more under that, and be
        // deposed. Its successor then removes the final configuration from its log.
        if !inItsTerm, raft.configuration.isJoint, let joint = host.log.configurations.last, joint < raft.commitIndex,
            isDurable(in: raft.configuration, through: joint),
            isDurable(in: RaftConfiguration(voters: raft.configuration.voters))
        {
            return
        }
        // The commit may put a new configuration into force, for example the one that ends a joint configuration. Then
        // the majority of the previous configuration decided.
        guard isDurable(in: raft.configuration) || host.configuration.map({ isDurable(in: $0) }) ?? false else {
            throw Violation("node \(host.index) commits \(entry.position), which no majority has on its disks")
        }
    }

    func checkParked(of host: SimulatedHost, _ now: NodeOutline, _ world: World) throws {
        guard now.isLeader, now.hasParked else {
            host.servableSince = nil
            host.freeLease = nil
            return
        }
        try checkWaiters(of: host, world)
        try checkWaitersForLeases(of: host, applied: now.appliedIndex, world)
    }

    /// Checks that no blocked command, such as a reserve, keeps waiting at the leader although it could be served. A
    /// delay of up to 200 ms is allowed, because a command that was woken in vain is proposed again only after a short
    /// time.
    func checkWaiters(of host: SimulatedHost, _ world: World) throws {
        guard let waiter = host.core?.servableWaiter() else { return host.servableSince = nil }
        // Count the time from the end of the last pause, because a paused node cannot serve anything.
        let since = max(host.servableSince ?? world.now, host.pausedUntil)
        host.servableSince = since
        guard world.now - since < .milliseconds(200) else {
            throw Violation("node \(host.index) lets \(waiter) wait for what is there since \(since)")
        }
    }

    /// Checks that no acquire keeps waiting at the leader for a free lease. A command in flight may be about to take
    /// the lease, which would justify the wait. So the check notes the log's last index shortly after the lease became
    /// free. If the lease is still free once that index is applied, no such command existed.
    func checkWaitersForLeases(of host: SimulatedHost, applied: UInt64, _ world: World) throws {
        guard let waiter = host.core?.waiterForFreeLease() else { return host.freeLease = nil }
        guard var known = host.freeLease, known.waiter == waiter.command else {
            return host.freeLease = (waiter.command, world.now, nil)
        }
        if known.mark == nil, world.now - known.since >= .milliseconds(50), !waiter.isMoreProposed {
            known.mark = (world.now, waiter.logEnd)
            host.freeLease = known
        }
        guard let mark = known.mark, applied >= mark.index,
            world.now - max(mark.time, host.pausedUntil) >= .milliseconds(150)
        else { return }
        throw Violation("node \(host.index) lets \(waiter.command) wait for a lease that is free since \(known.since)")
    }

    // MARK: - Configurations

    /// The configuration in force must be the newest one in the log, or else the snapshot's.
    func checkConfiguration(of host: SimulatedHost, snapshotIndex: UInt64) throws {
        let newest = host.log.configurations.last.flatMap { host.log[$0]?.position } ?? .zero
        let place = SimulatedHost.ConfigurationPlace(newest: newest, base: host.log.base, snapshot: snapshotIndex)
        guard place != host.checkedLog, let raft = host.core?.raft else { return }
        host.checkedLog = place
        let expected: [UInt8]?
        if let own = host.log.configuration, newest.index > snapshotIndex {
            expected = own
        } else {
            expected = committedConfigurations.last { $0.index <= snapshotIndex }?.payload
        }
        guard let expected else { return }
        guard raft.configuration.encoded == expected else {
            throw Violation("node \(host.index) has another configuration than its log: \(raft.configuration)")
        }
    }

    /// Consecutive configurations must share a majority: without a joint configuration, only one voter may change.
    func checkOverlap(_ entry: LogEntry, of host: SimulatedHost) throws {
        let new = try RaftConfiguration(decoding: entry.payload)
        guard !new.isJoint else { return }
        var before = committedConfigurations.last { $0.index < entry.index }?.payload
        if let index = host.log.configurations.last(where: { $0 < entry.index }), let own = host.log[index] {
            before = own.payload
        }
        guard let before else { return }
        let old = try RaftConfiguration(decoding: before)
        guard !old.isJoint else { return }
        let changes =
            new.voters.count { !old.voters.contains($0) } + old.voters.count { !new.voters.contains($0) }
        guard changes <= 1 else {
            throw Violation(
                "node \(host.index) goes from \(old.voters.count) to other \(new.voters.count) voters at once")
        }
    }
}
