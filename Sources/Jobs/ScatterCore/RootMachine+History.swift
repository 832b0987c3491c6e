// The root's notes for the job's ``AttemptHistory``. An attempt is noted once it is slow, and so is every later attempt of
// its shard, so that the next root knows their numbers. The root samples the logs of these attempts, because a leaf that
// is lost sends none.
//
// An attempt that kills its node at once may take the root with it before any note. So some attempts are *watched*: their
// leaves run them only once their starts are committed.
//
// The root sends its notes at most once a second for all shards, and notes an attempt again when it ends without a
// result. The next root counts a running attempt as lost until a leaf reports it, so a root that is told to stop marks
// its running attempts as excused. It watches the attempts of shards with a crowd limit, and its first 64 shards if it
// follows two other roots in one run.
import Model
import ScatterJobs

/// The state of the notes between two inputs.
struct AttemptNotes {
    struct Open {
        var attempt: SlowAttempt
        /// See ``PendingRestarts/Loss/pod``.
        var pod: String?
        var log: ShardActivity = .absent
    }

    /// Nil if the job's record cannot hold a history.
    fileprivate let run: Int?
    /// The noted attempts that run, including those of earlier roots.
    fileprivate var open: [SlowAttempt.ID: Open] = [:]
    /// The unfinished shards that have had a slow attempt.
    fileprivate var slowShards: Set<Int> = []
    fileprivate var unsent: [SlowAttempt] = []
    /// The watched attempts whose starts are among the unsent notes.
    fileprivate var held: [AttemptID] = []
    /// How many more attempts are watched without a reason of their own.
    fileprivate var precautions: Int
    fileprivate var nextRound: MonotonicTime = .zero
    fileprivate var nextSample: MonotonicTime = .zero

    init(_ job: ScatterJob) {
        // If two roots have ended, a shard may have killed them. It would be among the first unfinished ones.
        precautions = job.epoch - job.history.epochBeforeRun > 2 ? 64 : 0
        run = job.createdAtLevel >= FeatureLevel.attemptHistory ? job.run : nil
        let leaves = [Int: RunningShard](job.status.runningShards.map { ($0.shard, $0) }) { $1 }
        for attempt in job.history.attempts where attempt.run == job.run && !job.isSettled(attempt.shard) {
            slowShards.insert(attempt.shard)
            guard attempt.state == .running else { continue }
            let leaf: RunningShard? = leaves[attempt.shard]
            open[attempt.id] = Open(attempt: attempt, pod: leaf?.node == attempt.node ? leaf?.pod : nil)
        }
    }

    mutating func add(_ note: SlowAttempt) { unsent.append(note) }

    mutating func forgetLosses(of shard: Int) { for id in openIDs(of: shard) { open[id]?.attempt.tally.losses = 0 } }

    fileprivate func openIDs(of shard: Int) -> [SlowAttempt.ID] {
        open.keys.filter { $0.shard == shard }.sorted { $0.number < $1.number }
    }
}

extension RootMachine {
    /// The root's own requests for logs have this serial number, which the driver never uses.
    static let samplingSerial: Int = 0
    /// New slow attempts share a commit for this long.
    private static let roundInterval: TimeSpan = .seconds(1)
    private static let sampleInterval: TimeSpan = .seconds(2)

    func wallTime(_ time: MonotonicTime) -> UInt64 {
        UInt64(clamping: settings.wallOffset + (time - .zero).milliseconds)
    }

    private func noteID(of attempt: Attempt) -> SlowAttempt.ID? {
        guard let run = notes.run, !DirectShards.numbers.contains(attempt.shard) else { return nil }
        return SlowAttempt.ID(run: run, shard: attempt.shard, number: attempt.number)
    }

    /// Notes the attempts that have become slow, and asks their leaves for their logs.
    mutating func reviewSlowAttempts(now: MonotonicTime) {
        guard notes.run != nil, now >= notes.nextRound else { return }
        notes.nextRound = now + RootMachine.roundInterval
        let samples: Bool = now >= notes.nextSample
        if samples { notes.nextSample = now + RootMachine.sampleInterval }
        for (id, _, leaf) in plan.oldestAttempts(startedBy: now) {
            guard let attempt = attempts[id], attempt.stage == .running, let key = noteID(of: attempt) else { continue }
            let isNew: Bool = notes.open[key] == nil
            if isNew, now - attempt.startedAt >= SlowAttempt.threshold { open(attempt, as: key, now: now) }
            guard let known = notes.open[key], samples || isNew, isInspectable(leaf) else { continue }
            var request = Inspection.Request()
            var seen = ShardActivity(shard: key.shard, attempt: key.number, node: "")
            seen.output = StreamEnd(total: known.log.output.total)
            seen.standardError = StreamEnd(total: known.log.standardError.total)
            (request.serial, request.shard) = (RootMachine.samplingSerial, key.shard)
            (request.tailBytes, request.seen) = (SlowAttempt.logBytes, [seen])
            send(.inspection(.request(request)), to: leaf)
        }
    }

