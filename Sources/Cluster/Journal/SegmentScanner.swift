// Reads one segment and distinguishes three cases: the end of the log, a batch that a crash cut short (a *torn* batch),
// and damage.
//
// **Torn or damaged?** A batch is written only after the previous one was synced. So everything before a valid record
// of a later batch was durable, and is damaged if it is unreadable. Only the last batch of the last segment can be
// torn. A torn write leaves whole sectors in their old state, which is all zero, because segments are zeroed before
// use. If no zero sector explains the unreadable place, it is damage too. So a flipped bit never makes acknowledged
// entries look like a torn batch.
//
// **Misplaced sectors.** A disk may write a sector to the wrong place. The sector then contains genuine records of this
// segment, which could pretend that the log ended long ago. Batch numbers only increase within a segment, and the mark
// (the record that ends a batch) stores the offset at which its batch was written. Once the scan has found a batch at
// its stored offset, it ignores any further records with the same or a lower batch number.
//
// These are all the cases:
//
//     only zeros from a mark to the end of the segment                      the end of the log
//     an unreadable record
//       before a valid record of a later batch                              damage
//       in a segment that is not the last, or in a segment's first batch    damage
//       in the last batch, whose mark is readable
//         and more sectors are zero than the mark says                      torn
//         and no more sectors are zero                                      damage
//       in the last batch, whose mark is unreadable too
//         and the record touches a sector of zeros                          torn
//         and it touches none                                               damage
//     records of the same or an earlier batch after a batch in its place    damage; these records are ignored
import Consensus
import Wire

struct ScannedRecord {
    var header: RecordHeader
    var payload: [UInt8]
    var offset: Int
}

struct SegmentScan {
    enum End: Hashable {
        case clean
        /// The batch that starts here is incomplete and was never acknowledged.
        case torn(at: Int)
        /// Everything from here to the end of the segment is unreadable.
        case damaged
    }

    var end: End = .clean
    /// Offset after the last complete batch.
    var usedBytes: Int
    var chain: UInt32
    var batches: UInt32
    var commit: UInt64 = 0
}

/// A result of the scan. Events arrive in the order of the file.
enum ScanEvent {
    case record(ScannedRecord)
    /// Unreadable bytes. `lost` is the header of the lost record, if exactly one record is lost and its header
    /// is readable.
    case damage(offset: Int, reason: String, lost: RecordHeader?)
}

struct SegmentScanner {
    let bytes: [UInt8]
    let seed: UInt32
    let isLast: Bool
    /// Whether the file is shorter than when it was created.
    let isCutShort: Bool

    init(bytes: [UInt8], serial: UInt64, isLast: Bool, isCutShort: Bool = false) {
        self.isCutShort = isCutShort
        self.bytes = bytes
        seed = JournalFormat.seed(serial: serial)
        self.isLast = isLast
    }

    /// Scans the segment. `chain` is the initial value of the checksum that links each record to the previous one. It
    /// is nil if the segment's header is unreadable; then the value in the first record is accepted unchecked.
    func scan(chain startChain: UInt32?, _ visit: (ScanEvent) -> Void) -> SegmentScan {
        bytes.withUnsafeBytes { scan($0, startChain, visit) }
    }

    private enum Step {
        case record(RecordHeader)
        case end
        case bad(reason: String, header: RecordHeader?)
    }

    private func scan(_ b: UnsafeRawBufferPointer, _ startChain: UInt32?, _ visit: (ScanEvent) -> Void) -> SegmentScan {
        var result = SegmentScan(usedBytes: JournalFormat.sector, chain: startChain ?? 0, batches: 0)
        var chain = startChain
        var offset = JournalFormat.sector
        var batchStart = offset
        var expectedBatch: UInt32 = 1
        /// The number of the last batch that was found at the offset which its mark stores.
        var placedBatch: UInt32 = 0
        var batch: [ScannedRecord] = []
        while true {
            switch step(b, at: offset, chain: chain, expectedBatch: expectedBatch, inBatch: offset != batchStart) {
            case .end:
                return result
            case .record(let header):
                let start = offset + JournalFormat.headerBytes
                let payload = Array(b[start..<start + header.payloadLength])
                batch.append(ScannedRecord(header: header, payload: payload, offset: offset))
                offset += header.recordBytes
                chain = header.chain
                guard header.type == .mark else { continue }
                for record in batch { visit(.record(record)) }
                batch = []
                if batchBegin(payload) == batchStart { placedBatch = header.batch }
                batchStart = offset
                expectedBatch = header.batch + 1
                result.usedBytes = offset
                result.chain = header.chain
                result.batches = header.batch
                result.commit = max(result.commit, commitHint(payload))
            case .bad(let reason, let header):
                if isTorn(b, at: offset, batchStart: batchStart, batch: expectedBatch, bad: header) {
                    result.end = .torn(at: batchStart)
                    return result
                }
                // Damage: report the readable records before it, and continue with the next readable record after it.
                for record in batch { visit(.record(record)) }
                batch = []
                let next: Int?
                if let header, offset + header.recordBytes <= b.count {
                    visit(.damage(offset: offset, reason: reason, lost: header))
                    next = offset + header.recordBytes
                    chain = header.chain
                    if header.type == .mark { expectedBatch = header.batch + 1 }
                } else {
                    visit(.damage(offset: offset, reason: reason, lost: nil))
                    next = nextHeader(b, from: offset + 8, behind: placedBatch)
                    chain = nil
                    if let next, let found = RecordHeader(b, at: next, seed: seed) { expectedBatch = found.batch }
                }
                guard let next else {
                    result.end = .damaged
                    return result
                }
                offset = next
                if let header, header.type == .mark {
                    batchStart = next
                    result.usedBytes = next
                    result.chain = header.chain
                    result.batches = header.batch
                } else {
                    // The start of this batch is lost, so no later part of it can count as torn.
                    batchStart = -1
                }
            }
        }
    }

