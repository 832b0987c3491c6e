// Compression of the bulk frames between a client and a node's store of job data or logs. It is used on links so slow
// that compressing with zstd takes less time than it saves.
import CCompression
import EventLoop
import Model

/// Decides whether a link is slow enough for compression, from the kind of its address and the fastest transfer so far.
struct LinkSpeed {
    /// Transfers below this size are ignored, because they measure only the latency.
    static let measuredBytes = 256 << 10

    private let isLoopback: Bool
    /// The rate of the fastest transfer so far, in bytes per second.
    private var best: Double?

    /// Nil for a Unix socket, which is never slow.
    init?(peer: SocketAddress?) {
        guard let peer else { return nil }
        isLoopback = peer.isLoopback
    }

    mutating func note(bytes: Int, in time: TimeSpan) {
        guard bytes >= LinkSpeed.measuredBytes else { return }
        best = max(best ?? 0, Double(bytes) * 1_000 / Double(max(time.milliseconds, 1)))
    }

    /// A network link counts as slow until a transfer has exceeded 150 MB/s, which is more than 1 Gbit/s. A loopback
    /// link counts as slow only if its best measured rate is below 8 MB/s, as when it leads into a tunnel.
    var isSlow: Bool { isLoopback ? best ?? .infinity < 8e6 : best ?? 0 < 150e6 }
}

public enum LinkCompression {
    private static let smallestBytes = 1 << 10

    /// Compresses the bytes with zstd. Returns nil if the input is small, or if compression would save less than a
    /// tenth.
    nonisolated(nonsending) public static func compress(_ bytes: [UInt8], on loop: EventLoop) async -> [UInt8]? {
        guard bytes.count >= smallestBytes else { return nil }
        return await loop.blocking {
            let packed = [UInt8](unsafeUninitializedCapacity: ZSTD_compressBound(bytes.count)) { buffer, filled in
                let size: Int = ZSTD_compress(buffer.baseAddress, buffer.count, bytes, bytes.count, 1)
                filled = ZSTD_isError(size) == 0 ? size : 0
            }
            return packed.isEmpty || packed.count > bytes.count / 10 * 9 ? nil : packed
        }
    }

    /// - Parameter limit: the maximum size of the decompressed data.
    nonisolated(nonsending) public static func decompress(_ packed: [UInt8], limit: Int, on loop: EventLoop)
        async throws(CoterieError) -> [UInt8]
    {
        let damaged = CoterieError(.failed, "compressed data was damaged on its way")
        let size: UInt64 = ZSTD_getFrameContentSize(packed, packed.count)
        guard size > 0, size <= limit else { throw damaged }
        let bytes: [UInt8] = await loop.blocking {
            [UInt8](unsafeUninitializedCapacity: Int(size)) { buffer, filled in
                let count: Int = ZSTD_decompress(buffer.baseAddress, Int(size), packed, packed.count)
                filled = ZSTD_isError(count) == 0 ? count : 0
            }
        }
        guard bytes.count == size else { throw damaged }
        return bytes
    }
}
