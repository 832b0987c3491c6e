// The root's account of each attempt, from its assignment to the result that is committed or dropped.
//
//     queued ──▶ running ──▶ reported ──▶ accepted, or discarded
import Model
import ScatterJobs

extension RootMachine {
    struct Attempt {
        enum Stage: Equatable {
            /// The leaf has the shard, or is being sent it, and has not started it.
            case queued
            case running
            /// The report is boxed, because a dictionary of thousands of large values is slow.
            indirect case reported(AttemptOutcome, AttemptFacts)
        }

        let leaf: LeafID
        let node: String
        let pod: String
        let shard: Int
        /// The attempt's number among those of its shard, from 1.
        let number: Int
        var label: String
        var stage: Stage
        var startedAt: MonotonicTime
        /// Why the plan has cancelled the attempt, and the end of a failed attempt's standard error.
        var cancellation: CancelReason?
        var standardError: String = ""
        /// Whether its leaf runs it only once the job's record has its start.
        var isWatched: Bool = false
        var isAdopted: Bool = false
        /// Whether its leaf has announced its end.
        var isStopped: Bool = false
        var inputBytes: UInt64 = 0
        /// The size of the body that the driver keeps.
        var bodyBytes: Int = 0
        /// The blobs that replace the body if the leaf has stored the result itself.
        var blobs: [Blob] = []
    }

    /// What is reported about a shard if it gets no further attempt.
    struct FailedAttempt {
        var label: String
        var facts: AttemptFacts = AttemptFacts()
        /// The attempt, if the driver still keeps its body.
        var body: AttemptID?
    }

    /// The time between SIGTERM and SIGKILL for a cancelled attempt. One that another attempt has superseded has nothing
    /// worth saving, and could only disturb the other's files.
    private func grace(for reason: CancelReason) -> TimeSpan { reason == .superseded ? .milliseconds(40) : stopWait }

    private mutating func record(_ event: AttemptEvent) { effects.append(.record(event)) }

    /// Nil if the attempt was cancelled meanwhile, or belongs to another connection. Mutating, because the compiler
    /// otherwise copies the whole machine for each call.
    private mutating func index(of id: AttemptID, from leaf: LeafID) -> [AttemptID: Attempt].Index? {
        guard let index = attempts.index(forKey: id), attempts.values[index].leaf == leaf else { return nil }
        return index
    }

    // MARK: - What leaves report

    mutating func offered(_ old: AttemptID, shard: Int, number: Int, at: Int, now: MonotonicTime) {
        let leaf: LeafID = links[at].id
        links[at].readyAt = links[at].readyAt ?? now
        review(now: now)
        // A leaf that has made no progress for the grace period may lose each connection to its own result.
        let forgetsLosses: Bool =
            outages.contains(links[at].pod) && !outages.isOverdue(links[at].pod)
            && !plan.followsLosses(attempt: number, of: shard)
        guard let spared = sparedLeaves(byOfferOf: shard, number: number, from: links[at]),
            let grant = plan.adopt(
                shard: shard, number: number, at: leaf, node: links[at].node, sparing: spared, now: now)
        else {
            return send(.cancel(old, grace: .zero), to: leaf)
        }
        plan.found(attemptOf: shard, number: number, forgetsLosses: forgetsLosses)
        restarts.adopted(shard: shard, number: number, on: links[at].node)
        begin(grant, now: now)
        attempts[grant.attempt]?.isAdopted = true
        send(.adopted(old, as: grant.attempt), to: leaf)
        effects.append(.describeInput(grant.attempt, shard: shard))
    }

    /// Notes the size of an attempt's input, and takes the shard's label from it if the shard is an argument.
    public mutating func describe(_ id: AttemptID, input: ShardInput) {
        guard let index = attempts.index(forKey: id) else { return }
        attempts.values[index].inputBytes = input.bytes
        if attempts.values[index].stage != .queued { record(.sized(id, inputBytes: input.bytes)) }
        guard spec.sharder == .arguments else { return }
        let shard: Int = attempts.values[index].shard
        attempts.values[index].label = ShardResult.label(of: shard, in: spec, grid: grid, beginning: input.beginning)
    }

    mutating func started(_ id: AttemptID, at: Int, now: MonotonicTime) {
        guard let index = index(of: id, from: links[at].id), case .queued = attempts.values[index].stage else { return }
        attempts.values[index].stage = .running
        attempts.values[index].startedAt = now
        let attempt: Attempt = attempts.values[index]
        let grant = ShardGrant(
            leaf: attempt.leaf, attempt: id, shard: attempt.shard, number: attempt.number, isHedge: false)
        record(.began(grant, node: attempt.node, pod: links[at].pod))
        record(.sized(id, inputBytes: attempt.inputBytes))
        noteStart(of: id, isHedge: false, now: now)
        firstShard.attemptStarted(now: now)
        review(now: now)
        plan.started(id, now: now)
    }

