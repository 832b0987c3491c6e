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
    private let cache: ResultCache
    /// The latest results that were stored on this stream. A leaf takes back a result that it cannot complete.
    private var results: [Blob] = []

    init(
        loop: EventLoop, copies: ContentCopies, cache: ResultCache, authority: Authority,
        job: (id: String, key: UInt64)?
    ) {
        (self.loop, self.copies, self.authority, self.job) = (loop, copies, authority, job)
        self.cache = cache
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
            guard request.blob == .absent else { throw CoterieError(.notFound, "the result is no longer in the cache") }
            return request.cache.emptyAnswer
        }
        if request.source != 0 { return try await answer(aboutSource: request, of: record) }
        let owner: ContentCopies.Job = copies.job(record)
        let count = ContentPlan.copies(of: record.spec, members: copies.view.members)
        // Only the owner itself: a job's own pods must not reach the data of its owner's other jobs.
        let mayReuse: Bool = authority.jobOwner == record.owner
        switch request.kind {
        case .get: return try await copies.fetchResolved(request, for: owner)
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
        case .lookUp:
            try requireRoot(of: record)
            guard let question = try? CacheQuestion(encoded: request.bytes) else {
                throw CoterieError(.badInput, "malformed question to the cache")
            }
            return try await cache.answer(question, for: record).encoded
        case .record: throw CoterieError(.badInput, "the request names no source")
        case .makeRoom: throw CoterieError(.notAllowed, "only nodes ask each other to make room")
        case .link, .slices: throw CoterieError(.notAllowed, "only nodes ask each other for reused results")
        }
    }

    private func requireRoot(of job: ScatterJob) throws(CoterieError) {
        guard authority != .pod(ScatterPods.rootName(job.id)) else { return }
        throw CoterieError(.notAllowed, "only the root of a job reads the result cache, and the job's sources")
    }

    /// The submitter's permission for the source was checked when the job was created.
    private func answer(aboutSource request: ContentRequest, of job: ScatterJob) async throws(CoterieError) -> [UInt8] {
        try requireRoot(of: job)
        guard let named = job.chain.sources.first(where: { $0.key == request.source }) else {
            throw CoterieError(.notAllowed, "that job is no source of gather \(job.id)")
        }
        guard let source = copies.view.jobs.job(withKey: named.key) else {
            throw CoterieError(.notFound, "gather \(named.id) was deleted")
        }
        guard job.chain.isReady, source.run == named.run, source.state.isTerminal else {
            throw CoterieError(.unavailable, "this node knows another run of gather \(named.id)")
        }
        switch request.kind {
        case .record:
            return ScatterJobUpdate(of: source, segments: request.count, batches: request.offset, now: 0).encoded
        case .get: return try await copies.fetchResolved(request, for: copies.job(source))
        case .locate:
            try await copies.locate(request, of: source)
            return []
        default: throw CoterieError(.notAllowed, "a source can only be read")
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
