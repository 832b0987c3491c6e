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
    /// The most blobs that one request adopts.
    static let adoptedCount: Int = 4_096

    var bytes: [UInt8]
    var pieces: [Range<Int>]
    /// A number from 1 that selects the nodes that store the blob. Blobs with the same number go to the same nodes.
    var stripe: Int

    /// Whether large pieces make up most of the blob. Nodes index all of those, so they lack a blob of which they know none.
    fileprivate var isToldByPieces: Bool {
        2 * pieces.reduce(0) { $0 + ($1.count >= ContentPiece.indexedBytes ? $1.count : 0) } > bytes.count
    }

    nonisolated(nonsending) fileprivate func digests(of ranges: [Range<Int>], on loop: EventLoop)
        async throws(CoterieError) -> [ContentDigest]
    {
        let digests: [ContentDigest]? = await loop.blocking {
            try? ranges.map { try ContentHasher.digest(ofSlice: bytes[$0]) }
        }
        guard let digests else { throw CoterieError(.failed, "cannot compute hashes") }
        return digests
    }

    nonisolated(nonsending) func name(on loop: EventLoop) async throws(CoterieError) -> Blob {
        Blob(digest: try await digests(of: [bytes.indices], on: loop)[0], size: bytes.count, holders: [])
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
        var put = ContentRequest(.put, bytes: blob.bytes)
        put.stripe = blob.bytes.count < OutgoingBlob.spreadBytes ? 0 : blob.stripe
        let isExpected: Bool = wasLastBlobKnown
        if isExpected || !blob.isToldByPieces { put.blob = try await blob.name(on: loop) }
        // After a blob that the cluster already had, the next one is usually known too, so first offer it without the
        // digests of its pieces.
        if isExpected, let stored = try await adopt(put.blob) { return stored }
        put.pieces = zip(try await blob.digests(of: blob.pieces, on: loop), blob.pieces).map {
            ContentPiece($0, offset: $1.lowerBound, count: $1.count)
        }
        var answer: OfferAnswer = try await offer(put.blob, pieces: put.pieces)
        // The node names a new blob itself, so the whole blob is hashed here only if the cluster may have it.
        if put.blob == .absent, answer.known.contains(true) {
            put.blob = try await blob.name(on: loop)
            answer = try await offer(put.blob, pieces: put.pieces)
        }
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

    /// Adopts many blobs at once, without their being read. Returns those that the job now has.
    func adopt(_ blobs: [Blob]) async throws(CoterieError) -> [ContentDigest: Blob] {
        let sizes: [ContentDigest: Int] = Dictionary(blobs.map { ($0.digest, $0.size) }) { $1 }
        let digests: [ContentDigest] = Array(sizes.keys)
        var adopted: [ContentDigest: Blob] = [:]
        for start in stride(from: 0, to: digests.count, by: OutgoingBlob.adoptedCount) {
            let request = ContentRequest(
                .link, bytes: Array(digests[start...].prefix(OutgoingBlob.adoptedCount)).encoded)
            let answer: [UInt8]? = try? await repeating(within: JobHandle.quietWait) { () throws(CoterieError) in
                try await content(request)
            }
            try checkOpen()
            for blob in answer.flatMap({ try? [Blob](encoded: $0) }) ?? [] {
                adopted[blob.digest] = sizes[blob.digest].map {
                    Blob(digest: blob.digest, size: $0, holders: blob.holders)
                }
            }
        }
        return adopted
    }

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
        do throws(CoterieError) {
            let answer: [UInt8] = try await repeating(within: JobHandle.quietWait) { () throws(CoterieError) in
                try await content(request)
            }
            return (try? OfferAnswer(encoded: answer)) ?? .absent
        } catch {
            try checkOpen()
            return .absent
        }
    }
}
