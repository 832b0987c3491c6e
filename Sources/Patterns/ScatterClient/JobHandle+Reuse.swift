// Stores data without sending what the jobs of the same owner have stored before.
import EventLoop
import Model
import Protocol
import ScatterJobs
import Security

/// A blob of input or of shipped files, ready to be stored.
struct OutgoingBlob: Sendable {
    /// For a smaller one, asking takes as long as sending.
    static let offeredBytes = 32 << 10
    /// A smaller one stays on the node that receives it, which is quicker.
    static let spreadBytes = 256 << 10

    var bytes: [UInt8]
    var pieces: [Range<Int>]
    /// Blobs with the same number go to the same nodes. From 1.
    var stripe: Int

    /// Blocks. The `put` of all bytes, with their digest and those of the pieces.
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
    /// - Parameter turn: awaited before each write.
    func store(_ blob: OutgoingBlob, turn: () async throws(CoterieError) -> Void = {}) async throws(CoterieError)
        -> Blob
    {
        guard blob.bytes.count >= OutgoingBlob.offeredBytes else {
            return try await store(ContentRequest(.put, bytes: blob.bytes), turn: turn)
        }
        guard let put = await loop.blocking({ try? blob.request() }) else {
            throw CoterieError(.failed, "cannot compute hashes")
        }
        // Behind a blob that was known, the next one usually is too, and the digests of its pieces would be sent in vain.
        if wasLastBlobKnown, let stored = try await adopt(put.blob) { return stored }
        let answer: OfferAnswer = try await offer(put.blob, pieces: put.pieces)
        wasLastBlobKnown = answer.blob != nil
        if let stored = answer.blob { return stored }
        if answer.known.count == put.pieces.count, answer.known.contains(true) {
            var rest: ContentRequest = put
            for number in rest.pieces.indices { rest.pieces[number].isOmitted = answer.known[number] }
            rest.bytes = rest.pieces.remainder(of: put.bytes)
            do { return try await store(rest, turn: turn) } catch {
                // A piece has been removed meanwhile, or another node has taken over.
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

    /// The bytes of these pieces, one after another: at most those of a blob. Throws `notFound` if one is not stored.
    package func recall(_ pieces: [ContentPiece]) async throws(CoterieError) -> [UInt8] {
        var request = ContentRequest(.recall)
        request.pieces = pieces
        let bytes: [UInt8] = try await repeating(within: JobHandle.quietWait) { () throws(CoterieError) in
            try await content(request)
        }
        guard bytes.count == pieces.byteCount else { throw CoterieError(.failed, "an answer of the wrong kind") }
        return bytes
    }

    /// If the cluster cannot tell, the answer is that it has nothing.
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
