// The central file of the module: opens the journal, appends batches to its segments, and retires old segments. The
// other files read it back (JournalLoader, SegmentScanner, LogReplay), define its bytes (JournalFormat, HardStateFile,
// RecoveryRecord) and repair it (Journal+Salvage). SegmentScanner and JournalLoader state the rules of recovery.
import Consensus
import Model
import Wire

/// The write-ahead log of one node: its Raft log and hard state on a ``Disk``. All calls block, so the journal runs on
/// a thread of its own.
///
///     var (journal, recovered) = try Journal.open(disk: disk, options: options, snapshot: newestSnapshot.metadata)
///     var raft = Raft(id: id, recovered: recovered.log, generator: generator, now: now)
///
///     try journal.write(requests)                                   // durable when it returns
///     try raft.handle(.persisted(ticket: lastTicket), now: now)
///     if journal.needsMaintenance { _ = try journal.maintain() }    // when there is nothing to write
///
/// The driver collects the persist requests that arrive during a write, and passes them to the next ``write(_:)``
/// together. So they share one fdatasync (group commit); only a change of term or vote needs two more. On disk, the
/// log is a sequence of segments:
///
///     segment-1   | header | batch | batch | batch |
///     segment-2   | header | batch | batch | 0 0 0 |    the active segment
///     spare-3     | 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 |    prepared while the disk is idle
///
/// A batch consists of entries, truncations and resets (records that discard the whole log in favor of a snapshot), and
/// ends with a record called the mark. The mark tells a complete batch from one that a crash cut short.
///
/// Literature: Mohan et al., "ARIES" (1992), for write-ahead logging; Alagappan et al., "Protocol-aware recovery for
/// consensus-based storage" (FAST '18), for telling a crash from corruption; Rebello et al., "Can applications recover
/// from fsync failures?" (ATC '20), for fencing, which here means refusing all writes after one has failed.
public struct Journal: Sendable {
    let disk: any Disk
    public let options: JournalOptions
    private var hardStateFile: HardStateFile
    private var segments: [SegmentInfo]
    private var active: ActiveSegment?
    private var nextSerial: UInt64
    /// Checksum chain value at the end of the log. The next record continues it.
    private var chain: UInt32
    private var terms: TermRuns
    private var spares: [SpareSegment]
    private var nextSpare: UInt64
    private var compactThrough: UInt64
    /// The error that ended all writing, if there was one. See ``JournalError/failed(_:)``.
    private var fence: DiskError?
    private let isDamaged: Bool
    /// Whether the disk holds a recovery record, see ``RecoveredLog/recovery``.
    public private(set) var isRecovering: Bool

    private struct ActiveSegment: Sendable {
        var file: DiskFile
        var serial: UInt64
        var seed: UInt32
        var bytes: Int
        var offset: Int
        var batches: UInt32
        /// End of the bytes that a failed write may have left after `offset`. Before the next batch, these
        /// bytes are zeroed.
        var dirtyThrough: Int
    }

    /// The position of the last entry in the log.
    public var last: LogPosition { terms.last }
    public var hardState: HardState { hardStateFile.newest.state }

    // MARK: Opening

    /// Reads and checks the whole journal, removes an incomplete last batch, and compares the log with the newest
    /// stored snapshot (``SnapshotMetadata/none`` if there is none).
    ///
    /// If the journal is damaged, the outcome says so, nothing is changed, and the journal refuses to write. With
    /// `salvage`, the log continues after the part before the damage instead, the damaged segments are set aside, and
    /// `log.recovery` tells what the node must not do until its peers have replaced the lost entries. If there are no
    /// such peers, salvage does nothing, see ``RecoveredJournal/isBeyondRepair(for:)``.
    ///
    /// Pass false for `mayBeFresh` if there was a journal here before. Then an empty directory counts as damage.
    public static func open(
        disk: any Disk, options: JournalOptions = JournalOptions(), snapshot: SnapshotMetadata = .none,
        salvage: Bool = false, mayBeFresh: Bool = true
    ) throws(JournalError) -> (journal: Journal, recovered: RecoveredJournal) {
        var loaded = try LoadedJournal.load(disk, identity: options.identity)
        var (recovered, needsReset) = loaded.recover(snapshot: snapshot, mayBeFresh: mayBeFresh)
        if salvage && recovered.isDamaged && !recovered.isBeyondRepair(for: options.identity.node) {
            try Journal.salvage(disk, options, loaded, recovered)
            let found = recovered
            loaded = try LoadedJournal.load(disk, identity: options.identity)
            (recovered, needsReset) = loaded.recover(snapshot: snapshot)
            guard !recovered.isLogDamaged else {
                throw .unusable(file: Journal.salvageName, why: "it was damaged while it was made")
            }
            recovered.outcome = found.outcome
            recovered.lastReadable = found.lastReadable
            recovered.configuration = found.configuration
            recovered.isSalvaged = true
        }
        do throws(DiskError) {
            var journal = try Journal(disk, options, loaded, recovered)
            if !journal.isDamaged {
                try journal.syncWhatWasRead()
                if let torn = loaded.torn, let active = journal.active {
                    try Journal.eraseTail(disk, active.file, from: torn.offset)
                }
                if needsReset {
                    // Write the reset now, so that later entries are never mixed with those of the replaced log.
                    journal.terms = TermRuns(base: loaded.replay.last, entries: [])
                    let request = PersistRequest(ticket: 0, reset: snapshot.position)
                    do throws(JournalError) { _ = try journal.write([request]) } catch { return try failedReset(error) }
                }
            }
            return (journal, recovered)
        } catch {
            throw error.kind == .noSpace ? .noSpace(error) : .failed(error)
        }
    }

