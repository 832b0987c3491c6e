// Stores data without uploading what earlier jobs of the same owner have already stored. The client first *offers* a
// blob: it sends the digests of the blob and of its pieces (byte ranges), and then uploads only the pieces that the
// cluster lacks.
import EventLoop
import Model
import Protocol
import ScatterJobs
import Security

/// A blob of input or of shipped files, ready to be stored.
struct OutgoingBlob: Sendable {
    /// A blob smaller than this is sent without first asking whether the cluster has it, because asking takes as long
    /// as sending.
    static let offeredBytes = 32 << 10
    /// A blob smaller than this ignores its `stripe` and stays on the node that receives it, because that is quicker
    /// than forwarding it.
    static let spreadBytes = 256 << 10

    var bytes: [UInt8]
    var pieces: [Range<Int>]
    /// A number from 1 that selects the nodes that store the blob. Blobs with the same number go to the same nodes.
    var stripe: Int

    /// The `put` request with all bytes, their digest, and the digests of the pieces. Blocks while it hashes.
    fileprivate func request() throws(SecurityError) -> ContentRequest {
        let digest: ContentDigest = try ContentHasher.digest(of: bytes)
        var put = ContentRequest(.put, Blob(digest: digest, size: bytes.count, holders: []), bytes: bytes)
        put.stripe = bytes.count < OutgoingBlob.spreadBytes ? 0 : stripe
        for range in pieces {
            let hasher = try ContentHasher()
            try bytes[range].withUnsafeBytes { piece in
                Result { () throws(SecurityError) in try hasher.update(piece) }
            }.get()
            put.pieces.append(ContentPiece(try hasher.finish(), offset: range.lowerBound, count: range.count))
        }
        return put
    }
}

extension JobHandle {
    /// - Parameter turn: called before each write, so that the caller can delay the write.
    func store(_ blob: OutgoingBlob, turn: () async throws(CoterieError) -> Void = {}) async throws(CoterieError)
        -> Blob
    {
        guard blob.bytes.count >= OutgoingBlob.offeredBytes else {
            return try await store(ContentRequest(.put, bytes: blob.bytes), turn: turn)
        }
        guard let put = await loop.blocking({ try? blob.request() }) else {
            throw CoterieError(.failed, "cannot compute hashes")
        }
        // After a blob that the cluster already had, the next one is usually known too, so first offer it without the
        // digests of its pieces.
        if wasLastBlobKnown, let stored = try await adopt(put.blob) { return stored }
        let answer: OfferAnswer = try await offer(put.blob, pieces: put.pieces)
        wasLastBlobKnown = answer.blob != nil
        if let stored = answer.blob { return stored }
        if answer.known.count == put.pieces.count, answer.known.contains(true) {
            var rest: ContentRequest = put
            for number in rest.pieces.indices { rest.pieces[number].isOmitted = answer.known[number] }
            rest.bytes = rest.pieces.remainder(of: put.bytes)
            do { return try await store(rest, turn: turn) } catch {
                // Fall back to sending all bytes: a piece has been removed meanwhile, or the client now talks to
                // another node.
                guard error.code == .notFound || error.code == .badInput else { throw error }
            }
        }
        return try await store(put, turn: turn)
    }

    /// Makes a blob of another job of the same owner a part of this job. Nil if no node has it, or the caller is not the owner.
    package func adopt(_ blob: Blob) async throws(CoterieError) -> Blob? { try await offer(blob, pieces: []).blob }

    /// Whether the jobs of this job's owner have each of these pieces.
    package func knows(pieces digests: [ContentDigest]) async throws(CoterieError) -> [Bool] {
        let known: [Bool] = try await offer(.absent, pieces: digests.map { ContentPiece($0) }).known
        return known.count == digests.count ? known : digests.map { _ in false }
    }

    /// The concatenated bytes of these pieces, which must not exceed the size of a blob. Throws `notFound` if a piece
    /// is not stored.
    package func recall(_ pieces: [ContentPiece]) async throws(CoterieError) -> [UInt8] {
        var request = ContentRequest(.recall)
        request.pieces = pieces
        let bytes: [UInt8] = try await repeating(within: JobHandle.quietWait) { () throws(CoterieError) in
            try await content(request)
        }
        guard bytes.count == pieces.byteCount else { throw CoterieError(.failed, "an answer of the wrong kind") }
        return bytes
    }

    /// Asks the cluster whether it already has a blob or some of its pieces. If the cluster cannot tell, the answer is
    /// that it has nothing.
    private func offer(_ blob: Blob, pieces: [ContentPiece]) async throws(CoterieError) -> OfferAnswer {
        var request = ContentRequest(.offer, blob)
        request.pieces = pieces
        if !hasOldNode {
            do throws(CoterieError) {
                let answer: [UInt8] = try await repeating(within: JobHandle.quietWait) { () throws(CoterieError) in
                    try await content(request)
                }
                return (try? OfferAnswer(encoded: answer)) ?? .absent
            } catch { try checkOpen() }
        }
        return hasOldNode ? OfferAnswer(blob: try? await tryToStore(ContentRequest(.reuse, blob))) : .absent
    }
}
