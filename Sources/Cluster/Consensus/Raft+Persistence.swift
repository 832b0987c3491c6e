// Writes to stable storage without waiting for them. `takeEffects` combines all changes of term, vote and log into one
// persist request with a sequence number, its ticket. A message that promises something (a vote, an acknowledgement, a
// candidacy) is held back until the disk has acknowledged the ticket that covers it. AppendEntries messages are sent at
// once, so that followers and the leader's own disk write in parallel. The leader counts itself towards a commit only
// when its own write is durable.
import Model

extension Raft {
    private var isDirty: Bool {
        hardStateChanged || pendingReset != nil || pendingTruncate != nil || log.lastIndex > requestedIndex
            || pendingRecovered
    }

    mutating func sendNow(_ to: NodeID, _ message: RaftMessage) { effects.append(.send(to: to, message)) }

    /// Sends a message as soon as everything that this node has decided so far is on stable storage. A message to this
    /// node itself is processed at that moment.
    mutating func sendWhenDurable(_ to: NodeID, _ message: RaftMessage) {
        let barrier = isDirty ? lastTicket + 1 : lastTicket
        guard isDirty || !outstanding.isEmpty else {
            release(Held(ticket: barrier, to: to, message: message))
            return
        }
        // Acknowledgements are cumulative. Of several that wait for the same sync, the last one is enough.
        if case .appendResponse(let new) = message, case .accepted(let newMatch) = new.outcome,
            let last = held.indices.last, held[last].ticket == barrier, held[last].to == to,
            case .appendResponse(let old) = held[last].message, old.term == new.term,
            case .accepted(let oldMatch) = old.outcome
        {
            held[last].message = .appendResponse(
                AppendResponse(term: new.term, outcome: .accepted(match: max(oldMatch, newMatch))))
            return
        }
        held.append(Held(ticket: barrier, to: to, message: message))
    }

    private mutating func release(_ item: Held) {
        // Drop a vote or acknowledgement of an older term, because it no longer counts.
        guard item.message.term == term else { return }
        if item.to == id {
            if case .voteResponse(let response) = item.message { receiveVoteResponse(response, from: id) }
        } else {
            sendNow(item.to, item.message)
        }
    }

    /// Combines the collected changes into one persist request.
    mutating func requestPersistence() {
        guard isDirty || pendingCompaction != nil else { return }
        lastTicket += 1
        var request = PersistRequest(ticket: lastTicket, commit: commitIndex)
        if hardStateChanged { request.hardState = HardState(term: term, vote: vote, commit: commitIndex) }
        request.reset = pendingReset
        request.truncateFrom = pendingTruncate
        if log.lastIndex > requestedIndex { request.entries = log.slice(requestedIndex + 1, through: log.lastIndex) }
        request.compactThrough = pendingCompaction
        request.recovered = pendingRecovered
        pendingRecovered = false
        hardStateChanged = false
        pendingReset = nil
        pendingTruncate = nil
        pendingCompaction = nil
        requestedIndex = log.lastIndex
        outstanding.append(Outstanding(ticket: lastTicket, lastIndex: log.lastIndex, since: now))
        effects.append(.persist(request))
    }

    mutating func persisted(through ticket: UInt64) throws(RaftViolation) {
        guard ticket <= lastTicket else { throw .unknownTicket(ticket) }
        guard !storageFailed else { return }
        var done = 0
        while done < outstanding.count, outstanding[done].ticket <= ticket {
            durableIndex = max(durableIndex, outstanding[done].lastIndex)
            done += 1
        }
        if done > 0 { timing.noteSync(now - outstanding[done - 1].since) }
        outstanding.removeFirst(done)
        var released = 0
        while released < held.count, held[released].ticket <= ticket { released += 1 }
        let ready = Array(held[..<released])
        held.removeFirst(released)
        if ready.contains(where: { isVote($0.message) }) { voteWasStored() }
        for item in ready { release(item) }
        if role == .leader { advanceCommit() } else { commitByTwoCopies() }
    }

    /// Whether a disk write has been pending for so long that the node should not lead.
    var isDiskStalled: Bool {
        guard let oldest = outstanding.first else { return false }
        return now - oldest.since > timing.diskStallLimit
    }

    // MARK: Changes to the log that the disk must follow

    /// Appends an entry that is not on disk yet. A configuration comes into force at once (thesis 4.1).
    mutating func appendToLog(_ entry: LogEntry, configuration: RaftConfiguration?) {
        log.append(entry)
        if let configuration {
            configurations.append(ConfigurationPoint(index: entry.index, configuration: configuration))
            configurationDidChange()
        }
    }

    /// Removes the entries from `index` on, with the configurations that they brought.
    mutating func truncateLog(from index: UInt64) {
        precondition(index > commitIndex, "committed entries stay")
        log.truncate(from: index)
        if index <= requestedIndex {
            pendingTruncate = min(pendingTruncate ?? index, index)
            requestedIndex = index - 1
        }
        durableIndex = min(durableIndex, index - 1)
        for i in outstanding.indices { outstanding[i].lastIndex = min(outstanding[i].lastIndex, index - 1) }
        let before = configurations.count
        while let last = configurations.last, last.index >= index, configurations.count > 1 {
            configurations.removeLast()
        }
        if configurations.count != before { configurationDidChange() }
    }

    /// Replaces the whole log by a stored snapshot.
    mutating func resetLog(to metadata: SnapshotMetadata) {
        log.reset(to: metadata.position)
        pendingReset = metadata.position
        pendingTruncate = nil
        requestedIndex = metadata.index
        // The stored snapshot makes everything up to its index durable, even before the journal has recorded the reset.
        // After a crash in between, the next start discards the journal's old log in favor of the snapshot.
        durableIndex = metadata.index
        for i in outstanding.indices { outstanding[i].lastIndex = 0 }
        configurations = [ConfigurationPoint(index: metadata.index, configuration: metadata.configuration)]
        configurationDidChange()
    }
}
