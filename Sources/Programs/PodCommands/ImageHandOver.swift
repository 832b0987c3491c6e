// Makes sure that another node has each of the given images. The agent starts this command on a node that is handing
// over its data: see ``Node/ImageHandover``.
import ArgumentParser
import Client
import CommandKit
import EventLoop
import Images
import Model
import Security
import Transport

struct ImageHandOver: ParsableCommand {
    static let configuration: CommandConfiguration = CommandConfiguration(
        commandName: "hand-over", abstract: "See to it that another node has each of these images.",
        shouldDisplay: false)

    @Argument(help: "The digests of the images' manifests.") var digests: [String]
    @Option(help: "The node's data directory.") var data: String
    @Option(name: .customLong("to"), help: "The address of another node.") var nodes: [String] = []

    func run() throws {
        let (digests, nodes): ([ContentDigest], [SocketAddress]) = (
            digests.compactMap { ContentDigest($0) }, nodes.compactMap { SocketAddress(text: $0) }
        )
        guard digests.count == self.digests.count, nodes.count == self.nodes.count else {
            throw CoterieError(.badInput, "hand-over needs digests, and addresses with --to")
        }
        NodeTunnels.use(of: data)
        let store = ImageStore(directory: data + "/images")
        let key: ClusterKey = try KeyFile.read(data + "/keys/cluster.key")
        try Invocation.runLoop { loop in
            let clients: [ClusterClient] = nodes.map {
                ClusterClient(loop: loop, endpoints: [$0], key: key, origin: "other nodes", timeout: .seconds(5))
            }
            defer { for client in clients { client.close() } }
            for digest in digests { try await ImageHandOver.give(digest, of: store, to: clients, loop) }
        }
    }

    private static func give(
        _ digest: ContentDigest, of store: ImageStore, to nodes: [ClusterClient], _ loop: EventLoop
    )
        async throws(CoterieError)
    {
        // Skip an incomplete image: this node was still fetching it from another node.
        guard let manifest = try store.manifest(digest), manifest.blobs.allSatisfy({ store.hasBlob($0.digest) }) else {
            return
        }
        let size: Int = try readFile(store.blobPath(digest), limit: ImageManifest.documentBytes).count
        // The manifest goes last, because it marks the image as present.
        let blobs: [ImageBlob] = manifest.blobs + [ImageBlob(digest: digest, size: UInt64(size))]
        var failure = CoterieError(.unavailable, "no other node is running")
        for mayUpload in [false, true] {
            for node in nodes {
                do throws(CoterieError) {
                    let stream: ImageStream = try await ImageStream.open(node, loop)
                    defer { stream.close() }
                    var missing: Set<ContentDigest> = try await stream.missing(blobs.map(\.digest))
                    for blob in blobs where mayUpload && missing.remove(blob.digest) != nil {
                        try await stream.put(blob, .file(store.blobPath(blob.digest))) { _ in }
                    }
                    if missing.isEmpty { return }
                } catch { failure = error }
            }
        }
        throw failure
    }
}