    /// Syncs everything that was read. If the previous process died between a write and its sync, the data came from
    /// the page cache and could still be lost in a power failure. It must be durable before the node sends a vote or an
    /// acknowledgement that depends on it.
    private mutating func syncWhatWasRead() throws(DiskError) {
        // A crash, damage or an earlier release may have left term and vote in only one slot.
        try hardStateFile.write(hardState, to: disk)
        if let active { try disk.sync(active.file) }
        try disk.syncDirectory()
        try recordLastSegment()
    }

    /// Names the active segment in the hard state, because nothing in the remaining segments would show its loss.
    private mutating func recordLastSegment() throws(DiskError) {
        guard let serial = active?.serial, serial > hardStateFile.newest.lastSegment else { return }
        do throws(DiskError) {
            try hardStateFile.write(lastSegment: serial, to: disk)
        } catch {
            // A copy-on-write file system can be too full even to overwrite. The batch is in the log by now and
            // cannot be refused, so the next batch tries again.
            guard error.kind == .noSpace else { throw error }
        }
    }

    private static func failedReset<T>(_ error: JournalError) throws(DiskError) -> T {
        switch error {
        case .noSpace(let cause), .failed(let cause), .fenced(let cause): throw cause
        case .damaged, .notContiguous, .tooLarge, .unusable: preconditionFailure("a reset always fits: \(error)")
        }
    }

    private init(_ disk: any Disk, _ options: JournalOptions, _ loaded: LoadedJournal, _ recovered: RecoveredJournal)
        throws(DiskError)
    {
        self.disk = disk
        self.options = options
        isDamaged = recovered.isDamaged && !recovered.isSalvaged
        isRecovering = recovered.log.recovery != nil
        segments = loaded.segments
        terms = TermRuns(base: recovered.log.base, entries: recovered.log.entries)
        nextSerial = (loaded.segments.last?.serial ?? 0) + 1
        chain = loaded.tail?.chain ?? 0
        spares = []
        for name in loaded.spares {
            // A spare file that is larger than a segment is not reused, but created again.
            let file = try disk.open(name, .readOnly)
            let size = try disk.size(file)
            disk.close(file)
            spares.append(
                SpareSegment(name: name, bytes: options.segmentBytes, mayBeZero: size <= UInt64(options.segmentBytes)))
        }
        nextSpare = (loaded.spares.compactMap { SpareSegment.number($0) }.max() ?? 0) + 1
        compactThrough = 0
        switch loaded.hardState {
        case .valid(let copy):
            hardStateFile = HardStateFile(file: try disk.open(HardStateFile.name, .readWrite), newest: copy)
        case .absent where !isDamaged: hardStateFile = try HardStateFile.create(disk, identity: options.identity)
        case .absent, .damaged: hardStateFile = HardStateFile.unusable(options.identity)
        }
        if let last = loaded.segments.last, let tail = loaded.tail, !isDamaged {
            // Only the zeros after its last batch show that a shortened segment lost nothing, so they must stay.
            let bytes: Int = loaded.isTailCutShort ? tail.usedBytes : last.bytes
            active = ActiveSegment(
                file: try disk.open(last.name, .readWrite), serial: last.serial,
                seed: JournalFormat.seed(serial: last.serial),
                bytes: bytes, offset: tail.usedBytes, batches: tail.batches, dirtyThrough: tail.usedBytes)
        }
    }

