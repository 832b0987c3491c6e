// Combines the records of all segments, oldest first, into one log, and keeps track of damage. The replay continues
// after damage: if a stored snapshot covers everything that was lost, nothing is lost at all. Otherwise the report
// lists the losses.
import Consensus
import Model

struct LogReplay {
    /// The current run: the contiguous entries read since the last damage. `base` is the position before its first
    /// entry.
    private(set) var base: LogPosition = .zero
    private(set) var entries: [LogEntry] = []
    /// The log before the first damage.
    private var prefix: (base: LogPosition, entries: [LogEntry])?
    private(set) var damages: [Damage] = []
    /// Index in `damages` of the open damage: the one after which no readable record has been found yet.
    private var openDamage: Int?
    /// For each run of entries that ended at damage, the position of its last entry. A position is removed from this
    /// list when a later truncation record deletes that entry.
    private var cutOff: [LogPosition] = []
    private(set) var commit: UInt64 = 0
    /// The commit index recorded before the first damage. The damage may hide a truncation record, so entries in
    /// `prefix` may since have been replaced. Entries up to this index are safe, because committed entries are never
    /// replaced. A commit index recorded after the damage cannot be used, because it may refer to the replacements.
    private var prefixCommit: UInt64?
    private(set) var highestTerm: UInt64 = 0
    /// The payload of the newest configuration, even if its entry was truncated later.
    private(set) var configuration: [UInt8]?
    private var began = false

    var last: LogPosition { entries.last?.position ?? base }
    /// The part of the log that may be used despite the damage.
    var undamagedPrefix: (base: LogPosition, entries: [LogEntry]) { prefix ?? (base, entries) }
    var undamagedCommit: UInt64 { prefixCommit ?? commit }
    /// Whether the log ends in a damaged place, with no readable record after it.
    var endsInDamage: Bool { openDamage != nil }
    /// Whether the real end of the log is unknown. That is the case if the last record read is not ahead of an entry
    /// that was read before some damage: for example, entry 90, then damage, then entry 80 of the same term. Either the
    /// damage hides a truncation, or the disk wrote an old sector to the wrong place, so that the records read last
    /// were not written last.
    var isEndDoubtful: Bool { cutOff.contains { $0 >= last } }

    private mutating func noteCommit(_ payload: [UInt8]) {
        guard payload.count == JournalFormat.markPayloadBytes else { return }
        commit = max(commit, payload.withUnsafeBytes { $0.u64(8) })
    }

    mutating func beginSegment(_ header: SegmentHeader, name: String, expectedChain: UInt32?) {
        if !began {
            began = true
            base = header.base
            return
        }
        if openDamage != nil {
            closeDamage(before: header.base.index + 1, restartAt: header.base)
        } else if header.base != last || (expectedChain.map { $0 != header.previousChain } ?? false) {
            addDamage(.segment(name, offset: 0), reason: "does not continue the segment before", lost: nil)
            closeDamage(before: header.base.index + 1, restartAt: header.base)
        }
    }

    mutating func missingSegments(_ serial: UInt64) {
        began = true
        addDamage(.missingSegment(serial: serial), reason: "missing", lost: nil)
    }

    mutating func unreadableHeader(_ name: String) {
        began = true
        addDamage(.segment(name, offset: 0), reason: "segment header", lost: nil)
    }

    mutating func addDamage(_ place: Damage.Place, reason: String, lost: RecordHeader?) {
        if let lost, lost.type == .mark, openDamage == nil, lost.index == last.index, lost.term == last.term {
            // Only the mark, the record that ends a batch, is lost. All entries of the batch are readable.
            damages.append(
                Damage(place: place, reason: reason, firstIndex: lost.index + 1, lastIndex: lost.index, term: nil))
            return
        }
        if prefix == nil {
            prefix = (base, entries)
            prefixCommit = commit
        }
        if let lost, lost.type == .entry, openDamage == nil, lost.index == last.index + 1 {
            damages.append(
                Damage(place: place, reason: reason, firstIndex: lost.index, lastIndex: lost.index, term: lost.term))
            restart(at: LogPosition(index: lost.index, term: lost.term))
            return
        }
        damages.append(Damage(place: place, reason: reason, firstIndex: last.index + 1, lastIndex: nil, term: nil))
        if openDamage == nil { openDamage = damages.count - 1 }
    }

