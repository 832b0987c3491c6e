// Lets a job reuse results of earlier jobs without copying them. The earlier jobs' blobs are hard-linked into the job,
// and the job stores only references to byte ranges in them. When a client reads such results, the references are
// replaced by the bytes. Confined to the content store's event loop.
import EventLoop
import Model
import Protocol
import Replicas
import ScatterCore
import ScatterJobs
import Wire

extension ContentCopies {
    /// Adds blobs of `source` to the job, each on `copies` nodes. The result omits the blobs that no running node has.
    func link(_ blobs: [Blob], of source: Job, copies: Int, to job: Job) async throws(CoterieError) -> [Blob] {
        var linked: [Blob] = blobs.map { Blob(digest: $0.digest, size: $0.size, holders: []) }
        let usable: Set<NodeID> = Set(searched)
        var untried: [ArraySlice<NodeID>] = blobs.map { $0.holders.filter(usable.contains)[...] }
        while true {
            var wanted: [NodeID: [Int]] = [:]
            for number in blobs.indices {
                for _ in linked[number].holders.count..<copies {
                    if let id = untried[number].popFirst() { wanted[id, default: []].append(number) }
                }
            }
            guard !wanted.isEmpty else { break }
            let calls = askEach(wanted.keys.sorted(), on: loop) { [wanted] id throws(CoterieError) in
                var request = ContentRequest(.link, bytes: (wanted[id] ?? []).map { blobs[$0].digest }.encoded)
                request.source = source.key
                return try await self.send(request, to: id, for: job)
            }
            for (id, call) in calls {
                let answer: [UInt8] = (try? await call.value()) ?? []
                for (number, isThere) in zip(wanted[id] ?? [], answer) where isThere == 1 {
                    linked[number].holders.append(id)
                }
            }
        }
        for number in blobs.indices where linked[number].holders.count < copies {
            let holders: [NodeID] = linked[number].holders
            guard let bytes = try? await fetch(blobs[number], for: source) else { continue }
            linked[number].holders += try await store(
                Payload(bytes), copies: copies - holders.count, besides: holders, as: .result, for: job
            ).holders
        }
        return linked.filter { $0.holders.count >= copies }
    }

    /// Answers a client's `get`. If the blob holds references to reused results, the answer has the results themselves.
    func fetchResolved(_ request: ContentRequest, for job: Job) async throws(CoterieError) -> Payload {
        let stored: Payload = try await fetch(request, for: job)
        var references: [ResultReference]
        do {
            guard let all = try [ResultReference](decoding: stored.bytes, ofJob: job.key) else { return stored }
            references = all
        } catch { throw CoterieError(.failed, "the list of reused results cannot be read: \(error)") }
        if let shards = request.shards.ranges.first { references.removeAll { !shards.contains($0.head.shard) } }
        let slices: [BlobSlice] = references.compactMap(\.slice)
        var bodies: [ArraySlice<UInt8>?] = slices.map { _ in nil }
        for id in candidates(for: request.blob.digest, preferred: request.blob.holders) {
            let missing: [Int] = slices.indices.filter { bodies[$0] == nil }
            guard !missing.isEmpty else { break }
            let call = ContentRequest(.slices, bytes: missing.map { slices[$0] }.encoded)
            var reader = ByteReader((try? await send(call, to: id, for: job)) ?? [])
            for number in missing where (try? reader.bool()) == true {
                bodies[number] = try? reader.raw(slices[number].count)
            }
        }
        guard !bodies.contains(nil) else { throw unreachable }
        return Payload(references.resolved(with: bodies.compactMap { $0 }))
    }

    /// Answers a request for slices of blobs. For each slice, the answer says whether this node has it, followed by its
    /// bytes.
    func answer(slicesIn request: ContentRequest) async throws(CoterieError) -> [UInt8] {
        guard let slices = try? [BlobSlice](encoded: request.bytes),
            slices.reduce(0, { $0 + $1.count + 1 }) <= Blob.largestBytes
        else { throw CoterieError(.badInput, "malformed list of stretches") }
        var writer = ByteWriter()
        for bytes in await disk.read(slices, key: request.key) { writer.optional(bytes) { $0.raw($1) } }
        return writer.bytes
    }
}

extension ScatterJob {
    /// Returns `digests`. If one of them names a blob of references, also returns the digests of the earlier jobs'
    /// blobs that this job refers to, because reading the references needs them. No digests stand for the borrowed blobs.
    func including(referredBy digests: [ContentDigest]) -> [ContentDigest] {
        guard !digests.isEmpty else {
            return borrowed.lazy.filter { !$0.isReleased }.prefix(ContentService.locateLimit).map(\.digest)
        }
        let lists: Set<ContentDigest> = Set(results.filter { $0.resolvedBytes > 0 }.compactMap(\.blobs.first?.digest))
        guard digests.contains(where: lists.contains) else { return digests }
        return digests + referred.lazy.filter { !$0.isReleased }.prefix(ContentService.locateLimit).map(\.digest)
    }
}
