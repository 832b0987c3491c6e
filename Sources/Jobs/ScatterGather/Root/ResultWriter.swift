// Makes results durable: packs them into batches, stores those on enough nodes, and commits them. A shard counts as
// done only after that, and until then its leaf keeps the result for the next root. While one round of batches is being
// stored and committed, new results accumulate for the next round.
import EventLoop
import Model
import Protocol
import ScatterClient
import ScatterCore
import ScatterJobs
import Security
import Wire

final class ResultWriter {
    typealias Holder = (leaf: LeafID, attempt: AttemptID)

    /// The largest result of one shard. The list of blobs of a larger result would not fit into one log entry.
    static let resultLimit: Int = Limit.resultBytes.maximum
    static let blobLimit = resultLimit / Blob.usualBytes + 1
    static let blobsInFlight = 4
    static let batchResults = 4_096
    /// Once a job has all its input, results accumulate for this long between commits. Before that, this interval does
    /// not apply, because the client may be waiting for a result before it sends more input.
    static let commitInterval = TimeSpan.milliseconds(200)
    /// The first results are committed sooner, because the leader decides by them how many leaves the job gets.
    static let firstCommitDelay: TimeSpan = .milliseconds(100)

    private final class Batch {
        var record = ResultBatch()
        /// The content: heads and small bodies, then at most one large body.
        var bytes = ByteWriter()
        var large: ResultBuffer?
        /// How many bytes of the content are already stored in the blobs of ``record``.
        var stored = 0
        var count = 0
        var lowest = Int.max
        var holders: [Holder] = []
        var failures: [GatherFailure] = []
        var referred: [Blob] = []

        var size: Int { bytes.count + Int(large?.count ?? 0) }
        var isFull: Bool {
            large != nil || !record.blobs.isEmpty || bytes.count >= Blob.usualBytes
                || count >= ResultWriter.batchResults
        }
    }

    let epoch: Int
    var status: () -> RootStatus = { RootStatus() }
    var onCommitted: (([Holder]) -> Void)?
    /// Called before the last commit. Returns whether the job may be ended as succeeded together with that commit.
    var maySucceed: () async -> Bool = { false }
    /// Whether the job was ended as succeeded together with the last commit.
    private(set) var hasSucceeded = false

    private let handle: JobHandle
    private let loop: EventLoop
    private var batches: [Batch] = []
    /// The batch that takes further small results.
    private var open: Batch?
    private var committed: (batches: Int, shards: ShardSet)
    private var serial: UInt64 = .random(in: 0..<1 << 62)
    private var isEnded = false
    private var isStatusUrgent: Bool = false
    private var failure: CoterieError?
    private let hasWork = LoopCondition()
    private lazy var notes: ResultNotes = ResultNotes(handle)
    /// The lists of the host's files: the digests of all that have come, and those that wait to be stored and committed.
    private var lists: (known: Set<ContentDigest>, unstored: [[UInt8]], uncommitted: [Blob]) = ([], [], [])

    init(_ handle: JobHandle, epoch: Int) {
        (self.handle, self.epoch, loop) = (handle, epoch, handle.loop)
        committed = (handle.job.results.count, handle.job.done)
        committed.shards.formUnion(handle.job.failed)
        committed.shards.formUnion(handle.job.timedOut)
    }

    /// False may also mean that the job's record does not show the last commit yet.
    var hasOutput: Bool { handle.job.outputBytes > 0 || batches.contains { $0.record.outputBytes > 0 } }

    func add(_ head: ShardResult, _ body: ResultBuffer, heldBy holder: Holder? = nil, failure: GatherFailure? = nil) {
        notes.add(head, body)
        let isLarge = body.count > ResultBuffer.memoryLimit
        let batch = (isLarge ? nil : open) ?? Batch()
        if batch.count == 0 { batches.append(batch) }
        pack(head, body, into: batch)
        if let holder { batch.holders.append(holder) }
        if let failure, batch.failures.count < GatherProgress.failureLimit { batch.failures.append(failure) }
        if !isLarge { open = batch.isFull ? nil : batch }
        if batch.count == 1 || batch.isFull { hasWork.signal() }
    }

    /// A result that its leaf has stored, and that only needs to be committed.
    func add(_ head: ShardResult, storedIn blobs: [Blob], heldBy holder: Holder) {
        notes.add(head, nil)
        let batch = Batch()
        batch.record.note(head)
        (batch.record.blobs, batch.count, batch.lowest, batch.holders) = (blobs, 1, head.shard, [holder])
        batches.append(batch)
        hasWork.signal()
    }

