// The plan of one scatter-gather job (Burns and Oppenheimer, "Design patterns for container-based distributed systems",
// 2016) as a state machine: which leaf runs which shard, when it is run again or beside itself, which result counts.
//
//                 ask, start                  0
//     pending ─────────────────▶ running ───────────▶ done
//        ▲   retry, leaf lost        │ final failure or no attempts left ──▶ failed
//        └───────────────────────────┤ the same after a time-out ─────────▶ timedOut
//                                    └ cancel ──────────────────────────▶ cancelled
//
// Only a leaf that asks gets a shard. One that is sent ahead stays pending until it starts, so a lost leaf's queue is not
// blamed (as it is in Dask, dask/distributed#5234). Exactly one attempt's result is accepted for each shard; what
// else arrives is dropped and counted (Spark lost files where two attempts could commit, SPARK-4879).
import Model
import ScatterJobs

public struct GatherMachine: Sendable {
    public let options: GatherOptions
    public let began: MonotonicTime

    struct Shard: Sendable {
        var state = ShardState.pending
        /// Live attempts.
        var copies: UInt8 = 0
        /// A leaf has it and has not started it.
        var isQueued = false
        var attempts: UInt32 = 0
        var failures: UInt16 = 0
        var losses: UInt16 = 0
        /// Where it failed, latest last; at most four.
        var avoid: [Place] = []
        /// It waits in the list of retries, also for its first attempt.
        var isDirect: Bool = false

        var isFresh: Bool { state == .pending && attempts == 0 && !isQueued && !isDirect }
    }

    struct Place: Hashable, Sendable {
        var leaf: LeafID
        var node: String
        var until: MonotonicTime
        /// Until then, the node is avoided even if no other has a leaf.
        var heldUntil: MonotonicTime
        /// The attempt asked for another node.
        var isUnfit: Bool
    }

    struct Attempt: Sendable {
        var id: AttemptID
        var shard: Int
        var leaf: LeafID
        var started: MonotonicTime
        var isHedge: Bool
    }

    struct Leaf: Sendable {
        var id: LeafID
        var node: String
        /// Shards that it has asked for and not got.
        var asks = 0
        /// The node's identity in the content store.
        var store: NodeID?
        /// False for a leaf of an earlier release, whose shards count as started when they are given.
        var reportsStarts = false
        /// Its attempts that have not started, and those that have.
        var queued = 0
        var running = 0
        /// When it last returned shards, or got one while it had none.
        var filledAt = MonotonicTime.zero
        /// Since it last started a shard, it was told to return its queue, or said that it waits for a core.
        var isRecalled = false
        var isBlocked = false

        /// A leaf runs one shard at a time. Its earlier attempts may still be delivering their results.
        var busyCount: Int { reportsStarts ? min(running, 1) : running }
    }

    struct QueuedShard: Sendable {
        var shard: Int
        var leaf: LeafID
    }

    struct Retry: Sendable {
        var due: MonotonicTime
        var shard: Int
    }

    var shards: ShardTable = ShardTable()
    /// No shard before this one is fresh.
    var nextFresh = 0
    /// By due time, then in the order of failure.
    var retries: [Retry] = []
    var firstFailure: MonotonicTime?
    /// Those that have started, by id.
    var attempts: [Attempt] = []
    var queued: [AttemptID: QueuedShard] = [:]
    /// Until then, idle leaves wait for the answer to the last recalls.
    var recallsPausedUntil = MonotonicTime.zero
    /// The nodes that store the input of large shards.
    var holders: [Int: [NodeID]] = [:]
    var locatedSegments = 0
    /// By id.
    var leaves: [Leaf] = []
    /// Leaves with asks, in the order of asking.
    var waiting: [LeafID] = []
    var nextAttempt: UInt64 = 1
    var durations = DurationHistogram()
    /// The longest of the `durations`.
    var longestDuration: TimeSpan = .zero
    var effects: [GatherEffect] = []
    var isOpen = false
    public internal(set) var inputEnded = false
    public internal(set) var state = GatherState.running
    /// Ended because the job's time was over.
    public internal(set) var deadlinePassed = false
    /// Results that came when the shard had one already.
    public internal(set) var duplicates = 0
    /// The first shard that is not final.
    public internal(set) var firstOpen = 0
    var counts = GatherProgress()
    /// How many shards each node has finished.
    var doneByNode: [String: Int] = [:]
    var fitness: NodeFitness = NodeFitness()

