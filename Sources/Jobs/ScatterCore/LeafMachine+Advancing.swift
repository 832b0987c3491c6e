// Decides what a leaf does next. The leaf requests shards in advance (``Lookahead``). It returns the shards that have
// not reached the program when the root recalls them (asks for them back), when the running shard is slow or fails, and
// when the leaf is about to exit.
import Model

extension LeafMachine {
    /// The leaf requests no more shards while its uncommitted results exceed either of these limits.
    static let heldLimit: (bytes: Int, results: Int) = (16 << 20, 16_384)
    /// After waiting this long for a slot (a turn on one of the node's cores), the leaf answers a recall by returning
    /// all its shards, even the first.
    static let slotTimeout: TimeSpan = .milliseconds(100)
    /// If the running shard has run for less than this, the leaf answers a recall by returning only half of its waiting
    /// shards.
    static let quickShard: TimeSpan = .milliseconds(20)
    /// The window is the number of shards that the leaf holds at a time. If it exceeds this value, shards are so quick
    /// that the leaf keeps its slot between them.
    private static let slowWindow: Int = 2
    /// If the window exceeds this value, the messages of several shards may share one write.
    private static let unbatchedWindow: Int = 4

    var hasWorkAtHand: Bool { !launched.isEmpty || !waiting.isEmpty }

    var nextTaskToRun: Task? { waiting.first.flatMap { tasks[$0] } }

    /// Sends results, requests shards and starts shards, as far as each is possible. Sending a piece of a result or
    /// starting a shard changes `conditions`, so the method then stops and requests another ``LeafEffect/advance``.
    public mutating func advance(_ conditions: LeafConditions, now: MonotonicTime) {
        guard program != nil, !isStopped else { return }
        if !conditions.isCongested, sendPiece() { return isAdvanceDue = true }
        if lease?.beginRead(now: now) == true { effects.append(.readLeases) }
        returnShardsIfDue(now: now)
        if intake == .leaving, tasks.isEmpty { return stop(code: 0) }

        let window: Int = isWelcomed ? lookahead.window(of: conditions.window) : conditions.window
        slot.sayReady(&effects)
        while let id = waiting.first, tasks[id] == nil { waiting.removeFirst() }
        if waiting.isEmpty { slot.withdrawApart() }
        if conditions.isIdle, !awaitsRecord {
            let hasQuickShard: Bool = !waiting.isEmpty && (conditions.window > 1 || window > LeafMachine.slowWindow)
            slot.release(unlessFresh: slotWait == .reserving || hasQuickShard, now: now)
        }
        if hasStuckProgram { slot.release(unlessFresh: false, now: now) }
        if slotWait == .awaiting, !hasStuckProgram,
            slot.acquire(crowdLimit: nextTaskToRun?.crowdLimit, now: now, &effects)
        {
            slotWait = .reserving
        }
        ask(upTo: window)

        let isQuick: Bool = window > LeafMachine.unbatchedWindow
        announce()
        if launch(conditions, isQuick: isQuick, now: now) { return isAdvanceDue = true }
        if isConnected { effects.append(.linger(isQuick && !waiting.isEmpty && !launched.isEmpty)) }
        if slot.settle(&effects) { isAdvanceDue = true }
        if !waiting.isEmpty, !hasLease(now: now), !awaitsWake {
            awaitsWake = true
            effects.append(.wake(at: now + LeafLease.retryIntervals.lowerBound))
        }
        if isWelcomed, intake == .open, hasWorkAtHand, window > 1, !awaitsWake {
            awaitsWake = true
            effects.append(.wake(at: lookahead.overrunsAt))
        }
    }

    private mutating func sendPiece() -> Bool {
        guard isWelcomed else { return false }
        while let id = outbox.first, tasks[id] == nil { outbox.popFirst() }
        guard let id = outbox.first else { return false }
        effects.append(.sendPiece(id))
        return true
    }

