// Files for scatter-gather jobs: temporary files without a name (spools), and a result buffer that moves to disk when
// it grows.
import EventLoop
import Glibc
import Model

private func failure(_ what: String) -> CoterieError {
    CoterieError(.failed, "\(what): \(String(cString: strerror(errno)))")
}

/// A temporary file without a name. Data is appended and can be read at any position. The file disappears with its
/// owner.
final class SpoolFile {
    let descriptor: Int32
    private(set) var count: UInt64 = 0

    init(in directory: String) throws(CoterieError) {
        var template = Array("\(directory)/.spool-XXXXXX".utf8CString)
        let file = template.withUnsafeMutableBufferPointer { buffer in buffer.baseAddress.map { mkstemp($0) } ?? -1 }
        guard file >= 0 else { throw writeFailure("cannot make a file in \(directory)") }
        _ = fcntl(file, F_SETFD, FD_CLOEXEC)
        _ = template.withUnsafeBufferPointer { buffer in buffer.baseAddress.map { unlink($0) } }
        descriptor = file
    }

    deinit { close(descriptor) }

    func append(_ bytes: UnsafeRawBufferPointer) throws(CoterieError) {
        var done = 0
        while done < bytes.count {
            let n = pwrite(
                descriptor, bytes.baseAddress?.advanced(by: done), bytes.count - done, off_t(clamping: count))
            if n < 0 && errno == EINTR { continue }
            guard n > 0 else { throw writeFailure("cannot write to the scratch directory") }
            done += n
            count += UInt64(n)
        }
    }

    func append(_ bytes: [UInt8]) throws(CoterieError) { try append(bytes[...]) }

    func append(_ bytes: ArraySlice<UInt8>) throws(CoterieError) {
        var problem: CoterieError?
        bytes.withUnsafeBytes { buffer in
            do throws(CoterieError) { try append(buffer) } catch { problem = error }
        }
        if let problem { throw problem }
    }

    /// Reads at most `limit` bytes, and fewer only at the end of the file.
    func read(at offset: UInt64, limit: Int) throws(CoterieError) -> [UInt8] {
        guard offset < count else { return [] }
        let wanted = Int(min(UInt64(max(limit, 0)), count - offset))
        var problem: CoterieError?
        let bytes = [UInt8](unsafeUninitializedCapacity: wanted) { buffer, filled in
            while filled < wanted {
                let n = pread(
                    descriptor, buffer.baseAddress?.advanced(by: filled), wanted - filled,
                    off_t(clamping: offset) + off_t(filled))
                if n < 0 && errno == EINTR { continue }
                guard n > 0 else {
                    problem = failure("cannot read from the scratch directory")
                    return
                }
                filled += n
            }
        }
        if let problem { throw problem }
        return bytes
    }

    /// Moves the descriptor to the beginning, for a child process that reads the file.
    func rewind() { lseek(descriptor, 0, SEEK_SET) }
}

/// The input or the result of one attempt at a shard.
final class ResultBuffer {
    /// The most bytes that are kept in memory. A larger buffer moves to a file.
    static let memoryLimit = 1 << 20

    private var memory: [UInt8]
    private var file: SpoolFile?
    private let directory: String

    init(_ bytes: [UInt8] = [], directory: String) { (memory, self.directory) = (bytes, directory) }

    var count: UInt64 { file?.count ?? UInt64(memory.count) }

    func append(_ bytes: [UInt8]) throws(CoterieError) { try append(bytes[...]) }

    func append(_ bytes: ArraySlice<UInt8>) throws(CoterieError) {
        if file == nil && memory.count + bytes.count <= ResultBuffer.memoryLimit {
            return memory.append(contentsOf: bytes)
        }
        try requireRoom(for: bytes.count)
        try spilled().append(bytes)
    }

    func append(_ bytes: UnsafeRawBufferPointer) throws(CoterieError) {
        if file == nil && memory.count + bytes.count <= ResultBuffer.memoryLimit {
            return memory.append(contentsOf: bytes)
        }
        try requireRoom(for: bytes.count)
        try spilled().append(bytes)
    }

    /// Throws if the disk is too full for the buffer to grow. The free space is checked only once per MiB.
    private func requireRoom(for bytes: Int) throws(CoterieError) {
        guard (count + UInt64(bytes)) >> 20 != count >> 20,
            let why = ScratchSpace(of: directory)?.refusal(ofWriter: count)
        else { return }
        throw CoterieError(.failed, why).caused(by: .diskFull)
    }

    func append(contentsOf other: ResultBuffer) throws(CoterieError) {
        for offset in stride(from: 0, to: other.count, by: 1 << 20) {
            try append(other.read(at: offset, limit: 1 << 20))
        }
    }

    private func spilled() throws(CoterieError) -> SpoolFile {
        if let file { return file }
        let file = try SpoolFile(in: directory)
        try file.append(memory)
        memory = []
        self.file = file
        return file
    }

    /// Fills all of `target`, or returns false.
    func copy(at offset: Int, into target: UnsafeMutableBufferPointer<UInt8>) -> Bool {
        guard let file, !target.isEmpty else {
            return target.initialize(fromContentsOf: memory.dropFirst(offset).prefix(target.count)) == target.count
        }
        return pread(file.descriptor, target.baseAddress, target.count, off_t(offset)) == target.count
    }

    /// A file descriptor at the start of the buffer's content, for a child process that reads all of it.
    func descriptor() throws(CoterieError) -> Int32 {
        let file = try spilled()
        file.rewind()
        return file.descriptor
    }

    func read(at offset: UInt64, limit: Int) throws(CoterieError) -> [UInt8] {
        if let file { return try file.read(at: offset, limit: limit) }
        return offset == 0 && limit >= memory.count ? memory : Array(memory.dropFirst(Int(offset)).prefix(limit))
    }
}

/// Reads up to `limit` bytes. Blocks. The result is empty at the end of the input.
func readSome(_ descriptor: Int32, at offset: off_t?, limit: Int) -> Result<[UInt8], CoterieError> {
    guard let bytes = readChunk(descriptor, at: offset, limit: limit) else {
        return .failure(failure("cannot read the input"))
    }
    return .success(bytes)
}
