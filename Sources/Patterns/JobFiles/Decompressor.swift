// Decompresses gzip with zlib, and zstd with libzstd. Both formats allow several members in a row.
import CCompression
import Model

protocol Decompressor: AnyObject {
    /// Whether the input may end here.
    var isComplete: Bool { get }
    /// Decompresses as much as `input` and `output` allow. The error's message is the library's reason.
    func run(_ input: UnsafeRawBufferPointer, into output: UnsafeMutableRawBufferPointer) throws(CoterieError)
        -> (read: Int, written: Int)
}

final class GzipDecompressor: Decompressor {
    /// zlib needs the stream at a fixed address.
    private let stream = UnsafeMutablePointer<z_stream>.allocate(capacity: 1)
    private(set) var isComplete = false

    init() throws(CoterieError) {
        stream.initialize(to: z_stream())
        // 16 selects the gzip wrapper.
        guard inflateInit2_(stream, MAX_WBITS + 16, ZLIB_VERSION, Int32(MemoryLayout<z_stream>.size)) == Z_OK else {
            throw CoterieError(.failed, "cannot start zlib")
        }
    }

    deinit {
        inflateEnd(stream)
        stream.deallocate()
    }

    func run(_ input: UnsafeRawBufferPointer, into output: UnsafeMutableRawBufferPointer) throws(CoterieError)
        -> (read: Int, written: Int)
    {
        if isComplete {
            // Like gzip itself, accept zeros as padding after a member.
            let zeros: Int = input.prefix { $0 == 0 }.count
            guard zeros == 0, !input.isEmpty else { return (zeros, 0) }
            inflateReset(stream)
        }
        let (available, room) = (UInt32(clamping: input.count), UInt32(clamping: output.count))
        stream.pointee.next_in = UnsafeMutablePointer(mutating: input.baseAddress?.assumingMemoryBound(to: UInt8.self))
        stream.pointee.avail_in = available
        stream.pointee.next_out = output.baseAddress?.assumingMemoryBound(to: UInt8.self)
        stream.pointee.avail_out = room
        let status: Int32 = inflate(stream, Z_NO_FLUSH)
        guard status == Z_OK || status == Z_STREAM_END || status == Z_BUF_ERROR else {
            throw CoterieError(.badInput, stream.pointee.msg.map { String(cString: $0) } ?? "zlib error \(status)")
        }
        isComplete = status == Z_STREAM_END
        return (Int(available - stream.pointee.avail_in), Int(room - stream.pointee.avail_out))
    }
}

/// Keeps libzstd's limit of 128 MiB for the window, which bounds the memory.
final class ZstdDecompressor: Decompressor {
    private let stream: OpaquePointer
    private(set) var isComplete = false

    init() throws(CoterieError) {
        guard let stream = ZSTD_createDStream() else { throw CoterieError(.failed, "cannot start libzstd") }
        self.stream = stream
    }

    deinit { ZSTD_freeDStream(stream) }

    func run(_ input: UnsafeRawBufferPointer, into output: UnsafeMutableRawBufferPointer) throws(CoterieError)
        -> (read: Int, written: Int)
    {
        if isComplete, input.isEmpty { return (0, 0) }
        var source = ZSTD_inBuffer(src: input.baseAddress, size: input.count, pos: 0)
        var target = ZSTD_outBuffer(dst: output.baseAddress, size: output.count, pos: 0)
        let status: Int = ZSTD_decompressStream(stream, &target, &source)
        guard ZSTD_isError(status) == 0 else {
            throw CoterieError(.badInput, String(cString: ZSTD_getErrorName(status)))
        }
        isComplete = status == 0
        return (source.pos, target.pos)
    }
}
