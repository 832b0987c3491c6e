// Answers the cache lookups of the roots of jobs that use the result cache. ``CacheIndex`` decides which results may be
// reused, and this class adds them to the asking job. A result that cannot be read counts as a miss, and its shard
// runs. Confined to the content store's event loop.
import EventLoop
import Model
import NodeCore
import Protocol
import ScatterCore
import ScatterJobs

final class ResultCache {
    /// A result of an earlier job. Its header is rewritten with the shard number and label of the new job.
    private struct Hit {
        var reference: ResultReference
        let source: ContentCopies.Job
        /// `first` is the blob in which the result's body begins, or nil if the body is inline in the reference. `rest`
        /// holds the remainder of a large body.
        let first: Blob?
        let rest: [Blob]
        let place: CacheIndex.Place
        /// Nil if the result does not depend on the host's files.
        let claim: HostFileJudge.Claim?

        var blobs: [Blob] { (first.map { [$0] } ?? []) + rest + (claim?.lists ?? []) }
    }

    /// The limits of one answer: how many blobs it names, and how many bytes are read or copied for it. A single result
    /// may exceed them.
    private static let blobLimit: Int = 2_048
    private static let readLimit: Int = 256 << 20
    private static let copyLimit: Int = 16 << 20
    /// The most results whose headers are kept in memory for later requests.
    private static let headLimit: Int = 200_000
    /// After this long without a request, the cached result headers are dropped, as are indexes larger than
    /// ``keptIndexBytes``.
    private static let idleTime: TimeSpan = .seconds(60)
    private static let keptIndexBytes: Int = 16 << 20
    /// Limits the references of a job whose input is still open and may never end, because a referenced blob cannot be
    /// deleted. Such a job may refer to cached blobs of at most the storage budget divided by this number. Further
    /// results are copied.
    private static let streamParts: Int = 4
    /// The most keys and labels of an earlier job in one answer.
    private static let earlierKeyLimit: Int = 4_096
    private static let recentHolders: Int = 4

    let copies: ContentCopies
    private var indexes: [String: CacheIndex] = [:]
    /// The reusable results in the first blob of each batch that was read, by the blob's digest and then by shard.
    private var heads: [ContentDigest: [Int: ResultReference]] = [:]
    private var headCount: Int = 0
    /// The last blob of keys that a root has taken keys from. It asks again each time more of its input has arrived.
    private var lastKeys: (digest: ContentDigest, keys: [(shard: Int, key: CacheKey)])?
    private var askedAt: MonotonicTime?
    /// Those of the jobs that have asked last.
    private var judges: [HostFileJudge] = []

    init(_ copies: ContentCopies) { self.copies = copies }

    func restIfIdle() {
        guard let last = askedAt, copies.loop.now - last > ResultCache.idleTime else { return }
        askedAt = nil
        heads = [:]
        headCount = 0
        lastKeys = nil
        judges = []
        indexes = indexes.filter { $0.value.bytes <= ResultCache.keptIndexBytes }
    }

    /// - Parameter isPreview: the job does not exist, and the answer only names the hits.
    func answer(_ request: CacheRequest, for job: ScatterJob, isPreview: Bool = false) async throws(CoterieError)
        -> CacheAnswer
    {
        guard job.epoch == request.epoch else {
            throw CoterieError(.unavailable, "this node knows another root of gather \(job.id)")
        }
        defer { askedAt = copies.loop.now }
        if let first = request.earlierKeysFrom {
            guard job.revision >= request.revision else {
                throw CoterieError(.unavailable, "this node has an older record of gather \(job.id)")
            }
            return await earlierKeys(of: job, from: first)
        }
        let jobs: ScatterJobMachine = copies.view.jobs
        let candidates: [CachedJob] = jobs.cacheCandidates(for: job, context: request.context)
        let keys: [CacheKey] = request.shards.map(\.key)
        var answer = CacheAnswer()
        guard !job.spec.refresh else {
            let peers: [ScatterJob] = jobs.cachePeers(of: job, context: request.context, among: candidates)
            answer.superseded = await index(of: job.owner, reading: peers).superseded(by: keys, among: peers)
            return answer
        }
        let refers: Bool =
            job.inputEnded || request.isFromClient || job.referred.bytes < copies.disk.budget / ResultCache.streamParts
        var peers: [ScatterJob] = []
        func search(_ holders: [CachedJob]) async throws(CoterieError) -> (hits: [Hit], count: Int) {
            peers = jobs.cachePeers(of: job, context: request.context, among: holders)
            let places: [[CacheIndex.Place]] = indexes[job.owner, default: CacheIndex()].places(of: keys, among: peers)
            let found = try await find(request.shards, at: places, among: peers, refers: refers, for: job)
            answer.changes = found.changes
            return (found.hits, found.count)
        }
        // Index only the newest job at first, and try only the newest holders, because a rerun usually needs no others.
        let recent: [CachedJob] = await index(of: job.owner, reading: candidates.suffix(1), in: jobs)
            .holders(of: keys, among: candidates).suffix(ResultCache.recentHolders)
        var found: (hits: [Hit], count: Int) = try await search(recent)
        if found.hits.count < found.count {
            let hit: Set<Int> = Set(found.hits.map(\.reference.head.shard))
            let older: [CachedJob] = await index(of: job.owner, reading: candidates, in: jobs)
                .holders(of: request.shards.filter { !hit.contains($0.number) }.map(\.key), among: candidates)
            let all: Set<UInt64> = Set((recent + older).map(\.key))
            if !older.isEmpty { found = try await search(candidates.filter { all.contains($0.key) }) }
        }
        answer.count = found.count
        guard !isPreview else {
            answer.hits = ShardSet(found.hits.map(\.reference.head.shard))
            let isKnown: [Bool] = indexes[job.owner]?.knows(keys, among: peers) ?? []
            answer.known = ShardSet(zip(request.shards, isKnown).filter(\.1).map(\.0.number))
            return answer
        }
        if refers {
            try await refer(to: found.hits, from: job, in: &answer)
        } else {
            answer.batches = try await copy(found.hits, to: job)
        }
        if job.spec.checkpoint != nil, job.rules == .checked, !request.isFromClient {
            let hit: Set<Int> = Set(found.hits.map(\.reference.head.shard))
            let missed: [CacheRequest.Shard] = request.shards.prefix(found.count).filter { !hit.contains($0.number) }
            let offers: [CheckpointOffer?] = indexes[job.owner]?.checkpoints(of: missed.map(\.key), among: peers) ?? []
            try await CheckpointAdoption(job: job, copies: copies, judge: judge(for: job)).adopt(
                zip(missed, offers).compactMap { shard, offer in offer.map { (shard.number, $0) } }, into: &answer)
        }
        if request.wantsDifference, answer.batches.isEmpty, answer.changes.isEmpty, answer.adopted.isEmpty {
            let isKnown: Bool = indexes[job.owner]?.knows(keys, among: peers).contains(true) ?? false
            answer.difference = await copies.difference(of: job, context: request.context, hasKnownKey: isKnown)
        }
        return answer
    }

