// Spreads a job's input over the nodes. The node that receives an upload sends each blob to only one other node, which
// passes it on to the other nodes that get a copy. So an upload runs at the full speed of the network link, and each
// node can later read its part of the input locally. Confined to the content store's event loop.
import EventLoop
import Model
import Protocol
import Replicas
import ScatterJobs

extension ContentCopies {
    /// The answer to a relayed `put` has one byte for each node. This value means that the node has stored no copy.
    private static let notStored: UInt8 = 2

    /// The nodes for one stripe (a numbered part) of a job's input. The best-ranked nodes come first, rotated so that
    /// successive stripes start at successive nodes, and then the other nodes.
    func candidates(forStripe stripe: Int, of job: Job) -> [NodeID] {
        let ranks: [[NodeID]] = ranked(([node] + peers.candidates(by: <)).sorted(), for: job)
        guard let ring = ranks.first else { return [] }
        let start: Int = (Int(job.key % 65_536) + stripe) % ring.count
        return Array(ring[start...] + ring[..<start]) + ranks.dropFirst().flatMap { $0 }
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
