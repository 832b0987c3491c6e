// How a leader replicates its log and commits entries (sections 5.3 and 5.4 of the paper; thesis 10.2). AppendEntries
// messages are built only in `takeEffects`, so that all proposals of one turn of the driver's loop share messages and
// one disk write. A follower in state `replicate` receives a pipeline that is bounded in messages and bytes; `Progress`
// describes the states.
import Model

extension Raft {
    mutating func appendOwn(_ kind: LogEntry.Kind, _ payload: [UInt8], configuration: RaftConfiguration? = nil) {
        let entry = LogEntry(index: log.lastIndex + 1, term: term, kind: kind, payload: payload)
        uncommittedBytes += entry.cost
        appendToLog(entry, configuration: configuration)
    }

    func peerIndex(_ peer: NodeID) -> Int? {
        let position = peers.partitioningIndex { $0.id >= peer }
        return position < peers.count && peers[position].id == peer ? position : nil
    }

    /// Keeps one `Progress` for every other member of the configuration in force. Members that stay keep
    /// their progress.
    mutating func rebuildPeers() {
        var rebuilt: [Progress] = []
        for member in configuration.members.sorted() where member != id {
            var peer =
                peerIndex(member).map { peers[$0] } ?? Progress(id: member, next: log.lastIndex + 1, now: now)
            peer.isVoter = configuration.isVoter(member)
            rebuilt.append(peer)
        }
        peers = rebuilt
    }

    // MARK: Sending

    mutating func sendAppends() {
        for i in peers.indices { sendAppends(to: i) }
    }

    private mutating func sendAppends(to i: Int) {
        while true {
            switch peers[i].state {
            case .snapshot: return
            case .probe(let awaiting):
                guard awaiting == nil else { return }
                guard sendOneAppend(to: i, allowEmpty: true) else { return }
                if case .probe = peers[i].state { peers[i].state = .probe(awaitingSince: now) }
                return
            case .replicate:
                if peers[i].next > log.lastIndex {
                    if min(commitIndex, peers[i].match) > peers[i].knownCommit, commitNoticeDue == .distantFuture {
                        commitNoticeDue = now + options.commitNotice
                    }
                    return
                }
                guard peers[i].inflightCount < options.maxInflightMessages,
                    peers[i].inflightBytes < options.maxInflightBytes
                else {
                    return
                }
                guard sendOneAppend(to: i, allowEmpty: false) else { return }
            }
        }
    }

    /// Sends the next entries to a peer. Returns false if nothing was sent. If the entries were compacted, this starts
    /// a snapshot transfer instead.
    private mutating func sendOneAppend(to i: Int, allowEmpty: Bool) -> Bool {
        let previousIndex = peers[i].next - 1
        guard let previousTerm = log.term(at: previousIndex) else {
            startSnapshot(to: i)
            return false
        }
        // A repeated probe is empty, because on a slow link the entries of the first one are still on their way.
        let batch: (entries: [LogEntry], bytes: Int) =
            peers[i].probeBytes != nil
            ? ([], 0)
            : log.batch(from: peers[i].next, maxEntries: options.maxAppendEntries, maxBytes: options.maxAppendBytes)
        guard allowEmpty || !batch.entries.isEmpty else { return false }
        let message = AppendEntries(
            term: term, previous: LogPosition(index: previousIndex, term: previousTerm), commit: commitIndex,
            durable: announcement(to: i), entries: batch.entries)
        sendNow(peers[i].id, .append(message))
        let last = previousIndex + UInt64(batch.entries.count)
        peers[i].sentCommit = max(peers[i].sentCommit, min(commitIndex, last))
        if case .replicate = peers[i].state {
            if peers[i].inflightCount == 0 { peers[i].lastProgress = now }
            peers[i].next = last + 1
            peers[i].sent(last: last, bytes: batch.bytes)
        } else if peers[i].probeBytes == nil {
            peers[i].probeBytes = batch.bytes
        }
        return true
    }

    /// Tells idle followers the new commit index before the next heartbeat, and wants no answer. Under load, the next
    /// entries usually carry the commit index first, so that nothing is sent here, which saves a third of all messages.
    private mutating func notifyCommit() {
        commitNoticeDue = .distantFuture
        for i in peers.indices {
            let commit = min(commitIndex, peers[i].match)
            guard case .replicate = peers[i].state, commit > peers[i].knownCommit else { continue }
            sendHeartbeat(to: i, round: 0)
        }
    }

    /// Sends a heartbeat. Round 0 means that no answer is wanted.
    mutating func sendHeartbeat(to i: Int, round: UInt64) {
        let commit = min(commitIndex, peers[i].match)
        peers[i].sentCommit = max(peers[i].sentCommit, commit)
        let heartbeat = Heartbeat(term: term, commit: commit, durable: announcement(to: i), round: round)
        sendNow(peers[i].id, .heartbeat(heartbeat))
    }

    // MARK: Answers

