// The plan of one scatter-gather job (Burns and Oppenheimer, "Design patterns for container-based distributed systems",
// 2016) as a state machine: which leaf runs which shard, when a shard is retried or hedged, and which result counts. A
// hedge is an extra attempt of a slow shard.
//
//                 ask, start                  0
//     pending ─────────────────▶ running ───────────▶ done
//        ▲   retry, leaf lost        │ final failure or no attempts left ──▶ failed
//        └───────────────────────────┤ the same after a time-out ─────────▶ timedOut
//                                    └ cancel ──────────────────────────▶ cancelled
//
// Only a leaf that asks gets a shard. A shard that is sent in advance stays pending until it starts. So the loss of a
// leaf does not count against the shards in its queue, which was a fault in Dask (dask/distributed#5234). Exactly one
// attempt's result is accepted for each shard, and other results are dropped and counted. Spark lost files because two
// attempts could commit (SPARK-4879).
import Model
import ScatterJobs

public struct GatherMachine: Sendable {
    public internal(set) var options: GatherOptions
    public let began: MonotonicTime

    struct Shard: Sendable {
        var state = ShardState.pending
        /// The number of running attempts.
        var copies: UInt8 = 0
        /// Whether a leaf holds the shard but has not started it.
        var isQueued = false
        var attempts: UInt32 = 0
        var failures: UInt16 = 0
        var losses: UInt16 = 0
        /// The attempts that were stopped with their leaf, as in a drain.
        var stops: UInt8 = 0
        /// The places where the shard has failed, latest last; at most four.
        var avoid: [Place] = []
        /// Whether a client sent the shard straight to the root. Such a shard waits in `retries` even for its first
        /// attempt.
        var isDirect: Bool = false
        /// The failures that say nothing against a node, such as late ones or those for lack of memory.
        var ownFailures: UInt16 = 0

        var isFresh: Bool { state == .pending && attempts == 0 && !isQueued && !isDirect }
    }

    struct Place: Hashable, Sendable {
        var leaf: LeafID
        var node: String
        var until: MonotonicTime
        /// Until this time, the node is avoided even if no other node has a leaf.
        var heldUntil: MonotonicTime
        /// The attempt asked for another node.
        var isUnfit: Bool
        /// The failure counts against the node (``FailingNodes``).
        var isStrike: Bool
    }

    struct Attempt: Sendable {
        var id: AttemptID
        var shard: Int
        var leaf: LeafID
        var started: MonotonicTime
        var isHedge: Bool
        /// Whether the attempt began on an earlier connection, at an unknown time before `started`.
        var isAdopted: Bool = false
    }

    struct Leaf: Sendable {
        var id: LeafID
        var node: String
        /// The number of shards that the leaf has requested and not yet received.
        var asks = 0
        /// The id of the leaf's node in the content store, which holds the job's input. Used to prefer shards with
        /// local input.
        var store: NodeID?
        /// How many of the leaf's attempts have not started (`queued`), and how many have (`running`).
        var queued = 0
        var running = 0
        /// When the leaf last returned shards, or received a shard while it had none.
        var filledAt = MonotonicTime.zero
        /// `isRecalled`: the leaf was told to return its queued shards. `isBlocked`: the leaf has reported that it
        /// waits for a core. Both are reset when the leaf starts a shard.
        var isRecalled = false
        var isBlocked = false
        /// Whether the leaf has waited for a core since it last started a shard, even if it has returned its shards.
        var lacksCore: Bool = false
        /// Whether the leaf has announced its end.
        var hasLeft: Bool = false

        /// The number of shards that the leaf's program works on. A leaf runs one shard at a time, although its earlier
        /// attempts count as running while they deliver their results.
        var busyCount: Int { min(running, 1) }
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
    /// The search for a fresh shard (one that has never been assigned) starts here, because no earlier shard is fresh.
    var nextFresh = 0
    /// The shards that wait for another attempt, sorted by due time and then by the order of failure.
    var retries: [Retry] = []
    var firstFailure: MonotonicTime?
    /// The attempts that have started, sorted by id.
    var attempts: [Attempt] = []
    var queued: [AttemptID: QueuedShard] = [:]
    /// No recall (a request that a leaf return its queued shards) and no hedge starts before this time, so that leaves
    /// can first answer the previous recalls.
    var recallsPausedUntil = MonotonicTime.zero
    /// The nodes that store the input of large shards.
    var holders: [Int: [NodeID]] = [:]
    var locatedSegments = 0
    /// The known leaves, sorted by id.
    var leaves: [Leaf] = []
    /// The leaves that have open requests for shards, in the order of their requests.
    var waiting: [LeafID] = []
    var nextAttempt: UInt64 = 1
    /// For the slow shards that have not been added yet: their last attempt under an earlier root.
    var earlierAttempts: [Int: SlowAttempt] = [:]
    /// By shard: the attempts that ran when the earlier root ended, and that no leaf has reported since.
    var missingAttempts: [Int: SlowAttempt] = [:]
    var separations: [Int: Separation] = [:]
    var durations = DurationHistogram()
    /// The longest of the `durations`.
    var longestDuration: TimeSpan = .zero
    var effects: [GatherEffect] = []
    var isOpen = false
    public internal(set) var inputEnded = false
    public internal(set) var state = GatherState.running
    /// Whether the job ended because its deadline passed.
    public internal(set) var deadlinePassed = false
    /// The number of results that arrived for attempts that were already cancelled or given up.
    public internal(set) var duplicates = 0
    /// The first shard that is not final.
    public internal(set) var firstOpen = 0
    var counts = GatherProgress()
    /// How many shards each node has finished.
    var doneByNode: [String: Int] = [:]
    var fitness: NodeFitness = NodeFitness()
    var failing: FailingNodes = FailingNodes()
    var review: SuspectReview = SuspectReview()
    /// Whether ``GatherOptions/hopelessAfter`` shards have failed before any succeeded.
    var wasHopeless: Bool = false
    /// Why the job fails once its running shards have finished.
    var endReason: String?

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

