// Reads a job's input in chunks, and decompresses it on the way.
import EventLoop
import Glibc
import Model
import Wire

/// Calls block. Make them on any thread, one at a time.
package final class InputSource: @unchecked Sendable {
    private let name: String
    private let descriptor: Int32
    private let ownsDescriptor: Bool
    package let decompresses: Bool
    private var mustDetect: Bool
    private var decompression: Decompression?
    /// Bytes that were read from the descriptor and not used yet.
    private var pending: ArraySlice<UInt8>
    private var hasEnded = false

    /// The format that is being decompressed. Known after the first ``read(limit:)``.
    package private(set) var compression: Compression?

    /// - Parameter decompress: whether to decompress the input if its first bytes are those of a compressed format.
    package convenience init(path: String, decompress: Bool) throws(CoterieError) {
        // Standard input cannot be opened by name if it is a socket or another user's pipe.
        let descriptor: Int32 = path == "/dev/stdin" ? fcntl(0, F_DUPFD_CLOEXEC, 3) : open(path, O_RDONLY | O_CLOEXEC)
        guard descriptor >= 0 else { throw cannotRead(path) }
        self.init(owning: descriptor, name: path, decompress: decompress)
    }

    private init(owning descriptor: Int32, name: String, decompress: Bool) {
        (self.name, self.descriptor, ownsDescriptor, mustDetect, pending) = (name, descriptor, true, decompress, [])
        decompresses = decompress
    }

    /// - Parameters:
    ///   - descriptor: the caller still owns it.
    ///   - name: for error messages.
    ///   - begun: bytes that the caller has already read from the descriptor.
    package init(descriptor: Int32, name: String, begun: [UInt8] = [], decompress: Bool) {
        (self.name, self.descriptor, ownsDescriptor, mustDetect, pending) = (
            name, descriptor, false, decompress, begun[...]
        )
        decompresses = decompress
    }

    /// Input that is in memory.
    package convenience init(bytes: [UInt8], decompress: Bool = false) {
        self.init(descriptor: -1, name: "the input", begun: bytes, decompress: decompress)
        hasEnded = true
    }

    deinit { if ownsDescriptor { close(descriptor) } }

    /// The path of the input if that is a regular file, also as standard input.
    package var localPath: String? {
        let path: String? = ownsDescriptor && name != "/dev/stdin" ? name : realPath("/proc/self/fd/\(descriptor)")
        return path.flatMap { fileStatus($0, followingLinks: true)?.kind == S_IFREG ? $0 : nil }
    }

    var status: stat? {
        var info = stat()
        return fstat(descriptor, &info) == 0 ? info : nil
    }

    /// Whether the input is the whole of a regular file, and nothing has been read yet.
    package var isUnreadFile: Bool { status?.kind == S_IFREG && pending.isEmpty && lseek(descriptor, 0, SEEK_CUR) == 0 }

    /// The same file from its beginning, even if its path has meanwhile been given to another.
    package func reopened() -> InputSource? {
        let other: Int32 = open("/proc/self/fd/\(descriptor)", O_RDONLY | O_CLOEXEC)
        return other < 0 ? nil : InputSource(owning: other, name: name, decompress: decompresses)
    }

    /// Passes over bytes of a regular file. Compressed ones must be read for that.
    package func skip(_ count: Int) throws(CoterieError) {
        var left: Int = count
        while left > 0, mustDetect || decompression != nil || !pending.isEmpty {
            let piece: [UInt8] = try read(limit: min(left, 1 << 20))
            guard !piece.isEmpty else { return }
            left -= piece.count
        }
        guard left == 0 || lseek(descriptor, off_t(left), SEEK_CUR) >= 0 else { throw cannotRead(name) }
    }

    /// A shell may share the position of a file that is standard input.
    package func leaveAtEnd() { lseek(descriptor, 0, SEEK_END) }

    /// Up to `limit` bytes, as soon as there are any. Empty at the end.
    package func read(limit: Int = 256 << 10) throws(CoterieError) -> [UInt8] {
        precondition(limit > 0)
        if mustDetect { try detect() }
        if let decompression { return try read(from: decompression, limit: limit) }
        guard !pending.isEmpty else { return try readRaw(limit: limit) }
        defer { pending = pending.dropFirst(limit) }
        return Array(pending.prefix(limit))
    }

    private func readRaw(limit: Int = 128 << 10) throws(CoterieError) -> [UInt8] {
        guard !hasEnded else { return [] }
        guard let bytes = readChunk(descriptor, limit: limit) else { throw cannotRead(name) }
        hasEnded = bytes.isEmpty
        return bytes
    }

    private func detect() throws(CoterieError) {
        // Read only as much as detection needs, so that a slow producer's short first line is not held back.
        while !hasEnded, Compression.isUndecided(by: pending) { pending += try readRaw() }
        mustDetect = false
        guard let format = Compression(beginning: pending) else { return }
        (compression, decompression) = (format, try Decompression(format, name: name))
        decompression?.append(pending)
        pending = []
    }

    private func read(from decompression: Decompression, limit: Int) throws(CoterieError) -> [UInt8] {
        while true {
            let bytes: [UInt8] = try decompression.next(limit: limit)
            guard bytes.isEmpty else { return bytes }
            guard !hasEnded else {
                try decompression.finish()
                return []
            }
            decompression.append(try readRaw()[...])
        }
    }
}