    /// A list that later results name. It is committed with them or before.
    func add(hostFiles list: [UInt8]) {
        guard let digest = try? ContentHasher.digest(of: list), lists.known.insert(digest).inserted else { return }
        lists.unstored.append(list)
    }

    /// Results from the cache, which the node has stored.
    /// - Parameter referred: the blobs of earlier jobs that hold the results. Later batches may refer to the same
    ///   blobs, so the blobs are committed no later than any batch with higher shard numbers.
    func add(reused record: ResultBatch, referring referred: [Blob]) {
        let batch = Batch()
        batch.record = record
        batch.referred = referred
        batch.count = record.done.count
        batch.lowest = record.done.ranges.first?.lowerBound ?? 0
        batches.append(batch)
        hasWork.signal()
    }

    private func pack(_ head: ShardResult, _ body: ResultBuffer, into batch: Batch) {
        head.encode(into: &batch.bytes)
        if body.count > ResultBuffer.memoryLimit {
            batch.large = body
        } else {
            do { batch.bytes.raw(try body.read(at: 0, limit: Int(body.count))) } catch { failure = error }
        }
        batch.record.note(head)
        (batch.count, batch.lowest) = (batch.count + 1, min(batch.lowest, head.shard))
    }

    /// Commits the root's status without the usual delay, because the leader must act on it.
    func tellStatusSoon() {
        isStatusUrgent = true
        hasWork.signal()
    }

    /// Commits the root's status once more, also after the last results.
    func tellStatus(within limit: TimeSpan) async {
        var commit = ScatterJobCommand.Commit()
        (commit.epoch, commit.status) = (epoch, currentStatus)
        let hasEnded = LoopCondition()
        loop.spawn { [handle, commit] in
            _ = try? await handle.send(.commit(commit))
            hasEnded.signal()
        }
        await hasEnded.wait(atMost: limit, on: loop)
    }

    /// No more results will come.
    func endResults() {
        isEnded = true
        hasWork.signal()
    }

    /// Commits results, and the root's status twice a second, until all results are committed.
    func run() async throws(CoterieError) {
        var (told, toldAt) = (handle.job.status, loop.now)
        var blockedSince: MonotonicTime?
        while !isEnded || !batches.isEmpty || isStatusUrgent {
            try handle.checkOpen()
            if let failure { throw failure }
            let isDue = isEnded || batches.contains(where: \.isFull)
            // The delay between commits grows with the number of batches, which keeps the job's record small. Two
            // batches for each segment (stored part) of the input are not counted. Otherwise a client that sends a
            // segment and awaits its results would wait longer each time.
            let surplus: Int = max(0, committed.batches - 2 * handle.job.input.count)
            let interval: TimeSpan =
                committed.batches == 0 ? ResultWriter.firstCommitDelay : ResultWriter.commitInterval
            let gathering = max(segmentDelay(after: surplus), handle.job.inputEnded ? interval : .zero)
            let delay: TimeSpan =
                isStatusUrgent ? .zero : batches.isEmpty ? .milliseconds(500) : isDue ? .zero : gathering
            if loop.now < toldAt + delay {
                await hasWork.wait(atMost: toldAt + delay - loop.now, on: loop)
                continue
            }
            isStatusUrgent = false
            // The client commits cached results before any input, and so before this root has a result.
            if handle.job.results.count > committed.batches {
                committed.batches = handle.job.results.count
                committed.shards.formUnion(handle.job.done)
            }
            let (stored, problem) = await storeRound(isShortOfRoom: blockedSince != nil)
            blockedSince = problem == nil ? nil : blockedSince ?? loop.now
            if let problem, !problem.isTransient, problem.code != .tooLarge { throw problem }
            if problem == nil, !stored.isEmpty { handle.note(nil) }
            if let blockedSince, loop.now - blockedSince > JobHandle.quietWait { handle.note(problem) }
            try await notes.send()
            var commit = ScatterJobCommand.Commit()
            (commit.epoch, commit.position, commit.status) = (epoch, committed.batches, currentStatus)
            commit.batches = stored.map(\.record)
            commit.referred = stored.flatMap(\.referred)
            if !stored.isEmpty {
                commit.referred += exchange(&lists.uncommitted, with: [])
                commit.cacheNotices = notes.takeCacheNotice()
            }
            commit.failures = Array(stored.flatMap(\.failures).prefix(GatherProgress.failureLimit))
            if isEnded, stored.count == batches.count, await maySucceed() {
                try await succeed(with: commit)
            } else if !stored.isEmpty || commit.status != told {
                try await handle.send(.commit(commit))
            }
            (told, toldAt) = (commit.status, loop.now)
            committed.batches += stored.count
            for batch in commit.batches {
                for shards in [batch.done, batch.failed, batch.timedOut] { committed.shards.formUnion(shards) }
            }
            batches.removeAll { batch in stored.contains { $0 === batch } }
            onCommitted?(stored.flatMap(\.holders))
            if problem != nil, stored.isEmpty { await loop.sleep(.milliseconds(200)) }
        }
        if !hasSucceeded { try await handle.refresh() }
    }