    public init(options: GatherOptions, now: MonotonicTime) {
        self.options = options
        began = now
    }

    // MARK: - What is known

    public var shardCount: Int { shards.count }
    public var leafCount: Int { leaves.count }
    /// How many shards the leaves' programs work on.
    public var busyCount: Int { min(counts.running, leaves.reduce(0) { $0 + $1.busyCount }) }
    /// Number of all shards; nil while input is still coming.
    public var total: Int? { inputEnded ? shards.count : nil }

    public func progress(now: MonotonicTime) -> GatherProgress {
        var progress = counts
        progress.total = shards.count
        progress.milliseconds = UInt64(clamping: (now - began).milliseconds)
        return progress
    }

    /// The nodes that have finished a shard or run one, by name.
    public var nodeShares: [GatherNodeShare] {
        var shares = doneByNode.mapValues { (done: $0, running: 0) }
        for leaf in leaves where leaf.running > 0 { shares[leaf.node, default: (0, 0)].running += leaf.busyCount }
        return shares.sorted { $0.key < $1.key }.prefix(GatherNodeShare.limit)
            .map { GatherNodeShare(node: $0.key, done: $0.value.done, running: $0.value.running) }
    }

    public mutating func takeEffects() -> [GatherEffect] {
        defer { effects = [] }
        return effects
    }

    // MARK: - Inputs

    /// Adds the next shard, which the next input may dispatch. Shards are numbered from 0 in the order of these calls.
    public mutating func addShard() {
        guard state == .running, !inputEnded else { return }
        shards.append(Shard())
        counts.pending += 1
    }

    /// There are no more shards.
    public mutating func endInput(now: MonotonicTime) {
        guard state == .running, !inputEnded else { return }
        inputEnded = true
        finishIfDone()
        assign(now)
    }

    /// Shards may be given out from now on.
    public mutating func open(now: MonotonicTime) {
        isOpen = true
        assign(now)
    }

    /// No shard is given out until the next ``open(now:)``. Running attempts continue, and queued ones are recalled.
    public mutating func pause() {
        isOpen = false
        if state == .running { recallAll() }
    }

    /// A leaf is ready for a shard more. The first ask makes it known.
    /// - Parameter reportsStarts: the leaf's shards are queued until ``started(_:now:)``.
    public mutating func ask(
        _ leaf: LeafID, node: String, store: NodeID? = nil, reportsStarts: Bool = false, now: MonotonicTime
    ) {
        guard state == .running else { return }
        let at = index(of: leaf)
        if at == leaves.count || leaves[at].id != leaf {
            leaves.insert(Leaf(id: leaf, node: node), at: at)
            noteReady(leaf, node: node)
        }
        (leaves[at].store, leaves[at].reportsStarts) = (store, reportsStarts)
        leaves[at].asks += 1
        if leaves[at].asks == 1, !fitness.shuns(node) { waiting.append(leaf) }
        assign(now)
    }

    /// The connection to a leaf is gone. Its attempts are started again on other leaves. Such losses do not count as
    /// failures of a shard, up to ``GatherOptions/lossLimit``.
    public mutating func lost(_ leaf: LeafID, now: MonotonicTime) {
        fitness.preparing[leaf] = nil
        let at = index(of: leaf)
        guard at < leaves.count, leaves[at].id == leaf else { return }
        let node = leaves[at].node
        leaves.remove(at: at)
        waiting.removeAll { $0 == leaf }
        guard state == .running else { return }
        for id in queuedAttempts(at: leaf) { takeBack(id, now: now) }
        for attempt in attempts where attempt.leaf == leaf { lose(attempt, node: node, now: now) }
        finishIfDone()
        assign(now)
    }