    /// Requests shards until the window is full. To batch the requests, it waits until half of the window is free.
    private mutating func ask(upTo window: Int) {
        let isHoldingMuch: Bool = heldBytes > LeafMachine.heldLimit.bytes || tasks.count > LeafMachine.heldLimit.results
        guard case .ready = phase, intake == .open, slotWait != .awaiting, !isHoldingMuch,
            outbox.count + storing < window, active + asked <= window / 2
        else { return }
        while active + asked < window {
            asked += 1
            send(.ask)
        }
        effects.append(.linger(false))
    }

    /// Starts the next waiting shard if possible, and returns whether it did.
    private mutating func launch(_ conditions: LeafConditions, isQuick: Bool, now: MonotonicTime) -> Bool {
        // Start nothing while out of contact with the root, which may have given this leaf's shards to other leaves.
        let isInTouch: Bool = isConnected && now - conditions.lastHeard < LeafMachine.doubt
        guard let id = waiting.first, isInTouch, launched.count < waiting.depth, conditions.hasRoom,
            hasLease(now: now), lease == nil || epochCheck == .none, watched == nil,
            case let isWatched = tasks[id]?.isWatched == true, !isWatched || launched.isEmpty,
            slot.acquire(crowdLimit: tasks[id]?.crowdLimit, now: now, &effects)
        else { return false }
        waiting.removeFirst()
        tasks[id]?.stage = .launched
        launched.append(id)
        slotWait = .none
        if launched.count == 1 {
            lookahead.progressedAt = now
            announce()
            if !isQuick || isWatched || (tasks[id]?.number ?? 1) > 1 { effects.append(.flush) }
        }
        if isWatched { watched = (id, true) } else { effects.append(.run(id)) }
        return true
    }

    /// Passes the watched task to the program.
    mutating func proceed() {
        guard let (id, isHeld) = watched, isHeld else { return }
        watched = (id, false)
        effects.append(.run(id))
    }

    /// Tells the root which shard the program works on.
    private mutating func announce() {
        guard isWelcomed, let id = launched.first, let task = tasks[id], task.rootView == .given else { return }
        tasks[id]?.rootView = .started
        send(.started(task.attempt))
    }

    // MARK: - Returning shards

    mutating func recalled(now: MonotonicTime) {
        let stalled: TimeSpan = now - lookahead.progressedAt
        let lacksSlot: Bool =
            slot.state != .unneeded && launched.isEmpty && !waiting.isEmpty && stalled > LeafMachine.slotTimeout
        let isQuick: Bool = !launched.isEmpty && stalled < LeafMachine.quickShard
        let half: Int = isQuick && intake == .open ? max(0, active - launched.count) / 2 : 0
        if half == 0, intake == .open { intake = .holdingBack }
        if lacksSlot { slotWait = .awaiting }
        returnShards(keeping: launched.isEmpty && !lacksSlot ? 1 : half, mustAnswer: true)
    }

    private mutating func returnShardsIfDue(now: MonotonicTime) {
        let overruns: Bool = isWelcomed && intake == .open && hasWorkAtHand && now >= lookahead.overrunsAt
        if overruns { intake = .holdingBack }
        if intake == .holdingBack, active == 0, launched.isEmpty { intake = .open }
        if intake == .leaving || hasFailed && isWelcomed {
            returnShards(keeping: 0)
        } else if overruns || intake == .holdingBack && hasNewShards {
            returnShards(keeping: launched.isEmpty ? 1 : 0)
        }
        hasNewShards = false
        hasFailed = false
    }

    private mutating func returnShards(keeping count: Int, mustAnswer: Bool = false) {
        let surplus: ArraySlice<LeafTaskID> = tasks(where: \.stage.isUnstarted).dropFirst(count)
        let attempts: [AttemptID] = surplus.compactMap { tasks[$0]?.attempt }
        for id in surplus { drop(id) }
        forgetDroppedInBacklog()
        guard isWelcomed, mustAnswer || !attempts.isEmpty else { return }
        asked = 0
        send(.returned(attempts))
        effects.append(.flush)
    }
}