    /// Adds the next shard, which is dispatched by a later call, not by this one. Shards are numbered from 0 in the
    /// order of these calls.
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

    /// Records a leaf's request for one more shard. The first request registers the leaf.
    /// A shard that the leaf gets counts as queued, not as running, until ``started(_:now:)`` is called for it.
    public mutating func ask(_ leaf: LeafID, node: String, store: NodeID? = nil, now: MonotonicTime) {
        guard state == .running else { return }
        let at = index(of: leaf)
        if at == leaves.count || leaves[at].id != leaf {
            leaves.insert(Leaf(id: leaf, node: node), at: at)
            noteReady(leaf, node: node)
        }
        leaves[at].store = store
        leaves[at].asks += 1
        if leaves[at].asks == 1, !shuns(node) { waiting.append(leaf) }
        if failing.isSuspect(node) { reviewSoon() }
        assign(now)
    }

    /// The connection to a leaf is gone. Its attempts are started again on other leaves. Such losses do not count as
    /// failures of a shard, up to ``GatherOptions/lossLimit``.
    /// - Parameter blamesShards: false if the shards cannot have caused the loss, so that it counts for nothing.
    public mutating func lost(_ leaf: LeafID, blamesShards: Bool = true, now: MonotonicTime) {
        fitness.preparing[leaf] = nil
        reviewSoon()
        let at = index(of: leaf)
        guard at < leaves.count, leaves[at].id == leaf else { return }
        let (node, hasLeft): (String, Bool) = (leaves[at].node, leaves[at].hasLeft)
        leaves.remove(at: at)
        waiting.removeAll { $0 == leaf }
        guard state == .running else { return }
        for id in queuedAttempts(at: leaf) { takeBack(id, now: now) }
        for attempt in attempts where attempt.leaf == leaf {
            if hasLeft { shards[attempt.shard].stops &+= 1 }
            lose(attempt, node: node, blamesShard: blamesShards && !hasLeft, now: now)
        }
        finishIfDone()
        assign(now)
    }

    /// Records the end of an attempt. `bytes` is the length of its result, and `standardError` is the end of a failed
    /// attempt's standard error. See ``AttemptFacts/hasProgressed``.
    public mutating func ended(
        _ id: AttemptID, _ outcome: AttemptOutcome, bytes: UInt64, standardError: String = "",
        hasProgressed: Bool = false, now: MonotonicTime
    ) {
        guard state == .running else { return }
        started(id, now: now)
        guard let attempt = remove(id) else {
            // The attempt was already cancelled or given up. If it succeeded anyway, its result is a harmless
            // duplicate.
            if outcome.verdict == .done { duplicates += 1 }
            return
        }
        shards[attempt.shard].copies -= 1
        switch outcome.verdict {
        case .done: accept(attempt, bytes: bytes, now: now)
        case .retry where outcome == .timedOut && hasProgressed && creditsProgress(of: attempt.shard):
            continueAfterTimeLimit(attempt, now: now)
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

    /// When ``tick(now:)`` must be called next; nil if no timer is pending.
    public var nextDeadline: MonotonicTime? {
        guard state == .running else { return nil }
        var next = jobDeadline
        func consider(_ time: MonotonicTime?) {
            if let time, time < next ?? .distantFuture { next = time }
        }
        if let limit = options.shardTimeout {
            consider(attempts.lazy.map(\.started).min().map { $0 + limit + options.timeoutGrace })
        }
        consider(review.due)
        if !waiting.isEmpty && isOpen && !isGivingUp {
            consider(nextRecall)
            if !isAtCap {
                consider(nextRetry)
                consider(nextHedge)
            }
        }
        return next
    }

    // MARK: - Tables

    /// The index of `leaf` in `leaves`, or the index at which it would be inserted.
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
        if leaves[at].lacksCore { reviewSoon() } else { reviewLater(attempt.started) }
        leaves[at].lacksCore = false
        leaves[at].noteProgress()
    }

    mutating func remove(_ id: AttemptID) -> Attempt? {
        let position = attempts.partitioningIndex { $0.id >= id }
        guard position < attempts.count, attempts[position].id == id else { return nil }
        if let at = self.position(of: attempts[position].leaf) { leaves[at].running -= 1 }
        return attempts.remove(at: position)
    }
}
