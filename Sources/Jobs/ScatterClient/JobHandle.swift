// Gives a client, root or leaf access to one scatter job. The handle keeps a local copy of the job's replicated record
// up to date, and retries commands, reads and writes while the cluster is unavailable. A job's data is stored in blobs;
// a blob is *released* when the cluster deletes it on purpose. Use the handle only from tasks on its loop.
import EventLoop
import JobFiles
import Model
import Protocol
import ScatterCore
import ScatterJobs
import Scheduling
import Wire

public final class JobHandle {
    /// The maximum total size of the fetched blobs that are kept in memory.
    static let cacheBytes = 16 << 20
    /// The most blobs of an archive that are fetched ahead.
    private static let fetchLimit: Int = 24
    /// A watch starts by sending the whole record with each change. It switches to sending only revision numbers after
    /// this many updates, or once the record lists this many blobs of input and batches of results.
    private static let sentRecordLimit: Int = 32

    public let loop: EventLoop
    public let id: String
    public private(set) var job = ScatterJob.absent
    /// ``job`` has everything that was committed before this time.
    public private(set) var confirmedAt = MonotonicTime.zero
    /// Why data cannot be stored or fetched at present.
    public private(set) var blocker: CoterieError?
    /// Called when ``blocker`` has changed.
    public var onBlocker: (() -> Void)?
    /// How long a read keeps retrying while stored data is unavailable; nil for no limit.
    public var dataTimeout: TimeSpan?
    /// Set when a check or a read has found that no node has a part of the job's data.
    public private(set) var loss: CoterieError?
    /// Called when data that was asked for is lost, before the read throws.
    public var onLoss: ((CoterieError) -> Void)?
    /// Set before the job's own client deletes the job. Calls then throw this error instead of reporting an unknown
    /// job.
    public var deletionReason: CoterieError?
    /// Completes when the nodes have confirmed that they have room for this new job. Until then no input is committed,
    /// and no write is retried.
    package var admission: LoopFuture<Void>?
    /// The local files that this client has given to the new job.
    package var uploads: LoopFuture<UploadedFiles>?
    /// Set by the client that sends the job's input. If the job is cancelled while that client is away, the handle resumes
    /// it, and shows the cancellation only if that is refused.
    package var resumesJob: Bool = false
    /// Signalled when ``job`` has changed, or the handle has failed.
    public let changed = LoopCondition()

    private let backend: any ScatterBackend
    private let timeout: TimeSpan?
    /// The time on the replicated log's clock at the last update, and the local time at which that update arrived.
    private var clock: (log: UInt64, at: MonotonicTime) = (0, .zero)
    private var failure: CoterieError?
    private let isStale = LoopCondition()
    private var announced = 0
    /// Counts the beginnings and ends of attempts to resume the job, so that a command can tell whether it overlapped one.
    private var resumptions: Int = 0
    /// Whether the cluster already had the last blob that this client asked about before uploading it.
    var wasLastBlobKnown: Bool = false
    /// When a write was last refused for lack of space.
    private(set) var refusedAt: MonotonicTime?
    private var routes: LoopFuture<[UInt8]>?
    private var cache: [(blob: Blob, bytes: LoopFuture<[UInt8]>)] = []

    /// - Parameter timeout: how long the cluster, or stored data, may be unavailable; nil for no limit.
    public init(loop: EventLoop, id: String, backend: any ScatterBackend, timeout: TimeSpan?) {
        self.loop = loop
        self.id = id
        self.backend = backend
        self.timeout = timeout
        dataTimeout = timeout
        reuseLargeBuffers()
    }

    /// Every call in progress, and every later one, throws this error.
    public func close(_ error: CoterieError = CoterieError(.failed, "the job was closed")) {
        guard failure == nil else { return }
        failure = error
        cache = []
        onBlocker = nil
        onLoss = nil
        backend.close()
        changed.signal()
        isStale.signal()
    }

    public func checkOpen() throws(CoterieError) { if let failure { throw failure } }

    /// An estimate of the cluster's log time: the clock that stamps Raft entries, in milliseconds, which advances only
    /// while there is a leader.
    public var logTime: UInt64 { clock.log + UInt64(clamping: (loop.now - clock.at).milliseconds) }

