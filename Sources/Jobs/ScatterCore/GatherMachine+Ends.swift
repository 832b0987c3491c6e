// How attempts and shards end, and the job with them.
import Model
import Wire

extension GatherMachine {
    /// Accepts this attempt as the shard's result, and cancels the shard's other attempts at once to free their leaves.
    mutating func accept(_ attempt: Attempt, bytes: UInt64, now: MonotonicTime) {
        durations.add(now - attempt.started)
        longestDuration = max(longestDuration, now - attempt.started)
        counts.bytesOut += bytes
        let node: String = node(of: attempt.leaf)
        noteSuccess(of: attempt, on: node)
        doneByNode[node, default: 0] += 1
        noteEnd(of: attempt.shard, doneOn: node)
        effects.append(.accept(shard: attempt.shard, attempt.id))
        if shards[attempt.shard].copies > 0 {
            for other in attempts where other.shard == attempt.shard {
                _ = remove(other.id)
                effects.append(.cancel(other.leaf, other.id, .superseded))
                effects.append(.discard(other.id))
            }
            shards[attempt.shard].copies = 0
        }
        counts.running -= 1
        settle(attempt.shard, as: .done)
    }

    mutating func fail(
        _ attempt: Attempt, _ outcome: AttemptOutcome, standardError: String = "", now: MonotonicTime
    ) {
        let shard = attempt.shard
        effects.append(.discard(attempt.id))
        if outcome == .cancelled { return handBack(attempt, now: now) }
        let node = node(of: attempt.leaf)
        if case .crowdedOut(let limit) = outcome {
            if separate(shard, crowdLimit: limit) {
                return lose(attempt, node: node, isRemoved: true, blamesShard: false, now: now)
            }
            return count(.outOfMemory, of: attempt, on: node, standardError: standardError, now: now)
        }
        count(outcome, of: attempt, on: node, standardError: standardError, now: now)
    }

    private mutating func count(
        _ outcome: AttemptOutcome, of attempt: Attempt, on node: String, standardError: String, now: MonotonicTime
    ) {
        let (shard, verdict): (Int, AttemptOutcome.Verdict) = (attempt.shard, outcome.verdict)
        if spares(shard, on: node, outcome, standardError: standardError, now: now) {
            if shards[shard].copies == 0 { putBack(shard, due: now) }
            return
        }
        shards[shard].failures &+= 1
        let isStrike: Bool = noteFailure(of: attempt, outcome, standardError: standardError, now: now)
        if !isStrike { shards[shard].ownFailures &+= 1 }
        avoidPlace(of: attempt, isUnfit: verdict == .retryElsewhere, isStrike: isStrike, now: now)
        if verdict == .final || Int(shards[shard].failures) > options.retries {
            // If the retries are used up but other attempts of the shard still run, wait for those attempts. An exit
            // code that forbids retries fails the shard at once, even though another attempt might succeed.
            if verdict != .final && shards[shard].copies > 0 { return }
            cancelCopies(of: shard)
            counts.running -= 1
            giveUp(shard, node: node, outcome, standardError: standardError)
            return
        }
        if shards[shard].copies > 0 { return }
        putBack(shard, due: now + backOff(failures: Int(shards[shard].failures)))
    }

    /// A leaf that is being stopped, or leaves a full disk, cancels its own attempts. That counts as a lost attempt, not as
    /// a failure. Every leaf of a large node may do so in turn, which counts once.
    private mutating func handBack(_ attempt: Attempt, now: MonotonicTime) {
        let node: String = node(of: attempt.leaf)
        let isRepeat: Bool = shards[attempt.shard].avoid.last?.node == node
        avoidPlace(of: attempt, isUnfit: true, isStrike: false, now: now)
        lose(attempt, node: node, isRemoved: true, blamesShard: !isRepeat, now: now)
    }

    /// Handles an attempt that was lost with its leaf. The shard runs again unless it has exceeded its limits.
    mutating func lose(
        _ attempt: Attempt, node: String, isRemoved: Bool = false, blamesShard: Bool = true, now: MonotonicTime
    ) {
        let shard = attempt.shard
        if !isRemoved {
            guard remove(attempt.id) != nil else { return }
            shards[shard].copies -= 1
            effects.append(.discard(attempt.id))
        }
        // The loss of an earlier root's attempt was counted when this root began.
        if blamesShard, missingAttempts[shard] == nil { shards[shard].losses &+= 1 }
        if let verdict = verdictOnLosses(of: shard) {
            cancelCopies(of: shard)
            counts.running -= 1
            return giveUp(shard, node: node, verdict)
        }
        if shards[shard].copies > 0 { return }
        if Int(shards[shard].failures) > options.retries {
            counts.running -= 1
            return giveUp(shard, node: node, .notStarted("its last leaf was lost"))
        }
        putBack(shard, due: now)
    }