    /// Zeroes the bytes that an incomplete batch left, so that the next batch is written over zeros.
    private static func eraseTail(_ disk: any Disk, _ file: DiskFile, from offset: Int) throws(DiskError) {
        let size = Int(try disk.size(file))
        var position = offset
        var wrote = false
        while position < size {
            let count = min(1 << 20, size - position)
            let present = try disk.read(file, at: UInt64(position), count: count)
            if !present.withUnsafeBytes({ isZero($0) }) {
                try disk.write(file, at: UInt64(position), [UInt8](repeating: 0, count: count))
                wrote = true
            }
            position += count
        }
        if wrote { try disk.sync(file) }
    }

    /// Closes the files. Do not use the journal afterwards.
    public func close() {
        if let active { disk.close(active.file) }
        if hardStateFile.file.descriptor >= 0 { disk.close(hardStateFile.file) }
    }

    // MARK: Writing

    /// Makes all requests durable, in order, before it returns. Needs one fdatasync for the log, and two more if
    /// term or vote changed. A request that only compacts needs none.
    ///
    /// After `noSpace`, `notContiguous` or `tooLarge`, none of the requests counts and the journal remains usable. Term
    /// and vote may have been stored already, which is harmless, because Raft had decided them. After `failed` the
    /// journal is fenced: it refuses all further writes.
    @discardableResult
    public mutating func write(_ requests: [PersistRequest]) throws(JournalError) -> JournalPosition {
        if let fence { throw .fenced(fence) }
        if isDamaged { throw .damaged }
        let after = try check(requests)
        if let state = requests.last(where: { $0.hardState != nil })?.hardState {
            // Write term and vote before the entries. After a crash in between, the current term is ahead of the log,
            // which is a valid state in Raft.
            try guarded { journal throws(DiskError) in try journal.hardStateFile.write(state, to: journal.disk) }
        }
        if requests.contains(where: { $0.reset != nil || $0.truncateFrom != nil || !$0.entries.isEmpty }) {
            try writeLog(requests, after)
        }
        for request in requests {
            if let through = request.compactThrough { compactThrough = max(compactThrough, through) }
        }
        if isRecovering, requests.contains(where: { $0.recovered }) {
            // End the recovery only now, when all requests are durable.
            try guarded { journal throws(DiskError) in try Journal.endRecovery(journal.disk) }
            isRecovering = false
        }
        return JournalPosition(segment: active?.serial ?? 0, offset: active?.offset ?? 0, last: terms.last)
    }

    /// Runs a disk operation. Any error except a lack of space or descriptors fences the journal: all later writes are
    /// refused.
    private mutating func guarded(_ body: (inout Journal) throws(DiskError) -> Void) throws(JournalError) {
        do throws(DiskError) {
            try body(&self)
        } catch {
            if error.kind == .noSpace || error.kind == .noDescriptors { throw .noSpace(error) }
            fence = error
            throw .failed(error)
        }
    }

    /// Returns the term of each log entry as it will be after the requests are applied. Throws if the new entries do
    /// not continue the log.
    private func check(_ requests: [PersistRequest]) throws(JournalError) -> TermRuns {
        var after = terms
        for request in requests {
            if let reset = request.reset { after = TermRuns(base: reset, entries: []) }
            if let from = request.truncateFrom { after.truncate(from: from) }
            for entry in request.entries {
                guard entry.index == after.last.index + 1 else {
                    throw .notContiguous(expected: after.last.index + 1, found: entry.index)
                }
                after.append(entry.position)
            }
        }
        return after
    }

    private mutating func writeLog(_ requests: [PersistRequest], _ after: TermRuns) throws(JournalError) {
        let bytes = batchBytes(requests)
        guard bytes <= JournalFormat.maxBatchBytes else {
            throw .tooLarge(bytes: bytes, limit: JournalFormat.maxBatchBytes)
        }
        if let current = active, current.offset + bytes <= current.bytes {
            try guarded { journal throws(DiskError) in try journal.appendBatch(requests, after, to: current) }
        } else {
            try roll(requests, after, bytes: bytes)
        }
        terms = after
        noteIndexes(requests)
        try guarded { journal throws(DiskError) in try journal.recordLastSegment() }
    }

