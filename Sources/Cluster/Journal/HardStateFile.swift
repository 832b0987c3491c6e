// The file with Raft's term and vote, which a restarted node must remember, and with the serial of the log's last
// segment. The file has two slots of 4 KiB, and the record with the highest sequence number counts. Each term and vote
// goes to both slots, with a sync after each, so that a write which the disk loses cannot bring an earlier one back.
//
// Each slot holds its record twice, in two sectors. A crash during a write leaves each sector either old or new, so
// that every slot keeps a valid copy. A flipped bit or a lost sector does no harm either. If a slot has no valid copy,
// the file counts as damaged: releases up to 0.5.0 store a vote in only one slot.
//
//     0 magic u64 | 8 version u32 | 12 CRC u32 of the rest | 16 sequence u64 | 24 term u64 |
//     32 has vote u64 | 40 vote 16 | 56 commit u64 | 64 cluster u64 | 72 node 16 | 88 last segment u64 |
//     zeros to 512; again at 2048
import Consensus
import Model
import Wire

struct HardStateFile: Sendable {
    static let name = "hardstate"
    static let temporaryName = "hardstate.new"
    private static let magic: UInt64 = 0x3154_5348_4454_4F43
    private static let version: UInt32 = 1
    private static let slotBytes = 4_096
    private static let copyOffset = 2_048

    let file: DiskFile
    private(set) var newest: Copy

    struct Copy: Hashable {
        var sequence: UInt64
        var state: HardState
        var identity: JournalIdentity
        /// The log has a segment with this serial or a higher one. 0 if none is known, as in files of earlier releases.
        var lastSegment: UInt64 = 0
    }

    enum Contents {
        case absent
        case valid(Copy)
        case damaged(reason: String)
    }

    /// Reads the file without changing anything.
    static func read(_ disk: any Disk, names: [String]) throws(JournalError) -> Contents {
        guard names.contains(name) else { return .absent }
        let bytes: [UInt8]
        do throws(DiskError) {
            let file = try disk.open(name, .readOnly)
            defer { disk.close(file) }
            bytes = try disk.read(file, at: 0, count: 2 * slotBytes)
        } catch {
            throw .failed(error)
        }
        guard bytes.count == 2 * slotBytes else {
            return .damaged(reason: "\(bytes.count) bytes instead of \(2 * slotBytes)")
        }
        var best: Copy?
        for slot in 0..<2 {
            var newest: Copy?
            for copy in 0..<2 {
                let start = slot * slotBytes + copy * copyOffset
                guard let found = try decode(Array(bytes[start..<start + JournalFormat.sector])) else { continue }
                // Odd sequence numbers belong in slot 0, and even ones in slot 1. Ignore a copy in the wrong slot: the
                // disk misplaced that write, and may have overwritten a newer copy.
                guard found.sequence % 2 == (slot == 0 ? 1 : 0) else { continue }
                if found.sequence > newest?.sequence ?? 0 { newest = found }
            }
            guard let newest else { return .damaged(reason: "slot \(slot) is unreadable") }
            if newest.sequence > best?.sequence ?? 0 { best = newest }
        }
        guard let best else { return .damaged(reason: "no valid slot") }
        return .valid(best)
    }

    private static func encode(_ copy: Copy) -> [UInt8] {
        var writer = ByteWriter(capacity: JournalFormat.sector)
        writer.u64(magic)
        writer.u32(version)
        writer.u32(0)
        writer.u64(copy.sequence)
        writer.u64(copy.state.term)
        writer.u64(copy.state.vote == nil ? 0 : 1)
        writer.nodeID(copy.state.vote ?? NodeID(high: 0, low: 0))
        writer.u64(copy.state.commit)
        writer.u64(copy.identity.cluster)
        writer.nodeID(copy.identity.node)
        writer.u64(copy.lastSegment)
        writer.raw(repeatElement(0, count: JournalFormat.sector - writer.count))
        writer.patch(
            u32: CRC32C.checksum(writer.bytes[16...], continuing: CRC32C.checksum(writer.bytes[..<12])), at: 12)
        return writer.bytes
    }

