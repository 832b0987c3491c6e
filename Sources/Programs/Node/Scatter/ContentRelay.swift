// Spreads input over the nodes. The node that receives an upload sends each blob out once, and the first holder passes it on
// to the others. So an upload runs at the speed of the link, and each node later reads its own part. Confined to the content loop.
import EventLoop
import Model
import Protocol
import Replicas
import ScatterJobs

extension ContentCopies {
    /// In the answer to a `put` with a relay, which has a byte for each node: that node has no copy.
    private static let notStored: UInt8 = 2

    /// The best nodes, beginning with those whose turn this stripe of a job's input is, and then the others.
    func candidates(forStripe stripe: Int, of job: Job) -> [NodeID] {
        let ranks: [[NodeID]] = ranked(([node] + peers.candidates(by: <)).sorted(), for: job)
        guard let ring = ranks.first else { return [] }
        let start: Int = (Int(job.key % 65_536) + stripe) % ring.count
        return Array(ring[start...] + ring[..<start]) + ranks.dropFirst().flatMap { $0 }
    }

    /// Stores a blob on the nodes by way of the first. Returns what those that have stored it answer to a `put`.
    func relay(_ put: ContentRequest, through nodes: [NodeID], for job: Job) async -> [NodeID: [UInt8]] {
        guard let first = nodes.first else { return [:] }
        var put: ContentRequest = put
        (put.key, put.owner, put.node, put.relay) = (job.key, job.owner, first, Array(nodes.dropFirst()))
        let began: MonotonicTime = loop.now
        let answer: [UInt8] = (try? await relays.send(put.encoded, attachment: put.bytes, to: first)) ?? []
        for (id, byte) in zip(nodes, answer) where byte != ContentCopies.notStored {
            speeds.note(put.bytes.count, to: id, took: loop.now - began, now: loop.now)
        }
        return Dictionary(zip(nodes, answer).filter { $1 != ContentCopies.notStored }.map { ($0, [$1]) }) { $1 }
    }

    /// The first node's part of ``relay(_:through:for:)``.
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
