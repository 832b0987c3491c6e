// Decompresses gzip with zlib, zstd with libzstd, xz with liblzma and bzip2 with libbz2. Each accepts several
// concatenated compressed streams, which are called members.
import CCompression
import Model

protocol Decompressor: AnyObject {
    /// Whether the input so far ends exactly at the end of a member.
    var isComplete: Bool { get }
    /// Decompresses as much as `input` and `output` allow. The error's message is the library's reason.
    func run(_ input: UnsafeRawBufferPointer, into output: UnsafeMutableRawBufferPointer) throws(CoterieError)
        -> (read: Int, written: Int)
}

final class GzipDecompressor: Decompressor {
    /// zlib needs the stream at a fixed address.
    private let stream = UnsafeMutablePointer<z_stream>.allocate(capacity: 1)
    /// The first bytes of the current member.
    private var header: [UInt8] = []
    private(set) var isComplete = false

    /// Whether the input is BGZF and lacks its end marker. BGZF, which bgzip writes, has many small members, and marks
    /// its end with an empty member.
    var lacksEndBlock: Bool {
        header.dropFirst(12).elementsEqual([0x42, 0x43, 2, 0]) && header[3] & 4 != 0 && stream.pointee.total_out > 0
    }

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
            if let padding = input.padding { return (padding, 0) }
            inflateReset(stream)
            header = []
        }
        let available = UInt32(clamping: input.count)
        let room = UInt32(clamping: output.count)
        stream.pointee.next_in = UnsafeMutablePointer(mutating: input.baseAddress?.assumingMemoryBound(to: UInt8.self))
        stream.pointee.avail_in = available
        stream.pointee.next_out = output.baseAddress?.assumingMemoryBound(to: UInt8.self)
        stream.pointee.avail_out = room
        let status: Int32 = inflate(stream, Z_NO_FLUSH)
        guard status == Z_OK || status == Z_STREAM_END || status == Z_BUF_ERROR else {
            throw CoterieError(.badInput, stream.pointee.msg.map { String(cString: $0) } ?? "zlib error \(status)")
        }
        isComplete = status == Z_STREAM_END
        let read = Int(available - stream.pointee.avail_in)
        header += input.prefix(min(read, 16 - header.count))
        return (read, Int(room - stream.pointee.avail_out))
    }
}

/// The limit of the decompression window bounds the memory use.
final class ZstdDecompressor: Decompressor {
    private let stream: OpaquePointer
    private(set) var isComplete = false

    init() throws(CoterieError) {
        guard let stream = ZSTD_createDStream() else { throw CoterieError(.failed, "cannot start libzstd") }
        ZSTD_DCtx_setParameter(stream, ZSTD_d_windowLogMax, Int32(Limit.windowBytes.maximum.trailingZeroBitCount))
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
        if ZSTD_getErrorCode(status) == ZSTD_error_frameParameter_windowTooLarge {
            throw CoterieError(.badInput, Limit.windowBytes.complaint(), hint: "decompress it with zstd first")
        }
        guard ZSTD_isError(status) == 0 else {
            throw CoterieError(.badInput, String(cString: ZSTD_getErrorName(status)))
        }
        isComplete = status == 0
        return (source.pos, target.pos)
    }
}

final class XZDecompressor: Decompressor {
    /// The largest dictionary, which is twice that of `xz -9`, and the decoder's own state.
    private static let memoryLimit: UInt64 = UInt64(Limit.windowBytes.maximum + (1 << 20))

    private let stream = UnsafeMutablePointer<lzma_stream>.allocate(capacity: 1)
    private(set) var isComplete = false

    init() throws(CoterieError) {
        stream.initialize(to: lzma_stream())
        try start()
    }

    deinit {
        lzma_end(stream)
        stream.deallocate()
    }

    private func start() throws(CoterieError) {
        guard lzma_stream_decoder(stream, XZDecompressor.memoryLimit, 0) == LZMA_OK else {
            throw CoterieError(.failed, "cannot start liblzma")
        }
    }

    func run(_ input: UnsafeRawBufferPointer, into output: UnsafeMutableRawBufferPointer) throws(CoterieError)
        -> (read: Int, written: Int)
    {
        if isComplete {
            if let padding = input.padding { return (padding, 0) }
            try start()
        }
        stream.pointee.next_in = input.baseAddress?.assumingMemoryBound(to: UInt8.self)
        stream.pointee.avail_in = input.count
        stream.pointee.next_out = output.baseAddress?.assumingMemoryBound(to: UInt8.self)
        stream.pointee.avail_out = output.count
        let status: lzma_ret = lzma_code(stream, LZMA_RUN)
        switch status {
        case LZMA_OK, LZMA_STREAM_END, LZMA_BUF_ERROR: isComplete = status == LZMA_STREAM_END
        case LZMA_MEMLIMIT_ERROR:
            throw CoterieError(.badInput, Limit.windowBytes.complaint(), hint: "decompress it with: xz -dc")
        case LZMA_FORMAT_ERROR: throw CoterieError(.badInput, "it contains data that is not xz")
        case LZMA_DATA_ERROR: throw CoterieError(.badInput, "the data is corrupt")
        default: throw CoterieError(.badInput, "liblzma error \(status.rawValue)")
        }
        return (input.count - stream.pointee.avail_in, output.count - stream.pointee.avail_out)
    }
}

/// Needs no memory limit, because decompressing bzip2 takes at most 4 MB.
final class Bzip2Decompressor: Decompressor {
    /// libbz2 needs the stream at a fixed address.
    private let stream = UnsafeMutablePointer<bz_stream>.allocate(capacity: 1)
    private(set) var isComplete = false

    init() throws(CoterieError) {
        stream.initialize(to: bz_stream())
        try start()
    }

    deinit {
        BZ2_bzDecompressEnd(stream)
        stream.deallocate()
    }

    private func start() throws(CoterieError) {
        guard BZ2_bzDecompressInit(stream, 0, 0) == BZ_OK else { throw CoterieError(.failed, "cannot start libbz2") }
    }

    func run(_ input: UnsafeRawBufferPointer, into output: UnsafeMutableRawBufferPointer) throws(CoterieError)
        -> (read: Int, written: Int)
    {
        if isComplete {
            if let padding = input.padding { return (padding, 0) }
            BZ2_bzDecompressEnd(stream)
            try start()
        }
        let available = UInt32(clamping: input.count)
        let room = UInt32(clamping: output.count)
        stream.pointee.next_in = UnsafeMutablePointer(mutating: input.baseAddress?.assumingMemoryBound(to: CChar.self))
        stream.pointee.avail_in = available
        stream.pointee.next_out = output.baseAddress?.assumingMemoryBound(to: CChar.self)
        stream.pointee.avail_out = room
        let status: Int32 = BZ2_bzDecompress(stream)
        switch status {
        case BZ_OK, BZ_STREAM_END: isComplete = status == BZ_STREAM_END
        case BZ_DATA_ERROR_MAGIC: throw CoterieError(.badInput, "it contains data that is not bzip2")
        case BZ_DATA_ERROR: throw CoterieError(.badInput, "the data is corrupt")
        default: throw CoterieError(.badInput, "libbz2 error \(status)")
        }
        return (Int(available - stream.pointee.avail_in), Int(room - stream.pointee.avail_out))
    }
}

extension UnsafeRawBufferPointer {
    /// The number of leading zero bytes, which gzip and xz accept as padding after a member. Nil if the first byte is
    /// not zero, so that the next member begins here.
    fileprivate var padding: Int? { first ?? 0 == 0 ? prefix { $0 == 0 }.count : nil }
}
