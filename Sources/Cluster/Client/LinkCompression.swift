// Compression of bulk data that leaves the machine, with zstd.
import CCompression
import EventLoop
import Model
import Protocol

public enum LinkCompression {
    private static let smallestBytes: Int = 1 << 10

    /// Returns nil if the input is small, or if compression would save less than a tenth.
    /// - Parameter isThorough: saves another fifth of a log's bytes, at a quarter of the speed.
    public static func compress(_ bytes: [UInt8], isThorough: Bool = false) -> [UInt8]? {
        guard bytes.count >= smallestBytes, let context = ZSTD_createCCtx() else { return nil }
        defer { ZSTD_freeCCtx(context) }
        ZSTD_CCtx_setParameter(context, ZSTD_c_compressionLevel, isThorough ? 7 : 1)
        // Nodes keep frames and pass them on, so the last receiver must be able to notice damage.
        ZSTD_CCtx_setParameter(context, ZSTD_c_checksumFlag, 1)
        return withUnsafeTemporaryAllocation(of: UInt8.self, capacity: ZSTD_compressBound(bytes.count)) { buffer in
            let size: Int = ZSTD_compress2(context, buffer.baseAddress, buffer.count, bytes, bytes.count)
            guard ZSTD_isError(size) == 0, size <= bytes.count / 10 * 9 else { return nil }
            return Array(UnsafeBufferPointer(rebasing: buffer[..<size]))
        }
    }

    /// - Parameter limit: the maximum size of the decompressed data, which is checked first.
    public static func decompress(_ packed: [UInt8], limit: Int) throws(CoterieError) -> [UInt8] {
        let damaged = CoterieError(.unavailable, "compressed data was damaged on its way")
        let size: UInt64 = ZSTD_getFrameContentSize(packed, packed.count)
        guard size > 0, size <= limit else { throw damaged }
        let bytes = [UInt8](unsafeUninitializedCapacity: Int(size)) { buffer, filled in
            let count: Int = ZSTD_decompress(buffer.baseAddress, Int(size), packed, packed.count)
            filled = ZSTD_isError(count) == 0 ? count : 0
        }
        guard bytes.count == size else { throw damaged }
        return bytes
    }
}

extension Payload {
    /// This payload after an attempt to compress it, unless one has been made.
    nonisolated(nonsending) public func packed(on loop: EventLoop, isThorough: Bool = false) async -> Payload {
        guard packing == .untried else { return self }
        let frame: [UInt8]? = await loop.computing(over: bytes.count) {
            LinkCompression.compress(bytes).flatMap {
                isThorough ? LinkCompression.compress(bytes, isThorough: true) : $0
            }
        }
        return Payload(bytes, packing: frame.map { .frame($0) } ?? .useless)
    }

    nonisolated(nonsending) public static func expanding(_ frame: [UInt8], limit: Int, on loop: EventLoop)
        async throws(CoterieError) -> Payload
    {
        let bytes: Result<[UInt8], CoterieError> = await loop.blocking {
            Result { () throws(CoterieError) in try LinkCompression.decompress(frame, limit: limit) }
        }
        return Payload(try bytes.get(), packing: .frame(frame))
    }
}