    private func batchBytes(_ requests: [PersistRequest]) -> Int {
        var bytes = JournalFormat.recordBytes(payload: JournalFormat.markPayloadBytes)
        for request in requests {
            if request.reset != nil { bytes += JournalFormat.headerBytes }
            if request.truncateFrom != nil { bytes += JournalFormat.headerBytes }
            for entry in request.entries { bytes += JournalFormat.recordBytes(payload: entry.payload.count) }
        }
        return bytes
    }

    private func encode(_ requests: [PersistRequest], last: LogPosition, with encoder: inout BatchEncoder) {
        for request in requests {
            if let reset = request.reset { encoder.record(.reset, index: reset.index, term: reset.term) }
            if let from = request.truncateFrom { encoder.record(.truncate, index: from, term: 0) }
            for entry in request.entries {
                encoder.record(
                    .entry, kind: entry.kind.rawValue, index: entry.index, term: entry.term, payload: entry.payload)
            }
        }
        encoder.mark(last: last, commit: requests.last?.commit ?? 0)
    }

    private mutating func appendBatch(_ requests: [PersistRequest], _ after: TermRuns, to current: ActiveSegment)
        throws(DiskError)
    {
        if current.dirtyThrough > current.offset {
            try Journal.eraseTail(disk, current.file, from: current.offset)
            active?.dirtyThrough = current.offset
        }
        var encoder = BatchEncoder(
            seed: current.seed, batch: current.batches + 1, offset: current.offset, chain: chain,
            image: {
                var image: [UInt8] = []; image.reserveCapacity(batchBytes(requests)); return image
            }())
        encode(requests, last: after.last, with: &encoder)
        active?.dirtyThrough = current.offset + encoder.image.count
        try disk.writeDurably(current.file, at: UInt64(current.offset), encoder.image)
        active?.offset = current.offset + encoder.image.count
        active?.batches = current.batches + 1
        active?.dirtyThrough = current.offset + encoder.image.count
        chain = encoder.chain
    }

    /// Starts a new segment with this batch. The file gets its segment name only after the batch is synced. So a
    /// segment with an unreadable beginning is always damaged, and never the result of a crash.
    private mutating func roll(_ requests: [PersistRequest], _ after: TermRuns, bytes: Int) throws(JournalError) {
        let needed = max(
            options.segmentBytes,
            (JournalFormat.sector + bytes + JournalFormat.sector - 1) / JournalFormat.sector * JournalFormat.sector)
        try guarded { journal throws(DiskError) in
            let index = try journal.readySpare(bytes: needed)
            let spare = journal.spares[index]
            let serial = journal.nextSerial
            let seed = JournalFormat.seed(serial: serial)
            let header = SegmentHeader(
                serial: serial, identity: journal.options.identity, base: journal.terms.last,
                previousChain: journal.chain,
                bytes: UInt32(clamping: spare.bytes))
            var image: [UInt8] = []
            image.reserveCapacity(JournalFormat.sector + bytes)
            header.encode(into: &image)
            var encoder = BatchEncoder(
                seed: seed, batch: 1, offset: JournalFormat.sector,
                chain: JournalFormat.chainStart(previous: journal.chain, serial: serial), image: image)
            journal.encode(requests, last: after.last, with: &encoder)
            journal.spares[index].spoil()
            let file = try journal.disk.open(spare.name, .readWrite)
            let name = JournalFormat.segmentName(serial: serial, base: header.base.index)
            do throws(DiskError) {
                try journal.disk.write(file, at: 0, encoder.image)
                try journal.disk.sync(file)
            } catch {
                journal.disk.close(file)
                throw error
            }
            do throws(DiskError) {
                try journal.disk.rename(spare.name, to: name)
                try journal.disk.syncDirectory()
            } catch {
                journal.disk.close(file)
                // The rename may or may not be durable. Do not try again, even if the disk was full: fence the journal.
                throw DiskError(error.kind == .noSpace ? .io : error.kind, operation: error.operation, name: error.name)
            }
            if let old = journal.active { journal.disk.close(old.file) }
            journal.spares.remove(at: index)
            journal.nextSerial += 1
            journal.chain = encoder.chain
            journal.segments.append(
                SegmentInfo(serial: serial, name: name, bytes: spare.bytes, maxIndex: header.base.index))
            journal.active = ActiveSegment(
                file: file, serial: serial, seed: seed, bytes: spare.bytes, offset: encoder.image.count, batches: 1,
                dirtyThrough: encoder.image.count)
        }
    }