    func repeating<Value>(
        within timeout: TimeSpan?, _ attempt: () async throws(CoterieError) -> Value,
        onFailure: (CoterieError) async throws(CoterieError) -> Void = { _ in }
    ) async throws(CoterieError) -> Value {
        let began = loop.now
        // One failure proves no outage: this process may have stood still, waiting for the reader of its output.
        var hasFailed: Bool = false
        while true {
            try checkOpen()
            do { return try await attempt() } catch {
                try checkOpen()
                // During a long outage, the cluster forgets which commands it has applied. A job's commands are safe to repeat.
                let isForgotten: Bool = error.code == .outcomeUnknown && backend.lastOutage ?? .zero > began
                guard error.isTransient && error.cause != .networkLost || isForgotten else {
                    throw error.code == .notFound ? deletionReason ?? error : error
                }
                if let timeout, hasFailed, timeOnline(since: began) > timeout {
                    throw CoterieError(.deadline, error.message, hint: error.hint).caused(
                        by: error.cause == .noNodeAnswers ? error.cause : nil)
                }
                hasFailed = true
                try await onFailure(error)
                await loop.sleep(.milliseconds(100))
            }
        }
    }

    /// The time since `began`, or since the network has returned.
    private func timeOnline(since began: MonotonicTime) -> TimeSpan {
        loop.now - max(began, backend.lastOutage ?? began)
    }

    /// Whether a wait for this reason has become worth a ``blocker``. The client itself reports a lost network, and needs
    /// some time to recognize it.
    private func isWorthNoting(_ error: CoterieError, since began: MonotonicTime) -> Bool {
        let mayBeOutage: Bool =
            backend.lastOutage != nil
            && (error.cause == .connectionLost || [.noCluster, .deadline].contains(error.code))
        return timeOnline(since: began) > (mayBeOutage ? .seconds(30) : JobHandle.quietWait)
    }

    // MARK: - The record

    /// Creates the job. Not repeated, because a second attempt could not tell its own job from another's.
    public func create(_ seed: ScatterJob) async throws(CoterieError) {
        let result = try await backend.command(ScatterJobCommand(id, key: 0, .create(seed)))
        if let error = result.error { throw error }
        guard case .created(let keys) = result, let key = keys.first else {
            throw CoterieError(.failed, "an answer of the wrong kind")
        }
        job = seed
        job.key = key
    }

    /// Lets a handle that never reads the record send commands about this job.
    package func assume(_ outline: ScatterJob) { job = outline }

    /// Unlike ``send(_:)``, this throws only if the job's rules have given no answer.
    package func result(of action: ScatterJobCommand.Action) async throws(CoterieError) -> SchedulingResult {
        try await repeating(within: timeout) { () throws(CoterieError) in
            try await backend.command(ScatterJobCommand(id, key: job.key, action))
        }
    }

    @discardableResult
    public func send(_ action: ScatterJobCommand.Action) async throws(CoterieError) -> SchedulingResult {
        if case .feed = action { try await admission?.value() }
        let earlierResumptions: Int = resumptions
        let result: SchedulingResult = try await result(of: action)
        guard let error = result.error else { return result }
        // A job can fail before its input has arrived, and the refusal does not say why.
        guard case .feed = action, error.code == .conflict, let latest = try? await outline() else { throw error }
        if latest.end.state == .running, resumptions > earlierResumptions { return try await send(action) }
        guard let failure = latest.end.failure else { throw error }
        throw CoterieError(.conflict, "\(error.message): \(failure.error)", hint: error.hint)
    }

    /// Reads the job's record without its lists of input and results, which is cheap however large the job is. Does not
    /// change ``job``.
    public func outline() async throws(CoterieError) -> ScatterJob {
        var outline = ScatterJob.absent
        try await update(segments: Int(UInt32.max), batches: Int(UInt32.max)).apply(to: &outline)
        return outline
    }

    /// The slow attempts with their logs. Empty for a job whose cluster may be too old for the query.
    public func history() async throws(CoterieError) -> AttemptHistory {
        guard job.createdAtLevel >= FeatureLevel.attemptHistory else { return .absent }
        return try await repeating(within: timeout) { () throws(CoterieError) in try await backend.history() }
    }

    func checkpoints(from shard: Int, isSingle: Bool) async throws(CoterieError) -> CheckpointList {
        try await repeating(within: timeout) { () throws(CoterieError) in
            try await backend.checkpoints(from: shard, isSingle: isSingle)
        }
    }

    private func update(segments: Int, batches: Int) async throws(CoterieError) -> ScatterJobUpdate {
        let update = try await repeating(within: timeout) { () throws(CoterieError) in
            try await backend.update(segments: segments, batches: batches)
        }
        guard job.key == 0 || update.key == job.key else { throw CoterieError(.notFound, "gather \(id) was deleted") }
        if update.hasLostClient, resumesJob {
            try await resume()
            return try await self.update(segments: segments, batches: batches)
        }
        clock = (update.now, loop.now)
        return update
    }

