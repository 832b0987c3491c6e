// Spreads a job's input over the nodes, so that each can later read its part locally. A client that reaches them sends each
// blob to one of its holders. Otherwise the node that receives the upload sends each blob to only one other node, which
// passes it on. Either way an upload runs at the full speed of one link. Confined to the content store's event loop.
import EventLoop
import Model
import NodeCore
import Protocol
import Replicas
import ScatterJobs

extension ContentCopies {
    /// The answer to a relayed `put` has one byte for each node. This value means that the node has stored no copy.
    private static let notStored: UInt8 = 2

    /// The nodes for one stripe (a numbered part) of a job's input. The best-ranked nodes come first, rotated so that
    /// successive stripes start at successive nodes, and then the other nodes. A client's proposal changes only the
    /// order of the best-ranked ones.
    func candidates(forStripe stripe: Int, of job: Job, proposed: [NodeID]) -> [NodeID] {
        let ranks: [[NodeID]] = ranks(for: job)
        let ring: [NodeID] = ranks.first?.rotated(toStripe: stripe, ofJob: job.key) ?? []
        return ring.filter(proposed.contains) + ring.filter { !proposed.contains($0) } + ranks.dropFirst().joined()
    }

    private func ranks(for job: Job) -> [[NodeID]] { ranked(([node] + peers.candidates(by: <)).sorted(), for: job) }

    /// - Parameter withAddresses: false for a pod, which reaches only its own node.
    func routes(of record: ScatterJob, withAddresses: Bool) -> ContentRoutes {
        var routes: ContentRoutes = ContentRoutes()
        routes.spansMachines = view.peers.contains { !$0.address.isLoopback }
        guard withAddresses, record.createdAtLevel >= FeatureLevel.directTransfers else { return routes }
        routes.key = record.key
        routes.copies = ContentPlan.copies(of: record.spec, members: view.members)
        routes.ring = ranks(for: job(record)).first ?? []
        routes.routes = view.peers.filter { $0.isAlive && view.stores[$0.id] != .worker }.map {
            ContentRoutes.Route(node: $0.id, address: $0.address.description)
        }
        return routes
    }

    /// Sends a blob to the first node, which forwards it to the others. Returns the `put` answer of each node that has
    /// stored it.
    func relay(_ put: ContentRequest, through nodes: [NodeID], for job: Job) async -> [NodeID: [UInt8]] {
        guard let first = nodes.first else { return [:] }
        var put: ContentRequest = put
        (put.key, put.owner, put.node, put.relay) = (job.key, job.owner, first, Array(nodes.dropFirst()))
        let began: MonotonicTime = loop.now
        let answer: [UInt8] = (try? await relays.send(put.encoded, attachment: put.attachment, to: first).bytes) ?? []
        for (id, byte) in zip(nodes, answer) where byte != ContentCopies.notStored {
            speeds.note(put.bytes.count, to: id, took: loop.now - began, now: loop.now)
        }
        return Dictionary(zip(nodes, answer).filter { $1 != ContentCopies.notStored }.map { ($0, [$1]) }) { $1 }
    }

    /// Handles a relayed `put` on the first node: stores the blob, and forwards it to the remaining nodes. Returns one
    /// byte for each node.
    func passOn(_ received: ContentRequest) async -> [UInt8] {
        var put: ContentRequest = received
        put.relay = []
        let writes = askEach([node] + received.relay.prefix(Blob.holderLimit), on: loop) {
            [put] id throws(CoterieError) in
            try await self.send(put, to: id, for: Job(key: put.key, owner: put.owner))
        }
        var answer: [UInt8] = []
        for (_, write) in writes { answer.append((try? await write.value())?.first ?? ContentCopies.notStored) }
        return answer
    }
}
