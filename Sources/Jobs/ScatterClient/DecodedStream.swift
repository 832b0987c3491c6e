// Decompresses input that arrives on an event loop, such as the body of a request. The work is done on other threads.
import EventLoop
import JobFiles
import Model
import ScatterCore
import Wire

/// Confined to the one loop of its process.
package final class DecodedStream {
    package enum Decoding {
        case never
        /// Decompress only if the first bytes are those of a compressed format.
        case ifCompressed
        /// The stream must have this format, unless it is empty.
        case always(Compression)
    }

    /// A decoder of xz or zstd can take 128 MiB, so only this many run at a time.
    private static let largeDecoderLimit = 8
    /// The number of running xz and zstd decoders. Access is not synchronised, because a process uses these streams on
    /// only one event loop.
    nonisolated(unsafe) private static var largeDecoders = 0
    private static let pieceBytes = 1 << 20

    /// The stream's compression format if the stream is compressed but is passed on without decompression; otherwise
    /// nil. Known after the first ``read()``.
    package private(set) var remainingCompression: Compression?

    private let decoding: Decoding
    private let name: String
    private let loop: EventLoop
    private let source: () async throws(CoterieError) -> [UInt8]
    private var decompression: Decompression?
    private var isLarge = false
    private var hasBegun = false
    private var hasEnded = false

    /// - Parameters:
    ///   - name: for error messages.
    ///   - source: returns the next piece, which is empty at the end. It is not called after that.
    package init(
        _ decoding: Decoding, name: String, loop: EventLoop, source: @escaping () async throws(CoterieError) -> [UInt8]
    ) {
        self.decoding = decoding
        self.name = name
        self.loop = loop
        self.source = source
    }

    deinit { if isLarge { DecodedStream.largeDecoders -= 1 } }

    /// The next piece; empty at the end.
    package func read() async throws(CoterieError) -> [UInt8] {
        if !hasBegun, let plain = try await begin() { return plain }
        guard let decompression else { return try await readSource() }
        while true {
            let bytes: [UInt8] = try await loop.blocking {
                Result { () throws(CoterieError) in try decompression.next(limit: DecodedStream.pieceBytes) }
            }.get()
            guard bytes.isEmpty else { return bytes }
            guard !hasEnded else {
                try decompression.finish()
                return []
            }
            decompression.append(try await readSource()[...])
        }
    }

    private func readSource() async throws(CoterieError) -> [UInt8] {
        guard !hasEnded else { return [] }
        let bytes: [UInt8] = try await source()
        hasEnded = bytes.isEmpty
        return bytes
    }

    /// Detects the stream's format. Returns the first piece if the stream is passed on unchanged, and nil if it is
    /// decompressed.
    private func begin() async throws(CoterieError) -> [UInt8]? {
        hasBegun = true
        var beginning: [UInt8] = []
        while !hasEnded, Compression.isUndecided(by: beginning) { beginning += try await readSource() }
        var format: Compression? = Compression(beginning: beginning)
        switch decoding {
        case .never: (remainingCompression, format) = (format, nil)
        case .ifCompressed: break
        case .always(let declared): format = declared
        }
        guard let format, !beginning.isEmpty else { return beginning }
        if format == .xz || format == .zstd {
            guard DecodedStream.largeDecoders < DecodedStream.largeDecoderLimit else {
                throw CoterieError(
                    .busy, "\(DecodedStream.largeDecoderLimit) uploads in xz or zstd are being decompressed already",
                    hint: "try again, or send gzip")
            }
            DecodedStream.largeDecoders += 1
            isLarge = true
        }
        decompression = try Decompression(format, name: name)
        decompression?.append(beginning[...])
        return nil
    }
}
