// Compresses the body of a response piece by piece. The client can decode each piece as soon as it has it.
import CCompression
import Client

/// Sendable, because each call has ended before the next one begins.
final class GzipEncoder: @unchecked Sendable {
    private static let sampleBytes: Int = 16 << 10

    /// zlib needs the stream at a fixed address.
    private let stream: UnsafeMutablePointer<z_stream> = .allocate(capacity: 1)

    init?() {
        stream.initialize(to: z_stream())
        // 16 selects the gzip wrapper.
        guard
            deflateInit2_(
                stream, 1, Z_DEFLATED, MAX_WBITS + 16, 8, Z_DEFAULT_STRATEGY, ZLIB_VERSION,
                Int32(MemoryLayout<z_stream>.size)) == Z_OK
        else { return nil }
    }

    deinit {
        deflateEnd(stream)
        stream.deallocate()
    }

    /// Nil if zlib fails.
    func encode(_ piece: [UInt8], isLast: Bool) -> [UInt8]? {
        // zlib is slowest on data that does not shrink, which level 0 only frames.
        let sample: [UInt8] = Array(piece[(piece.count / 2)...].prefix(GzipEncoder.sampleBytes))
        let shrinks: Bool = sample.count < GzipEncoder.sampleBytes || LinkCompression.compress(sample) != nil
        let room: Int = piece.count + piece.count / 8 + 256
        var status: Int32 = Z_OK
        let packed = [UInt8](unsafeUninitializedCapacity: room) { output, filled in
            stream.pointee.next_out = output.baseAddress
            stream.pointee.avail_out = UInt32(room)
            deflateParams(stream, shrinks ? 1 : 0, Z_DEFAULT_STRATEGY)
            piece.withUnsafeBufferPointer { input in
                stream.pointee.next_in = UnsafeMutablePointer(mutating: input.baseAddress)
                stream.pointee.avail_in = UInt32(input.count)
                status = deflate(stream, isLast ? Z_FINISH : Z_SYNC_FLUSH)
            }
            filled = room - Int(stream.pointee.avail_out)
        }
        return status == (isLast ? Z_STREAM_END : Z_OK) && packed.count < room ? packed : nil
    }
}
