// Answers the roots of jobs with the cache. ``CacheIndex`` decides which results may be reused, and this class adds them to the asking
// job. Whatever cannot be read is not in the cache, and its shard runs. Confined to the content loop.
import EventLoop
import Model
import NodeCore
import Protocol
import ScatterCore
import ScatterJobs

final class ResultCache {
    /// A result of an earlier job, with the head that it has in the new one.
    private struct Hit {
        var reference: ResultReference
        let source: ContentCopies.Job
        /// The blob with its body, unless that is in the reference, and those into which a large body continues.
        let first: Blob?
        let rest: [Blob]

        var blobs: [Blob] { (first.map { [$0] } ?? []) + rest }
    }

    /// An answer names at most so many blobs, and costs at most so many bytes of reads or copies, unless one result does.
    private static let blobLimit: Int = 2_048
    private static let readLimit: Int = 256 << 20
    private static let copyLimit: Int = 16 << 20
    /// The most results whose heads are kept for later questions.
    private static let headLimit: Int = 200_000
    /// After this time without a question, the heads go, and so do indexes above this size.
    private static let idleTime: TimeSpan = .seconds(60)
    private static let keptIndexBytes: Int = 16 << 20
    /// Of the budget, a job whose input may never end holds at most one in so many bytes by reference.
    private static let streamParts: Int = 4

    private let copies: ContentCopies
    private var indexes: [String: CacheIndex] = [:]
    /// What can be reused of the first blobs of batches, by their digests.
    private var heads: [ContentDigest: [Int: ResultReference]] = [:]
    private var headCount: Int = 0
    private var askedAt: MonotonicTime?

    init(_ copies: ContentCopies) { self.copies = copies }

    func restIfIdle() {
        guard let last = askedAt, copies.loop.now - last > ResultCache.idleTime else { return }
        askedAt = nil
        heads = [:]
        headCount = 0
        indexes = indexes.filter { $0.value.bytes <= ResultCache.keptIndexBytes }
    }

    func answer(_ question: CacheQuestion, for job: ScatterJob) async throws(CoterieError) -> CacheAnswer {
        guard job.epoch == question.epoch else {
            throw CoterieError(.unavailable, "this node knows another root of gather \(job.id)")
        }
        defer { askedAt = copies.loop.now }
        let peers: [ScatterJob] = copies.view.jobs.cachePeers(of: job, context: question.context)
        let keys: [CacheKey] = question.shards.map(\.key)
        var answer: CacheAnswer = CacheAnswer()
        guard !job.spec.refresh else {
            answer.superseded = await index(of: job.owner, reading: peers).superseded(by: keys, among: peers)
            return answer
        }
        // A rerun usually needs only the keys of the last job.
        var places: [[CacheIndex.Place]] = await index(of: job.owner, reading: peers.suffix(1)).places(
            of: keys, among: peers)
        let refers: Bool =
            copies.view.level >= CacheKeys.referenceLevel
            && (job.inputEnded || job.referred.bytes < copies.disk.budget / ResultCache.streamParts)
        var found: (hits: [Hit], count: Int) = await find(question.shards, at: places, among: peers, refers: refers)
        if found.hits.count < found.count, indexes[job.owner]?.missing(of: peers).isEmpty == false {
            places = await index(of: job.owner, reading: peers).places(of: keys, among: peers)
            found = await find(question.shards, at: places, among: peers, refers: refers)
        }
        answer.count = found.count
        if refers {
            try await refer(to: found.hits, from: job, in: &answer)
        } else {
            answer.batches = try await copy(found.hits, to: job)
        }
        if question.wantsDifference, answer.batches.isEmpty, copies.view.level >= CacheKeys.referenceLevel {
            let isKnown: Bool = indexes[job.owner]?.knowsAny(of: keys, among: peers) ?? false
            answer.difference = await copies.difference(of: job, context: question.context, hasKnownKey: isKnown)
        }
        return answer
    }

