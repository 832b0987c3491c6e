// Keeps shards from a node that ``FailingNodes`` has evidence against. The node is *suspect* while it has enough strikes
// and another node does better. It keeps its running shards and gets no new ones, apart from one *probe* after each
// pause. Every failure still uses a retry. If the job fails everywhere, no node does better, and none is suspect.
//
// A suspect is not reported while it is probed, so that it gets a leaf again. The evidence stays in the root's memory,
// and its successor collects it anew.
import Model
import ScatterJobs

/// What the last review of the failing nodes has found. Unused while no node has a strike.
struct SuspectReview: Sendable {
    /// When the next review is due.
    var due: MonotonicTime = .distantFuture
    /// The nodes that can be expected to take a shard, by name.
    var runners: [String] = []
    /// Whether a second such node is about to come.
    var expectsRunner: Bool = false
    /// Whether the next review depends on leaves that the cluster has started or could start.
    var needsPlacement: Bool = false
    /// The nodes that have a pod for a leaf, and those that could get one. Nil until the placement has been read.
    var placement: (leaves: [String], places: [String])?
}

extension GatherMachine {
    /// The first pause is short and not reported, because a few bad shards in a row look like a bad node.
    private static let firstPause: TimeSpan = .seconds(1)
    /// Each later pause is four times as long as the one before.
    private static let laterPauses: ClosedRange<TimeSpan> = .seconds(30) ... .seconds(3_600)
    /// Running attempts become evidence as they age, so reviews repeat, ever more rarely.
    private static let reviewIntervals: ClosedRange<TimeSpan> = .milliseconds(100) ... .seconds(10)

    /// Whether the node gets no shards in the ordinary way.
    func shuns(_ node: String) -> Bool { fitness.shuns(node) || failing.isSuspect(node) }

    func hasWorked(_ node: String) -> Bool { hasSucceeded(node) || failing.working.contains(node) }

    /// Whether the leaf's node has strikes, so that some shards may be kept from it.
    package func doubts(_ leaf: LeafID) -> Bool { failing.records[node(of: leaf)] != nil }

    /// The suspects to report. While the job runs, the leader moves its leaves away from them. They are proven only at
    /// the job's end, because a later root would never try a proven node again.
    var suspects: [UnfitNode] {
        failing.records.sorted { $0.key < $1.key }.compactMap { node, record in
            guard !fitness.shuns(node) else { return nil }
            guard state != .running else {
                guard case .paused = record.standing, record.hasLasted else { return nil }
                return UnfitNode(node: node, reason: record.reason, isProven: false)
            }
            let worksOnlyElsewhere: Bool =
                record.succeededElsewhere > 0 || record.hasLasted && !hasWorked(node) && counts.successful > 0
            let isClear: Bool =
                (record.isSuspect || record.hasLasted) && failing.isBeyondChance(record) && worksOnlyElsewhere
            return isClear ? UnfitNode(node: node, reason: record.reason, isProven: true) : nil
        }
    }

    // MARK: - Evidence

    /// Notes a failed attempt that uses a retry. Returns whether it is a strike.
    mutating func noteFailure(of attempt: Attempt, _ outcome: AttemptOutcome, standardError: String, now: MonotonicTime)
        -> Bool
    {
        let node: String = node(of: attempt.leaf)
        let took: TimeSpan = now - attempt.started
        // `NodeFitness` judges a program that has never run on the node.
        let isStrike: Bool =
            outcome.mayBlameNode && took < FailingNodes.quickFailure && !attempt.isAdopted
            && (!outcome.isMissingProgram || hasSucceeded(node))
        guard isStrike else {
            if took >= FailingNodes.quickFailure { noteWork(of: attempt, on: node) }
            return false
        }
        let isSound: Bool = isKnownSound(node)
        failing.strike(
            node, shard: attempt.shard, took: took, reason: outcome.text(endingWith: standardError), now: now)
        for place in shards[attempt.shard].avoid where place.isStrike && place.node != node {
            if isKnownSound(place.node) { failing.excuse(node, shard: attempt.shard) }
            if isSound { failing.excuse(place.node, shard: attempt.shard) }
        }
        reviewSoon()
        return true
    }