    /// An attempt is over. `bytes` is the length of its result, `standardError` the end of what a failed one wrote there.
    public mutating func ended(
        _ id: AttemptID, _ outcome: AttemptOutcome, bytes: UInt64, standardError: String = "", now: MonotonicTime
    ) {
        guard state == .running else { return }
        started(id, now: now)
        guard let attempt = remove(id) else {
            // Cancelled or given up before; a loser that had finished already is the harmless case of two results.
            if outcome.verdict == .done { duplicates += 1 }
            return
        }
        shards[attempt.shard].copies -= 1
        switch outcome.verdict {
        case .done: accept(attempt, bytes: bytes, now: now)
        case .retry, .retryElsewhere, .final: fail(attempt, outcome, standardError: standardError, now: now)
        }
        finishIfDone()
        assign(now)
    }

    /// Time has passed; call at ``nextDeadline``.
    public mutating func tick(now: MonotonicTime) {
        guard state == .running else { return }
        if let deadline = jobDeadline, now >= deadline {
            deadlinePassed = true
            closeRest(as: .timedOut)
            return finish(as: inputEnded ? verdict : .failed)
        }
        if let limit = options.shardTimeout {
            let late = attempts.filter { $0.started + limit + options.timeoutGrace <= now }
            for attempt in late where remove(attempt.id) != nil {
                shards[attempt.shard].copies -= 1
                effects.append(.cancel(attempt.leaf, attempt.id, .timedOut))
                fail(attempt, .timedOut, now: now)
            }
            finishIfDone()
        }
        assign(now)
    }

    /// Cancels the job: shards that are not done stay undone.
    public mutating func cancel() {
        guard state == .running else { return }
        closeRest(as: .cancelled)
        finish(as: .cancelled)
    }

    /// Fails the job for a reason that is not a shard's fault.
    public mutating func abort() {
        guard state == .running else { return }
        closeRest(as: .cancelled)
        finish(as: .failed)
    }

    var jobDeadline: MonotonicTime? { options.deadline.map { began + $0 } }

    /// When ``tick(now:)`` is needed next; nil if nothing waits for time.
    public var nextDeadline: MonotonicTime? {
        guard state == .running else { return nil }
        var next = jobDeadline
        func consider(_ time: MonotonicTime?) {
            if let time, time < next ?? .distantFuture { next = time }
        }
        if let limit = options.shardTimeout {
            consider(attempts.lazy.map(\.started).min().map { $0 + limit + options.timeoutGrace })
        }
        if !waiting.isEmpty && isOpen {
            consider(nextRetry)
            consider(nextRecall)
            consider(nextHedge)
        }
        return next
    }

    // MARK: - Tables

    /// Where `leaf` is or would be.
    func index(of leaf: LeafID) -> Int { leaves.partitioningIndex { $0.id >= leaf } }

    func position(of leaf: LeafID) -> Int? {
        let at = index(of: leaf)
        return at < leaves.count && leaves[at].id == leaf ? at : nil
    }

    func node(of leaf: LeafID) -> String { position(of: leaf).map { leaves[$0].node } ?? "" }

    mutating func insert(_ attempt: Attempt) {
        attempts.insert(attempt, at: attempts.partitioningIndex { $0.id >= attempt.id })
        guard let at = position(of: attempt.leaf) else { return }
        leaves[at].running += 1
        leaves[at].noteProgress()
    }

    mutating func remove(_ id: AttemptID) -> Attempt? {
        let position = attempts.partitioningIndex { $0.id >= id }
        guard position < attempts.count, attempts[position].id == id else { return nil }
        if let at = self.position(of: attempts[position].leaf) { leaves[at].running -= 1 }
        return attempts.remove(at: position)
    }
}