    /// The context, keys and labels that the newest job with the same stored data has for this job's next shards. A
    /// shard without a usable result there is left out, because only the result has the label.
    private func earlierKeys(of job: ScatterJob, from first: Int) async -> CacheAnswer {
        var answer = CacheAnswer()
        let (jobs, own): (ScatterJobMachine, CachedJob) = (copies.view.jobs, CachedJob(job))
        var hasContext: Bool = false
        for other in jobs.cacheCandidates(for: job, context: nil).reversed()
        where other.files == own.files && (!hasContext || own.firstInput != nil && other.firstInput == own.firstInput) {
            guard let peer = jobs.cachePeers(of: job, context: nil, among: [other]).first, job.hasContext(of: peer),
                let context = peer.cacheKeys.last?.context
            else { continue }
            hasContext = true
            answer.context = context
            let end: Int = min(job.equalShardCount(with: peer), peer.done.end)
            // A root reads the keys of held results from the input.
            if job.done.contains(first) { break }
            guard first < end else { continue }
            let shards: [CacheRequest.Shard] = await keys(of: peer, in: first..<end)
            guard !shards.isEmpty else { continue }
            let places: [[CacheIndex.Place]] = await index(of: job.owner, reading: [peer]).places(
                of: shards.map(\.key), among: [peer])
            let found: (hits: [Hit], count: Int) = await findStored(
                shards, at: places, among: [peer], refers: true, keepsLabels: true)
            answer.count = found.count
            answer.earlier = found.hits.map(\.reference.head).map {
                CacheRequest.Shard($0.shard, key: shards[$0.shard - first].key, label: $0.label)
            }
            break
        }
        return answer
    }

    /// The keys of the leading shards in the range, from one blob. Empty if the blob cannot be read. Also empty if the
    /// blob skips shards, as after a retry or a change of root, because replicates may then be numbered differently.
    private func keys(of job: ScatterJob, in range: Range<Int>) async -> [CacheRequest.Shard] {
        guard let number = job.cacheKeys.firstIndex(where: { $0.endShard > range.lowerBound }) else { return [] }
        let blob: Blob = job.cacheKeys[number].blob
        if lastKeys?.digest != blob.digest {
            guard !blob.isReleased, let bytes = try? await copies.fetch(blob, for: copies.job(job)),
                let keys = try? CacheIndex.decode(bytes)
            else { return [] }
            lastKeys = (blob.digest, keys)
        }
        let start: Int = number == 0 ? 0 : job.cacheKeys[number - 1].endShard
        guard let keys = lastKeys?.keys, keys.lazy.map(\.shard).elementsEqual(start..<job.cacheKeys[number].endShard)
        else { return [] }
        return keys.dropFirst(range.lowerBound - start).prefix(min(range.count, ResultCache.earlierKeyLimit))
            .map { CacheRequest.Shard($0.shard, key: $0.key) }
    }