    /// Call before the success is counted for its node.
    mutating func noteSuccess(of attempt: Attempt, on node: String) {
        if shards[attempt.shard].avoid.contains(where: { $0.isStrike && hasWorked($0.node) }) { failing.isFlaky = true }
        guard !failing.records.isEmpty else { return }
        if !shards[attempt.shard].avoid.isEmpty { failing.succeeded(attempt.shard, on: node) }
        if failing.records[node] != nil || !hasSucceeded(node) { noteWork(of: attempt, on: node) }
    }

    private mutating func noteWork(of attempt: Attempt, on node: String) {
        let wasSuspect: Bool = failing.isSuspect(node)
        failing.works(node, started: attempt.started)
        if wasSuspect, !failing.isSuspect(node) { readmit(node) }
        review.due = .zero
    }

    private func isKnownSound(_ node: String) -> Bool { hasWorked(node) && !failing.isAtLimit(node) }

    /// - Parameters:
    ///   - leaves: the nodes on which the job has a pod for a leaf.
    ///   - places: the nodes that could run a leaf.
    mutating func read(leaves: [String], places: [String], now: MonotonicTime) {
        guard state == .running, review.needsPlacement else { return }
        review.placement = (leaves, places)
        reviewSoon()
        assign(now)
    }

    // MARK: - Reviews

    /// Has the next assignment begin with a review, because the evidence or the leaves have changed.
    mutating func reviewSoon() { if !failing.records.isEmpty { review.due = .zero } }

    /// Has a review follow an attempt that has just begun.
    mutating func reviewLater(_ now: MonotonicTime) {
        if !failing.records.isEmpty { review.due = min(review.due, now + GatherMachine.reviewIntervals.lowerBound) }
    }

    mutating func reviewSuspects(_ now: MonotonicTime) {
        var oldest: [String: TimeSpan] = [:]
        for attempt in attempts {
            let node: String = node(of: attempt.leaf)
            oldest[node] = max(oldest[node] ?? .zero, now - attempt.started)
            if now - attempt.started >= failing.workingTime(on: node) { noteWork(of: attempt, on: node) }
        }
        guard !failing.records.isEmpty else { return review = SuspectReview() }
        let present: Set<String> = Set(
            leaves.filter { !fitness.shuns($0.node) && (!$0.lacksCore || hasWorked($0.node)) }
                .map(\.node))
        let candidates: [String] = present.filter { !failing.isAtLimit($0) }.sorted()
        review.needsPlacement = false
        for node in failing.records.keys.sorted() {
            let isOutdone: Bool = candidates.contains { other in
                let strike: TimeSpan = max(failing.longestStrike(on: node), failing.longestStrike(on: other))
                return hasWorked(other) || oldest[other] ?? .zero > strike * 2
            }
            let isSuspect: Bool = failing.isAtLimit(node) && (isOutdone || failing.isSuspect(node) && awaitsSoundNode())
            if isSuspect { advance(suspect: node, now) } else { release(node) }
        }
        review.runners = present.filter { !failing.isSuspect($0) }.sorted()
        review.expectsRunner = review.runners.count < 2 && awaitsFirstLeaf(besides: present, now)
        if !review.needsPlacement { review.placement = nil }
        review.due = nextReview(now)
    }

    /// Whether a sound node that has no leaf at present will get one, as when jobs take turns.
    private mutating func awaitsSoundNode() -> Bool {
        guard options.observesFitness else { return false }
        let places: [String] = review.placement?.places ?? Array(failing.working.union(doneByNode.keys))
        guard places.contains(where: { isKnownSound($0) && !fitness.shuns($0) }) else { return false }
        review.needsPlacement = true
        return true
    }