    /// Call this when an attempt starts or is adopted.
    mutating func noteStart(of id: AttemptID, isHedge: Bool, now: MonotonicTime) {
        guard !notes.slowShards.isEmpty, let attempt = attempts[id], notes.slowShards.contains(attempt.shard),
            let key = noteID(of: attempt)
        else { return }
        for earlier in notes.openIDs(of: key.shard) where earlier.number < key.number && !isHedge && !isHeld(earlier) {
            let known: String = notes.open[earlier]?.attempt.error ?? ""
            let why: String = known.isEmpty ? "it was lost together with the job's root" : known
            close(earlier, as: .lost, why, startsOver: true, mayReturn: true, now: now)
        }
        if notes.open[key] == nil { open(attempt, as: key, now: now) }
    }

    /// Call this when the leaf has been sent the attempt's order.
    mutating func watchIfNeeded(_ grant: ShardGrant, at: Int) {
        guard grant.crowdLimit != nil || notes.precautions > 0, plan.options.separates,
            ScatterPods.isLeaf(links[at].pod, of: jobID),
            grant.crowdLimit != nil || !DirectShards.numbers.contains(grant.shard)
        else { return }
        if grant.crowdLimit == nil { notes.precautions -= 1 }
        attempts[grant.attempt]?.isWatched = true
        send(.watch(grant.attempt, crowdLimit: grant.crowdLimit), to: links[at].id)
    }

    /// Call this when a leaf reports that an attempt has reached its turn. It does so for an adopted attempt only if an
    /// earlier root has watched that, and has not let it proceed.
    mutating func recordStart(of id: AttemptID, at leaf: LeafID, now: MonotonicTime) {
        guard attempts[id].map({ $0.isWatched || $0.isAdopted }) == true, let attempt = attempts[id],
            attempt.leaf == leaf
        else { return }
        attempts[id]?.isWatched = true
        guard let key = noteID(of: attempt) else { return send(.proceed(id), to: leaf) }
        if notes.open[key] == nil { open(attempt, as: key, now: now) }
        notes.held.append(id)
    }

    public mutating func startsRecorded(_ ids: [AttemptID]) {
        for id in ids { if let leaf = attempts[id]?.leaf, position(of: leaf) != nil { send(.proceed(id), to: leaf) } }
    }

    /// The next attempt on the node may kill this root before the result is committed, and this one must not be blamed.
    mutating func noteSuccess(of id: AttemptID, now: MonotonicTime) {
        guard attempts[id]?.isWatched == true, let key = attempts[id].flatMap(noteID), let known = notes.open[key]
        else { return }
        notes.unsent.append(excused(known.attempt, "its root was lost before it had stored the result", now: now))
    }

    /// Call this after an attempt without a result has been removed.
    mutating func noteEnd(of attempt: Attempt, now: MonotonicTime) {
        guard attempt.stage != .queued, let key = noteID(of: attempt) else { return }
        // The next root must know a crowd limit, however quick the attempt was.
        if notes.open[key] == nil, plan.crowdLimit(of: key.shard) != nil, attempt.cancellation == nil, !isHeld(key) {
            open(attempt, as: key, now: now)
        }
        var outcome: AttemptOutcome?
        if case .reported(let reported, let facts) = attempt.stage, reported.verdict != .done {
            outcome = reported
            if notes.open[key] == nil, facts.milliseconds >= SlowAttempt.threshold.milliseconds {
                open(attempt, as: key, now: now)
            }
            if facts.errorBytes > 0 { notes.open[key]?.attempt.standardError = attempt.standardError }
        }
        // An attempt whose leaf has reconnected continues under another id.
        guard notes.open[key] != nil, !isHeld(key) else { return }
        let (state, error): (SlowAttempt.State, String) =
            switch (attempt.cancellation, outcome) {
            case (.timedOut?, _), (nil, .timedOut?): (.timedOut, AttemptOutcome.timedOut.text)
            case (.superseded?, _): (.cancelled, "another attempt took its place")
            case (.jobOver?, _): (.cancelled, plan.deadlinePassed ? "the job's deadline passed" : "cancelled")
            case (nil, .cancelled?): (.lost, "its leaf was stopped")
            case (nil, let outcome?): (.failed, outcome.text(given: attempt.standardError))
            case (nil, nil):
                (.lost, attempt.isStopped ? "its leaf was told to stop, as in a drain" : "its leaf was lost")
            }
        let isOver: Bool = plan.shards[key.shard].state.isFinal
        notes.open[key]?.attempt.endsShard = isOver && outcome != nil && (state == .failed || state == .timedOut)
        let hasCopy: Bool = attempts.values.contains { $0.shard == key.shard && $0.stage == .running }
        close(
            key, as: state, error, startsOver: state != .cancelled && !isOver && !hasCopy,
            mayReturn: state == .lost && outcome == nil && !attempt.isStopped, now: now)
    }