    mutating func checkpointStored(by id: AttemptID, isProgress: Bool, at leaf: LeafID) {
        guard let attempt = attempts[id], attempt.leaf == leaf else { return }
        checkpointWriters[attempt.shard] = max(checkpointWriters[attempt.shard] ?? 0, attempt.number)
        guard isProgress, plan.creditsProgress(of: attempt.shard) else { return }
        plan.forgetLosses(of: attempt.shard)
        notes.forgetLosses(of: attempt.shard)
    }

    mutating func output(_ bytes: [UInt8], of id: AttemptID, from leaf: LeafID) {
        guard let index = index(of: id, from: leaf) else { return }
        attempts.values[index].bodyBytes += bytes.count
        effects.append(.appendBody(id, bytes))
    }

    mutating func stored(_ blobs: [Blob], of id: AttemptID, from leaf: LeafID) {
        guard let index = index(of: id, from: leaf), attempts.values[index].blobs.count <= settings.resultLimit.blobs
        else { return }
        attempts.values[index].blobs += blobs
    }

    mutating func ended(
        _ id: AttemptID, _ outcome: AttemptOutcome, _ reported: AttemptFacts, at: Int, now: MonotonicTime
    ) {
        started(id, at: at, now: now)
        firstShard.attemptEnded()
        guard let index = index(of: id, from: links[at].id) else { return }
        let blobs: [Blob] = attempts.values[index].blobs
        // Stored blobs also contain the result's header, so their total size is only an upper bound on the body's size.
        let stored: Int = blobs.reduce(0) { $0 + $1.size - ResultBlob.prefixBytes }
        let size: Int = blobs.isEmpty ? attempts.values[index].bodyBytes : min(stored, reported.bodyBytes)
        var outcome: AttemptOutcome = outcome
        var facts: AttemptFacts = reported
        let limit: Int = settings.resultLimit.bytes
        if facts.bodyBytes != size || size > limit {
            outcome = size > limit ? .impossible("the result is larger than \(limit >> 30) GiB") : .cancelled
            facts = AttemptFacts()
            attempts.values[index].bodyBytes = 0
            effects.append(.dropBody(id))
        }
        attempts.values[index].stage = .reported(outcome, facts)
        guard facts.errorBytes > 0, outcome != .cancelled else {
            return conclude(id, outcome, facts, standardError: "", now: now)
        }
        let start: Int = max(0, facts.errorBytes - GatherFailure.standardErrorBytes)
        effects.append(.readStandardError(id, start..<facts.errorBytes))
    }

    public mutating func standardErrorRead(_ bytes: [UInt8], of id: AttemptID, now: MonotonicTime) {
        guard case .reported(let outcome, let facts)? = attempts[id]?.stage else { return }
        let text = String(ending: bytes, limit: GatherFailure.standardErrorBytes)
        if outcome.verdict != .done { attempts[id]?.standardError = text }
        conclude(id, outcome, facts, standardError: text, now: now)
    }

    private mutating func conclude(
        _ id: AttemptID, _ outcome: AttemptOutcome, _ facts: AttemptFacts, standardError: String, now: MonotonicTime
    ) {
        let bytes = UInt64(facts.outputBytes)
        record(.reported(id, outcome, bytes: bytes, standardError: standardError))
        review(now: now)
        plan.ended(
            id, outcome, bytes: bytes, standardError: standardError, hasProgressed: facts.hasProgressed, now: now)
    }

    // MARK: - What the plan decides

    mutating func carryOut(_ decision: GatherEffect, now: MonotonicTime) {
        switch decision {
        case .give(let grant):
            begin(grant, now: now)
            if let at = position(of: grant.leaf) { enqueue(.shard(grant, total: plan.total), at: at) }
        case .cancel(let leaf, let attempt, let reason):
            record(.cancelled(attempt, reason))
            attempts[attempt]?.cancellation = reason
            if let at = position(of: leaf) { cancel(attempt, at: at, grace: grace(for: reason), now: now) }
        case .recall(let leaf): if position(of: leaf) != nil { send(.recall, to: leaf) }
        case .accept(let shard, let id):
            forgetFailure(of: shard)
            noteSuccess(of: id, now: now)
            accept(id)
        case .discard(let id): discard(id, now: now)
        case .gaveUp(let failure, let outcome): giveUp(failure, outcome)
        case .settled(let shard, let state):
            forgetFailure(of: shard)
            if !checkpointWriters.isEmpty { checkpointWriters[shard] = nil }
            noteEnd(ofShard: shard, state, now: now)
        case .setupFailed: if let failedSetup { fail(by: failedSetup, sparesRunning: true, now: now) }
        case .finished:
            announceRemainingRestarts()
            sendNotes()
            effects.append(.endResults)
        }
    }

