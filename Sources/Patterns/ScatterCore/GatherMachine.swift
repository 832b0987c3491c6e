// The plan of one scatter-gather job (Burns and Oppenheimer, "Design patterns for container-based distributed systems",
// 2016) as a state machine: which leaf runs which shard, when it is run again or beside itself, which result counts.
//
//                    ask                      0
//     pending ─────────────────▶ running ───────────▶ done
//        ▲   retry, leaf lost        │ final failure or no attempts left ──▶ failed
//        └───────────────────────────┤ the same after a time-out ─────────▶ timedOut
//                                    └ cancel ──────────────────────────▶ cancelled
//
// Shards are bound late: only a leaf that asks gets one, so a slow leaf never holds more than it runs (Dask binds early and
// blames a dead worker's whole queue, dask/distributed#5234). Exactly one attempt's result is accepted for each shard; what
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
        var attempts: UInt32 = 0
        var failures: UInt16 = 0
        var losses: UInt16 = 0
        /// Where it failed, latest last; at most four.
        var avoid: [Place] = []

        var isFresh: Bool { state == .pending && attempts == 0 }
    }

    struct Place: Hashable, Sendable {
        var leaf: LeafID
        var node: String
        var until: MonotonicTime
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
    }

    struct Retry: Sendable {
        var due: MonotonicTime
        var shard: Int
    }

    var shards: [Shard] = []
    /// The first shard that was never given.
    var nextFresh = 0
    /// By due time, then in the order of failure.
    var retries: [Retry] = []
    /// By id, hence by start.
    var attempts: [Attempt] = []
    /// By id.
    var leaves: [Leaf] = []
    /// Leaves with asks, in the order of asking.
    var waiting: [LeafID] = []
    var nextAttempt: UInt64 = 1
    var durations = DurationHistogram()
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

    public init(options: GatherOptions, now: MonotonicTime) {
        self.options = options
        began = now
    }

    // MARK: - What is known

    public var shardCount: Int { shards.count }
    public var leafCount: Int { leaves.count }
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
        for attempt in attempts { shares[node(of: attempt.leaf), default: (0, 0)].running += 1 }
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

    /// No shard is given out until the next ``open(now:)``. Running attempts continue.
    public mutating func pause() { isOpen = false }

    /// A leaf is ready for a shard more. The first ask makes it known.
    public mutating func ask(_ leaf: LeafID, node: String, now: MonotonicTime) {
        guard state == .running else { return }
        let at = index(of: leaf)
        if at == leaves.count || leaves[at].id != leaf { leaves.insert(Leaf(id: leaf, node: node), at: at) }
        leaves[at].asks += 1
        if leaves[at].asks == 1 { waiting.append(leaf) }
        assign(now)
    }

    /// The connection to a leaf is gone. Its attempts are started again on other leaves. Such losses do not count as
    /// failures of a shard, up to ``GatherOptions/lossLimit``.
    public mutating func lost(_ leaf: LeafID, now: MonotonicTime) {
        let at = index(of: leaf)
        guard at < leaves.count, leaves[at].id == leaf else { return }
        let node = leaves[at].node
        leaves.remove(at: at)
        waiting.removeAll { $0 == leaf }
        guard state == .running else { return }
        for attempt in attempts where attempt.leaf == leaf { lose(attempt, node: node, now: now) }
        finishIfDone()
        assign(now)
    }

    /// An attempt is over. `bytes` is the length of its result, `standardError` the end of what a failed one wrote there.
    public mutating func ended(
        _ id: AttemptID, _ outcome: AttemptOutcome, bytes: UInt64, standardError: String = "", now: MonotonicTime
    ) {
        guard state == .running else { return }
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
            let late = attempts.prefix { $0.started + limit + options.timeoutGrace <= now }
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
            consider(attempts.first.map { $0.started + limit + options.timeoutGrace })
        }
        if !waiting.isEmpty && isOpen {
            consider(nextRetry)
            consider(nextHedge)
        }
        return next
    }

    // MARK: - Tables

    /// Where `leaf` is or would be.
    func index(of leaf: LeafID) -> Int { leaves.partitioningIndex { $0.id >= leaf } }

    func node(of leaf: LeafID) -> String {
        let at = index(of: leaf)
        return at < leaves.count && leaves[at].id == leaf ? leaves[at].node : ""
    }

    mutating func remove(_ id: AttemptID) -> Attempt? {
        let position = attempts.partitioningIndex { $0.id >= id }
        guard position < attempts.count, attempts[position].id == id else { return nil }
        return attempts.remove(at: position)
    }
}