    /// Returns the owner's index of cache keys, after adding the keys of the jobs in `peers`. Keys that cannot be
    /// fetched are left out.
    private func index(of owner: String, reading peers: [ScatterJob]) async -> CacheIndex {
        if indexes[owner]?.isFull ?? true { indexes[owner] = CacheIndex() }
        for (peer, blob) in (indexes[owner]?.missing(of: peers) ?? []).reversed() {
            guard let bytes = try? await copies.fetch(blob, for: .init(key: peers[peer].key, owner: owner)),
                let keys = try? CacheIndex.decode(bytes)
            else { continue }
            indexes[owner, default: CacheIndex()].add(keys, from: blob, of: peers[peer].key)
        }
        indexes[owner]?.noteComplete(peers)
        return indexes[owner] ?? CacheIndex()
    }

    private func index(of owner: String, reading candidates: [CachedJob], in jobs: ScatterJobMachine) async
        -> CacheIndex
    {
        if indexes[owner]?.isFull ?? true { indexes[owner] = CacheIndex() }
        let unread: [CachedJob] = indexes[owner]?.unread(among: candidates) ?? []
        return await index(of: owner, reading: unread.compactMap { jobs.job(withKey: $0.key) })
    }

    private func judge(for job: ScatterJob) -> HostFileJudge {
        if let known = judges.first(where: { $0.serves(job) }) { return known }
        let judge = HostFileJudge(for: job, copies)
        judges = judges.suffix(ResultCache.recentHolders) + [judge]
        return judge
    }

    /// Like ``findStored(_:at:among:refers:keepsLabels:)``, without the results whose host files have changed.
    private func find(
        _ shards: [CacheRequest.Shard], at places: [[CacheIndex.Place]], among peers: [ScatterJob], refers: Bool,
        for job: ScatterJob
    ) async throws(CoterieError) -> (hits: [Hit], count: Int, changes: [CacheChange]) {
        let judge: HostFileJudge = judge(for: job)
        let positions: [Int: Int] = Dictionary(zip(shards.map(\.number), 0...)) { $1 }
        var (places, reasons): ([[CacheIndex.Place]], [Int: String]) = (places, [:])
        while true {
            let (hits, count): ([Hit], Int) = await findStored(shards, at: places, among: peers, refers: refers)
            let claimed: [Hit] = hits.filter { $0.claim != nil }
            let changes: [String?] = try await judge.changes(of: claimed.compactMap(\.claim))
            guard changes.contains(where: { $0 != nil }) else {
                for hit in hits { reasons[hit.reference.head.shard] = nil }
                let listed: [CacheChange] = shards.prefix(count).compactMap { shard in
                    reasons[shard.number].map { CacheChange(shard: shard.number, text: $0) }
                }
                return (hits, count, listed)
            }
            // An older result may be from before a change that has been undone.
            for case (let hit, let change?) in zip(claimed, changes) {
                let shard: Int = hit.reference.head.shard
                reasons[shard] = reasons[shard] ?? change
                if let at = positions[shard] { places[at].removeAll { $0 == hit.place } }
            }
        }
    }

    /// Looks up shards in order until the answer reaches its blob or byte limit. `count` is the number of shards looked
    /// up.
    private func findStored(
        _ shards: [CacheRequest.Shard], at places: [[CacheIndex.Place]], among peers: [ScatterJob], refers: Bool,
        keepsLabels: Bool = false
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
                if referred[place.peer] == nil {
                    referred[place.peer] = Dictionary(peers[place.peer].referred.map { ($0.digest, $0) }) { $1 }
                }
                var claim: HostFileJudge.Claim?
                if case let text = reference.head.facts.hostFiles, !text.isEmpty {
                    guard let record = HostFileRecord(text: text),
                        case let lists = record.lists.compactMap({ referred[place.peer]?[$0] }),
                        lists.count == record.lists.count
                    else { continue }
                    claim = .init(node: reference.head.node, lists: lists, inline: record.inline, source: source)
                }
                var first: Blob?
                if let digest = reference.slice?.digest {
                    first = digest == blob.digest ? blob : referred[place.peer]?[digest]
                    guard first?.isReleased == false else { continue }
                }
                if reference.head.source == nil {
                    reference.head.source = ResultSource(job: peers[place.peer].id, shard: place.shard)
                }
                reference.head.shard = shard.number
                if !keepsLabels { reference.head.label = shard.label }
                reference.head.attempts = 0
                let hit = Hit(
                    reference: reference, source: source, first: first, rest: Array(blobs.dropFirst()), place: place,
                    claim: claim)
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
        // Let the node that has the blob list its results, so that their bodies stay where they are.
        var request = ContentRequest(.outline, blob)
        request.source = source.key
        guard let bytes = try? await copies.fetch(request, for: source).bytes,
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

    /// Groups consecutive results into batches of about one blob. A result with several blobs gets its own batch.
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
        try await copies.store(Payload(bytes), copies: count(for: job), as: contentClass, for: copies.job(job))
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

    /// Copies reused results into the job instead of referring to them. Used for a job with open input that has
    /// reached its limit of references.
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
                // Discard the blobs stored so far: the root repeats its request, and they would only use up the job's
                // space.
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
