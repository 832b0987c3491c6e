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
    private var mustDetect: Bool
    private var decompression: Decompression?
    /// Bytes that were read from the descriptor and not used yet.
    private var pending: ArraySlice<UInt8>
    private var hasEnded = false

    /// The format that is being decompressed. Known after the first ``read(limit:)``.
    package private(set) var compression: Compression?

    /// - Parameter decompress: whether to decompress the input if its first bytes are those of a compressed format.
    package init(path: String, decompress: Bool) throws(CoterieError) {
        // Standard input cannot be opened by name if it is a socket or another user's pipe.
        let descriptor: Int32 = path == "/dev/stdin" ? fcntl(0, F_DUPFD_CLOEXEC, 3) : open(path, O_RDONLY | O_CLOEXEC)
        guard descriptor >= 0 else { throw cannotRead(path) }
        (name, self.descriptor, ownsDescriptor, mustDetect, pending) = (path, descriptor, true, decompress, [])
    }

    /// - Parameters:
    ///   - descriptor: the caller still owns it.
    ///   - name: for error messages.
    ///   - begun: bytes that the caller has already read from the descriptor.
    package init(descriptor: Int32, name: String, begun: [UInt8] = [], decompress: Bool) {
        (self.name, self.descriptor, ownsDescriptor, mustDetect, pending) = (
            name, descriptor, false, decompress, begun[...]
        )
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
