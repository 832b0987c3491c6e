// Makes a damaged journal usable again without deleting any data. The part of the log before the damage moves to a new
// segment. The old segments are kept under other names: they contain acknowledged entries that may exist nowhere else
// at the moment. They are deleted only after the log has again reached the vote floor, the last position that this node
// may have acknowledged (see `Raft+Recovery.swift` in Consensus).
//
// A crash at any point leaves either the old journal, damaged as before, or the new one with its recovery record:
//
//     1. write the new segment completely as `salvage.tmp`, sync it, sync the directory
//     2. write the file `recovery` under a temporary name, sync, rename, sync the directory;
//        from now on the new journal is valid
//     3. rename older segments from `segment-…` to `damaged-…`, and `salvage.tmp` to its segment name;
//        sync the directory
//     4. replace a damaged hard state by an empty one in the last known term (the record says that the vote is lost)
//
// Every start repeats step 3 until it is complete.
import Consensus
import Model
import Wire

extension Journal {
    static let salvageName = "salvage.tmp"
    static let setAsidePrefix = "damaged-"

    static func setAsideName(_ segment: String) -> String { setAsidePrefix + segment.dropFirst("segment-".count) }

    /// Salvages a journal that is damaged, or completes an earlier salvage.
    static func salvage(
        _ disk: any Disk, _ options: JournalOptions, _ loaded: LoadedJournal, _ recovered: RecoveredJournal
    ) throws(JournalError) {
        guard let recovery = recovered.log.recovery else { return }
        do throws(DiskError) {
            var firstSerial = loaded.recordedFirstSerial
            if recovered.isLogDamaged {
                firstSerial = loaded.highestSerial + 1
                try writeSalvaged(disk, options, serial: firstSerial, recovered.log)
            }
            let record = RecoveryRecord(recovery: recovery, firstSerial: firstSerial, identity: options.identity)
            if loaded.record != .valid(record) { try record.write(to: disk) }
            try setAside(disk, below: firstSerial)
            switch loaded.hardState {
            case .valid: break
            case .absent, .damaged:
                let term = max(recovered.log.last.term, recovery.floor.term)
                disk.close(
                    try HardStateFile.create(disk, identity: options.identity, state: HardState(term: term)).file)
            }
        } catch {
            throw error.kind == .noSpace ? .noSpace(error) : .failed(error)
        }
    }

    /// Writes the usable part of the log, `log`, as a single batch into a new segment named `salvage.tmp`.
    private static func writeSalvaged(
        _ disk: any Disk, _ options: JournalOptions, serial: UInt64, _ log: RecoveredLog
    ) throws(DiskError) {
        var bytes = JournalFormat.sector + JournalFormat.recordBytes(payload: JournalFormat.markPayloadBytes)
        for entry in log.entries { bytes += JournalFormat.recordBytes(payload: entry.payload.count) }
        let size = max(
            options.segmentBytes, (bytes + JournalFormat.sector - 1) / JournalFormat.sector * JournalFormat.sector)
        var image: [UInt8] = []
        image.reserveCapacity(bytes)
        SegmentHeader(
            serial: serial, identity: options.identity, base: log.base, previousChain: 0, bytes: UInt32(clamping: size)
        )
        .encode(into: &image)
        var encoder = BatchEncoder(
            seed: JournalFormat.seed(serial: serial), batch: 1, offset: JournalFormat.sector,
            chain: JournalFormat.chainStart(previous: 0, serial: serial), image: image)
        for entry in log.entries {
            encoder.record(
                .entry, kind: entry.kind.rawValue, index: entry.index, term: entry.term, payload: entry.payload)
        }
        encoder.mark(last: log.last, commit: min(log.hardState.commit, log.last.index))
        let file = try disk.open(salvageName, .create)
        do throws(DiskError) {
            try disk.write(file, at: 0, encoder.image)
            var position = encoder.image.count
            while position < size {
                let count = min(options.maintenanceBytes, size - position)
                try disk.write(file, at: UInt64(position), [UInt8](repeating: 0, count: count))
                position += count
            }
            try disk.sync(file)
        } catch {
            disk.close(file)
            throw error
        }
        disk.close(file)
        try disk.syncDirectory()
    }

    private static func setAside(_ disk: any Disk, below firstSerial: UInt64) throws(DiskError) {
        var changed = false
        for name in try disk.list().sorted() {
            if let parsed = JournalFormat.parseSegmentName(name), parsed.serial < firstSerial {
                try disk.rename(name, to: setAsideName(name))
                changed = true
            } else if name == salvageName {
                // If the recovery record names the serial of this temporary segment, the segment is complete and gets
                // its final name. Otherwise the file is left over from an earlier recovery, and is deleted.
                let file = try disk.open(name, .readOnly)
                let sector = try disk.read(file, at: 0, count: JournalFormat.sector)
                disk.close(file)
                if let header = try? SegmentHeader(decoding: sector), header.serial == firstSerial {
                    try disk.rename(name, to: JournalFormat.segmentName(serial: firstSerial, base: header.base.index))
                } else {
                    try disk.remove(name)
                }
                changed = true
            }
        }
        if changed { try disk.syncDirectory() }
    }

    /// Ends the recovery when the log is complete again: deletes the damaged segments, then the recovery record. After
    /// a crash between the two steps, the next run calls this function again.
    static func endRecovery(_ disk: any Disk) throws(DiskError) {
        for name in try disk.list() where name.hasPrefix(setAsidePrefix) { try disk.remove(name) }
        try disk.syncDirectory()
        try disk.remove(RecoveryRecord.name)
        try disk.syncDirectory()
    }
}