    mutating func receiveAppendResponse(_ response: AppendResponse, peer i: Int) throws(RaftViolation) {
        switch response.outcome {
        case .accepted(let match):
            guard match <= log.lastIndex else {
                // The peer acknowledges an index beyond the end of this leader's log, so it has committed entries that
                // this leader never had. Probe from the end of this log: the peer then detects the conflict with its
                // own entries.
                peers[i].forget()
                peers[i].becomeProbe(next: log.lastIndex + 1)
                throw .matchBeyondLog(match: match, last: log.lastIndex, from: peers[i].id)
            }
            let isNew = peers[i].accepted(match)
            peers[i].lastProgress = now
            switch peers[i].state {
            case .probe: peers[i].becomeReplicate()
            case .replicate: break
            case .snapshot(let sending):
                if peers[i].match >= sending.metadata.index || peers[i].match >= log.base.index {
                    peers[i].becomeProbe(next: peers[i].match + 1)
                }
            }
            if isNew {
                peers[i].wait = ReplicationWait(since: now)
                advanceCommit()
                continueTransfer()
            }
        case .rejected(let rejected, let hint):
            receiveRejection(rejected, hint: hint, peer: i)
        case .shortened(let last):
            // The peer's disk lost entries that it had acknowledged, so reset its match index: the old acknowledgements
            // must not help to commit further entries. Entries that are already committed stay safe, because the peer
            // refuses to vote for a candidate that lacks them (see Raft+Recovery.swift). If this message is a delayed
            // duplicate, the reset only costs one probe.
            peers[i].forget()
            if case .snapshot = peers[i].state { return }
            peers[i].becomeProbe(next: min(log.lastIndex + 1, firstDifference(from: last)))
        }
    }

    private mutating func receiveRejection(_ rejected: UInt64, hint: LogPosition, peer i: Int) {
        switch peers[i].state {
        case .snapshot: return
        case .replicate:
            // Ignore a delayed rejection of entries that the peer has acknowledged since.
            guard rejected > peers[i].match else { return }
        case .probe:
            guard rejected == peers[i].next - 1 else { return }
        }
        // The peer's log ends before an entry that the peer acknowledged. Either its disk was damaged, or this message
        // is late. Assuming that the entries are missing is always safe; etcd panics here (etcd-io/etcd#3504).
        if hint.index < peers[i].match { peers[i].forget() }
        peers[i].becomeProbe(next: min(rejected, firstDifference(from: hint)))
    }

    /// The first index at which the follower's log may differ from this one. `hint` is the last entry that both may
    /// have in common. If that entry has been compacted here, the follower needs a snapshot. Then the result is some
    /// compacted index, which triggers the snapshot transfer.
    private func firstDifference(from hint: LogPosition) -> UInt64 {
        guard hint.index >= log.base.index else { return hint.index + 1 }
        let common = log.lastPosition(atMost: hint)
        if common == log.base && log.base.term > hint.term { return log.base.index }
        return common.index + 1
    }

    mutating func receiveHeartbeatResponse(_ response: HeartbeatResponse, peer i: Int) {
        peers[i].ackedRound = max(peers[i].ackedRound, response.round)
        confirmReads()
        switch peers[i].state {
        case .probe(let awaiting):
            if let awaiting, now - awaiting >= options.heartbeat { peers[i].state = .probe(awaitingSince: nil) }
        case .replicate:
            // The peer is alive but has acknowledged none of the entries sent. Either a message was lost or its disk is
            // slow. An empty AppendEntries after the last entry finds out, without sending any entry twice.
            guard peers[i].match < log.lastIndex, peers[i].inflightCount > 0,
                now - peers[i].lastProgress >= options.heartbeat * 2
            else {
                return
            }
            peers[i].lastProgress = now
            guard let previousTerm = log.term(at: peers[i].next - 1) else {
                // The entries were compacted meanwhile. Start again after the last acknowledged one.
                peers[i].becomeProbe(next: peers[i].match + 1)
                return
            }
            let previous = LogPosition(index: peers[i].next - 1, term: previousTerm)
            let probe = AppendEntries(
                term: term, previous: previous, commit: commitIndex, durable: announcement(to: i), entries: [])
            sendNow(peers[i].id, .append(probe))
        case .snapshot(var sending):
            guard now >= sending.retryAt else { return }
            if !sending.hasLostChunk { sending.timeouts += 1 }
            peers[i].state = .snapshot(sending)
            continueSnapshot(to: i, offset: sending.offset)
        }
    }

    // MARK: Commitment

    /// Commits entries that are durable on a majority. Only an entry of the current term can be committed by counting;
    /// it commits all earlier entries too (section 5.4.2, figure 8). The leader's own disk counts like any other
    /// voter's. A leader that is not in the configuration does not count itself (thesis 4.2.2).
    mutating func advanceCommit() {
        guard role == .leader else { return }
        let reached = configuration.quorumValue { member in
            if member == id { return durableIndex }
            return peerIndex(member).map { peers[$0].match } ?? 0
        }
        guard let reached, reached > commitIndex, log.term(at: reached) == term else { return }
        let before = commitIndex
        commitIndex = reached
        var committedBytes = 0
        for index in (before + 1)...reached { committedBytes += log[index].cost }
        uncommittedBytes = max(0, uncommittedBytes - committedBytes)
        configurationMayBeCommitted()
    }

    // MARK: Timers

    mutating func leaderTick() {
        if let current = transfer, now >= current.deadline {
            transfer = nil
            effects.append(.transferFailed(to: current.to))
        }
        if now >= commitNoticeDue { notifyCommit() }
        guard now >= heartbeatDue else { return }
        heartbeatDue = now + options.heartbeat
        if isDiskStalled {
            handOver()
            becomeFollower(term: term, leader: nil, reason: .diskStalled)
            return
        }
        let contact = configuration.quorumValue { member in
            if member == id { return now }
            return peerIndex(member).map { peers[$0].lastContact } ?? .zero
        }
        if let contact, now - contact > timing.electionMax, now >= quorumGraceUntil {
            becomeFollower(term: term, leader: nil, reason: .lostQuorum)
            return
        }
        if stepsDownWithoutProgress() { return }
        if now >= quorumGraceUntil { stallGraceUsed = false }
        sendHeartbeats()
    }
}