    /// Returns the index of a spare with at least `bytes`. If none is ready, this prepares one, which delays the write;
    /// `maintain` exists to avoid that.
    private mutating func readySpare(bytes: Int) throws(DiskError) -> Int {
        if let index = spares.firstIndex(where: { $0.isReady && $0.bytes >= bytes }) { return index }
        var index = spares.firstIndex { $0.bytes >= bytes }
        if index == nil {
            addSpare(bytes: bytes)
            index = spares.count - 1
        }
        guard let index else { preconditionFailure("a spare was just added") }
        // Zero the spare in large slices, because each slice costs a sync and the pending write waits for all slices.
        let slice: Int = max(options.maintenanceBytes, spares[index].bytes / 8)
        while !spares[index].isReady { try spares[index].prepareSlice(disk, limit: slice) }
        return index
    }

    private mutating func addSpare(bytes: Int) {
        spares.append(SpareSegment(name: SpareSegment.name(nextSpare), bytes: bytes, mayBeZero: false))
        nextSpare += 1
    }

    private mutating func noteIndexes(_ requests: [PersistRequest]) {
        guard let i = segments.indices.last else { return }
        for request in requests {
            if let reset = request.reset {
                for older in segments.indices.dropLast() { segments[older].maxIndex = 0 }
                segments[i].maxIndex = reset.index
                compactThrough = max(compactThrough, reset.index)
            }
            if let last = request.entries.last { segments[i].maxIndex = max(segments[i].maxIndex, last.index) }
        }
    }

    // MARK: Maintenance

    /// Does one short step of housekeeping: retires a segment that a snapshot covers, or zeroes a part of the next
    /// spare. Returns whether there may be more to do. A full disk does not fence the journal.
    public mutating func maintain() throws(JournalError) -> Bool {
        if let fence { throw .fenced(fence) }
        if isDamaged { return false }
        var more = false
        try guarded { journal throws(DiskError) in more = try journal.step() }
        return more
    }

    /// Whether ``maintain()`` has anything to do. By asking first, the driver avoids a needless switch to the
    /// disk's thread.
    public var needsMaintenance: Bool {
        guard fence == nil, !isDamaged else { return false }
        return segments.count > 1 && segments[0].maxIndex <= compactThrough
            || spares.count < options.spareSegments || spares.contains { !$0.isReady }
    }

    private mutating func step() throws(DiskError) -> Bool {
        if segments.count > 1, segments[0].maxIndex <= compactThrough {
            try retire(segments[0])
            segments.removeFirst()
            return true
        }
        if let i = spares.firstIndex(where: { !$0.isReady }) {
            if spares.count > options.spareSegments || spares[i].bytes != options.segmentBytes {
                try disk.remove(spares[i].name)
                spares.remove(at: i)
                return true
            }
            try spares[i].prepareSlice(disk, limit: options.maintenanceBytes)
            return true
        }
        guard spares.count < options.spareSegments else { return false }
        addSpare(bytes: options.segmentBytes)
        return true
    }

    private mutating func retire(_ segment: SegmentInfo) throws(DiskError) {
        if segment.bytes == options.segmentBytes, spares.count < options.spareSegments {
            let name = SpareSegment.name(nextSpare)
            nextSpare += 1
            try disk.rename(segment.name, to: name)
            // Sync the rename before the file is zeroed. Otherwise a crash could leave a zeroed file under a segment's
            // name.
            try disk.syncDirectory()
            spares.append(SpareSegment(name: name, bytes: segment.bytes, mayBeZero: true))
        } else {
            try disk.remove(segment.name)
            try disk.syncDirectory()
        }
    }
}

/// The terms of all entries in compressed form: the first position of each term. After a truncation, this is enough to
/// find the term of the new last entry.
struct TermRuns: Sendable {
    private(set) var base: LogPosition
    private(set) var last: LogPosition
    private var runs: [LogPosition] = []

    init(base: LogPosition, entries: [LogEntry]) {
        self.base = base
        last = base
        for entry in entries { append(entry.position) }
    }

    mutating func append(_ position: LogPosition) {
        if runs.last?.term != position.term { runs.append(position) }
        last = position
    }

    mutating func truncate(from index: UInt64) {
        guard index <= last.index else { return }
        while let run = runs.last, run.index >= index { runs.removeLast() }
        if let run = runs.last {
            last = LogPosition(index: index - 1, term: run.term)
        } else {
            last = LogPosition(index: min(base.index, index == 0 ? 0 : index - 1), term: base.term)
        }
    }
}