    /// The owner's index, with all keys of these jobs that can be read.
    private func index(of owner: String, reading peers: [ScatterJob]) async -> CacheIndex {
        if indexes[owner]?.isFull ?? true { indexes[owner] = CacheIndex() }
        for (peer, blob) in (indexes[owner]?.missing(of: peers) ?? []).reversed() {
            guard let bytes = try? await copies.fetch(blob, for: .init(key: peers[peer].key, owner: owner)),
                let keys = try? CacheIndex.decode(bytes)
            else { continue }
            indexes[owner, default: CacheIndex()].add(keys, from: blob, of: peers[peer].key)
        }
        return indexes[owner] ?? CacheIndex()
    }

    /// Goes through so many shards as one answer can take.
    private func find(
        _ shards: [CacheQuestion.Shard], at places: [[CacheIndex.Place]], among peers: [ScatterJob], refers: Bool
    )
        async -> (hits: [Hit], count: Int)
    {
        var hits: [Hit] = []
        var named: Set<ContentDigest> = []
        var unreadable: Set<ContentDigest> = []
        var referred: [Int: [ContentDigest: Blob]] = [:]
        var (read, taken): (Int, Int) = (0, 0)
        for (count, (shard, places)) in zip(shards, places).enumerated() {
            guard named.count + taken / Blob.usualBytes < ResultCache.blobLimit, read < ResultCache.readLimit,
                refers || taken < ResultCache.copyLimit
            else { return (hits, count) }
            for place in places {
                let source = ContentCopies.Job(key: peers[place.peer].key, owner: peers[place.peer].owner)
                let blobs: [Blob] = peers[place.peer].results[place.batch].blobs
                guard let blob = blobs.first, !unreadable.contains(blob.digest) else { continue }
                if heads[blob.digest] == nil { read += blob.size }
                guard let results = await results(in: blob, of: source) else {
                    unreadable.insert(blob.digest)
                    continue
                }
                guard var reference = results[place.shard] else { continue }
                var first: Blob?
                if let digest = reference.slice?.digest {
                    if referred[place.peer] == nil {
                        referred[place.peer] = Dictionary(peers[place.peer].referred.map { ($0.digest, $0) }) { $1 }
                    }
                    first = digest == blob.digest ? blob : referred[place.peer]?[digest]
                    guard first?.isReleased == false else { continue }
                }
                (reference.head.shard, reference.head.label, reference.head.attempts) = (shard.number, shard.label, 0)
                let hit: Hit = Hit(reference: reference, source: source, first: first, rest: Array(blobs.dropFirst()))
                taken += refers ? reference.resolvedBytes : reference.head.facts.bodyBytes
                named.formUnion(hit.blobs.map(\.digest))
                hits.append(hit)
                break
            }
        }
        return (hits, shards.count)
    }

    private func results(in blob: Blob, of source: ContentCopies.Job) async -> [Int: ResultReference]? {
        if let known = heads[blob.digest] { return known }
        guard let bytes = try? await copies.fetch(blob, for: source),
            let results = await copies.loop.blocking({
                try? ResultReference.reusable(in: bytes, digest: blob.digest, ofJob: source.key)
            })
        else { return nil }
        if headCount > ResultCache.headLimit { (heads, headCount) = ([:], 0) }
        heads[blob.digest] = results
        headCount += results.count + 1
        return results
    }

    // MARK: - New batches

    /// Consecutive results that make one batch. A large result has its own.
    private static func batches(of hits: [Hit]) -> [[Hit]] {
        var batches: [[Hit]] = []
        var size: Int = 0
        for hit in hits {
            let bytes: Int = hit.reference.resolvedBytes
            if !hit.rest.isEmpty || batches.last?.last?.rest.isEmpty != true || size + bytes > Blob.usualBytes {
                batches.append([])
                size = 0
            }
            batches[batches.count - 1].append(hit)
            size += bytes
        }
        return batches
    }

    private static func record(of hits: [Hit]) -> ResultBatch {
        hits.reduce(into: ResultBatch()) { $0.note($1.reference.head) }
    }

    private func store(_ bytes: [UInt8], as contentClass: ContentClass, for job: ScatterJob) async throws(CoterieError)
        -> Blob
    {
        try await copies.store(bytes, copies: count(for: job), as: contentClass, for: copies.job(job))
    }