    private func resume() async throws(CoterieError) {
        resumptions += 1
        defer { resumptions += 1 }
        do {
            try await send(.resume)
        } catch {
            guard error.code == .conflict else { throw error }
            resumesJob = false
        }
    }

    /// Brings ``job`` up to date. It then has everything that was committed before the call.
    /// - Parameter whole: if true, reads the whole record instead of only the new list entries. That shows which
    ///   earlier blobs have been released.
    public func refresh(whole: Bool = false) async throws(CoterieError) {
        while true {
            let revision = job.revision
            let began = loop.now
            var (segments, batches) = whole ? (0, 0) : (job.input.count, job.results.count)
            var pages: [ScatterJobUpdate] = []
            repeat {
                let page = try await update(segments: segments, batches: batches)
                (segments, batches) = (segments + page.segmentCount, batches + page.batchCount)
                pages.append(page)
            } while pages.last?.isPartial == true
            guard let latest = pages.last?.revision, latest >= job.revision + (whole ? 0 : 1) else {
                return confirmedAt = max(confirmedAt, began)
            }
            // Another task has changed the lists meanwhile, so these pages do not fit any more.
            guard whole || job.revision == revision else { continue }
            if whole { job = .absent }
            for page in pages { page.apply(to: &job) }
            confirmedAt = max(confirmedAt, began)
            return changed.signal()
        }
    }

    /// Keeps ``job`` up to date from now on. If that fails, the handle closes with the reason.
    /// - Parameter beginsWithRecords: if true, the node sends the whole record with each of the first changes, instead
    ///   of only the new revision.
    public func follow(beginsWithRecords: Bool = false) {
        if beginsWithRecords { watchRecord() } else { watchRevision() }
        loop.spawn { [self] in
            do throws(CoterieError) {
                while true {
                    if announced <= job.revision { await isStale.wait(atMost: .seconds(1), on: loop) }
                    announced = 0
                    try await refresh()
                }
            } catch { close(error) }
        }
    }

    private func watchRevision() {
        backend.watch { [weak self] revision in
            self?.announced = revision ?? .max
            self?.isStale.signal()
        }
    }

    private func watchRecord() {
        var count: Int = 0
        backend.watchRecord { [weak self] update in
            guard let self, update.key == job.key, !update.isPartial, !update.hasLostClient else { return false }
            // Ignore an older update, because the watching node may lag behind what a read has already returned.
            if update.revision > job.revision {
                job = .absent
                update.apply(to: &job)
                clock = (update.now, loop.now)
                changed.signal()
            }
            count += 1
            return max(count, update.segmentCount + update.batchCount) < JobHandle.sentRecordLimit
        } onEnd: { [weak self] in
            self?.watchRevision()
        }
    }

    /// Returns when the record has changed. Needs ``follow(beginsWithRecords:)``.
    public func nextChange() async throws(CoterieError) {
        try checkOpen()
        await changed.wait()
        try checkOpen()
    }

    // MARK: - Data

    public func note(_ blocker: CoterieError?) {
        guard blocker?.message != self.blocker?.message else { return }
        // Treat repeated shortages of space as unchanged, because each attempt may name another full node or another
        // size.
        if blocker?.code == .tooLarge, self.blocker?.code == .tooLarge, blocker?.hint == self.blocker?.hint {
            return
        }
        self.blocker = blocker
        onBlocker?()
    }

    /// Sends a request to the content store once.
    func content(_ request: ContentRequest) async throws(CoterieError) -> [UInt8] { try await backend.content(request) }

    /// How many blobs are uploaded at a time. That is enough to keep the link busy while nodes replicate earlier ones.
    /// On several streams, the others must also get ahead of one that is slow for a moment.
    var uploadsInFlight: Int { isSpread ? 20 : 8 }

    /// Whether blobs travel on streams to several nodes.
    var isSpread: Bool { backend.isSpread }

    /// Whether the cluster has nodes on several machines. False if the node does not tell.
    package func spansMachines() async -> Bool {
        let routes: LoopFuture<[UInt8]> =
            routes ?? LoopFuture(on: loop) { () throws(CoterieError) in try await self.content(.init(.routes)) }
        self.routes = routes
        return (try? ContentRoutes(encoded: await routes.value()))?.spansMachines ?? false
    }