    private func commitHint(_ payload: [UInt8]) -> UInt64 {
        guard payload.count == JournalFormat.markPayloadBytes else { return 0 }
        return payload.withUnsafeBytes { $0.u64(8) }
    }

    /// The offset at which the batch of this mark was written.
    private func batchBegin(_ payload: [UInt8]) -> Int? {
        guard payload.count == JournalFormat.markPayloadBytes else { return nil }
        return Int(payload.withUnsafeBytes { $0.u32(0) })
    }

    private func step(_ b: UnsafeRawBufferPointer, at offset: Int, chain: UInt32?, expectedBatch: UInt32, inBatch: Bool)
        -> Step
    {
        let room = b.count - offset
        if room < JournalFormat.headerBytes
            || isZero(UnsafeRawBufferPointer(rebasing: b[offset..<offset + JournalFormat.headerBytes]))
        {
            if inBatch { return .bad(reason: "a batch without its end", header: nil) }
            // A remainder of the file that is shorter than a header cannot hold a record, so nothing is missing there
            // unless the file was cut short.
            if room < JournalFormat.headerBytes && isCutShort {
                return .bad(reason: "the file is cut short", header: nil)
            }
            return firstNonzero(b, from: offset) == nil ? .end : .bad(reason: "a hole", header: nil)
        }
        guard let header = RecordHeader(b, at: offset, seed: seed) else {
            return .bad(reason: "header checksum", header: nil)
        }
        guard header.batch == expectedBatch else { return .bad(reason: "a batch is missing", header: nil) }
        if let chain {
            let covered = UnsafeRawBufferPointer(rebasing: b[offset..<offset + 32])
            guard CRC32C.checksum(covered, continuing: chain) == header.chain else {
                return .bad(reason: "chain", header: nil)
            }
        }
        guard header.recordBytes <= room else { return .bad(reason: "length", header: nil) }
        let start = offset + JournalFormat.headerBytes
        guard
            CRC32C.checksum(UnsafeRawBufferPointer(rebasing: b[start..<start + header.payloadLength]))
                == header.payloadCRC
        else {
            return .bad(reason: "payload checksum", header: header)
        }
        if header.type == .mark && header.payloadLength != JournalFormat.markPayloadBytes {
            return .bad(reason: "mark", header: nil)
        }
        if header.type == .entry && LogEntry.Kind(rawValue: header.kind) == nil {
            return .bad(reason: "entry kind", header: header)
        }
        return .record(header)
    }

    /// The offset of the next valid header that belongs to a later batch than `batch`.
    private func nextHeader(_ b: UnsafeRawBufferPointer, from start: Int, behind batch: UInt32 = 0) -> Int? {
        var offset = start
        while offset + JournalFormat.headerBytes <= b.count {
            // Skip zeros quickly, because most of the searched bytes are zero.
            if b.loadUnaligned(fromByteOffset: offset, as: UInt64.self) == 0 {
                guard let nonzero = firstNonzero(b, from: offset) else { return nil }
                offset = nonzero / 8 * 8
                // The first word of a header contains its type and is never zero, so the next header starts
                // here or later.
            }
            if let header = RecordHeader(b, at: offset, seed: seed), header.batch > batch { return offset }
            offset += 8
        }
        return nil
    }

    /// Whether a crash during the last write explains the unreadable place at `offset`, in the batch that starts at
    /// `batchStart`.
    private func isTorn(_ b: UnsafeRawBufferPointer, at offset: Int, batchStart: Int, batch: UInt32, bad: RecordHeader?)
        -> Bool
    {
        // The first batch cannot be torn, because a segment gets its name only after that batch is synced. A batch
        // whose start was lost by damage cannot be checked.
        guard isLast, batch > 1, batchStart >= 0 else { return false }
        // A crash does not shorten a file.
        if isCutShort && b.count - offset < JournalFormat.headerBytes { return false }
        var mark: (offset: Int, header: RecordHeader)?
        var search = offset
        while let found = nextHeader(b, from: search), let header = RecordHeader(b, at: found, seed: seed) {
            if header.batch > batch { return false }
            if header.type == .mark && header.batch == batch { mark = (found, header) }
            search = found + 8
        }
        if let mark, mark.offset + mark.header.recordBytes <= b.count {
            let end = mark.offset + mark.header.recordBytes
            let payload = UnsafeRawBufferPointer(rebasing: b[mark.offset + JournalFormat.headerBytes..<end])
            if payload.count == JournalFormat.markPayloadBytes, CRC32C.checksum(payload) == mark.header.payloadCRC {
                let zeros = zeroSectors(
                    UnsafeRawBufferPointer(rebasing: b[batchStart..<end]), at: batchStart, ignoringLast: false)
                return zeros > Int(payload.u32(4))
            }
        }
        // The mark is unreadable too, so its count of zero sectors is not available. Then the batch is torn only if the
        // unreadable record overlaps a sector that is still all zero.
        let length =
            bad.map { min($0.recordBytes, b.count - offset) } ?? min(JournalFormat.headerBytes, b.count - offset)
        var position = offset
        while position < offset + length {
            let sectorEnd = min((position / JournalFormat.sector + 1) * JournalFormat.sector, b.count)
            let sectorStart = max(position / JournalFormat.sector * JournalFormat.sector, batchStart)
            if isZero(UnsafeRawBufferPointer(rebasing: b[sectorStart..<sectorEnd])) { return true }
            position = sectorEnd
        }
        return false
    }
}
