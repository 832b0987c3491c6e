// Reads a job's input in chunks, and decompresses it on the way.
import Glibc
import Model
import ScatterCore

/// Calls block. Make them on any thread, one at a time.
package final class InputSource: @unchecked Sendable {
    private let name: String
    private let descriptor: Int32
    private let ownsDescriptor: Bool
    private var mustDetect: Bool
    private var decompressor: (any Decompressor)?
    /// Bytes that were read from the descriptor and not used yet.
    private var pending: ArraySlice<UInt8>
    private var hasEnded = false

    /// The format that is being decompressed. Known after the first ``read(limit:)``.
    package private(set) var compression: Compression?

    /// - Parameter decompress: whether to decompress the input if its first bytes are those of gzip or zstd.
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
    package convenience init(bytes: [UInt8]) {
        self.init(descriptor: -1, name: "the input", begun: bytes, decompress: false)
        hasEnded = true
    }

    deinit { if ownsDescriptor { close(descriptor) } }

    /// Up to `limit` bytes, as soon as there are any. Empty at the end.
    package func read(limit: Int = 256 << 10) throws(CoterieError) -> [UInt8] {
        precondition(limit > 0)
        if mustDetect { try detect() }
        if let decompressor { return try decompress(with: decompressor, limit: limit) }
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
        // A slow producer's short first line must not be held back.
        while !hasEnded, Compression.isUndecided(by: pending) { pending += try readRaw() }
        mustDetect = false
        compression = Compression(beginning: pending)
        switch compression {
        case .gzip: decompressor = try GzipDecompressor()
        case .zstd: decompressor = try ZstdDecompressor()
        case nil: break
        }
    }

    private func decompress(with decompressor: any Decompressor, limit: Int) throws(CoterieError) -> [UInt8] {
        let format: String = compression?.rawValue ?? ""
        var output = [UInt8](repeating: 0, count: limit)
        while true {
            let step: Result<(read: Int, written: Int), CoterieError> = output.withUnsafeMutableBytes { output in
                pending.withUnsafeBytes { input in
                    Result { () throws(CoterieError) in try decompressor.run(input, into: output) }
                }
            }
            switch step {
            case .failure(let error):
                throw CoterieError(
                    .badInput, "cannot decompress \(name): \(error.message)", hint: "check it with: \(format) -t")
            case .success(let (read, written)):
                pending = pending.dropFirst(read)
                guard written == 0 else {
                    output.removeLast(limit - written)
                    return output
                }
            }
            guard pending.isEmpty else { continue }
            pending = try readRaw()[...]
            guard hasEnded else { continue }
            if decompressor.isComplete { return [] }
            throw CoterieError(
                .badInput, "\(name) is truncated: it ends in the middle of its \(format) data",
                hint: "copy or download it again")
        }
    }
}