    private func count(for job: ScatterJob) -> Int { ContentPlan.copies(of: job.spec, members: copies.view.members) }

    private func refer(to hits: [Hit], from job: ScatterJob, in answer: inout CacheAnswer) async throws(CoterieError) {
        var linked: [ContentDigest: Blob] = [:]
        for (key, hits) in Dictionary(grouping: hits, by: \.source.key) {
            var seen: Set<ContentDigest> = Set(linked.keys)
            let blobs: [Blob] = hits.flatMap(\.blobs).filter { seen.insert($0.digest).inserted }
            let source = ContentCopies.Job(key: key, owner: job.owner)
            for blob in try await copies.link(blobs, of: source, copies: count(for: job), to: copies.job(job)) {
                linked[blob.digest] = blob
            }
        }
        let whole: [Hit] = hits.filter { $0.blobs.allSatisfy { linked[$0.digest] != nil } }
        var writes: [(batch: ResultBatch, blob: LoopFuture<Blob>)] = []
        for group in ResultCache.batches(of: whole) {
            var batch: ResultBatch = ResultCache.record(of: group)
            batch.resolvedBytes = group.reduce(ResultBlob.prefixBytes) { $0 + $1.reference.resolvedBytes }
            batch.blobs = group.flatMap(\.rest).compactMap { linked[$0.digest] }
            let bytes: [UInt8] = group.map(\.reference).encoded(forJob: job.key)
            if writes.count >= ContentService.streams.concurrency {
                _ = try await writes[writes.count - ContentService.streams.concurrency].blob.value()
            }
            let write = LoopFuture(on: copies.loop) { () throws(CoterieError) in
                try await self.store(bytes, as: .next, for: job)
            }
            writes.append((batch, write))
        }
        for (var batch, write) in writes {
            batch.blobs.insert(try await write.value(), at: 0)
            answer.batches.append(batch)
        }
        answer.referred = Set(whole.flatMap(\.blobs).map(\.digest)).sorted().compactMap { linked[$0] }
    }

    /// Below ``CacheKeys/referenceLevel``, and for a long stream.
    private func copy(_ hits: [Hit], to job: ScatterJob) async throws(CoterieError) -> [ResultBatch] {
        var bodies: [Int: ArraySlice<UInt8>] = [:]
        for sharing in Dictionary(grouping: hits, by: \.first?.digest).values {
            guard let blob = sharing[0].first, let bytes = try? await copies.fetch(blob, for: sharing[0].source) else {
                continue
            }
            for hit in sharing {
                guard let slice = hit.reference.slice else { continue }
                bodies[hit.reference.head.shard] = Array(bytes.dropFirst(slice.offset).prefix(slice.count))[...]
            }
        }
        var batches: [ResultBatch] = []
        copying: for group in ResultCache.batches(
            of: hits.filter { $0.first == nil || bodies[$0.reference.head.shard] != nil })
        {
            var batch: ResultBatch = ResultCache.record(of: group)
            let contentClass: ContentClass =
                batches.isEmpty && group[0].reference.head.shard <= job.done.firstMissing ? .next : .result
            let first: [UInt8] = group.map(\.reference).resolved(
                with: group.compactMap { bodies[$0.reference.head.shard] }, serial: .random(in: 0 ... .max))
            do throws(CoterieError) {
                batch.blobs = [try await store(first, as: contentClass, for: job)]
                for blob in group[0].rest {
                    guard let bytes = try? await copies.fetch(blob, for: group[0].source) else {
                        for stored in batch.blobs { await copies.discard(stored, for: copies.job(job)) }
                        continue copying
                    }
                    let prefix: [UInt8] = ResultBlob.prefix(epoch: 0, serial: .random(in: 0 ... .max))
                    batch.blobs.append(
                        try await store(prefix + bytes.dropFirst(prefix.count), as: contentClass, for: job))
                }
            } catch {
                // The root asks again, and these would only take its room.
                for stored in (batches + [batch]).flatMap(\.blobs) {
                    await copies.discard(stored, for: copies.job(job))
                }
                throw error
            }
            batches.append(batch)
        }
        return batches
    }
}
