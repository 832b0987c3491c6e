// The stages of a task, which is one shard at a leaf. The root may end a task at any stage, and does so at the latest
// when the result is committed.
//
//     receiving ──▶ waiting ──▶ launched ──▶ unconfirmed ──▶ ended
//         ▲ └─▶ fetching ─▲                       └─▶ storing ─▲
//         └────────┘
import Model
import ScatterJobs

extension LeafMachine {
    mutating func admit(_ order: ShardOrder) {
        if let other = taskOfAttempt[order.attempt] { drop(other) }
        let id = LeafTaskID(number: nextTask)
        nextTask += 1
        tasks[id] = Task(attempt: order.attempt, shard: order.shard, number: order.number)
        taskOfAttempt[order.attempt] = id
        // `asked` may already be 0, because the shard may answer a request that the leaf has since withdrawn.
        asked = max(0, asked - 1)
        active += 1
        hasNewShards = true
        lookahead.inputBytes = order.inputBytes
        effects.append(.create(id, order))
    }

    func task(receiving attempt: AttemptID) -> LeafTaskID? {
        taskOfAttempt[attempt].flatMap { tasks[$0]?.stage == .receiving ? $0 : nil }
    }

    /// The ids of the matching tasks, in the order of their attempt ids.
    func tasks(where isIncluded: (Task) -> Bool) -> [LeafTaskID] {
        tasks.compactMap { isIncluded($0.value) ? (id: $0.key, attempt: $0.value.attempt) : nil }
            .sorted { $0.attempt < $1.attempt }.map(\.id)
    }

    // MARK: - Input

    mutating func inputEnded(_ id: LeafTaskID, now: MonotonicTime) {
        guard let parts = tasks[id]?.storedInput, !parts.isEmpty else { return enqueue(id, now: now) }
        tasks[id]?.stage = .fetching
        tasks[id]?.storedInput = []
        effects.append(.fetchInput(id, parts))
    }

    /// - Parameter isWhole: whether all input was fetched. If not, the driver has discarded the task's input, and the
    ///   root must send all of it.
    public mutating func inputFetched(_ id: LeafTaskID, isWhole: Bool, now: MonotonicTime) {
        guard !isStopped, let task = tasks[id], task.stage == .fetching else { return }
        if isWhole {
            enqueue(id, now: now)
            isAdvanceDue = true
        } else {
            tasks[id]?.stage = .receiving
            send(.inputWanted(task.attempt, shard: task.shard))
        }
    }

    private mutating func enqueue(_ id: LeafTaskID, now: MonotonicTime) {
        guard let at = tasks.index(forKey: id) else { return }
        if !hasWorkAtHand { lookahead.progressedAt = now }
        tasks.values[at].stage = .waiting
        waiting.append(id, shard: tasks.values[at].shard)
    }

    /// The cluster has committed a checkpoint of this attempt, which may be stopping and so be no task any more.
    public mutating func checkpointStored(by attempt: AttemptID, isProgress: Bool = true) {
        if case .ready = phase { send(.checkpointStored(attempt, isProgress: isProgress)) }
    }

    // MARK: - Results

    /// The program is done with a task.
    /// - Parameters:
    ///   - bytes: the size of the result's body.
    ///   - isConfirmed: if false, a successful result is not sent to the root until ``confirmed(_:)`` is called.
    public mutating func ran(
        _ id: LeafTaskID, _ outcome: AttemptOutcome, bytes: Int, isConfirmed: Bool = true, now: MonotonicTime
    ) {
        guard !isStopped else { return }
        let succeeded: Bool = outcome == .exited(0)
        if watched?.id == id { watched = nil }
        if launched.first == id { launched.popFirst() } else { endedEarly.insert(id) }
        while !endedEarly.isEmpty, let first = launched.first, endedEarly.remove(first) != nil { launched.popFirst() }
        lookahead.ended(succeeded: succeeded, now: now)
        if intake == .holdingBack { intake = .open }
        if !succeeded { hasFailed = true }
        advanceSoon()

        guard tasks[id]?.stage == .launched else { return }
        tasks[id]?.resultBytes = bytes
        active -= 1
        heldBytes += bytes
        guard succeeded else { return end(id) }
        if isConfirmed { deliver(id, bytes: bytes) } else { tasks[id]?.stage = .unconfirmed }
    }

    /// Replaces the unconfirmed result of a task. A successful one stays unconfirmed.
    public mutating func ranAgain(_ id: LeafTaskID, _ outcome: AttemptOutcome, bytes: Int) {
        guard !isStopped, let task = tasks[id], task.stage == .unconfirmed else { return }
        heldBytes += bytes - task.resultBytes
        tasks[id]?.resultBytes = bytes
        if outcome != .exited(0) { end(id) }
        advanceSoon()
    }

    public mutating func confirmed(_ id: LeafTaskID) {
        guard !isStopped, let task = tasks[id], task.stage == .unconfirmed else { return }
        deliver(id, bytes: task.resultBytes)
        advanceSoon()
    }

    private mutating func deliver(_ id: LeafTaskID, bytes: Int) {
        guard let epoch, settings.storedResultBytes.contains(bytes), let task = tasks[id],
            !DirectShards.numbers.contains(task.shard)
        else { return end(id) }
        tasks[id]?.stage = .storing
        storing += 1
        effects.append(.storeResult(id, epoch: epoch))
    }

    public mutating func resultStored(_ id: LeafTaskID) {
        storing -= 1
        if tasks[id]?.stage == .storing { end(id) }
        isAdvanceDue = true
    }

    private mutating func end(_ id: LeafTaskID) {
        guard let index = tasks.index(forKey: id) else { return }
        tasks.values[index].stage = .ended
        if tasks.values[index].rootView != .unknown { outbox.append(id) }
    }

    /// The whole body of the first result in the outbox has been sent.
    public mutating func bodySent(_ id: LeafTaskID, _ outcome: AttemptOutcome, _ facts: AttemptFacts) {
        guard outbox.first == id, isWelcomed, let task = tasks[id] else { return }
        outbox.popFirst()
        send(.finished(task.attempt, outcome, facts))
        // Send the result of a retried shard at once. If it stayed in the buffer and the next shard killed this leaf,
        // the root would count that loss against the retried shard too.
        if task.number > 1 || task.isWatched { effects.append(.flush) }
        if outcome != .exited(0) { drop(id) }
    }

    /// Forgets a task whose result is no longer needed, and stops it if it runs.
    mutating func drop(_ id: LeafTaskID, grace: TimeSpan = .zero) {
        guard let task = tasks.removeValue(forKey: id) else { return }
        taskOfAttempt[task.attempt] = nil
        if watched?.id == id, awaitsRecord { (watched, launched) = (nil, FIFO()) }
        heldBytes -= task.resultBytes
        if task.stage.isUnstarted || task.stage == .launched { active -= 1 }
        effects.append(.drop(id, grace: grace))
    }

    mutating func forgetDroppedInBacklog() { waiting.removeAll { [tasks] in tasks[$0] == nil } }
}
