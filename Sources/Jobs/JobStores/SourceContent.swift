// Lets a job refer to the results of its sources: describes them to its root, links their blobs into the job, and reads
// byte ranges of those blobs for its leaves. Confined to the content store's event loop.
import EventLoop
import Model
import Protocol
import Replicas
import ScatterCore
import ScatterJobs
import Security
import Wire

/// The blobs of a source's results, by digest.
struct SourceBlobs {
    private let key: UInt64
    private let revision: Int
    private let blobs: [ContentDigest: Blob]

    init(of source: ScatterJob) {
        key = source.key
        revision = source.revision
        blobs = Dictionary(source.outputBlobs.map { ($0.digest, $0) }) { first, _ in first }
    }

    func areCurrent(for source: ScatterJob) -> Bool { key == source.key && revision == source.revision }

    subscript(digest: ContentDigest) -> Blob {
        get throws(CoterieError) {
            guard let blob = blobs[digest], !blob.isReleased else {
                throw CoterieError(.notFound, "a part of a source's results has been removed to make room")
            }
            return blob
        }
    }
}

extension ContentCopies {
    private static func hash(_ bytes: ArraySlice<UInt8>) -> ContentDigest? {
        try? ContentHasher.digest(ofSlice: bytes)
    }

    private static let unreadable: CoterieError = CoterieError(.failed, "the results of a source cannot be read")

    /// Describes the results in a blob on this node; nil if the blob is not here. A blob of reused results is returned
    /// as it is, because their bodies may be on other nodes. A request with a `source` comes from the result cache, and
    /// gets the reusable results as references.
    func outlineLocally(_ request: ContentRequest) async throws(CoterieError) -> [UInt8]? {
        guard let bytes = await disk.read(request.blob.digest, key: request.key, staysCached: true) else { return nil }
        let answer: [UInt8]? = await loop.blocking { [digest = request.blob.digest, key = request.key] in
            guard (try? [ResultReference](decoding: bytes, ofJob: key)) == nil else { return bytes }
            guard request.source == 0 else {
                let reusable: [Int: ResultReference]? = try? ResultReference.reusable(
                    in: bytes, digest: digest, ofJob: key)
                return reusable.map { Array($0.values).encoded(forJob: key) }
            }
            return try? ResultOutline.encode(ResultOutline.all(in: bytes, digest: digest, hash: ContentCopies.hash))
        }
        // An empty answer tells the asking node that other copies will be no better.
        return answer ?? []
    }

    /// Describes the results in the first blob of a batch, without transferring them.
    func outline(_ digest: ContentDigest, among blobs: SourceBlobs, of source: Job) async throws(CoterieError)
        -> [UInt8]
    {
        let answer: [UInt8] = try await fetch(ContentRequest(.outline, blobs[digest]), for: source).bytes
        guard let references = try? [ResultReference](decoding: answer, ofJob: source.key) else { return answer }
        var originals: [ContentDigest: [Int: ResultOutline]] = [:]
        for (digest, wanted) in Dictionary(grouping: references.compactMap(\.slice), by: \.digest) {
            let answer: [UInt8] = try await fetch(ContentRequest(.outline, blobs[digest]), for: source).bytes
            guard let all = try? ResultOutline.decode(answer) else { throw ContentCopies.unreadable }
            let offsets: Set<Int> = Set(wanted.map(\.offset))
            originals[digest] = Dictionary(all.filter { offsets.contains($0.offset) }.map { ($0.offset, $0) }) { $1 }
        }
        var outlines: [ResultOutline] = []
        for reference in references {
            switch reference.body {
            case .inline(let bytes):
                outlines.append(ResultOutline(reference.head, body: bytes[...], at: nil, hash: ContentCopies.hash))
            case .stored(let slice):
                guard var outline = originals[slice.digest]?[slice.offset],
                    outline.head.facts == reference.head.withoutDetails.facts
                else { throw ContentCopies.unreadable }
                outline.head = reference.head
                outlines.append(outline)
            }
        }
        return ResultOutline.encode(outlines)
    }

    /// Links all the blobs that a request names into the job, with the job's number of copies.
    func borrow(_ request: ContentRequest, among blobs: SourceBlobs, of source: Job, for record: ScatterJob)
        async throws(CoterieError) -> [Blob]
    {
        guard record.chain.usesReferences else { throw CoterieError(.notAllowed, "this job cannot link its sources") }
        let wanted: [Blob] = try request.digests().map { digest throws(CoterieError) in try blobs[digest] }
        let count: Int = ContentPlan.copies(of: record.spec, members: view.members)
        let linked: [Blob] = try await link(wanted, of: source, copies: count, to: job(record))
        guard linked.count == wanted.count else { throw unreachable }
        return linked
    }

    /// Answers a client's request for byte ranges of the job's borrowed blobs, with one request to each node.
    func fetch(slicesIn request: ContentRequest, of record: ScatterJob) async throws(CoterieError) -> [UInt8] {
        guard let slices = try? [BlobSlice](encoded: request.bytes),
            slices.reduce(0, { $0 + $1.count + 1 }) <= Blob.largestBytes
        else { throw CoterieError(.badInput, "malformed list of byte ranges") }
        var nodes: [ContentDigest: [NodeID]] = [:]
        for digest in slices.map(\.digest) where nodes[digest] == nil {
            let holders: [NodeID] = record.borrowedBlob(digest)?.holders ?? []
            nodes[digest] = candidates(for: digest, preferred: holders).filter(holders.contains)
        }
        let owner: Job = job(record)
        var bodies: [ArraySlice<UInt8>?] = slices.map { _ in nil }
        for round in 0..<Blob.holderLimit where bodies.contains(nil) {
            var wanted: [NodeID: [Int]] = [:]
            for number in slices.indices where bodies[number] == nil {
                guard let id = nodes[slices[number].digest]?.dropFirst(round).first else { throw unreachable }
                wanted[id, default: []].append(number)
            }
            let calls = askEach(wanted.keys.sorted(), on: loop) { [wanted] id throws(CoterieError) in
                let call = ContentRequest(.slices, bytes: (wanted[id] ?? []).map { slices[$0] }.encoded)
                return try await self.send(call, to: id, for: owner)
            }
            for (id, call) in calls {
                var reader = ByteReader((try? await call.value()) ?? [])
                for number in wanted[id] ?? [] where (try? reader.bool()) == true {
                    bodies[number] = try? reader.raw(slices[number].count)
                }
            }
        }
        guard !bodies.contains(nil) else { throw unreachable }
        return bodies.reduce(into: []) { $0 += $1 ?? [] }
    }
}
