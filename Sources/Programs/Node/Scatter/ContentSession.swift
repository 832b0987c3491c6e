// One stream to this node's content store: of a client, which may use one job's data, or of another node.
import EventLoop
import Model
import NodeCore
import Protocol
import Replicas
import ScatterJobs

final class ContentSession: StoreSession {
    /// The most streams of one pod or credential.
    static let streamLimit = 256
    /// The blobs of the largest result.
    static let resultLimit = 16_384

    let authority: Authority
    /// Nil for another node.
    let job: (id: String, key: UInt64)?
    private let loop: EventLoop
    private let copies: ContentCopies
    /// The latest results that were stored on this stream. A leaf takes back a result that it cannot complete.
    private var results: [Blob] = []

    init(loop: EventLoop, copies: ContentCopies, authority: Authority, job: (id: String, key: UInt64)?) {
        (self.loop, self.copies, self.authority, self.job) = (loop, copies, authority, job)
    }

    public var quota: StreamQuota? {
        authority.jobOwner.isEmpty ? nil : StreamQuota(client: authority, streams: ContentSession.streamLimit)
    }

    func answer(_ payload: [UInt8], attachment: [UInt8]) async throws(CoterieError) -> [UInt8] {
        let request = try ContentRequest(received: payload, attachment: attachment)
        guard let (id, key) = job else {
            guard request.node == copies.node else {
                throw CoterieError(.unavailable, "another node has taken its address")
            }
            if request.kind == .put, try await ContentCopies.digest(of: request.bytes, on: loop) != request.blob.digest
            {
                throw CoterieError(.failed, "the data was damaged on its way")
            }
            return try await copies.serveLocally(request)
        }
        guard let record = copies.view.jobs[id], record.key == key else {
            throw CoterieError(.notFound, "there is no gather \(id)")
        }
        if request.cache != .absent {
            return try await copies.answer(request.cache, request, of: record, by: authority)
        }
        let owner: ContentCopies.Job = copies.job(record)
        let count = ContentPlan.copies(of: record.spec, members: copies.view.members)
        // Only the owner itself: a job's own pods must not reach the data of its owner's other jobs.
        let mayReuse: Bool = authority.jobOwner == record.owner
        switch request.kind {
        case .get: return try await copies.fetch(request, for: owner)
        case .put:
            var bytes: [UInt8] = request.bytes
            if request.omitsPieces {
                guard mayReuse else { throw notOwner }
                bytes = try await copies.complete(request, for: owner)
            }
            let blob = try await copies.store(
                bytes, copies: count, as: request.contentClass, for: owner, pieces: request.pieces,
                stripe: request.stripe)
            if request.contentClass == .result { remember(blob) }
            return blob.encoded
        case .reuse, .offer:
            let answer: OfferAnswer =
                mayReuse ? await copies.offer(request.blob, pieces: request.pieces, copies: count, for: owner) : .absent
            return request.kind == .offer ? answer.encoded : answer.blob?.encoded ?? []
        case .recall:
            guard mayReuse else { throw notOwner }
            return try await copies.recall(request.pieces, for: owner)
        case .discard:
            guard let blob = results.last(where: { $0.digest == request.blob.digest }) else {
                throw CoterieError(.notAllowed, "only nodes remove job data that was not just stored")
            }
            await copies.discard(blob, for: owner)
            return []
        case .locate:
            try await copies.locate(request, of: record)
            return []
        case .makeRoom: throw CoterieError(.notAllowed, "only nodes ask each other to make room")
        }
    }

    private var notOwner: CoterieError {
        CoterieError(.notAllowed, "only the owner of a job can give it the data of earlier jobs")
    }

    private func remember(_ blob: Blob) {
        if results.count >= 2 * ContentSession.resultLimit { results.removeFirst(ContentSession.resultLimit) }
        results.append(blob)
    }
}
