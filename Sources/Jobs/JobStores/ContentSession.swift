// One stream to this node's store of job data. The peer is either a client, which may use the data of one job, or
// another node.
import EventLoop
import Model
import NodeCore
import Protocol
import Replicas
import ScatterJobs

final class ContentSession: StoreSession {
    /// The most streams of one pod or credential.
    static let streamLimit = 256
    /// How many blobs `results` must remember at least. This covers the blobs of the largest possible result.
    static let resultLimit = 16_384
    private static let scriptBytes: Int = 1 << 20

    let authority: Authority
    /// The job whose data the client may use; nil if the peer is another node.
    let job: (id: String, key: UInt64)?
    private let loop: EventLoop
    private let copies: ContentCopies
    private let cache: ResultCache
    /// The latest result blobs that were stored over this stream. Only these may be discarded, which a leaf does when
    /// it cannot store the rest of a result.
    private var results: [Blob] = []
    /// The blobs of the source that the root asked about last.
    private var sourceBlobs: SourceBlobs?
    private var shipped: (run: Int, blobs: Int, lastValue: ContentDigest?, layout: ShippedLayout)?

    init(
        loop: EventLoop, copies: ContentCopies, cache: ResultCache, authority: Authority,
        job: (id: String, key: UInt64)?
    ) {
        self.loop = loop
        self.copies = copies
        self.authority = authority
        self.job = job
        self.cache = cache
    }

    public var quota: StreamQuota? {
        authority.jobOwner.isEmpty ? nil : StreamQuota(client: authority, streams: ContentSession.streamLimit)
    }

    func answer(_ payload: [UInt8], attachment: Payload) async throws(CoterieError) -> Payload {
        var request = try ContentRequest(received: payload, attachment: attachment.bytes)
        request.attachment = attachment
        guard let (id, key) = job else {
            guard request.node == copies.node else {
                throw CoterieError(.unavailable, "another node has taken its address")
            }
            if request.kind == .put { try await request.checkIntact(on: loop) }
            return try await copies.serveLocally(request)
        }
        guard let record = copies.view.jobs[id], record.key == key, [0, key].contains(request.key) else {
            throw CoterieError(.notFound, "there is no gather \(id)")
        }
        if request.source != 0 { return Payload(try await answer(aboutSource: request, of: record)) }
        return try await answer(request, of: record)
    }

    private func answer(_ request: ContentRequest, of record: ScatterJob) async throws(CoterieError) -> Payload {
        let owner: ContentCopies.Job = copies.job(record)
        let count = ContentPlan.copies(of: record.spec, members: copies.view.members)
        // Only the job's owner may reuse data. The job's pods must not reach the data of the owner's other jobs.
        let mayReuse: Bool = authority.jobOwner == record.owner
        switch request.kind {
        case .get:
            if request.count == 0, record.createdAtLevel >= FeatureLevel.directTransfers, record.isOpen,
                case let layout = layout(of: record), layout.contains(request.blob)
            {
                return try await copies.fetch(shipped: request.blob, layout: layout, for: owner)
            }
            // A reference names only a digest, because holders change.
            var request: ContentRequest = request
            if let borrowed = record.borrowedBlob(request.blob.digest) { request.blob.holders = borrowed.holders }
            return try await copies.fetchResolved(request, for: owner)
        case .slices: return Payload(try await copies.fetch(slicesIn: request, of: record))
        case .put:
            var content: Payload = request.attachment
            if request.omitsPieces {
                guard mayReuse else { throw notOwner }
                content = Payload(try await copies.complete(request, for: owner))
            }
            let blob = try await copies.store(
                content, copies: count, as: contentClass(of: request, size: content.bytes.count, for: record),
                for: owner,
                pieces: request.pieces, stripe: request.stripe, proposed: request.relay,
                announced: request.omitsPieces ? request.blob.digest : nil)
            if request.contentClass == .result { remember(blob) }
            return Payload(blob.encoded)
        case .offer:
            let answer: OfferAnswer =
                mayReuse ? await copies.offer(request.blob, pieces: request.pieces, copies: count, for: owner) : .absent
            return Payload(answer.encoded)
        case .recall:
            guard mayReuse else { throw notOwner }
            return Payload(try await copies.recall(request.pieces, for: owner))
        case .discard:
            guard let blob = results.last(where: { $0.digest == request.blob.digest }) else {
                throw CoterieError(.notAllowed, "only nodes remove job data that was not just stored")
            }
            await copies.discard(blob, for: owner)
            return Payload()
        case .locate:
            try await copies.locate(request, of: record)
            return Payload()
        case .lookUp:
            let lookup: CacheRequest? = try? CacheRequest(encoded: request.bytes)
            if let lookup, lookup.isFromClient {
                guard mayReuse else { throw notOwner }
                return Payload(try await cache.answer(client: lookup, for: record).encoded)
            }
            try requireRoot(of: record)
            guard let lookup else { throw CoterieError(.badInput, "malformed question to the cache") }
            return Payload(try await cache.answer(lookup, for: record).encoded)
        case .link where mayReuse:
            return Payload(await copies.adopt(try request.digests(), copies: count, for: owner).encoded)
        case .routes:
            let isPod: Bool = if case .pod = authority { true } else { false }
            return Payload(copies.routes(of: record, withAddresses: !isPod).encoded)
        case .share, .passOn: throw CoterieError(.notAllowed, "only nodes pass shipped files on to each other")
        case .record, .outline: throw CoterieError(.badInput, "the request names no source")
        case .makeRoom, .room, .confirm: throw CoterieError(.notAllowed, "only nodes ask each other to make room")
        case .link, .hostFiles: throw CoterieError(.notAllowed, "only nodes ask each other for reused results")
        }
    }

