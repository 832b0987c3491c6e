// Reads all files of a journal without changing them. Opening, verifying and dumping a journal all start here.
//
// ``SegmentScanner`` judges the records of one segment. The files as a whole are damaged if
//
// - a segment's header is unreadable or has another serial;
// - a serial is missing, up to the one in the hard state;
// - a segment does not continue the base or the chain of the previous one;
// - a slot of the hard state has no valid copy, or there is no hard state although there are segments or a snapshot;
// - the log begins after the snapshot, so that entries between them are missing.
//
// A header of another node, cluster or format version is refused instead, because such files do not belong to this
// node.
import Consensus
import Model
import Wire

/// A segment of the log, as found on disk or as written.
struct SegmentInfo: Sendable {
    var serial: UInt64
    var name: String
    var bytes: Int
    /// The highest index recorded in the segment. Once a snapshot covers that index, the file can be reused.
    var maxIndex: UInt64
}

struct LoadedJournal {
    var replay = LogReplay()
    var segments: [SegmentInfo] = []
    var spares: [String] = []
    /// The scan of the last segment. Nil if there are no segments.
    var tail: SegmentScan?
    /// Whether the last segment may be shorter than when it was created.
    var isTailCutShort: Bool = false
    var hardState: HardStateFile.Contents
    var torn: TornTail?
    var record = RecoveryRecord.Contents.absent
    /// The highest serial number of all segments, including missing ones, and damaged ones that a salvage has set
    /// aside (renamed and taken out of the log).
    var highestSerial: UInt64 = 0
    var report = JournalReport()

    /// The serial of the first valid segment according to the recovery record, or 0 without a valid record. Segments
    /// with a lower serial have been set aside.
    var recordedFirstSerial: UInt64 { if case .valid(let record) = record { record.firstSerial } else { 0 } }

    /// Reads all files. Calls `visit` with every event of every segment, oldest first.
    static func load(
        _ disk: any Disk, identity: JournalIdentity?, visit: (String, ScanEvent) -> Void = { _, _ in }
    ) throws(JournalError) -> LoadedJournal {
        let names: [String]
        do throws(DiskError) { names = try disk.list().sorted() } catch { throw .failed(error) }
        var loaded = LoadedJournal(hardState: try HardStateFile.read(disk, names: names))
        var lastSegment: UInt64 = 0
        if case .valid(let copy) = loaded.hardState {
            if let identity, copy.identity != identity {
                throw .unusable(file: HardStateFile.name, why: "belongs to another node or cluster")
            }
            loaded.report.hardState = copy.state
            lastSegment = copy.lastSegment
        }
        loaded.record = try RecoveryRecord.read(disk, names: names)
        if case .valid(let record) = loaded.record, let identity, record.identity != identity {
            throw .unusable(file: RecoveryRecord.name, why: "belongs to another node or cluster")
        }
        loaded.spares = names.filter { SpareSegment.isSpare($0) }
        loaded.report.spares = loaded.spares
        var found: [(serial: UInt64, name: String)] = []
        let first = loaded.recordedFirstSerial
        loaded.highestSerial = max(first, lastSegment)
        for name in names {
            let isSetAside = name.hasPrefix(Journal.setAsidePrefix)
            let original = isSetAside ? "segment-" + name.dropFirst(Journal.setAsidePrefix.count) : name
            guard let parsed = JournalFormat.parseSegmentName(original) else { continue }
            loaded.highestSerial = max(loaded.highestSerial, parsed.serial)
            if isSetAside || parsed.serial < first {
                loaded.report.setAside.append(name)
            } else {
                found.append((parsed.serial, name))
            }
        }
        if first > 0, names.contains(Journal.salvageName), !found.contains(where: { $0.serial == first }) {
            // A crash happened after the recovery record was written and before the segment was renamed.
            found.append((first, Journal.salvageName))
        }
        found.sort { ($0.serial, $0.name) < ($1.serial, $1.name) }
        for (i, item) in found.enumerated() {
            if i > 0, item.serial != found[i - 1].serial + 1 {
                if item.serial == found[i - 1].serial {
                    throw .unusable(file: item.name, why: "two segments have serial \(item.serial)")
                }
                loaded.replay.missingSegments(found[i - 1].serial + 1)
                loaded.tail = nil
            }
            let isLast: Bool = i == found.count - 1 && item.serial >= lastSegment
            try loaded.loadSegment(disk, item.name, serial: item.serial, isLast: isLast, identity: identity, visit)
        }
        if found.last?.serial ?? 0 < lastSegment { loaded.replay.missingSegments(lastSegment) }
        return loaded
    }

