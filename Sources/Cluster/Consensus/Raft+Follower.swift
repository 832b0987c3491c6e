// How a follower replicates the log (section 5.3 of the paper). An acknowledgement promises that entries are durable
// here, so it waits for the disk. A rejection promises nothing and is sent at once.
import Model

extension Raft {
    mutating func receiveAppend(_ append: AppendEntries, from: NodeID) throws(RaftViolation) {
        try check(append, from: from)
        defer { learnLeadersCopy(append.durable) }
        leadersCommitIndex = max(leadersCommitIndex, append.commit)
        let lastNew = append.previous.index + UInt64(append.entries.count)
        let previous = append.previous
        var entries = append.entries[...]
        if previous.index <= commitIndex, log.contradicts(previous) {
            throw .conflictsWithCommitted(index: previous.index, from: from)
        }
        if previous.index < commitIndex {
            // Committed entries are equal on both nodes. Only the entries after them can be new.
            let known = min(Int(commitIndex - previous.index), entries.count)
            if let entry = entries.prefix(known).first(where: { log.contradicts($0.position) }) {
                throw .conflictsWithCommitted(index: entry.index, from: from)
            }
            entries = entries.dropFirst(known)
            if entries.isEmpty {
                acknowledge(min(lastNew, commitIndex), to: from)
                return
            }
        } else if !log.contains(previous) {
            let hint = log.lastPosition(atMost: previous)
            let outcome: AppendResponse.Outcome =
                isUnverified ? .shortened(last: hint) : .rejected(rejected: previous.index, hint: hint)
            sendNow(from, .appendResponse(AppendResponse(term: term, outcome: outcome)))
            return
        }
        // Only a true conflict truncates: a delayed, shorter message must not remove entries that a later one brought.
        let fresh = entries.drop { log.contains($0.position) }
        if let first = fresh.first {
            let configurations = try decodeConfigurations(fresh, from: from)
            if first.index <= log.lastIndex { truncateLog(from: first.index) }
            for entry in fresh {
                appendToLog(entry, configuration: configurations.first { $0.index == entry.index }?.configuration)
            }
        }
        commitIndex = max(commitIndex, min(append.commit, lastNew))
        acknowledge(lastNew, to: from)
        settleRecovery()
    }

    private mutating func acknowledge(_ index: UInt64, to leader: NodeID) {
        noteAgreement(through: index)
        sendWhenDurable(leader, .appendResponse(AppendResponse(term: term, outcome: .accepted(match: index))))
    }

    /// Checks that the entries are a valid piece of a log: contiguous, with ascending terms, none above the leader's.
    private func check(_ append: AppendEntries, from: NodeID) throws(RaftViolation) {
        var last = append.previous
        for entry in append.entries {
            guard entry.index == last.index + 1 else {
                throw .badEntries(from: from, what: "index \(entry.index) after \(last.index)")
            }
            guard entry.term >= last.term, entry.term <= append.term else {
                throw .badEntries(from: from, what: "term \(entry.term) after \(last.term)")
            }
            last = entry.position
        }
    }

    private func decodeConfigurations(_ entries: ArraySlice<LogEntry>, from: NodeID) throws(RaftViolation)
        -> [ConfigurationPoint]
    {
        var found: [ConfigurationPoint] = []
        for entry in entries where entry.kind == .configuration {
            do {
                found.append(
                    ConfigurationPoint(
                        index: entry.index, configuration: try RaftConfiguration(decoding: entry.payload)))
            } catch {
                throw .badEntries(from: from, what: "configuration at \(entry.index): \(error)")
            }
        }
        return found
    }
}
