// Checkpoints store how far each input file has been processed, so that the log sidecar and the record adapter continue
// there after a restart. The checkpoint file has slots of fixed size. A single system call overwrites a slot in place,
// so saving after every batch is cheap, and a killed process leaves each slot either old or new. A slot that was torn
// by a crash of the machine fails its checksum and counts as missing; its input is then read again from the start.
//
//     header 16 bytes: "CTCP" version u32 reserved u64
//     slot 512 bytes:  CRC32C u32 of the rest | length u32 | payload
import Glibc
import Model
import Wire

/// Identifies a file by its device and inode. The kernel reuses inode numbers, so a checkpoint also stores a checksum
/// of the file's first bytes. Otherwise an old checkpoint could match a new file with the same inode, and the beginning
/// of the new file would be lost without notice.
package struct FileIdentity: Hashable {
    package var device: UInt64
    package var inode: UInt64

    package init(device: UInt64, inode: UInt64) {
        self.device = device
        self.inode = inode
    }
}

/// How far one input file has been processed.
package struct Checkpoint: Equatable {
    package var file: FileIdentity
    /// Bytes before this offset need not be read again.
    package var offset: UInt64
    /// The length and the CRC32C of the file's first bytes (its head). If the file is an empty log, `headChecksum`
    /// holds the file's modification time in seconds instead.
    package var headLength: UInt32
    package var headChecksum: UInt32
    /// Number of lines before `offset`.
    package var line: UInt64 = 0
    /// The output that this input goes to, and the output's length when `offset` was reached.
    package var output = FileIdentity(device: 0, inode: 0)
    package var outputOffset: UInt64 = 0
    /// This field has two uses. When the adapter converts whole files (`--convert`), it is the file's modification time
    /// in nanoseconds. Otherwise it packs two checksums: ``tailChecksum``, and the one that ``setContentChecksum(_:)``
    /// stores.
    package var modified: UInt64 = 0
    /// The name of the adapter's output, or of the sidecar's log, that the file belongs to.
    package var name: String

    package init(
        file: FileIdentity, offset: UInt64, headLength: UInt32, headChecksum: UInt32, line: UInt64 = 0,
        output: FileIdentity = FileIdentity(device: 0, inode: 0), outputOffset: UInt64 = 0, modified: UInt64 = 0,
        name: String
    ) {
        self.file = file
        self.offset = offset
        self.headLength = headLength
        self.headChecksum = headChecksum
        self.line = line
        self.output = output
        self.outputOffset = outputOffset
        self.modified = modified
        self.name = name
    }

    fileprivate func encode() -> [UInt8] {
        var writer = ByteWriter(capacity: 512)
        writer.u64(file.device)
        writer.u64(file.inode)
        writer.u64(offset)
        writer.u32(headLength)
        writer.u32(headChecksum)
        writer.u64(line)
        writer.u64(output.device)
        writer.u64(output.inode)
        writer.u64(outputOffset)
        writer.u64(modified)
        writer.string(name)
        return writer.bytes
    }

    fileprivate init?(decoding bytes: ArraySlice<UInt8>) {
        var reader = ByteReader(bytes)
        do throws(WireError) {
            file = FileIdentity(device: try reader.u64(), inode: try reader.u64())
            offset = try reader.u64()
            headLength = try reader.u32()
            headChecksum = try reader.u32()
            line = try reader.u64()
            output = FileIdentity(device: try reader.u64(), inode: try reader.u64())
            outputOffset = try reader.u64()
            modified = try reader.u64()
            name = try reader.string(max: 400)
            try reader.finish()
        } catch {
            return nil
        }
    }

    package init(file: FileIdentity, offset: UInt64, headLength: UInt32, headChecksum: UInt32, name: String) {
        self.file = file
        self.offset = offset
        self.headLength = headLength
        self.headChecksum = headChecksum
        self.name = name
    }

    /// The checksum covers at most this many bytes from a file's start.
    package static let headBytes = 256

    /// CRC32C of an open file's first `length` bytes; nil if the file is shorter.
    package static func headChecksum(_ descriptor: Int32, length: Int) -> UInt32? {
        var bytes = [UInt8](repeating: 0, count: length)
        let n = bytes.withUnsafeMutableBytes { pread(descriptor, $0.baseAddress, length, 0) }
        return n == length ? CRC32C.checksum(bytes) : nil
    }

    /// CRC32C of the last bytes before `offset`; nil if there are none, or the file is shorter.
    static func tailChecksum(_ descriptor: Int32, before offset: UInt64) -> UInt32? {
        let length = min(Int(clamping: offset), headBytes)
        guard length > 0 else { return nil }
        var bytes = [UInt8](repeating: 0, count: length)
        let start = off_t(clamping: offset) - off_t(length)
        let n = bytes.withUnsafeMutableBytes { pread(descriptor, $0.baseAddress, length, start) }
        return n == length ? CRC32C.checksum(bytes) : nil
    }

    /// The checksum of the last bytes before `offset`, if it is known. It is stored in `modified`, with the highest bit
    /// set to distinguish it from a time.
    var tailChecksum: UInt32? {
        get { modified >> 63 == 1 ? UInt32(truncatingIfNeeded: modified) : nil }
        set { modified = newValue.map { 1 << 63 | UInt64($0) } ?? 0 }
    }

    /// Stores 31 bits of the CRC32C of all bytes before `offset`, in bits that earlier releases write as zero and ignore.
    /// Call it after setting ``tailChecksum``.
    package mutating func setContentChecksum(_ checksum: UInt32) { modified |= Checkpoint.contentBits(checksum) << 32 }

    /// Compares `checksum` with the one that ``setContentChecksum(_:)`` stored. Returns true if they match, or if none
    /// was stored.
    package func fits(contentChecksum checksum: UInt32) -> Bool {
        let isTime: Bool = tailChecksum == nil && UInt32(truncatingIfNeeded: modified) != 0
        let stored: UInt64 = (modified >> 32) & 0x7FFF_FFFF
        return isTime || stored == 0 || stored == Checkpoint.contentBits(checksum)
    }

    private static func contentBits(_ checksum: UInt32) -> UInt64 { UInt64(max(checksum >> 1, 1)) }

    /// True if an open file has the content that this checkpoint was made for.
    func describes(_ descriptor: Int32) -> Bool {
        var info = stat()
        guard fstat(descriptor, &info) == 0, FileStamp(info).size >= offset, headLength <= Checkpoint.headBytes else {
            return false
        }
        return (headLength == 0 || Checkpoint.headChecksum(descriptor, length: Int(headLength)) == headChecksum)
            && (tailChecksum == nil || Checkpoint.tailChecksum(descriptor, before: offset) == tailChecksum)
    }

    /// True if the file at `path` has the content that this checkpoint was made for. A file that cannot be opened
    /// matches by its identity alone, so that it keeps its checkpoint, is reported, and is continued later.
    package func describes(_ path: String) -> Bool {
        let descriptor = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK)
        guard descriptor >= 0 else { return fileIdentity(path) == file }
        defer { close(descriptor) }
        return describes(descriptor)
    }

    /// True if the checkpoint belongs to the log named by `path`, but the file there no longer has the checkpoint's
    /// content.
    package func isOutdated(by path: String) -> Bool { name == lastComponent(path) && !describes(path) }
}

