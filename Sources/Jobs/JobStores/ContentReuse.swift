// Lets a job reuse data that other jobs of its owner have stored on any node. It can reuse a whole blob, or pieces
// (byte ranges that are identified by their own digests). Confined to the content store's event loop.
//
// The client offers the digests of a blob and of its pieces, and its node asks all nodes:
//
// - If they have the blob, each holder verifies its copy and links it. No data moves.
// - If they have some pieces, the client sends the rest, compressed. Its node fetches the pieces, builds the blob,
//   compares the digest, and stores it.
// - Otherwise the client sends the blob.
import EventLoop
import Model
import Protocol
import Replicas
import ScatterJobs

extension ContentCopies {
    static let wrongPieces: CoterieError = CoterieError(
        .badInput, "the pieces do not make up the data that was announced")

    /// The nodes to ask for reusable data. Nodes that are being emptied of job data are left out, because reuse would
    /// add copies there.
    var searched: [NodeID] { ([node] + offers.candidates(by: <)).filter { view.stores[$0]?.keepsCopies ?? true } }

    private func ask(_ offer: ContentRequest, for job: Job) -> [(node: NodeID, answer: LoopFuture<OfferAnswer>)] {
        askEach(searched, on: loop) { id throws(CoterieError) in
            let answer: [UInt8] = try await self.send(offer, to: id, for: job)
            return (try? OfferAnswer(encoded: answer)) ?? .absent
        }
    }

    /// Tries to add a blob to the job without an upload: each node that has the blob links it into the job. If no node
    /// has it, the answer says which of its pieces exist.
    func offer(_ blob: Blob, pieces: [ContentPiece], copies: Int, for job: Job) async -> OfferAnswer {
        var offer = ContentRequest(.offer, Blob(digest: blob.digest, size: blob.size, holders: []))
        offer.pieces = pieces
        var (found, known): (Blob, [Bool]) = (offer.blob, Array(repeating: false, count: pieces.count))
        for (id, call) in ask(offer, for: job) where found.holders.count < copies {
            guard let answer = try? await call.value() else { continue }
            if let linked = answer.blob { (found.size, found.holders) = (linked.size, found.holders + [id]) }
            for (number, isKnown) in zip(known.indices, answer.known) where isKnown { known[number] = true }
        }
        if !found.holders.isEmpty, found.holders.count < copies, let bytes = try? await fetch(found, for: job) {
            let added: Blob? = try? await store(
                Payload(bytes), copies: copies - found.holders.count, besides: found.holders, as: .input, for: job,
                pieces: pieces)
            found.holders += added?.holders ?? []
        }
        if found.holders.count >= copies { return OfferAnswer(blob: found) }
        return OfferAnswer(known: known.contains(true) ? known : [])
    }

    /// Links blobs of the owner's other jobs into the job, without reading them. Damage shows when a blob is read. The result
    /// has no sizes, and omits the blobs that fewer than `copies` nodes have.
    func adopt(_ digests: [ContentDigest], copies: Int, for job: Job) async -> [Blob] {
        var blobs: [Blob] = digests.map { Blob(digest: $0, size: 0, holders: []) }
        let request = ContentRequest(.link, bytes: digests.encoded)
        let calls = askEach(searched, on: loop) { id throws(CoterieError) in
            try await self.send(request, to: id, for: job)
        }
        for (id, call) in calls where blobs.contains(where: { $0.holders.count < copies }) {
            for (number, isThere) in zip(blobs.indices, (try? await call.value()) ?? [])
            where isThere == 1 && blobs[number].holders.count < copies {
                blobs[number].holders.append(id)
            }
        }
        return blobs.filter { $0.holders.count == copies }
    }

    /// The bytes of the pieces, one after another. Throws `notFound` if one is gone.
    func recall(_ pieces: [ContentPiece], for job: Job) async throws(CoterieError) -> [UInt8] {
        let gone = CoterieError(.notFound, "a piece of earlier data is no longer stored", hint: "send its bytes")
        guard pieces.byteCount <= Blob.largestBytes else { throw CoterieError(.badInput, "too many pieces at a time") }
        var offer = ContentRequest(.offer)
        offer.pieces = pieces
        var sources: [NodeID?] = Array(repeating: nil, count: pieces.count)
        for (id, call) in ask(offer, for: job) where sources.contains(nil) {
            let known: [Bool] = (try? await call.value())?.known ?? []
            for (number, isKnown) in zip(sources.indices, known) where isKnown && sources[number] == nil {
                sources[number] = id
            }
        }
        let nodes: [NodeID] = sources.compactMap { $0 }
        guard nodes.count == pieces.count else { throw gone }
        let reads = askEach(Set(nodes), on: loop) { id throws(CoterieError) in
            var request = ContentRequest(.recall)
            request.pieces = zip(pieces, nodes).filter { $1 == id }.map(\.0)
            return try await self.send(request, to: id, for: job)
        }
        var unread: [NodeID: ArraySlice<UInt8>] = [:]
        for (id, read) in reads { unread[id] = (try? await read.value())?[...] }
        var bytes: [UInt8] = []
        for (piece, id) in zip(pieces, nodes) {
            guard let rest = unread[id], rest.count >= piece.count else { throw gone }
            bytes += rest.prefix(piece.count)
            unread[id] = rest.dropFirst(piece.count)
        }
        return bytes
    }

    /// Reconstructs the blob of a `put` that omits pieces which the cluster already has.
    func complete(_ put: ContentRequest, for job: Job) async throws(CoterieError) -> [UInt8] {
        let omitted: [UInt8] = try await recall(put.pieces.filter(\.isOmitted), for: job)
        guard let blob = put.pieces.blob(remainder: put.bytes, omitted: omitted) else {
            throw ContentCopies.wrongPieces
        }
        return blob
    }
}