    private mutating func begin(_ grant: ShardGrant, now: MonotonicTime) {
        let at: Int? = position(of: grant.leaf)
        let node: String = at.map { links[$0].node } ?? ""
        let pod: String = at.map { links[$0].pod } ?? ""
        attempts[grant.attempt] = Attempt(
            leaf: grant.leaf, node: node, pod: pod, shard: grant.shard, number: grant.number,
            label: ShardResult.label(of: grant.shard, in: spec, grid: grid, beginning: []),
            stage: grant.isQueued ? .queued : .running, startedAt: now)
        guard !grant.isQueued else { return }
        record(.began(grant, node: node, pod: pod))
        noteStart(of: grant.attempt, isHedge: grant.isHedge, now: now)
        firstShard.attemptStarted(now: now)
    }

    private mutating func accept(_ id: AttemptID) {
        record(.ended(id, isAccepted: true))
        guard let attempt = attempts.removeValue(forKey: id), case .reported(_, let facts) = attempt.stage else {
            preconditionFailure("the plan accepts only an attempt whose end was reported")
        }
        if !attempt.blobs.isEmpty, attempt.bodyBytes > 0 { effects.append(.dropBody(id)) }
        let head = ShardResult(
            shard: attempt.shard, state: .done, node: attempt.node, attempts: attempt.number, label: attempt.label,
            facts: facts)
        let body: FinishedShard.Body = attempt.blobs.isEmpty ? .received(id) : .stored(attempt.blobs)
        deliver(FinishedShard(head: head, body: body, outcome: .done(holder: attempt.leaf, id)))
    }

    private mutating func discard(_ id: AttemptID, now: MonotonicTime) {
        record(.ended(id, isAccepted: false))
        guard let attempt = attempts.removeValue(forKey: id) else { return }
        noteEnd(of: attempt, now: now)
        var failed = FailedAttempt(label: attempt.label)
        // Keep the body only if the attempt failed and its body arrived completely. An attempt that was cut off, or
        // that succeeded too late, has nothing to report.
        if case .reported(let outcome, let facts) = attempt.stage, outcome.verdict != .done,
            facts.bodyBytes == attempt.bodyBytes
        {
            failed.facts = facts
            failed.body = id
        } else {
            failed.facts.milliseconds = Int((now - attempt.startedAt).milliseconds)
            if storesDetails { failed.facts.timing = AttemptTiming(startedAt: Int(wallTime(attempt.startedAt))) }
            effects.append(.dropBody(id))
        }
        guard attempt.stage != .queued else { return }
        forgetFailure(of: attempt.shard)
        lastFailures[attempt.shard] = failed
    }

    private mutating func forgetFailure(of shard: Int) {
        guard !lastFailures.isEmpty, let body = lastFailures.removeValue(forKey: shard)?.body else { return }
        effects.append(.dropBody(body))
    }

    private mutating func giveUp(_ failure: GatherFailure, _ outcome: AttemptOutcome) {
        guard let shard = failure.shard else { return }
        let last: FailedAttempt? = lastFailures.removeValue(forKey: shard)
        var facts: AttemptFacts = last?.facts ?? AttemptFacts()
        facts.exitCode = outcome.exitStatus
        // Count only the standard error: the failed attempt's output and files follow it in the body as a separate
        // record.
        facts.outputBytes = 0
        facts.fileBytes = 0
        let head = ShardResult(
            shard: shard, state: outcome == .timedOut ? .timedOut : outcome == .cancelled ? .cancelled : .failed,
            node: failure.node, attempts: failure.attempts, label: last?.label ?? "", error: failure.error,
            facts: facts)
        let body: FinishedShard.Body = last?.body.map { .received($0) } ?? .empty
        deliver(FinishedShard(head: head, body: body, outcome: .failed(failure)))
    }

    private mutating func deliver(_ shard: FinishedShard) {
        guard DirectShards.numbers.contains(shard.head.shard) else { return effects.append(.commit(shard)) }
        effects.append(
            .answer(FinishedShard(head: shard.head.withoutDetails, body: shard.body, outcome: shard.outcome)))
    }
}