    /// Tries once to store a blob. Throws `tooLarge` if there is no room, and a transient error if there are too few
    /// nodes.
    public func tryToStore(_ request: ContentRequest) async throws(CoterieError) -> Blob? {
        try checkOpen()
        let answer = try await content(request)
        guard !answer.isEmpty else { return nil }
        guard let blob = try? Blob(encoded: answer) else { throw CoterieError(.failed, "an answer of the wrong kind") }
        return blob
    }

    /// Returns when enough nodes have synced the bytes, however long that takes; ``blocker`` says why it waits.
    public func store(_ bytes: [UInt8], as contentClass: ContentClass) async throws(CoterieError) -> Blob {
        try await store(ContentRequest(.put, bytes: bytes, as: contentClass)) {}
    }

    /// - Parameter turn: called before each attempt, so that the caller can delay the write.
    func store(_ put: ContentRequest, turn: () async throws(CoterieError) -> Void) async throws(CoterieError) -> Blob {
        try await turn()
        let began: MonotonicTime = loop.now
        let wasRunning: Bool = !job.state.isTerminal
        var checked: MonotonicTime = began
        while true {
            do {
                guard let blob = try await tryToStore(put) else { continue }
                note(nil)
                return blob
            } catch {
                try await admission?.value()
                if error.cause == .inputNeverFits {
                    throw CoterieError(.tooLarge, error.message, hint: error.hint)
                }
                guard error.isTransient || error.code == .tooLarge else { throw error }
                if error.code == .tooLarge { refusedAt = loop.now }
                if isWorthNoting(error, since: began) { note(error) }
                if wasRunning, error.code == .tooLarge, loop.now - checked > .seconds(1) {
                    try await requireRunning()
                    checked = loop.now
                }
                await loop.sleep(.milliseconds(200))
                try await turn()
            }
        }
    }

    /// Throws if the job has ended. A full node fails a job that cannot fit, and the upload must then stop waiting for
    /// space.
    private func requireRunning() async throws(CoterieError) {
        let end: JobEnd = try await outline().end
        guard end.state.isTerminal else { return }
        let reason: String = end.failure.map { ": " + $0.error } ?? ""
        throw CoterieError(.conflict, "gather \(id) has ended (\(end.state.rawValue))\(reason)")
    }

    /// Waits shorter than this are not reported. A job whose data exceeds the storage budget routinely waits this long
    /// for space.
    public static let quietWait = TimeSpan.seconds(3)

    /// The bytes of a blob. Throws `notFound` if it has been released, or is lost.
    /// - Parameter keeps: if false, the blob is not kept in the handle's cache, where it could displace a prefetched
    ///   blob.
    public func fetch(_ blob: Blob, keeps: Bool = true) async throws(CoterieError) -> [UInt8] {
        let bytes = future(of: blob)
        if !keeps { cache.removeAll { $0.bytes === bytes } }
        do { return try await bytes.value() } catch {
            cache.removeAll { $0.bytes === bytes }
            if error == loss { onLoss?(error) }
            throw error
        }
    }

    /// Fetches the first blob of a batch, bypassing the handle's cache. The answer may omit the results of shards
    /// outside `shards`.
    func fetch(_ shards: Range<Int>, of batch: ResultBatch) async throws(CoterieError) -> [UInt8] {
        guard let blob = batch.blobs.first else { return [] }
        var request = ContentRequest(.get, blob)
        let hasOthers: Bool = [batch.done, batch.failed, batch.timedOut].contains {
            $0.end > shards.upperBound || $0.ranges.first?.lowerBound ?? .max < shards.lowerBound
        }
        if hasOthers, batch.blobs.count == 1 { request.shards.insert(shards) }
        do { return try await download(request) } catch {
            if error == loss { onLoss?(error) }
            throw error
        }
    }

    /// Passes on the bytes of these blobs in order, bypassing the handle's cache. It fetches from all of their
    /// holders at once, because other nodes read the same blobs at the same time.
    func fetch(inOrder blobs: [Blob], _ take: ([UInt8]) async throws(CoterieError) -> Void) async throws(CoterieError) {
        let ahead: Int = min(2 * Set(blobs.flatMap(\.holders)).count, JobHandle.fetchLimit)
        var (rest, fetches): (ArraySlice<Blob>, FIFO<LoopFuture<[UInt8]>>) = (blobs[...], FIFO())
        do throws(CoterieError) {
            while true {
                while fetches.count < ahead, let blob = rest.popFirst() {
                    fetches.append(
                        LoopFuture(on: loop) { () throws(CoterieError) in try await self.download(.init(.get, blob)) })
                }
                guard let next = fetches.popFirst() else { return }
                try await take(next.value())
            }
        } catch {
            if error == loss { onLoss?(error) }
            throw error
        }
    }