    private static func decode(_ sector: [UInt8]) throws(JournalError) -> Copy? {
        var reader = ByteReader(sector)
        var otherVersion: UInt32?
        do throws(WireError) {
            guard try reader.u64() == magic else { return nil }
            let version = try reader.u32()
            let crc = try reader.u32()
            guard crc == CRC32C.checksum(sector[16...], continuing: CRC32C.checksum(sector[..<12])) else { return nil }
            if version != Self.version { otherVersion = version }
            let sequence = try reader.u64()
            let term = try reader.u64()
            let hasVote = try reader.u64() != 0
            let vote = try reader.nodeID()
            let commit = try reader.u64()
            let cluster = try reader.u64()
            let identity = JournalIdentity(cluster: cluster, node: try reader.nodeID())
            if otherVersion == nil {
                let state = HardState(term: term, vote: hasVote ? vote : nil, commit: commit)
                return Copy(sequence: sequence, state: state, identity: identity, lastSegment: try reader.u64())
            }
        } catch {
            return nil
        }
        throw .unusable(file: name, why: "format version \(otherVersion ?? 0) is not \(version)")
    }

    /// Creates the file with both slots valid. The file gets its name only after it is synced.
    static func create(
        _ disk: any Disk, identity: JournalIdentity, state: HardState = HardState()
    ) throws(DiskError) -> HardStateFile {
        let file = try disk.open(temporaryName, .create)
        var image: [UInt8] = []
        for sequence in [UInt64(1), 2] {
            var slot = [UInt8](repeating: 0, count: slotBytes)
            let copy = encode(Copy(sequence: sequence, state: state, identity: identity))
            slot.replaceSubrange(0..<copy.count, with: copy)
            slot.replaceSubrange(copyOffset..<copyOffset + copy.count, with: copy)
            image += slot
        }
        do throws(DiskError) {
            try disk.write(file, at: 0, image)
            try disk.sync(file)
            try disk.rename(temporaryName, to: name)
            try disk.syncDirectory()
        } catch {
            disk.close(file)
            throw error
        }
        return HardStateFile(file: file, newest: Copy(sequence: 2, state: state, identity: identity))
    }

    /// Stores a state in both slots. After an error, the disk holds either this state or the previous one.
    mutating func write(_ state: HardState, to disk: any Disk) throws(DiskError) {
        var copy: Copy = newest
        copy.state = state
        // With one sync for both slots, the kernel would merge their pages into one write.
        try writeOlderSlot(copy, to: disk)
        try writeOlderSlot(copy, to: disk)
    }

    /// Stores the serial of a segment whose name is durable. One slot is enough: if the disk loses this write, the
    /// segment is still found.
    mutating func write(lastSegment: UInt64, to disk: any Disk) throws(DiskError) {
        var copy: Copy = newest
        copy.lastSegment = lastSegment
        try writeOlderSlot(copy, to: disk)
    }

    /// Writes a record with the next sequence number, and syncs. After an error, the next call writes the same slot.
    private mutating func writeOlderSlot(_ record: Copy, to disk: any Disk) throws(DiskError) {
        var copy: Copy = record
        copy.sequence = newest.sequence + 1
        let bytes = HardStateFile.encode(copy)
        let start = UInt64(copy.sequence % 2 == 1 ? 0 : HardStateFile.slotBytes)
        try disk.write(file, at: start, bytes)
        try disk.write(file, at: start + UInt64(HardStateFile.copyOffset), bytes)
        try disk.sync(file)
        newest = copy
    }
}

extension HardStateFile {
    /// A placeholder for a file that cannot be used, in a journal that refuses to write.
    static func unusable(_ identity: JournalIdentity) -> HardStateFile {
        HardStateFile(file: DiskFile(descriptor: -1), newest: Copy(sequence: 0, state: HardState(), identity: identity))
    }
}
