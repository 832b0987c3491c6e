// Looks up the shards of a job in the result cache, on behalf of the root. Each shard has a cache key, a hash of the
// data that it gets. The lookup first commits the results that it finds from earlier jobs, and then the keys. A leaf
// may run a shard only once its key is committed. A new root continues after the last committed keys.
import EventLoop
import Model
import Protocol
import ScatterClient
import ScatterCore
import ScatterJobs

final class CacheLookup {
    /// The most keys in one blob.
    private static let keyLimit: Int = 50_000
    private static let adoptedBlobLimit: Int = 4_096
    /// The longest time spent hashing shards before a request is sent.
    private static let hashingTime: TimeSpan = .milliseconds(500)

    private let handle: JobHandle
    private let writer: ResultWriter
    private let hasher: ShardHasher
    private let earlier: EarlierKeys
    private let backend: any ScatterBackend
    /// `hashed` is the first shard that has no key yet. `published` is the first shard whose key is not committed.
    private var (hashed, published): (Int, Int)
    /// The shards that have a key, but for which the node has not yet said whether it has a cached result.
    private var unasked: ArraySlice<CacheRequest.Shard> = []
    private var publishedAt: MonotonicTime
    private var keys: [(shard: Int, key: CacheKey)] = []
    /// The first shard of each batch of reused results that has not been committed yet.
    private var pending: FIFO<Int> = FIFO()
    /// The node's explanation of why this job has no cache hits, such as a changed file; nil before the node has been
    /// asked.
    private var difference: String?
    private var notices: CacheNotices = CacheNotices()
    /// The checkpoints of the shards whose keys are not committed yet.
    private var adopted: [AdoptedCheckpoint] = []
    private var replicates: Replicates = Replicates()
    /// Whether results may be reused. False if it is unknown which results an earlier root has already reused.
    private var mayReuse: Bool = true

    /// Runs until every shard has been looked up, or the job ends.
    /// - Parameter backend: a separate connection to the node, which is closed when the lookup ends.
    static func start(for dispatcher: Dispatcher, writer: ResultWriter, backend: any ScatterBackend) {
        dispatcher.handle.loop.spawn {
            defer { backend.close() }
            do throws(CoterieError) {
                let handle: JobHandle = dispatcher.handle
                while !handle.job.isOpen { try await handle.nextChange() }
                guard !handle.job.hasAllRunnable else { return }
                let earlier = await EarlierKeys(handle, epoch: writer.epoch, backend: backend)
                let hasher = try await ShardHasher(handle, context: earlier.context)
                let lookup = CacheLookup(handle, writer, hasher, earlier, backend)
                try await lookup.run { dispatcher.machine.state == .running }
            } catch { dispatcher.fail("cannot use the cache: \(error)") }
        }
    }

    private init(
        _ handle: JobHandle, _ writer: ResultWriter, _ hasher: ShardHasher, _ earlier: EarlierKeys,
        _ backend: any ScatterBackend
    ) {
        self.handle = handle
        self.writer = writer
        self.hasher = hasher
        self.earlier = earlier
        self.backend = backend
        (hashed, published, publishedAt) = (handle.job.runnableCount, handle.job.runnableCount, handle.loop.now)
    }

    private func run(while isWanted: () -> Bool) async throws(CoterieError) {
        do { try await recallKeys() } catch { mayReuse = false }
        while isWanted(), !handle.job.inputEnded || published < handle.job.shardCount {
            try handle.checkOpen()
            while let first = pending.first, handle.job.done.contains(first) { pending.popFirst() }
            if isTimeToPublish {
                try await publish()
            } else if canLookUp, pending.isEmpty {
                try await lookUp()
            } else {
                await handle.changed.wait(atMost: .milliseconds(100), on: handle.loop)
            }
        }
    }

    /// Loads the keys that earlier roots have assigned. A root may have ended after committing a reused result but
    /// before committing its key, so the keys of such results are computed again.
    private func recallKeys() async throws(CoterieError) {
        var keyed: Set<Int> = []
        for blob in handle.job.cacheKeys.map(\.blob) {
            let bytes: [UInt8] = try await handle.fetch(blob, keeps: false)
            guard let known = try? CacheIndex.decode(bytes) else { return mayReuse = false }
            for (shard, key) in known {
                keyed.insert(shard)
                replicates.note(assigned: key)
            }
        }
        let reused: [Int] = handle.job.results.filter { $0.reused > 0 }.flatMap { $0.done.ranges.joined() }
        for (count, shard) in reused.filter({ !keyed.contains($0) && $0 < handle.job.shardCount }).sorted().enumerated()
        {
            if let held = try await hasher.heldKey(of: shard) {
                if !publishesHeldKeys { _ = replicates.take(held) }
            } else {
                _ = replicates.take(try await hasher.key(of: shard))
            }
            if count % 256 == 255 { await handle.loop.sleep(.zero) }
        }
    }

    /// A retry may have changed the recipe, under which the keys of the client's results would be wrong.
    private var publishesHeldKeys: Bool { handle.job.run == 0 }

    private var canLookUp: Bool {
        !unasked.isEmpty || hashed < handle.job.shardCount && keys.count < CacheLookup.keyLimit
    }

