// The part of the log that is in memory: all entries after `base`. Access by index takes constant time. The log counts
// its bytes, so that limits can be given in bytes.

struct RaftLog: Sendable {
    /// The position before the first entry in memory. The term of that entry is known, but not its content.
    private(set) var base: LogPosition
    private(set) var entries: [LogEntry]
    private(set) var bytes: Int

    init(base: LogPosition, entries: [LogEntry]) {
        self.base = base
        self.entries = entries
        bytes = entries.reduce(0) { $0 + $1.cost }
    }

    var lastIndex: UInt64 { base.index + UInt64(entries.count) }
    var last: LogPosition { entries.last?.position ?? base }

    /// The term of the entry at `index`, also for `base`. Nil outside the log.
    func term(at index: UInt64) -> UInt64? {
        if index == base.index { return base.term }
        guard index > base.index, index <= lastIndex else { return nil }
        return entries[offset(index)].term
    }

    func contains(_ position: LogPosition) -> Bool { term(at: position.index) == position.term }

    /// Whether this log certainly conflicts with a log that contains an entry at `position`. For an index before
    /// `base`, the entry here is compacted and its term unknown. Then a conflict is certain only if `position` has a
    /// higher term than `base`, because terms never decrease along a log.
    func contradicts(_ position: LogPosition) -> Bool {
        if position.index < base.index { return position.term > base.term }
        guard let known = term(at: position.index) else { return false }
        return known != position.term
    }

    private func offset(_ index: UInt64) -> Int { Int(index - base.index - 1) }

    subscript(index: UInt64) -> LogEntry { entries[offset(index)] }

    /// The entries `first ... last`, which must be in memory.
    func slice(_ first: UInt64, through last: UInt64) -> [LogEntry] {
        guard first <= last else { return [] }
        return Array(entries[offset(first)...offset(last)])
    }

    /// Entries from `first` on, up to the limits but at least one if there is any, and their total size
    /// (``LogEntry/cost``).
    func batch(from first: UInt64, maxEntries: Int, maxBytes: Int) -> (entries: [LogEntry], bytes: Int) {
        guard first <= lastIndex else { return ([], 0) }
        let start = offset(first)
        var end = start
        var total = 0
        while end < entries.count, end - start < maxEntries {
            let cost = entries[end].cost
            if end > start, total + cost > maxBytes { break }
            total += cost
            end += 1
        }
        return (Array(entries[start..<end]), total)
    }

    mutating func append(_ entry: LogEntry) {
        precondition(entry.index == lastIndex + 1, "log entries are contiguous")
        bytes += entry.cost
        entries.append(entry)
    }

    /// Removes the entries from `index` on.
    mutating func truncate(from index: UInt64) {
        precondition(index > base.index && index <= lastIndex, "truncation within the log")
        let start = offset(index)
        for entry in entries[start...] { bytes -= entry.cost }
        entries.removeSubrange(start...)
    }

    /// Removes the entries up to and including `index`.
    mutating func compact(through index: UInt64) {
        guard index > base.index, let term = term(at: index) else { return }
        let count = Int(index - base.index)
        for entry in entries[..<count] { bytes -= entry.cost }
        entries.removeFirst(count)
        base = LogPosition(index: index, term: term)
    }

    /// Removes all entries. The log continues after `position`.
    mutating func reset(to position: LogPosition) {
        base = position
        entries = []
        bytes = 0
    }

    /// The last entry at or below `position.index` whose term is at most `position.term`, or `base` if there is none. A
    /// log that contains `position` cannot match this log beyond the returned entry. In their search for the last
    /// common entry, leader and follower can thus skip a whole term with each message.
    func lastPosition(atMost position: LogPosition) -> LogPosition {
        var index = min(position.index, lastIndex)
        while index > base.index {
            let term = entries[offset(index)].term
            if term <= position.term { return LogPosition(index: index, term: term) }
            index -= 1
        }
        return base
    }
}

extension RaftLog {
    /// Total size (``LogEntry/cost``) of the entries after `index`.
    func bytesAfter(_ index: UInt64) -> Int {
        var total = 0
        var i = entries.count - 1
        while i >= 0, entries[i].index > index {
            total += entries[i].cost
            i -= 1
        }
        return total
    }
}