    /// The header of a segment; nil if it is damaged.
    private static func header(of bytes: [UInt8], _ name: String, serial: UInt64, identity: JournalIdentity?)
        throws(JournalError) -> SegmentHeader?
    {
        let header: SegmentHeader
        do throws(SegmentHeader.Failure) { header = try SegmentHeader(decoding: bytes) } catch {
            switch error {
            case .version(let version):
                throw .unusable(file: name, why: "format version \(version) is not \(JournalFormat.version)")
            case .damaged: return nil
            }
        }
        guard header.serial == serial else { return nil }
        if let identity, header.identity != identity {
            throw .unusable(file: name, why: "belongs to another node or cluster")
        }
        return header
    }

    private mutating func loadSegment(
        _ disk: any Disk, _ name: String, serial: UInt64, isLast: Bool, identity: JournalIdentity?,
        _ visit: (String, ScanEvent) -> Void
    ) throws(JournalError) {
        let bytes: [UInt8]
        do throws(DiskError) {
            let file = try disk.open(name, .readOnly)
            defer { disk.close(file) }
            bytes = try disk.readWhole(file, limit: JournalFormat.maxBatchBytes + 2 * JournalFormat.sector)
        } catch {
            throw .failed(error)
        }
        let header = try LoadedJournal.header(of: bytes, name, serial: serial, identity: identity)
        if let header {
            replay.beginSegment(header, name: name, expectedChain: tail?.chain)
        } else {
            replay.unreadableHeader(name)
        }
        var maxIndex = header?.base.index ?? 0
        // Without a readable header, the original length is unknown.
        let isCutShort = header.map { Int($0.bytes) > bytes.count } ?? true
        var entry = JournalReport.Segment(
            name: name, serial: serial, bytes: bytes.count, usedBytes: 0, entries: 0, batches: 0)
        let scanner = SegmentScanner(bytes: bytes, serial: serial, isLast: isLast, isCutShort: isCutShort)
        let chain = header.map { JournalFormat.chainStart(previous: $0.previousChain, serial: serial) }
        var replay = self.replay
        var wasReset = false
        let scan = scanner.scan(chain: chain) { event in
            visit(name, event)
            switch event {
            case .record(let record):
                replay.apply(record, segment: name)
                switch record.header.type {
                case .entry:
                    maxIndex = max(maxIndex, record.header.index)
                    entry.entries += 1
                    entry.firstIndex = min(entry.firstIndex ?? .max, record.header.index)
                    entry.lastIndex = max(entry.lastIndex ?? 0, record.header.index)
                case .reset:
                    // A reset record discards the whole log in favor of a snapshot, so the earlier segments are no
                    // longer needed.
                    wasReset = true
                    maxIndex = record.header.index
                case .truncate, .mark: break
                }
            case .damage(let offset, let reason, let lost):
                replay.addDamage(.segment(name, offset: offset), reason: reason, lost: lost)
            }
        }
        self.replay = replay
        if wasReset { for i in segments.indices { segments[i].maxIndex = 0 } }
        if case .torn(let at) = scan.end { torn = TornTail(segment: name, offset: at) }
        entry.usedBytes = scan.usedBytes
        entry.batches = Int(scan.batches)
        report.segments.append(entry)
        segments.append(SegmentInfo(serial: serial, name: name, bytes: bytes.count, maxIndex: maxIndex))
        tail = scan
        isTailCutShort = isCutShort
    }

