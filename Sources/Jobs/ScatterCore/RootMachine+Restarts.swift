// When a lost attempt counts as a restart of its shard, and for what cause. A lost connection shows neither: the leaf may
// return with the attempt, as after a restart of its agent, and the cluster needs some seconds to find a node down. So the
// history gets the loss at once, and the restart when the attempt cannot return any more.
import Model
import ScatterJobs

/// The lost attempts that may still return.
struct PendingRestarts {
    struct Loss {
        var attempt: SlowAttempt
        /// Nil if an earlier root has not told which of the node's leaves ran the attempt.
        var pod: String?
        var since: MonotonicTime
    }

    fileprivate var losses: [SlowAttempt.ID: Loss] = [:]
    /// By node: its fault, and when the placement last had that. A host may be up again before its leaves are given up.
    fileprivate var faults: [String: (text: String, seenAt: MonotonicTime)] = [:]

    /// Takes over the losses that the earlier root has left open.
    init(_ job: ScatterJob, now: MonotonicTime) {
        guard job.spec.hedge == .off else { return }
        let own: [SlowAttempt] = job.history.attempts.filter { $0.run == job.run && !job.isSettled($0.shard) }
        let firstRunning = [Int: Int](
            own.filter { $0.state == .running }.map { ($0.shard, $0.number) }, uniquingKeysWith: min)
        for attempt in own
        where attempt.state == .lost && !attempt.startsOver && attempt.number < firstRunning[attempt.shard] ?? .max {
            add(attempt, pod: nil, now: now)
        }
    }

    var isEmpty: Bool { losses.isEmpty }

    mutating func add(_ attempt: SlowAttempt, pod: String?, now: MonotonicTime) {
        losses[attempt.id] = Loss(attempt: attempt, pod: pod, since: now)
    }

    /// The attempt goes on. So it has survived its node's fault, and the later attempts were not needed.
    mutating func adopted(shard: Int, number: Int, on node: String) {
        faults[node] = nil
        if !isEmpty { losses = losses.filter { $0.key.shard != shard || $0.key.number < number } }
    }
}

extension RootMachine {
    /// A leaf offers all its attempts within this time after its first word on a new connection.
    private static let offerTime: TimeSpan = .seconds(1)

    mutating func reviewRestarts(_ placement: PodPlacement, now: MonotonicTime) {
        for (node, fault) in placement.nodeFaults { restarts.faults[node] = (fault, now) }
        announceRestarts(in: placement) { $0.isFinal($1, in: placement, now: now) }
    }

    /// Call this when the job ends, because no attempt can return then.
    mutating func announceRemainingRestarts() { announceRestarts(in: nil) { _, _ in true } }

    private mutating func announceRestarts(
        in placement: PodPlacement?, where isDue: (RootMachine, PendingRestarts.Loss) -> Bool
    ) {
        let due: [PendingRestarts.Loss] = restarts.losses.values.filter { isDue(self, $0) }
        for loss in due.sorted(by: { ($0.attempt.shard, $0.attempt.number) < ($1.attempt.shard, $1.attempt.number) }) {
            var note: SlowAttempt = loss.attempt
            restarts.losses[note.id] = nil
            note.error = cause(of: loss, in: placement) ?? note.error
            note.startsOver = hasSuccessor(note) || !isOver(shard: note.shard)
            if note != loss.attempt { notes.add(note) }
        }
    }

    private func isOver(shard: Int) -> Bool { plan.shards.indices.contains(shard) && plan.shards[shard].state.isFinal }

    private func hasSuccessor(_ attempt: SlowAttempt) -> Bool {
        plan.shards.indices.contains(attempt.shard) && plan.shards[attempt.shard].attempts > attempt.number
    }

    /// Whether no leaf can bring the attempt back.
    private func isFinal(_ loss: PendingRestarts.Loss, in placement: PodPlacement, now: MonotonicTime) -> Bool {
        let node: String = loss.attempt.node
        if hasSuccessor(loss.attempt), now - loss.since >= placement.grace { return true }
        if isOver(shard: loss.attempt.shard), fault(during: loss.attempt) != nil { return true }
        let pods: [String] =
            loss.pod.map { [$0] } ?? placement.podNodes.keys.filter { ScatterPods.isLeaf($0, of: jobID) }
        return pods.allSatisfy { pod in
            !placement.keeps(pod, on: node) || outages.isOverdue(pod)
                || links.contains { link in
                    link.pod == pod && link.readyAt.map { now - $0 >= RootMachine.offerTime } == true
                }
        }
    }

    private func fault(during attempt: SlowAttempt) -> String? {
        restarts.faults[attempt.node].flatMap { wallTime($0.seenAt) >= attempt.startedAt ? $0.text : nil }
    }

    /// Nil if nothing is known beyond the loss itself.
    private func cause(of loss: PendingRestarts.Loss, in placement: PodPlacement?) -> String? {
        if let fault = fault(during: loss.attempt) { return fault }
        guard let pod = loss.pod else { return nil }
        if let end = placement?.podEnds[pod] { return "its leaf was ended: \(end)" }
        return outages.isOverdue(pod) ? "its leaf was lost, and did not return within the grace period" : nil
    }
}
