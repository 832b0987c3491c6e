// Names new blobs and checks forwarded ones. The node that gets a blob from a client computes its digest, and takes
// nobody's word for it. The nodes to which it forwards the blob trust that digest, and only look for damage.
//
// New input is hashed only twice. The client hashes its pieces, and the whole blob only if the cluster knows one of
// them. The node that receives the blob computes its name, and the other holders check that node's CRC32C.
import EventLoop
import Model
import Protocol
import ScatterJobs
import Security
import Wire

extension ContentRequest {
    /// A `put` for other nodes, with the digest and the checksum of the bytes.
    static func put(naming content: Payload, on loop: EventLoop) async throws(CoterieError) -> ContentRequest {
        let (checksum, digest): (UInt32, ContentDigest?) = await loop.computing(over: content.bytes.count) {
            (CRC32C.checksum(content.bytes), try? ContentHasher.digest(of: content.bytes))
        }
        guard let digest else { throw CoterieError(.failed, "cannot compute hashes") }
        var put = ContentRequest(.put, Blob(digest: digest, size: content.bytes.count, holders: []))
        put.attachment = content
        put.checksum = UInt64(checksum)
        return put
    }

    /// Throws unless the bytes of another node's `put` are those that it has named.
    func checkIntact(on loop: EventLoop) async throws(CoterieError) {
        let isIntact: Bool = await loop.computing(over: bytes.count) {
            guard let checksum else { return (try? ContentHasher.digest(of: bytes)) == blob.digest }
            return bytes.count == blob.size && CRC32C.checksum(bytes) == checksum
        }
        guard isIntact else { throw CoterieError(.failed, "the data was damaged on its way") }
    }
}