    private mutating func restart(at position: LogPosition) {
        base = position
        entries = []
    }

    /// Records where the open damage ends, now that the log is readable again from index `next`. The lost range of
    /// indexes ends at `next - 1`. If `next` is below the indexes read before the damage, the damage hides a
    /// truncation, and the start of the range is lowered to `next`.
    private mutating func closeDamage(before next: UInt64, restartAt position: LogPosition) {
        guard let open = openDamage else { return }
        cutOff.append(last)
        for i in open..<damages.count where damages[i].lastIndex == nil {
            damages[i].firstIndex = min(damages[i].firstIndex, next)
            damages[i].lastIndex = next == 0 ? 0 : next - 1
        }
        openDamage = nil
        restart(at: position)
    }

    /// Applies a truncation record to `prefix`, the log before the damage. A truncation removes all entries from
    /// `index` on, including those that were read before the damage.
    private mutating func truncatePrefix(from index: UInt64) {
        guard let before = prefix, index > before.base.index,
            index <= before.base.index + UInt64(before.entries.count) + 1
        else { return }
        let kept = Array(before.entries.prefix(Int(index - before.base.index - 1)))
        if damages.allSatisfy({ $0.term != nil }) {
            // Each damage lost a single known entry, and this truncation removes those entries anyway. The entries that
            // follow continue `prefix`, so nothing is missing.
            (base, entries) = (before.base, kept)
            prefix = nil
            prefixCommit = nil
            damages = []
        } else {
            prefix = (before.base, kept)
        }
    }

    mutating func apply(_ record: ScannedRecord, segment: String) {
        let header = record.header
        if header.type != .truncate { highestTerm = max(highestTerm, header.term) }
        switch header.type {
        case .entry:
            if openDamage != nil {
                // The term of the previous entry is unknown. Use 0, which is below every real term.
                closeDamage(before: header.index, restartAt: LogPosition(index: header.index &- 1, term: 0))
            }
            guard header.index == last.index + 1, header.term >= last.term,
                let kind = LogEntry.Kind(rawValue: header.kind)
            else {
                addDamage(
                    .segment(segment, offset: record.offset), reason: "entry \(header.index) after \(last)", lost: nil)
                return apply(record, segment: segment)
            }
            if kind == .configuration { configuration = record.payload }
            entries.append(LogEntry(index: header.index, term: header.term, kind: kind, payload: record.payload))
        case .truncate:
            if openDamage != nil {
                closeDamage(before: header.index, restartAt: LogPosition(index: header.index &- 1, term: 0))
            }
            if header.index <= base.index {
                // The truncation removes the whole current run and more. A run starts this high only if it began after
                // damage.
                restart(at: LogPosition(index: header.index &- 1, term: 0))
            } else if header.index <= last.index {
                entries.removeSubrange(Int(header.index - base.index - 1)...)
            }
            cutOff.removeAll { $0.index >= header.index }
            truncatePrefix(from: header.index)
        case .reset:
            // A reset record means that a stored snapshot replaced the whole log, so earlier damage no longer matters.
            damages = []
            openDamage = nil
            cutOff = []
            prefix = nil
            prefixCommit = nil
            restart(at: LogPosition(index: header.index, term: header.term))
        case .mark:
            // A mark contains the position of the last entry, even if the entry itself is unreadable.
            let position = LogPosition(index: header.index, term: header.term)
            if openDamage != nil {
                closeDamage(before: position.index + 1, restartAt: position)
            } else if entries.isEmpty && base.index == position.index {
                // The current run began after damage, with 0 for the unknown term of `base`. The mark supplies the real
                // term.
                base = position
            }
            noteCommit(record.payload)
        }
    }
}