    /// Compares the log with the newest stored snapshot and decides the outcome. If `needsReset` is true, the snapshot
    /// must replace the log, because the log ends before it or contradicts it. Such a state results from a crash
    /// between storing a received snapshot and recording the reset in the journal.
    func recover(snapshot: SnapshotMetadata, mayBeFresh: Bool = true) -> (recovered: RecoveredJournal, needsReset: Bool)
    {
        var damages = replay.damages
        var hard = HardState()
        var isFresh = false
        switch hardState {
        case .valid(let copy): hard = copy.state
        case .absent:
            isFresh = segments.isEmpty
            if !isFresh || !mayBeFresh || snapshot.index > 0 {
                damages.append(Damage(place: .hardState, reason: "missing", firstIndex: 0, lastIndex: 0, term: nil))
            }
        case .damaged(let reason):
            damages.append(Damage(place: .hardState, reason: reason, firstIndex: 0, lastIndex: 0, term: nil))
        }
        // Ignore damage that only affects entries which the snapshot covers. That is safe only if the replay is certain
        // where the log ends.
        if !replay.isEndDoubtful {
            damages.removeAll { damage in
                guard damage.place != .hardState, let last = damage.lastIndex else { return false }
                return last <= snapshot.index
            }
        }
        let (base, entries, needsReset) = retained(snapshot, &damages)
        let last = entries.last?.position ?? base
        let recovery = owed(damages, hardTerm: hard.term, snapshot: snapshot, last: last)
        // After damage, use only a commit index that was recorded before the damaged place, or after the journal was
        // salvaged. `LogReplay.prefixCommit` explains why.
        hard.commit = recovery == nil ? max(hard.commit, replay.commit) : replay.undamagedCommit
        if hardStateIsLost { hard.term = max(hard.term, last.term) }
        if record != .absent, let recovery {
            let what =
                recovery.isSettled(by: last)
                ? "this is done at the next start" : "until the log has passed \(recovery.floorText)"
            damages.append(
                Damage(place: .unfinishedRecovery, reason: what, firstIndex: last.index + 1, lastIndex: nil, term: nil))
        }
        let outcome: RecoveredJournal.Outcome
        if !damages.isEmpty {
            outcome = .damaged(damages)
        } else if let torn {
            outcome = .tornTail(torn)
        } else {
            outcome = isFresh ? .fresh : .clean
        }
        var report = report
        report.outcome = outcome
        report.base = base
        report.last = last
        report.recovery = recovery
        let log = RecoveredLog(hardState: hard, snapshot: snapshot, base: base, entries: entries, recovery: recovery)
        let readable = max(replay.last, snapshot.position)
        var recovered = RecoveredJournal(outcome: outcome, log: log, lastReadable: readable, report: report)
        recovered.configuration =
            replay.configuration.flatMap { try? RaftConfiguration(decoding: $0) } ?? snapshot.configuration
        return (recovered, needsReset)
    }

    /// The part of the log that continues the snapshot, and whether the snapshot must replace the log.
    private func retained(_ snapshot: SnapshotMetadata, _ damages: inout [Damage])
        -> (base: LogPosition, entries: [LogEntry], needsReset: Bool)
    {
        var base = replay.base
        var entries = replay.entries
        var needsReset = false
        if damages.contains(where: { $0.place != .hardState }) {
            (base, entries) = replay.undamagedPrefix
            let prefix = RaftLogPrefix(base: base, entries: entries)
            if prefix.term(at: snapshot.index) != snapshot.term { (base, entries) = (snapshot.position, []) }
        } else if replay.last.index < snapshot.index {
            needsReset = snapshot.index > 0
        } else if base.index > snapshot.index {
            damages.append(
                Damage(
                    place: .gapBehindSnapshot, reason: "gap", firstIndex: snapshot.index + 1, lastIndex: base.index,
                    term: nil))
            base = snapshot.position
            entries = []
        } else if snapshot.index > 0 {
            let atSnapshot =
                snapshot.index == base.index ? base.term : entries[Int(snapshot.index - base.index - 1)].term
            // If the replay resumed after damage exactly at the snapshot's index, it does not know the term of that
            // entry and has recorded 0. Take the term from the snapshot.
            if snapshot.index == base.index && base.term == 0 {
                base = snapshot.position
            } else if atSnapshot != snapshot.term {
                needsReset = true
            } else if !replay.damages.isEmpty {
                entries.removeFirst(Int(snapshot.index - base.index))
                base = snapshot.position
            }
        }
        return needsReset ? (snapshot.position, [], true) : (base, entries, false)
    }