    /// Whether a leaf on another node runs its setup, or is being started. A pod may never start, so that wait is limited.
    private mutating func awaitsFirstLeaf(besides present: Set<String>, _ now: MonotonicTime) -> Bool {
        if fitness.preparing.values.contains(where: { !present.contains($0) && !shuns($0) }) { return true }
        guard options.observesFitness, let firstFailure, now < firstFailure + options.strictNodeTimeout else {
            return false
        }
        review.needsPlacement = true
        return review.placement?.leaves.contains { !fitness.prepared.contains($0) && !shuns($0) } ?? true
    }

    private func nextReview(_ now: MonotonicTime) -> MonotonicTime {
        guard !attempts.isEmpty || review.needsPlacement || failing.records.values.contains(where: \.isSuspect) else {
            return .distantFuture
        }
        let intervals: ClosedRange<TimeSpan> = GatherMachine.reviewIntervals
        let quiet: TimeSpan = (now - failing.lastStrike) / 4
        return now + min(max(quiet, intervals.lowerBound), intervals.upperBound)
    }

    // MARK: - Pauses and probes

    private mutating func advance(suspect node: String, _ now: MonotonicTime) {
        switch failing.records[node]?.standing {
        case nil: break
        case .used:
            pause(node, now)
            withhold(from: node)
        case .paused(let until):
            guard now >= until else { return }
            guard probeShard(now) != nil else {
                failing.records[node]?.hasLasted = true
                return
            }
            failing.records[node]?.standing = .awaitingLeaf(until: now + options.strictNodeTimeout)
            probe(node, now)
        case .awaitingLeaf(let until):
            if now >= until, !fitness.preparing.values.contains(node) { pause(node, now) } else { probe(node, now) }
        case .probing(let id): if queued[id] == nil, !attempts.contains(where: { $0.id == id }) { pause(node, now) }
        }
    }

    private mutating func pause(_ node: String, _ now: MonotonicTime) {
        guard var record = failing.records[node] else { return }
        let later: ClosedRange<TimeSpan> = GatherMachine.laterPauses
        let grown: TimeSpan = later.lowerBound * (1 << (2 * min(max(record.pauses - 1, 0), 8)))
        // Without retries, each probe of a bad node costs a shard, so the pauses keep growing.
        let span: TimeSpan = options.retries == 0 ? grown : min(grown, later.upperBound)
        record.standing = .paused(until: now + (record.pauses == 0 ? GatherMachine.firstPause : span))
        record.hasLasted = record.hasLasted || record.isSuspect && record.pauses > 0
        record.pauses += 1
        failing.records[node] = record
    }

    private mutating func release(_ node: String) {
        guard failing.isSuspect(node) else { return }
        failing.records[node]?.standing = .used
        // Only a failed probe lengthens the pauses.
        if failing.records[node]?.hasLasted == false { failing.records[node]?.pauses = 0 }
        readmit(node)
    }

    private mutating func probe(_ node: String, _ now: MonotonicTime) {
        guard isOpen, !isGivingUp, !isAtLeafLimit, !fitness.shuns(node), let shard = probeShard(now),
            let leaf = leaves.first(where: { $0.node == node && $0.asks > 0 && isIdle($0.id) })?.id
        else { return }
        retries.removeAll { $0.shard == shard }
        failing.records[node]?.standing = .probing(AttemptID(nextAttempt))
        waiting.append(leaf)
        give(shard, toWaiting: waiting.count - 1, isHedge: false, now)
        waiting.removeAll { $0 == leaf }
    }

    /// The waiting shard that can best afford another failure. A last retry is never used for a probe, nor is a
    /// shard that was lost.
    private func probeShard(_ now: MonotonicTime) -> Int? {
        if let fresh = shards[nextFresh...].firstIndex(where: \.isFresh) { return fresh }
        return retries.filter { $0.due <= now && !hasOnlyLastRetry($0.shard) && shards[$0.shard].losses == 0 }.map(
            \.shard
        )
        .min { shards[$0].failures < shards[$1].failures }
    }
}
