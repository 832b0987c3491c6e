// Compresses the programs for the hosts that ask for them, once for each file and format. Confined to the event loop.
import CCompression
import EventLoop
import Model

final class PackedPrograms {
    /// The raw value is the program that unpacks the format on a host.
    enum Format: String {
        case zstd, gzip, cat
    }

    let bundle: ProgramBundle
    private let loop: EventLoop
    private var packed: [String: LoopFuture<[UInt8]>] = [:]

    init(_ bundle: ProgramBundle, loop: EventLoop) {
        self.bundle = bundle
        self.loop = loop
    }

    /// The bytes for a host's request `NAME FORMAT`.
    func bytes(for request: Substring) async throws(CoterieError) -> [UInt8] {
        let words: [String] = request.split(separator: " ").map(String.init)
        guard words.count == 2, let plain = bundle.files.first(where: { $0.name == words[0] })?.bytes,
            let format = Format(rawValue: words[1])
        else { throw CoterieError(.failed, "it asks for an unknown program: \(request.prefix(200))") }
        let future: LoopFuture<[UInt8]> =
            packed[String(request)]
            ?? LoopFuture(on: loop) { [loop] () async throws(CoterieError) in
                guard let bytes = await loop.blocking({ PackedPrograms.pack(plain, as: format) }) else {
                    throw CoterieError(.failed, "cannot compress \(words[0]) for \(format)")
                }
                return bytes
            }
        packed[String(request)] = future
        return try await future.value()
    }

    /// Uses fast levels, because the user waits for the compression as well as for the copy.
    private static func pack(_ bytes: [UInt8], as format: Format) -> [UInt8]? {
        switch format {
        case .cat: return bytes
        case .gzip: return gzip(bytes)
        case .zstd:
            var result = [UInt8](repeating: 0, count: ZSTD_compressBound(bytes.count))
            let size: Int = ZSTD_compress(&result, ZSTD_compressBound(bytes.count), bytes, bytes.count, 3)
            return ZSTD_isError(size) == 0 ? Array(result[..<size]) : nil
        }
    }

    private static func gzip(_ bytes: [UInt8]) -> [UInt8]? {
        let stream: UnsafeMutablePointer<z_stream> = .allocate(capacity: 1)
        stream.initialize(to: z_stream())
        defer { stream.deallocate() }
        // Adding 16 to the window bits selects gzip's header.
        let size = Int32(MemoryLayout<z_stream>.size)
        guard deflateInit2_(stream, 2, Z_DEFLATED, MAX_WBITS + 16, 8, Z_DEFAULT_STRATEGY, ZLIB_VERSION, size) == Z_OK
        else { return nil }
        defer { deflateEnd(stream) }
        var result = [UInt8](repeating: 0, count: Int(deflateBound(stream, uLong(bytes.count))))
        let status: Int32 = bytes.withUnsafeBufferPointer { input in
            result.withUnsafeMutableBufferPointer { output in
                stream.pointee.next_in = UnsafeMutablePointer(mutating: input.baseAddress)
                stream.pointee.avail_in = uInt(input.count)
                stream.pointee.next_out = output.baseAddress
                stream.pointee.avail_out = uInt(output.count)
                return deflate(stream, Z_FINISH)
            }
        }
        return status == Z_STREAM_END ? Array(result[..<Int(stream.pointee.total_out)]) : nil
    }
}
