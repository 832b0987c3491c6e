// Snapshots and log compaction (section 7 of the paper). The driver creates, stores, reads and writes snapshots. The
// core decides when a follower needs one, tracks the progress of the transfer, and compacts the log after a snapshot
// was stored. A transfer copies the bytes of the snapshot file in chunks. Each chunk is acknowledged, and an
// interrupted transfer resumes at the follower's offset.
import Model

extension Raft {
    // MARK: Local snapshots

    /// Describes a snapshot of the state after applying `index`. Nil unless that entry has been delivered as committed
    /// and its term is still known.
    public func snapshotMetadata(at index: UInt64) -> SnapshotMetadata? {
        guard index <= deliveredIndex, index >= snapshot.index, let term = log.term(at: index),
            let point = configurations.last(where: { $0.index <= index })
        else { return nil }
        return SnapshotMetadata(index: index, term: term, configuration: point.configuration)
    }

    /// Tells the core that a snapshot made from ``snapshotMetadata(at:)`` is on stable storage, and compacts the log.
    /// Some older entries are kept, so that a follower that is only a little behind needs no snapshot. Ignored if a
    /// newer snapshot is known.
    public mutating func snapshotStored(_ metadata: SnapshotMetadata) {
        guard metadata.index > snapshot.index, metadata.index <= deliveredIndex, log.contains(metadata.position) else {
            return
        }
        adopt(metadata)
        compactLog()
    }

    private mutating func adopt(_ metadata: SnapshotMetadata) {
        snapshot = metadata
        configurations.removeAll { $0.index <= metadata.index }
        configurations.insert(ConfigurationPoint(index: metadata.index, configuration: metadata.configuration), at: 0)
    }

    private mutating func compactLog() {
        let limit = min(snapshot.index, deliveredIndex, requestedIndex)
        guard limit > log.base.index else { return }
        var keepFrom = limit + 1
        var bytes = 0
        var count = 0
        while keepFrom > log.base.index + 1, count < options.trailingEntries {
            let cost = log[keepFrom - 1].cost
            if bytes + cost > options.trailingBytes { break }
            bytes += cost
            count += 1
            keepFrom -= 1
        }
        guard keepFrom - 1 > log.base.index else { return }
        log.compact(through: keepFrom - 1)
        pendingCompaction = keepFrom - 1
    }

    // MARK: Sending (leader)

    mutating func startSnapshot(to i: Int) {
        // There always is a snapshot here: if the log no longer starts at its first entry, a snapshot covers the
        // compacted entries.
        peers[i].becomeSnapshot(snapshot, now: now)
        // The peer has answered, so earlier breaks, as while it was down, say nothing about this transfer.
        peers[i].wait = ReplicationWait(since: peers[i].wait.since)
        continueSnapshot(to: i, offset: 0)
    }

    mutating func continueSnapshot(to i: Int, offset: UInt64) {
        guard case .snapshot(var sending) = peers[i].state else { return }
        sending.offset = offset
        sending.retryAt =
            now + options.snapshotRetry * (1 << min(sending.timeouts, Progress.SnapshotTransfer.mostDoublings))
        sending.hasLostChunk = false
        peers[i].state = .snapshot(sending)
        effects.append(
            .sendSnapshot(SnapshotSend(to: peers[i].id, term: term, metadata: sending.metadata, offset: offset)))
    }

    mutating func receiveSnapshotResponse(_ response: InstallSnapshotResponse, peer i: Int) {
        guard case .snapshot(let sending) = peers[i].state else { return }
        // The peer drops chunks while it stores one of another snapshot.
        guard sending.metadata.position == response.snapshot else { return repeatSnapshotChunk(to: i) }
        // Ignore the answer to a chunk that was sent twice, or every later chunk would be sent twice too.
        guard response.nextOffset != sending.offset else { return }
        if response.nextOffset > sending.offset { peers[i].wait = ReplicationWait(since: now) }
        continueSnapshot(to: i, offset: response.nextOffset)
    }

