// Simulates how a scatter job's root pod looks up results of earlier jobs in the cache. Replaces `CacheLookup` and
// `ResultCache`, but uses the real ``CacheIndex``. The root's node answers from its own copy of the replicated state,
// which may be behind. Its cache indexes are in memory, so a restart loses them.
import Model
import NodeCore
import ScatterJobs

extension World {
    /// The maximum number of shards in one lookup. It is small, so that even a small job needs several lookups and
    /// commits.
    private static let requestShards: Int = 4

    private func digest(_ first: UInt64, _ second: UInt64) -> ContentDigest {
        ContentDigest(digits: String(repeating: hexadecimal(first) + hexadecimal(second), count: 2)) ?? .absent
    }

    /// The next command of a root that has shards to look up. The root first commits the reused results, and then the
    /// shards' cache keys. Nil if the root must wait.
    func lookUp(for root: SimulatedRoot) throws -> ScatterJobCommand.Action? {
        let job: ScatterJob = root.job
        guard !job.awaitsSourceFiles, job.runnableCount < job.shardCount, let view = view(of: root),
            let inputs = scatter.chains.inputs[job.key],
            let known = view.jobs.job(withKey: job.key)
        else { return nil }
        let files: UInt64 = scatter.chains.files[job.key] ?? 0
        let isAnswered: Bool = root.lookedUp > job.runnableCount
        let end: Int = isAnswered ? root.lookedUp : min(job.runnableCount + World.requestShards, job.shardCount)
        if !isAnswered {
            root.keys = (job.runnableCount..<end).filter { !job.isSettled($0) }.map {
                ($0, CacheKey(digest(inputs[$0], files)))
            }
        }
        let context: ContentDigest = digest(0, files)
        let peers: [ScatterJob] = view.jobs.cachePeers(of: known, context: context)
        let index: CacheIndex = try index(of: job.owner, reading: peers, at: root.place.host)
        var commit = ScatterJobCommand.Commit()
        commit.epoch = root.epoch
        if job.spec.refresh {
            commit.superseded = index.superseded(by: root.keys.map(\.key), among: peers)
        } else if !isAnswered {
            let places: [[CacheIndex.Place]] = index.places(of: root.keys.map(\.key), among: peers)
            let holders: [CachedJob] = index.holders(
                of: root.keys.map(\.key), among: view.jobs.cacheCandidates(for: known, context: context))
            guard places.joined().allSatisfy({ place in holders.contains { $0.key == peers[place.peer].key } }) else {
                throw Violation("gather \(job.id): the index of the cache overlooks a result")
            }
            guard try reuse(places, among: peers, for: root, in: &commit) else { return nil }
        }
        root.lookedUp = end
        guard commit.batches.isEmpty else { return .commit(commit) }
        let bytes: [UInt8] = CacheIndex.encode(root.keys, run: job.run, firstShard: job.runnableCount)
        guard let blob = try store([:], size: bytes.count, as: .next, of: job, through: root.place.host) else {
            return nil
        }
        scatter.keyLists[blob.digest] = bytes
        commit.cacheKeys.blob = blob
        commit.cacheKeys.context = context
        commit.cacheKeys.endShard = end
        return .commit(commit)
    }

    private func index(of owner: String, reading peers: [ScatterJob], at host: Int) throws -> CacheIndex {
        let store: SimulatedContent = scatter.stores[host]
        var index: CacheIndex = store.indexes[owner] ?? CacheIndex()
        for (peer, blob) in index.missing(of: peers).reversed() {
            guard canFetch(blob, of: peers[peer].key, through: host), isCalm || chance(0.9),
                let bytes = scatter.keyLists[blob.digest]
            else { continue }
            index.add(try CacheIndex.decode(bytes), from: blob, of: peers[peer].key)
        }
        store.indexes[owner] = index
        return index
    }

    /// Adds to the commit a batch with the cached results that can be read. Returns false if there is no disk space for
    /// the batch.
    private func reuse(
        _ places: [[CacheIndex.Place]], among peers: [ScatterJob], for root: SimulatedRoot,
        in commit: inout ScatterJobCommand.Commit
    ) throws -> Bool {
        let host: Int = root.place.host
        var values: [Int: UInt64] = [:]
        var bodies: [Int: ContentDigest] = [:]
        for (shard, places) in zip(root.keys.map(\.shard), places) {
            let hits = places.lazy.compactMap {
                self.result(of: $0.shard, in: $0.batch, of: peers[$0.peer], through: host)
            }
            guard let hit = hits.first else { continue }
            values[shard] = hit.value
            bodies[shard] = hit.body.digest
            guard !commit.referred.contains(where: { $0.digest == hit.body.digest }) else { continue }
            guard let linked = try link(hit.body, to: root.job, through: host) else { return false }
            commit.referred.append(linked)
        }
        guard !values.isEmpty else { return true }
        let size: Int = SimulatedRoot.resultBytes * values.count
        guard let blob = try store(values, size: size, as: .next, of: root.job, through: host) else { return false }
        scatter.chains.bodies[blob.digest] = bodies
        var batch = ResultBatch()
        batch.blobs = [blob]
        batch.done = ShardSet(values.keys.sorted())
        batch.reused = values.count
        batch.resolvedBytes = size
        commit.batches = [batch]
        commit.position = root.position
        commit.status = root.told.status
        return true
    }

    /// Reads a shard's stored result. Also returns the stored file (blob) that contains the result's bytes, which for a
    /// reused result may have come from an earlier job. Nil if the result cannot be read.
    func result(of shard: Int, in batch: Int, of job: ScatterJob, through host: Int) -> (value: UInt64, body: Blob)? {
        let blob: Blob = job.results[batch].blobs[0]
        let name: ContentDigest = scatter.chains.bodies[blob.digest]?[shard] ?? blob.digest
        guard let body = ([blob] + job.referred).first(where: { $0.digest == name }),
            [blob, body].allSatisfy({ !$0.isReleased && canFetch($0, of: job.key, through: host) })
        else { return nil }
        return scatter.values[blob.digest]?[shard].map { ($0, body) }
    }

    /// The jobs and stores as the root's node sees them. Nil until that node has applied the command with which this
    /// root took over the job.
    func view(of root: SimulatedRoot) -> ContentView? {
        guard isWorking(root.place.host), let view = hosts[root.place.host].core?.contentView else { return nil }
        return view.jobs.job(withKey: root.job.key)?.epoch == root.epoch ? view : nil
    }
}