    /// Call this when a shard is final.
    mutating func noteEnd(ofShard shard: Int, _ state: ShardState, now: MonotonicTime) {
        guard !notes.slowShards.isEmpty, notes.slowShards.remove(shard) != nil else { return }
        for key in notes.openIDs(of: shard) {
            // The commit of a result removes the running attempt from the history.
            if state == .done { notes.open[key] = nil }
            close(
                key, as: state == .failed ? .lost : .cancelled, "its leaf did not answer", startsOver: false, now: now)
        }
    }

    mutating func noteLogs(_ activities: [ShardActivity]) {
        for activity in activities {
            let key = SlowAttempt.ID(run: notes.run ?? 0, shard: activity.shard, number: activity.attempt)
            guard var known = notes.open[key] else { continue }
            known.log.output.extend(by: activity.output, limit: SlowAttempt.logBytes)
            known.log.standardError.extend(by: activity.standardError, limit: SlowAttempt.logBytes)
            known.attempt.output = String(ending: known.log.output.bytes, limit: SlowAttempt.logBytes)
            known.attempt.standardError = String(ending: known.log.standardError.bytes, limit: SlowAttempt.logBytes)
            notes.open[key] = known
        }
    }

    /// The root was told to exit. The logs of the running attempts would be lost, and their leaves may be stopping too.
    public mutating func saveLogs(now: MonotonicTime) {
        let running: [SlowAttempt] = notes.open.values.map {
            excused($0.attempt, "it did not continue after the job's root was stopped, as in a drain", now: now)
        }
        notes.unsent += running.sorted { ($0.shard, $0.number) < ($1.shard, $1.number) }
        sendNotes()
    }

    mutating func sendNotes() {
        if !notes.unsent.isEmpty { effects.append(.noteAttempts(exchange(&notes.unsent, with: []))) }
        if !notes.held.isEmpty { effects.append(.awaitNotes(exchange(&notes.held, with: []))) }
    }

    /// - Parameter why: the cause of the attempt's end, if the next root does not find it.
    private func excused(_ attempt: SlowAttempt, _ why: String, now: MonotonicTime) -> SlowAttempt {
        var note: SlowAttempt = aged(attempt, now: now)
        (note.isExcused, note.error) = (true, why)
        return note
    }

    private func isHeld(_ key: SlowAttempt.ID) -> Bool {
        attempts.values.contains { $0.shard == key.shard && $0.number == key.number && $0.stage != .queued }
    }

    private func aged(_ attempt: SlowAttempt, now: MonotonicTime) -> SlowAttempt {
        var aged: SlowAttempt = attempt
        aged.milliseconds = wallTime(now) - min(wallTime(now), attempt.startedAt)
        return aged
    }

    private mutating func open(_ attempt: Attempt, as key: SlowAttempt.ID, now: MonotonicTime) {
        var slow = SlowAttempt(key, node: attempt.node, startedAt: wallTime(attempt.startedAt))
        slow.tally = plan.tally(of: key.shard)
        notes.open[key] = AttemptNotes.Open(attempt: slow, pod: attempt.pod)
        notes.slowShards.insert(key.shard)
        notes.unsent.append(aged(slow, now: now))
    }

    /// - Parameter mayReturn: whether a leaf may still have the attempt, so that the restart is only pending.
    private mutating func close(
        _ key: SlowAttempt.ID, as state: SlowAttempt.State, _ error: String, startsOver: Bool, mayReturn: Bool = false,
        now: MonotonicTime
    ) {
        guard let known = notes.open.removeValue(forKey: key) else { return }
        var ended: SlowAttempt = aged(known.attempt, now: now)
        (ended.state, ended.error, ended.startsOver) = (state, error, startsOver && !mayReturn)
        ended.tally = plan.tally(of: key.shard)
        notes.unsent.append(ended)
        if startsOver, mayReturn { restarts.add(ended, pod: known.pod, now: now) }
    }
}

extension Inspection.Request {
    public var isForHistory: Bool { serial == RootMachine.samplingSerial }

    /// What a leaf answers unasked when its stopped command has ended.
    public static var lastSample: Inspection.Request {
        var request = Inspection.Request()
        (request.serial, request.tailBytes) = (RootMachine.samplingSerial, SlowAttempt.logBytes)
        return request
    }
}

extension StreamEnd {
    /// - Parameter newer: the bytes that follow these, or a later part of the stream.
    fileprivate mutating func extend(by newer: StreamEnd, limit: Int) {
        guard !newer.bytes.isEmpty else { return }
        let joined: [UInt8] = (newer.offset == total ? bytes : []) + newer.bytes
        self = StreamEnd(total: newer.total, bytes: Array(joined.suffix(limit)))
    }
}