    /// Tries once to fetch a part of a blob, bypassing the handle's cache.
    public func tryToFetch(_ part: BlobPart) async throws(CoterieError) -> ArraySlice<UInt8> {
        try checkOpen()
        // Request the whole blob if most of it is needed, because extracting a part costs the node a copy.
        let isMost: Bool = part.count > part.blob.size / 4 * 3
        var request = ContentRequest(part)
        // If more than 32 bytes lie outside the part, they are not just the blob's framing but data of another shard.
        // That shard will be fetched too, so ask the node to keep the blob cached.
        if isMost { (request.offset, request.count, request.staysCached) = (0, 0, part.blob.size - part.count > 32) }
        let answer = try await backend.content(request)
        let bytes: ArraySlice<UInt8> = answer.dropFirst(isMost ? part.offset : 0).prefix(part.count)
        guard bytes.count == part.count else { throw CoterieError(.failed, "an answer of the wrong kind") }
        return bytes
    }

    public func prefetch(_ blob: Blob) { if !blob.isReleased { _ = future(of: blob) } }

    private func future(of blob: Blob) -> LoopFuture<[UInt8]> {
        let known = cache.lastIndex { $0.blob.digest == blob.digest }.map { cache.remove(at: $0).bytes }
        let bytes =
            known ?? LoopFuture(on: loop) { () throws(CoterieError) in try await self.download(.init(.get, blob)) }
        cache.append((blob, bytes))
        while cache.count > 64 || cache.reduce(0, { $0 + $1.blob.size }) > JobHandle.cacheBytes { cache.removeFirst() }
        return bytes
    }

    private func download(_ request: ContentRequest) async throws(CoterieError) -> [UInt8] {
        let blob: Blob = request.blob
        let released = CoterieError(
            .notFound, "this part of gather \(id) was delivered, and has been removed to make room")
        guard !blob.isReleased else { throw released }
        var (checked, located, hasWaited) = (MonotonicTime?.none, MonotonicTime?.none, false)
        let began = loop.now
        defer { if hasWaited { note(nil) } }
        return try await repeating(within: dataTimeout) { () throws(CoterieError) in
            try await content(request)
        } onFailure: { error throws(CoterieError) in
            if checked.map({ loop.now - $0 > .seconds(5) }) ?? true {
                try await refresh(whole: true)
                checked = loop.now
                if job.blobs.contains(where: { $0.digest == blob.digest && $0.isReleased }) { throw released }
            }
            if located.map({ loop.now - $0 > .seconds(1) }) ?? true {
                try await checkStored { job in job.blobs.filter { $0.digest == blob.digest } }
                located = loop.now
            }
            hasWaited = isWorthNoting(error, since: began)
            if hasWaited { note(error) }
        }
    }

    /// Throws `notFound` if one of these blobs is lost. Passes over those that were released, and does not wait for nodes
    /// that are down, or that run a release which cannot tell.
    /// - Parameter blobs: selects the blobs from the record.
    public func checkStored(_ blobs: (ScatterJob) -> [Blob]) async throws(CoterieError) {
        func digests() -> [ContentDigest] { blobs(job).filter { !$0.isReleased }.map(\.digest) }
        var wanted: [ContentDigest] = digests()
        while let verdict = await lossAmong(wanted) {
            // The blob may be missing because it was released. A release is committed before its files are deleted, so
            // read the record again: a missing blob that is not released there is lost.
            try await refresh(whole: true)
            let remaining: Set<ContentDigest> = Set(digests())
            if remaining.isSuperset(of: wanted) {
                loss = verdict
                throw verdict
            }
            wanted = wanted.filter(remaining.contains)
        }
    }

    func lossAmong(_ digests: [ContentDigest]) async -> CoterieError? {
        for start in stride(from: 0, to: digests.count, by: ContentService.locateLimit) {
            let part: [ContentDigest] = Array(digests[start...].prefix(ContentService.locateLimit))
            do { _ = try await backend.content(ContentRequest(.locate, bytes: part.encoded)) } catch {
                return error.code == .notFound ? error : nil
            }
        }
        return nil
    }
}

extension CoterieError {
    /// The same request may succeed later.
    public var isTransient: Bool { [.unavailable, .noLeader, .noCluster, .deadline, .busy].contains(code) }
}
