// Connects Raft with the other nodes, the disk and the replicated state.
import Consensus
import Model
import Protocol
import Wire

extension NodeCore {
    mutating func raftInput(_ input: RaftInput) {
        guard raft != nil else { return }
        do throws(RaftViolation) {
            try raft?.handle(input, now: now)
        } catch {
            violated(error)
        }
    }

    /// Returns true if entries were applied or this node became leader: more commands may then need to be proposed.
    mutating func drainRaft() -> Bool {
        guard let produced = raft?.takeEffects(), !produced.isEmpty else { return false }
        var again = false
        for effect in produced {
            switch effect {
            case .persist(let request):
                fitness.disk.requested(request.ticket, now: now)
                effects.append(.persist(request))
            case .send(let to, let message): sendRaft(message, to: to)
            case .committed(let entries):
                if let last = entries.last {
                    metrics.committed(through: last.index, now: now)
                    if traces.isOn { traceCommitted(through: last.index) }
                }
                if !levels.isBeyond { backlog.append(entries) }
                if isPostponing { continue }
                applyBacklog()
                again = true
            case .readReady(let contexts, let index): readsReady(contexts, index: index)
            case .readFailed(let contexts): readsFailed(contexts)
            case .leaderChanged(let leader, let term): leaderChanged(to: leader, term: term)
            case .becameLeader(let term):
                applyBacklog()
                logClock.reset()
                metrics.beginsToLead()
                state.queues.metrics.isOn = true
                levels.beginsToLead()
                if isBelowFloor { reconciler.runSoon(now: now) }
                termComparison = TermComparison()
                effects.append(.log(.info, "leading term \(term)"))
                again = true
            case .steppedDown(let term, let reason):
                stopLeading()
                effects.append(.log(.info, "no longer leading term \(term): \(reason)"))
            case .transferFailed(let to):
                effects.append(.log(.warning, "handing leadership to \(displayName(to)) took too long"))
            case .configurationChanged(let configuration, let index):
                configurationChanged(configuration, index)
            case .sendSnapshot(let send): effects.append(.sendSnapshot(send))
            case .storeSnapshotChunk(let chunk): effects.append(.storeSnapshotChunk(chunk))
            case .restoreSnapshot(let metadata):
                applyBacklog()
                backlog.removeAll()
                restore(metadata)
                serveReads()
            case .recovered(let through):
                let why = "the damaged journal is whole again through entry \(through.index): this node votes again"
                effects.append(.log(.info, why))
            }
        }
        return again
    }

    private mutating func leaderChanged(to leader: NodeID?, term: UInt64) {
        changes.topics.insert(.leader)
        metrics.leads(leader, now: now)
        leaderSince = leader == nil ? nil : leaderSince ?? now
        if leader == nil { leaderLost = now }
        // Tell the new leader which process led each of the last terms (see `TermLeaders.swift`), so that it can detect
        // diverged logs. This matters if a copy of this node's data directory ran on the other side of a partition. The
        // leader may then mistake this node for the copy, and send it no entry that would reveal the difference.
        if leader != nil, !termLeaders.leaders.isEmpty { termLeaders.isUntold = true }
        if leader != nil { router.leaderAppeared() } else { router.leaderVanished(now: now) }
        guard leader != leaderTold || leader == nil else { return }
        leaderTold = leader
        let subject: JSONValue = [
            "leader": leader.map { .string(displayName($0)) } ?? .null,
            "id": leader.map { .string($0.description) } ?? .null,
            "term": JSONValue(term),
        ]
        effects.append(.event(NodeEvent(kind: "leader.change", subject: subject)))
    }

    private mutating func configurationChanged(_ configuration: RaftConfiguration, _ index: UInt64) {
        changes.topics.insert(.members)
        let subject: JSONValue = [
            "voters": .array(configuration.voters.map { .string(displayName($0)) }),
            "learners": .array(configuration.learners.map { .string(displayName($0)) }),
            "index": JSONValue(index),
        ]
        effects.append(.event(NodeEvent(kind: "voter.change", subject: subject)))
    }

    // MARK: - Applying entries

    /// Applies as many entries as fit into the present slice.
    mutating func applyBacklog() {
        guard !backlog.isEmpty else { return }
        while let entry = backlog.next(sliceWork: options.sliceWork) { apply(entry) }
        serveReads()
    }

    private mutating func apply(_ entry: LogEntry) {
        guard !levels.isBeyond else { return }
        appliedTerm = entry.term
        guard entry.kind == .command else {
            state.begin(entry)
            if entry.kind == .noop { termLeaders.note(entry) }
            return
        }
        guard let payload = readable(entry) else { return }
        state.begin(entry)
        snapshots.appliedBytes += entry.payload.count
        backlog.spend(payload.work + state.expiryWork(at: payload.milliseconds))
        changes.note(payload)
        announceEvictions(in: payload)
        appliedAt = now
        state.queues.noteTime(now)
        let level = state.level
        if router.expectsResults {
            answerApplied(state.apply(payload, index: entry.index))
        } else {
            _ = state.apply(payload, index: entry.index, withReplies: false)
        }
        followRealTime(term: entry.term)
        if state.level > level { effects.append(.log(.info, "the cluster runs feature level \(state.level)")) }
        wakeWaiters()
    }

    /// The other voters that gossip reports alive.
    public var livingVoters: [(id: NodeID, address: SocketAddress)] {
        guard let raft else { return [] }
        return raft.configuration.voters.compactMap { voter in
            guard voter != options.id, let member = membership.member(voter), member.state == .alive else { return nil }
            return (voter, member.address)
        }
    }
}