    /// A source may fill the room for input by itself. So references to it, and a small script, do not count as input.
    private func contentClass(of put: ContentRequest, size: Int, for job: ScatterJob) -> ContentClass {
        let isFromRoot: Bool = authority == .pod(ScatterPods.rootName(job.id))
        let isExempt: Bool =
            put.contentClass == .input && job.onlyRefers && (isFromRoot || size < ContentSession.scriptBytes)
        return isExempt ? .next : put.contentClass
    }

    private func requireRoot(of job: ScatterJob) throws(CoterieError) {
        guard authority != .pod(ScatterPods.rootName(job.id)) else { return }
        throw CoterieError(.notAllowed, "only the root of a job reads the result cache, and the job's sources")
    }

    /// Answers a root's request for the data of a source, a job whose results the root's job takes. The submitter's
    /// permission to read the source was checked when the job was created.
    private func answer(aboutSource request: ContentRequest, of job: ScatterJob) async throws(CoterieError) -> [UInt8] {
        try requireRoot(of: job)
        guard let named = (job.chain.inputSources + job.chain.files).first(where: { $0.key == request.source }) else {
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
            return ScatterJobUpdate(
                of: source, segments: request.count, batches: request.offset, withRows: true, now: 0
            )
            .encoded
        case .get:
            var request: ContentRequest = request
            if request.blob.holders.isEmpty { request.blob = try blobs(of: source)[request.blob.digest] }
            return try await copies.fetchResolved(request, for: copies.job(source)).bytes
        case .outline:
            return try await copies.outline(request.blob.digest, among: blobs(of: source), of: copies.job(source))
        case .link:
            return try await copies.borrow(request, among: blobs(of: source), of: copies.job(source), for: job).encoded
        case .locate:
            try await copies.locate(request, of: source)
            return []
        default: throw CoterieError(.notAllowed, "a source can only be read")
        }
    }

    private func blobs(of source: ScatterJob) -> SourceBlobs {
        if let sourceBlobs, sourceBlobs.areCurrent(for: source) { return sourceBlobs }
        let blobs = SourceBlobs(of: source)
        sourceBlobs = blobs
        return blobs
    }

    private func layout(of job: ScatterJob) -> ShippedLayout {
        let count: Int = job.fileArchives.reduce(0) { $0 + $1.count }
        let lastValue: ContentDigest? = job.values.last?.blobs.last?.digest
        if let shipped, shipped.run == job.run, shipped.blobs == count, shipped.lastValue == lastValue {
            return shipped.layout
        }
        let layout: ShippedLayout = ShippedLayout(of: job)
        shipped = (job.run, count, lastValue, layout)
        return layout
    }

    private var notOwner: CoterieError {
        CoterieError(.notAllowed, "only the owner of a job can give it the data of earlier jobs")
    }

    private func remember(_ blob: Blob) {
        if results.count >= 2 * ContentSession.resultLimit { results.removeFirst(ContentSession.resultLimit) }
        results.append(blob)
    }
}