    /// Sends the last commit and the job's end together, so that they usually share a log entry. The cluster refuses
    /// the end if it arrives before the commit.
    private func succeed(with commit: ScatterJobCommand.Commit) async throws(CoterieError) {
        let actions: [ScatterJobCommand.Action] = [.commit(commit), .finish(epoch: epoch, JobEnd(.succeeded))]
        let answers = actions.map { action in
            LoopFuture(on: loop) { [handle] () throws(CoterieError) in try await handle.send(action) }
        }
        _ = try await answers[0].value()
        hasSucceeded = (try? await answers[1].value()) != nil
    }

    /// Stores the next round of batches, lowest shard numbers first. The batch that a reader in shard order needs next
    /// may use the last free space. Once that batch is delivered, the later ones can be delivered and deleted too.
    private func storeRound(isShortOfRoom: Bool) async -> ([Batch], CoterieError?) {
        var (round, writing, blobs): ([Batch], Int, Int) = ([], 0, 0)
        for batch in batches.sorted(by: { $0.lowest < $1.lowest }) {
            let needsWriting: Bool = batch.stored < batch.size
            if needsWriting, writing >= (isShortOfRoom ? 1 : ResultWriter.blobsInFlight) { continue }
            blobs += max(batch.record.blobs.count + batch.referred.count, batch.size / Blob.usualBytes + 1)
            guard round.isEmpty || blobs <= ResultWriter.blobLimit else { break }
            round.append(batch)
            writing += needsWriting ? 1 : 0
        }
        if round.contains(where: { $0 === open }) { open = nil }
        let writes = round.map { batch in
            let isNext = batch.lowest <= committed.shards.firstMissing
            return LoopFuture(on: loop) { () throws(CoterieError) in
                try await self.store(batch, as: isNext ? .next : .result)
            }
        }
        var (stored, problem): ([Batch], CoterieError?) = ([], nil)
        // A result without its list is still right. It only cannot be reused until the list follows.
        let listWrites = (round.isEmpty ? [] : exchange(&lists.unstored, with: [])).map { list in
            let write = LoopFuture(on: loop) { [handle] () throws(CoterieError) in
                try await handle.tryToStore(ContentRequest(.put, bytes: list, as: .result))
            }
            return (list, write)
        }
        for (list, write) in listWrites {
            if let blob = try? await write.value() {
                lists.uncommitted.append(blob)
            } else {
                lists.unstored.append(list)
            }
        }
        for (batch, write) in zip(round, writes) {
            do {
                try await write.value()
                stored.append(batch)
            } catch { problem = error }
        }
        return (stored, problem)
    }

    /// Stores a batch's content as blobs. After a failure, the next call continues after the blobs that were stored.
    private func store(_ batch: Batch, as contentClass: ContentClass) async throws(CoterieError) {
        while batch.stored < batch.size {
            serial += 1
            var blob = ResultBlob.prefix(epoch: epoch, serial: serial)
            if batch.stored == 0 { blob += batch.bytes.bytes }
            blob +=
                try batch.large?.read(at: UInt64(max(0, batch.stored - batch.bytes.count)), limit: Blob.usualBytes)
                ?? []
            guard let stored = try await handle.tryToStore(ContentRequest(.put, bytes: blob, as: contentClass)) else {
                continue
            }
            batch.record.blobs.append(stored)
            batch.stored += blob.count - ResultBlob.prefixBytes
        }
    }

    /// Stores the result of the merge, which the job's end commits.
    func store(merged head: ShardResult, _ body: ResultBuffer) async throws(CoterieError) -> ResultBatch {
        notes.add(merge: head, body)
        try await notes.send()
        let batch = Batch()
        pack(head, body, into: batch)
        while true {
            if let failure { throw failure }
            do {
                try await store(batch, as: .next)
                return batch.record
            } catch {
                guard error.isTransient || error.code == .tooLarge else { throw error }
                handle.note(error)
                var commit = ScatterJobCommand.Commit()
                (commit.epoch, commit.status) = (epoch, currentStatus)
                if commit.status != handle.job.status { try await handle.send(.commit(commit)) }
                await loop.sleep(.milliseconds(500))
            }
        }
    }

    private var currentStatus: RootStatus {
        var current: RootStatus = status()
        current.waitingCause = handle.blocker.map { $0.cause ?? .other }
        return current
    }
}