    private var hardStateIsLost: Bool {
        switch hardState {
        case .valid: false
        case .absent: !segments.isEmpty
        case .damaged: true
        }
    }

    /// Combines the damage found now with earlier damage from the recovery record. The result says what the node must
    /// recover before it may vote normally and lead again, and is nil if nothing was lost. Its `floor` is the last log
    /// position that the node may have acknowledged.
    private func owed(_ damages: [Damage], hardTerm: UInt64, snapshot: SnapshotMetadata, last: LogPosition)
        -> LogRecovery?
    {
        var owed: LogRecovery?
        if !damages.isEmpty {
            let isTermLost = damages.contains { $0.place == .hardState }
            // The floor to use if the end of the log is unknown: any index, in the highest term found anywhere. `last`
            // is at least the snapshot's position, so it supplies a term even if the hard state and all segments are
            // lost.
            let unknown = LogPosition(
                index: LogRecovery.unknownIndex, term: max(hardTerm, replay.highestTerm, last.term))
            // The hard state is lost and there is no log at all, so the log may have contained anything.
            let isLogGone = isTermLost && segments.isEmpty
            // The term of the last entry is unknown, because its segment ends right after the damage.
            let isNameless = replay.last.index > 0 && replay.last.term == 0
            let end = max(replay.last, snapshot.position)
            // Decide whether the end of the log is unknown. `last > end` means that the entries before the damage reach
            // further than the last readable record. Then either a truncation record was lost, or the last readable
            // record is not the real end. Only a leader can tell which.
            let isUnknown = replay.endsInDamage || replay.isEndDoubtful || isLogGone || isNameless || last > end
            let floor = isUnknown ? unknown : end
            owed = LogRecovery(floor: floor, isTermLost: isTermLost)
        }
        switch record {
        case .absent: return owed
        case .valid(let record): return owed.map { record.recovery.joined(with: $0) } ?? record.recovery
        case .damaged:
            // The recovery record is unreadable, so the floor that it stored is unknown. Assume the worst: any entry
            // may have been acknowledged, and term and vote are lost.
            let unknown = LogPosition(
                index: LogRecovery.unknownIndex, term: max(hardTerm, replay.highestTerm, last.term))
            let worst = LogRecovery(floor: unknown, isTermLost: true)
            return owed.map { worst.joined(with: $0) } ?? worst
        }
    }
}

extension LogRecovery {
    /// Combines the requirements of two recoveries: the higher floor applies, and the term is lost if it is lost in
    /// either.
    func joined(with other: LogRecovery) -> LogRecovery {
        var floor = max(floor, other.floor)
        let isTermLost = isTermLost || other.isTermLost
        // If the node has lost its current term, the term of an unknown floor is only a lower bound. The real floor may
        // be above any known position, so the combined floor must stay unknown.
        if isTermLost && !(isFloorKnown && other.isFloorKnown) { floor.index = LogRecovery.unknownIndex }
        return LogRecovery(floor: floor, isTermLost: isTermLost)
    }

    var floorText: String { isFloorKnown ? "\(floor)" : "any entry of term \(floor.term)" }
}

/// A contiguous run of entries in which terms can be looked up.
private struct RaftLogPrefix {
    var base: LogPosition
    var entries: [LogEntry]

    func term(at index: UInt64) -> UInt64? {
        if index == base.index { return base.term }
        guard index > base.index, index - base.index <= UInt64(entries.count) else { return nil }
        return entries[Int(index - base.index - 1)].term
    }
}