    /// Sends the current chunk again, after a pause in which the driver can open a new stream.
    mutating func repeatSnapshotChunk(to i: Int) {
        guard case .snapshot(var sending) = peers[i].state else { return }
        sending.retryAt = now + options.heartbeat * 4
        sending.hasLostChunk = true
        peers[i].state = .snapshot(sending)
    }

    mutating func snapshotSendFailed(to peer: NodeID) {
        guard role == .leader, let i = peerIndex(peer), case .snapshot = peers[i].state else { return }
        // Do not try again at once. Wait for the next answer to a heartbeat.
        peers[i].becomeProbe(next: peers[i].match + 1)
        peers[i].state = .probe(awaitingSince: now)
    }

    // MARK: Receiving (follower)

    mutating func receiveSnapshotChunk(_ chunk: InstallSnapshot, from: NodeID) {
        let position = chunk.metadata.position
        snapshotSender = (from, term)
        if position.index <= commitIndex {
            incoming = nil
            noteAgreement(through: commitIndex)
            sendWhenDurable(from, .appendResponse(AppendResponse(term: term, outcome: .accepted(match: commitIndex))))
            return
        }
        let isSame =
            incoming.map {
                $0.metadata == chunk.metadata && $0.totalBytes == chunk.totalBytes && $0.checksum == chunk.checksum
            } ?? false
        if !isSame {
            // A chunk of another snapshot is still being written. Finish it first; the leader sends this chunk again.
            if let incoming, incoming.isStoring { return }
            incoming = IncomingSnapshot(
                metadata: chunk.metadata, totalBytes: chunk.totalBytes, checksum: chunk.checksum, nextOffset: 0,
                isStoring: false)
        }
        guard let current = incoming, !current.isStoring else { return }
        guard chunk.offset == current.nextOffset else {
            sendNow(
                from,
                .installSnapshotResponse(
                    InstallSnapshotResponse(term: term, snapshot: position, nextOffset: current.nextOffset)))
            return
        }
        incoming?.isStoring = true
        effects.append(.storeSnapshotChunk(chunk))
    }

    mutating func snapshotChunkStored(_ position: LogPosition, nextOffset: UInt64) {
        guard let current = incoming, current.metadata.position == position, current.isStoring else { return }
        incoming?.isStoring = false
        incoming?.nextOffset = nextOffset
        answerSnapshot(position, nextOffset: nextOffset)
    }

    mutating func snapshotRejected(_ position: LogPosition) {
        guard let current = incoming, current.metadata.position == position else { return }
        incoming = nil
        answerSnapshot(position, nextOffset: 0)
    }

    /// The leader that gets the answer to a chunk. On a full link its heartbeats may be overdue, but it still waits.
    private var awaitingLeader: NodeID? {
        role == .leader ? nil : leader ?? (snapshotSender?.term == term ? snapshotSender?.id : nil)
    }

    private mutating func answerSnapshot(_ position: LogPosition, nextOffset: UInt64) {
        guard let leader = awaitingLeader else { return }
        sendNow(
            leader,
            .installSnapshotResponse(InstallSnapshotResponse(term: term, snapshot: position, nextOffset: nextOffset)))
    }

    /// Adopts a snapshot that the driver has stored. The state in it is committed, no matter who sent it and which
    /// term it is now.
    mutating func snapshotInstalled(_ metadata: SnapshotMetadata) {
        if incoming?.metadata.position == metadata.position { incoming = nil }
        guard !storageFailed else { return }
        if metadata.index > commitIndex {
            if log.contains(metadata.position) {
                // The log already has all these entries. Only the information that they are committed was missing.
                commitIndex = metadata.index
                adopt(metadata)
            } else {
                // A leader never gets here, since its log has every committed entry. A candidate gives up, because its
                // log is too old to win.
                role = .follower
                votesFor = []
                snapshot = metadata
                resetLog(to: metadata)
                commitIndex = metadata.index
                deliveredIndex = metadata.index
                effects.append(.restoreSnapshot(metadata))
            }
        }
        settleRecovery()
        if let leader = awaitingLeader {
            noteAgreement(through: commitIndex)
            sendWhenDurable(leader, .appendResponse(AppendResponse(term: term, outcome: .accepted(match: commitIndex))))
        }
    }
}