/// The checkpoints of one adapter, or of one server to which the log sidecar sends. They are kept in memory and, if
/// there is a path, on disk.
package final class CheckpointFile {
    private static let magic: [UInt8] = Array("CTCP".utf8) + [1, 0, 0, 0] + Array(repeating: 0, count: 8)
    private static let slotBytes = 512
    package static let slotLimit = 1 << 24

    package private(set) var checkpoints: [FileIdentity: Checkpoint] = [:]
    private var slots: [FileIdentity: Int] = [:]
    private var free: [Int] = []
    private var slotCount = 0
    private let descriptor: Int32
    private let path: String

    /// With `path` nil, checkpoints are kept in memory only. Throws if the path leads to a file of another kind.
    package init(path: String?) throws(CoterieError) {
        self.path = path ?? ""
        guard let path else {
            descriptor = -1
            return
        }
        let descriptor = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0o600)
        guard descriptor >= 0 else {
            throw CoterieError(.failed, "cannot open \(path): \(String(cString: strerror(errno)))")
        }
        self.descriptor = descriptor
        guard flock(descriptor, LOCK_EX | LOCK_NB) == 0 else {
            throw CoterieError(.failed, "\(path) is in use by another process", hint: "give each its own directory")
        }
        var info = stat()
        guard fstat(descriptor, &info) == 0, info.st_mode & S_IFMT == S_IFREG else {
            throw CoterieError(.badInput, "\(path) is not a regular file")
        }
        let size = Int(info.st_size)
        if size == 0 {
            guard CheckpointFile.magic.withUnsafeBytes({ pwrite(descriptor, $0.baseAddress, $0.count, 0) }) == 16 else {
                throw CoterieError(.failed, "cannot write \(path): \(String(cString: strerror(errno)))")
            }
            return
        }
        guard size <= 16 + CheckpointFile.slotLimit * CheckpointFile.slotBytes else {
            throw CoterieError(.tooLarge, "\(path) is too large")
        }
        func read(_ length: Int, at offset: Int) -> [UInt8] {
            var bytes = [UInt8](repeating: 0, count: length)
            let n = bytes.withUnsafeMutableBytes { pread(descriptor, $0.baseAddress, length, off_t(offset)) }
            return n == length ? bytes : []
        }
        guard read(16, at: 0) == CheckpointFile.magic else {
            throw CoterieError(
                .badInput, "\(path) is not a checkpoint file of this version",
                hint: "remove it to start from the beginning")
        }
        slotCount = (size - 16) / CheckpointFile.slotBytes
        for slot in 0..<slotCount {
            let bytes = read(CheckpointFile.slotBytes, at: 16 + slot * CheckpointFile.slotBytes)
            guard let checkpoint = CheckpointFile.decode(bytes[...]),
                checkpoints[checkpoint.file] == nil
            else {
                free.append(slot)
                continue
            }
            checkpoints[checkpoint.file] = checkpoint
            slots[checkpoint.file] = slot
        }
    }

    deinit { if descriptor >= 0 { close(descriptor) } }

    private static func decode(_ slot: ArraySlice<UInt8>) -> Checkpoint? {
        var reader = ByteReader(slot)
        guard let crc = try? reader.u32(), crc == CRC32C.checksum(slot.dropFirst(4)), let length = try? reader.u32(),
            length <= 504,
            let payload = try? reader.raw(Int(length))
        else { return nil }
        return Checkpoint(decoding: payload)
    }

    /// Saves a checkpoint. If it cannot be written, it is still kept in memory, and the error is returned for a
    /// message.
    @discardableResult
    package func save(_ checkpoint: Checkpoint) -> CoterieError? {
        guard checkpoints[checkpoint.file] != checkpoint else { return nil }
        checkpoints[checkpoint.file] = checkpoint
        guard descriptor >= 0 else { return nil }
        let slot: Int
        if let known = slots[checkpoint.file] {
            slot = known
        } else if let reused = free.popLast() {
            slot = reused
        } else if slotCount < CheckpointFile.slotLimit {
            slot = slotCount
            slotCount += 1
        } else {
            return CoterieError(.tooLarge, "\(path) has no room for more files")
        }
        slots[checkpoint.file] = slot
        var writer = ByteWriter(capacity: CheckpointFile.slotBytes)
        let payload = checkpoint.encode()
        guard payload.count <= 504 else { return CoterieError(.tooLarge, "the name \(checkpoint.name) is too long") }
        writer.u32(UInt32(payload.count))
        writer.raw(payload)
        writer.raw(repeatElement(0, count: 504 - payload.count))
        return write(slot, writer.bytes)
    }

    /// Removes the checkpoints of all files for which `isGone` returns true.
    package func remove(where isGone: (FileIdentity) -> Bool) {
        for file in checkpoints.keys.filter(isGone) { remove(file) }
    }

    package func remove(_ file: FileIdentity) {
        checkpoints[file] = nil
        guard let slot = slots.removeValue(forKey: file) else { return }
        free.append(slot)
        _ = write(slot, nil)
    }

    /// Writes a slot. Nil erases it with zeros, which fail the checksum.
    private func write(_ slot: Int, _ rest: [UInt8]?) -> CoterieError? {
        var writer = ByteWriter(capacity: CheckpointFile.slotBytes)
        writer.u32(rest.map { CRC32C.checksum($0) } ?? 0)
        writer.raw(rest ?? Array(repeating: 0, count: CheckpointFile.slotBytes - 4))
        let n = writer.bytes.withUnsafeBytes {
            pwrite(descriptor, $0.baseAddress, $0.count, off_t(16 + slot * CheckpointFile.slotBytes))
        }
        guard n == CheckpointFile.slotBytes else {
            return CoterieError(.failed, "cannot write \(path): \(String(cString: strerror(errno)))")
        }
        return nil
    }
}
