// The compressed forms of the blobs that this node has stored last. Most blobs are read once, soon after their write,
// and then need not be compressed again.
import Model
import Protocol

struct RecentFrames {
    private struct Name: Hashable {
        let job: UInt64
        let digest: ContentDigest
    }

    private static let byteLimit: Int = 16 << 20
    private static let smallestBlob: Int = 64 << 10
    /// What an entry counts at least, so that their number is bounded too.
    private static let entryBytes: Int = 4 << 10

    private var packings: [Name: Payload.Packing] = [:]
    private var order: FIFO<(name: Name, bytes: Int)> = FIFO()
    private var bytes: Int = 0

    mutating func keep(_ blob: Payload, digest: ContentDigest, job: UInt64) {
        guard blob.packing != .untried, blob.bytes.count >= RecentFrames.smallestBlob else { return }
        let name = Name(job: job, digest: digest)
        let size: Int = max(blob.frame?.count ?? 0, RecentFrames.entryBytes)
        packings[name] = blob.packing
        order.append((name, size))
        bytes += size
        while bytes > RecentFrames.byteLimit, let oldest = order.popFirst() {
            packings[oldest.name] = nil
            bytes -= oldest.bytes
        }
    }

    /// Gives a frame away only once, so that a reader that found it damaged gets a new one.
    mutating func take(_ digest: ContentDigest, job: UInt64) -> Payload.Packing {
        packings.removeValue(forKey: Name(job: job, digest: digest)) ?? .untried
    }
}