    mutating func cancelCopies(of shard: Int, sparing spared: [LeafID] = []) {
        guard shards[shard].copies > 0 else { return }
        for other in attempts where other.shard == shard && !spared.contains(other.leaf) {
            _ = remove(other.id)
            shards[shard].copies -= 1
            effects.append(.cancel(other.leaf, other.id, .superseded))
            effects.append(.discard(other.id))
        }
    }

    mutating func putBack(_ shard: Int, due: MonotonicTime) {
        shards[shard].state = .pending
        counts.running -= 1
        counts.pending += 1
        scheduleRetry(shard, due: due)
    }

    mutating func scheduleRetry(_ shard: Int, due: MonotonicTime) {
        var at = retries.count
        while at > 0, retries[at - 1].due > due { at -= 1 }
        retries.insert(Retry(due: due, shard: shard), at: at)
    }

    mutating func giveUp(
        _ shard: Int, node: String, _ outcome: AttemptOutcome, standardError: String = ""
    ) {
        let failure: GatherFailure = record(
            shard, node: node, error: outcome.text(given: standardError) + boundOnProgress(of: shard, after: outcome),
            standardError: standardError)
        effects.append(.gaveUp(failure.caused(by: outcome.cause), outcome))
        settle(shard, as: outcome == .timedOut ? .timedOut : .failed)
        considerGivingUp()
    }

    @discardableResult
    private mutating func record(_ shard: Int, node: String, error: String, standardError: String = "") -> GatherFailure
    {
        let failure = GatherFailure(
            shard: shard, node: node, attempts: Int(shards[shard].attempts),
            error: error.clipped(GatherFailure.errorBytes),
            standardError: standardError.ending(bytes: GatherFailure.standardErrorBytes))
        var at = counts.failures.count
        while at > 0, counts.failures[at - 1].shard ?? -1 > shard { at -= 1 }
        guard at < GatherProgress.failureLimit, !shards[shard].isDirect else { return failure }
        counts.failures.insert(failure, at: at)
        if counts.failures.count > GatherProgress.failureLimit { counts.failures.removeLast() }
        return failure
    }

    /// Moves the shard to a final state and counts it there. The caller must decrement the count of the previous state.
    mutating func settle(_ shard: Int, as state: ShardState, isAnnounced: Bool = true) {
        withdraw(shard)
        if !separations.isEmpty { separations[shard] = nil }
        if !missingAttempts.isEmpty { missingAttempts[shard] = nil }
        if state != .done, !fitness.witnesses.isEmpty { noteEnd(of: shard, doneOn: nil) }
        if shards[shard].isDirect { return forget(direct: shard, as: state) }
        if !holders.isEmpty { holders[shard] = nil }
        shards[shard].state = state
        shards[shard].avoid = []
        switch state {
        case .done: counts.successful += 1
        case .failed: counts.failed += 1
        case .timedOut: counts.timedOut += 1
        case .cancelled: counts.cancelled += 1
        case .pending, .running: preconditionFailure("not a final state")
        }
        if isAnnounced { effects.append(.settled(shard: shard, state)) }
        while firstOpen < shards.count, shards[firstOpen].state.isFinal { firstOpen += 1 }
    }

    mutating func finishIfDone() {
        precondition(counts.pending >= 0 && counts.running >= 0, "a shard is counted in one state")
        guard state == .running, counts.running == 0 else { return }
        let isComplete: Bool = inputEnded && counts.pending == 0
        if isGivingUp, !isComplete || counts.successful < shards.count { return abort() }
        if isComplete { finish(as: verdict) }
    }

    var verdict: GatherState {
        if counts.successful == shards.count { return .succeeded }
        return counts.successful >= options.required(of: shards.count) ? .partial : .failed
    }

    /// Cancels all attempts, and moves every unfinished shard to the state `final`.
    mutating func closeRest(as final: ShardState) {
        let unserved = nextAttempt == 1 ? "the deadline passed, and no leaf had come to run it" : "the deadline passed"
        for attempt in attempts {
            effects.append(.cancel(attempt.leaf, attempt.id, .jobOver))
            effects.append(.discard(attempt.id))
            if final == .timedOut, !shards[attempt.shard].state.isFinal, !attempt.isHedge {
                record(attempt.shard, node: node(of: attempt.leaf), error: "the deadline passed")
            }
        }
        for id in queued.keys.sorted() { withdraw(id, because: .jobOver) }
        for at in leaves.indices { leaves[at].running = 0 }
        attempts = []
        retries = []
        counts.running = 0
        counts.pending = 0
        for shard in shards.direct.keys.sorted() { forget(direct: shard, as: final) }
        for shard in firstOpen..<max(firstOpen, shards.count) where !shards[shard].state.isFinal {
            if final == .timedOut, shards[shard].state == .pending {
                record(shard, node: "", error: unserved)
            }
            shards[shard].copies = 0
            settle(shard, as: final)
        }
    }

    mutating func finish(as state: GatherState) {
        self.state = state
        waiting = []
        effects.append(.finished(state))
    }
}
