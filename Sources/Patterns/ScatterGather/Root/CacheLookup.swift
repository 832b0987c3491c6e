// The root's pass over the shards of a job with the cache. It commits the results that earlier jobs have, and then the shards' keys,
// which lets leaves run the others. A successor continues behind the last committed keys.
// Equal shards of a job are replicates. Each has a key of its own, so no earlier result is reused twice.
import EventLoop
import Model
import Protocol
import ScatterClient
import ScatterCore
import ScatterJobs

final class CacheLookup {
    /// The most keys in one blob.
    private static let keyLimit: Int = 50_000
    /// A question to the node has at most so many bytes, and shards are hashed for at most this time before it is sent.
    private static let questionBytes: Int = 2 << 20
    private static let questionShardBytes: Int = 48
    private static let hashingTime: TimeSpan = .milliseconds(500)

    private let handle: JobHandle
    private let writer: ResultWriter
    private let hasher: ShardHasher
    private let backend: any ScatterBackend
    /// The first shard that has no key, and the first whose key is not committed.
    private var (hashed, published): (Int, Int)
    /// Those with a key that no answer of the node has covered yet.
    private var unasked: ArraySlice<CacheQuestion.Shard> = []
    private var publishedAt: MonotonicTime
    private var keys: [(shard: Int, key: CacheKey)] = []
    /// The first shard of each batch of reused results that is on its way into the job's record.
    private var pending: FIFO<Int> = FIFO()
    /// Why nothing has been reused so far; nil before the node has been asked.
    private var difference: String?
    /// The keys that shards of this job have, each with the number of the next replicate to try.
    private var taken: [CacheKey: Int] = [:]
    /// False if it is unknown which results an earlier root has reused.
    private var mayReuse: Bool = true

    /// Runs until every shard has been looked up, or the job ends.
    /// - Parameter backend: a stream of its own, which this closes.
    static func start(for dispatcher: Dispatcher, writer: ResultWriter, backend: any ScatterBackend) {
        dispatcher.handle.loop.spawn {
            defer { backend.close() }
            do throws(CoterieError) {
                let handle: JobHandle = dispatcher.handle
                while !handle.job.isOpen { try await handle.nextChange() }
                guard !handle.job.hasAllRunnable else { return }
                let hasher: ShardHasher = try await ShardHasher(handle)
                try await CacheLookup(handle, writer, hasher, backend).run { dispatcher.machine.state == .running }
            } catch { dispatcher.fail("cannot use the cache: \(error)") }
        }
    }

    private init(_ handle: JobHandle, _ writer: ResultWriter, _ hasher: ShardHasher, _ backend: any ScatterBackend) {
        (self.handle, self.writer, self.hasher, self.backend) = (handle, writer, hasher, backend)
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

    /// Takes the keys that earlier roots have given out. One may have ended between the commits of a reused result and of its key.
    private func recallKeys() async throws(CoterieError) {
        var keyed: Set<Int> = []
        for blob in handle.job.cacheKeys.map(\.blob) {
            let bytes: [UInt8] = try await handle.fetch(blob, keeps: false)
            guard let known = try? CacheIndex.decode(bytes) else { return mayReuse = false }
            for (shard, key) in known {
                keyed.insert(shard)
                taken[key] = 1
            }
        }
        let reused: [Int] = handle.job.results.filter { $0.reused > 0 }.flatMap { $0.done.ranges.joined() }
        for (count, shard) in reused.filter({ !keyed.contains($0) }).sorted().enumerated() {
            _ = try await takeKey(for: shard)
            if count % 256 == 255 { await handle.loop.sleep(.zero) }
        }
    }

    private func takeKey(for shard: Int) async throws(CoterieError) -> CacheKey {
        let first: CacheKey = try await hasher.key(of: shard)
        var number: Int = taken[first] ?? 0
        while taken[first.replicate(number)] != nil { number += 1 }
        taken[first.replicate(number)] = 1
        taken[first] = number + 1
        return first.replicate(number)
    }

    private var canLookUp: Bool {
        !unasked.isEmpty || hashed < handle.job.shardCount && keys.count < CacheLookup.keyLimit
    }

    /// The shards below this have a committed result from the cache, or need a leaf.
    private var decided: Int { pending.first ?? unasked.first?.number ?? hashed }

    /// Each commit stays in the record, so the pause between them grows.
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
        for (number, batch) in answer.batches.enumerated() {
            writer.add(reused: batch, referring: number == 0 ? answer.referred : [])
            if let first = batch.done.ranges.first { pending.append(first.lowerBound) }
        }
    }

    private func hashShards() async throws(CoterieError) {
        let until: MonotonicTime = handle.loop.now + CacheLookup.hashingTime
        var bytes: Int = 0
        while hashed < handle.job.shardCount, keys.count < CacheLookup.keyLimit, bytes < CacheLookup.questionBytes,
            handle.loop.now < until
        {
            if !handle.job.isSettled(hashed) {
                let key: CacheKey = try await takeKey(for: hashed)
                keys.append((hashed, key))
                if mayReuse, !handle.job.spec.refresh {
                    let label: String = try await hasher.label(of: hashed)
                    unasked.append(CacheQuestion.Shard(hashed, key: key, label: label))
                    bytes += CacheLookup.questionShardBytes + label.utf8.count
                }
            }
            hashed += 1
            // Input that is in memory never suspends this task, and the leaves need their heartbeats.
            if hashed % 256 == 0 { await handle.loop.sleep(.zero) }
        }
    }

    /// Waits while the reused results cannot get their copies.
    private func ask(about shards: [CacheQuestion.Shard]) async throws(CoterieError) -> CacheAnswer {
        var question: CacheQuestion = CacheQuestion()
        question.epoch = writer.epoch
        question.context = hasher.context
        question.shards = shards
        question.wantsDifference = difference == nil && published == 0
        let request: ContentRequest = ContentRequest(.lookUp, bytes: question.encoded)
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
                // An agent of an earlier release, whose program has been replaced, cannot read the question.
                if error.code == .badInput, !handle.job.spec.refresh {
                    var nothing: CacheAnswer = CacheAnswer()
                    nothing.count = shards.count
                    return nothing
                }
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
        let bytes: [UInt8] = CacheIndex.encode(keys.prefix(count), run: handle.job.run, firstShard: published)
        commit.cacheKeys.blob = try await handle.store(bytes, as: .next)
        try await handle.send(.commit(commit))
        keys.removeFirst(count)
        (published, publishedAt) = (commit.cacheKeys.endShard, handle.loop.now)
    }
}