    /// All shards below this number either have a committed result from the cache or are known to need a leaf.
    /// One commit has only as many checkpoints as fit into it.
    private var decided: Int {
        var blobs: Int = 0
        let surplus: AdoptedCheckpoint? = adopted.first { checkpoint in
            defer { blobs += checkpoint.file.blobs.count + checkpoint.file.hostLists.count + 2 }
            return blobs > CacheLookup.adoptedBlobLimit
        }
        return min(pending.first ?? unasked.first?.number ?? hashed, surplus?.shard ?? .max)
    }

    /// Whether to commit the keys now. Each commit makes the job's record permanently larger, so the interval between
    /// commits grows.
    private var isTimeToPublish: Bool {
        guard decided > published else { return false }
        let isStopped: Bool = pending.isEmpty && !canLookUp
        if isStopped, handle.job.inputEnded || keys.count >= CacheLookup.keyLimit { return true }
        let commits = Int64(handle.job.cacheKeys.count)
        return handle.loop.now - publishedAt >= .milliseconds(commits * commits + (isStopped ? 0 : 1_000))
    }

    private func lookUp() async throws(CoterieError) {
        if unasked.isEmpty { try await hashShards() }
        guard !unasked.isEmpty else { return }
        let answer: CacheAnswer = try await ask(about: Array(unasked))
        unasked = unasked.dropFirst(max(answer.count, 1))
        difference = difference ?? answer.difference
        for change in answer.changes { notices.runsAgain(change.shard, because: change.text) }
        for checkpoint in answer.adopted { notices.continues(checkpoint.shard, from: checkpoint.job) }
        adopted += answer.adopted
        for (number, batch) in answer.batches.enumerated() {
            writer.add(reused: batch, referring: number == 0 ? answer.referred : [])
            if let first = batch.done.ranges.first { pending.append(first.lowerBound) }
        }
    }

    private func hashShards() async throws(CoterieError) {
        let until: MonotonicTime = handle.loop.now + CacheLookup.hashingTime
        var bytes: Int = 0
        while hashed < handle.job.shardCount, keys.count < CacheLookup.keyLimit, bytes < CacheRequest.byteLimit,
            handle.loop.now < until
        {
            if !handle.job.isSettled(hashed) {
                let known: CacheRequest.Shard? = await earlier.shard(hashed)
                let first: CacheKey = if let known { known.key } else { try await hasher.key(of: hashed) }
                let key: CacheKey = replicates.take(first)
                keys.append((hashed, key))
                if mayReuse, !handle.job.spec.refresh {
                    let label: String = if let known { known.label } else { try await hasher.label(of: hashed) }
                    unasked.append(CacheRequest.Shard(hashed, key: key, label: label))
                    bytes += CacheRequest.shardBytes + label.utf8.count
                }
            } else if publishesHeldKeys, let held = try? await hasher.heldKey(of: hashed) {
                keys.append((hashed, replicates.take(held)))
            }
            hashed += 1
            // Yield to the event loop: hashing input that is in memory never suspends this task, and the root must keep
            // sending heartbeats to its leaves.
            if hashed % 256 == 0 { await handle.loop.sleep(.zero) }
        }
    }

    /// Asks the node for the cached results of these shards. Retries while the node cannot store enough copies of the
    /// reused results.
    private func ask(about shards: [CacheRequest.Shard]) async throws(CoterieError) -> CacheAnswer {
        var lookup = CacheRequest()
        lookup.epoch = writer.epoch
        lookup.context = hasher.context
        lookup.shards = shards
        lookup.wantsDifference = difference == nil && published == 0
        let request = ContentRequest(.lookUp, bytes: lookup.encoded)
        let began: MonotonicTime = handle.loop.now
        var hasWaited: Bool = false
        defer { if hasWaited { handle.note(nil) } }
        while true {
            try handle.checkOpen()
            do throws(CoterieError) {
                let bytes: [UInt8] = try await backend.content(request)
                guard let answer = try? CacheAnswer(encoded: bytes) else {
                    throw CoterieError(.failed, "an answer of the wrong kind")
                }
                return answer
            } catch {
                guard error.isTransient || error.code == .tooLarge else { throw error }
                hasWaited = handle.loop.now - began > JobHandle.quietWait
                if hasWaited { handle.note(error) }
                await handle.loop.sleep(.milliseconds(error.code == .tooLarge ? 500 : 100))
            }
        }
    }

    private func publish() async throws(CoterieError) {
        var commit = ScatterJobCommand.Commit()
        (commit.epoch, commit.cacheKeys.context, commit.cacheKeys.endShard) = (writer.epoch, hasher.context, decided)
        let count: Int = keys.partitioningIndex { $0.shard >= commit.cacheKeys.endShard }
        if handle.job.spec.refresh {
            commit.superseded = try await ask(about: keys.prefix(count).map { .init($0.shard, key: $0.key) }).superseded
        }
        if published == 0 { commit.difference = difference ?? "" }
        // One line stays free for what the cache cannot see.
        commit.cacheNotices = notices.take(atMost: ScatterJob.cacheNoticeLimit - 1)
        commit.adopted = Array(adopted.prefix { $0.shard < commit.cacheKeys.endShard })
        adopted.removeFirst(commit.adopted.count)
        let bytes: [UInt8] = CacheIndex.encode(keys.prefix(count), run: handle.job.run, firstShard: published)
        commit.cacheKeys.blob = try await handle.store(bytes, as: .next)
        try await handle.send(.commit(commit))
        keys.removeFirst(count)
        (published, publishedAt) = (commit.cacheKeys.endShard, handle.loop.now)
    }
}
