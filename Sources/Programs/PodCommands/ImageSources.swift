// The other nodes from which a node fetches the blobs of an image; each may have only some of them. Confined to the
// event loop.
import Client
import EventLoop
import Images
import Model
import Protocol
import Security

final class ImageSources {
    private let loop: EventLoop
    private let nodes: [(address: String, client: ClusterClient)]
    private let ownAddress: String?
    private var streams: [Int: ImageStream] = [:]
    private var failures: Set<Int> = []

    init(_ nodes: [SocketAddress], _ key: ClusterKey, _ loop: EventLoop, sharingAt ownAddress: String?) {
        self.loop = loop
        self.ownAddress = ownAddress
        self.nodes = nodes.map {
            (
                $0.description,
                ClusterClient(loop: loop, endpoints: [$0], key: key, origin: "other nodes", timeout: .seconds(5))
            )
        }
    }

    func close() {
        for stream in streams.values { stream.close() }
        for node in nodes { node.client.close() }
    }

    /// Fetches a blob from the first node that has it, or from the reader which that node names, unless it is here.
    func get(_ digest: ContentDigest, into store: ImageStore) async throws(CoterieError) {
        if store.hasBlob(digest) { return }
        var problem: CoterieError?
        for index in nodes.indices where !failures.contains(index) {
            do throws(CoterieError) {
                let request: ImageMessage = ownAddress.map { .share(digest, reader: $0) } ?? .get(digest)
                guard let (reader, size) = try await fetch(digest, by: request, from: index, into: store) else {
                    return
                }
                // Any client can claim to be a reader, so only the addresses of nodes count.
                if let other = nodes.firstIndex(where: { $0.address == reader }), !failures.contains(other) {
                    _ = try? await fetch(digest, by: .follow(digest, size: size), from: other, into: store)
                }
                if !store.hasBlob(digest) { try await fetch(digest, by: .get(digest), from: index, into: store) }
                return
            } catch {
                if error.code != .notFound { problem = error }
            }
        }
        throw problem ?? CoterieError(.notFound, "no node has the content \(digest)", hint: "import the image again")
    }

    @discardableResult
    private func fetch(_ digest: ContentDigest, by request: ImageMessage, from index: Int, into store: ImageStore)
        async throws(CoterieError) -> (reader: String, size: UInt64)?
    {
        do throws(CoterieError) {
            let stream: ImageStream =
                if let open = streams[index] { open } else { try await ImageStream.open(nodes[index].client, loop) }
            streams[index] = stream
            return try await stream.fetch(digest, by: request, into: store)
        } catch {
            // The node ends the stream after any failure, so the next blob needs a new one.
            streams.removeValue(forKey: index)?.close()
            if error.code != .notFound { failures.insert(index) }
            throw error
        }
    }
}
