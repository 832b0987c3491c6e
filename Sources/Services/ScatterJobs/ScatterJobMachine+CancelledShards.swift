// The advice for a user who has cancelled some shards, and wants the merge and the later stages from the others.
import Model

extension ScatterJob {
    /// The share of the shards that have succeeded or still may, with as few digits as name that many. Nil unless
    /// cancelled shards keep the job from its ``ScatterGatherSpec/minSuccess``.
    fileprivate var shareWithoutCancelled: Double? {
        guard state == .running || state == .failed && end.failure == nil, inputEnded,
            failures.contains(where: { $0.cause == .cancelled })
        else { return nil }
        let left: Int = state == .running ? shardCount - failed.count - timedOut.count : done.count
        guard left > 0, left < ScatterGatherSpec.required(spec.minSuccess, of: shardCount) else { return nil }
        return sequence(first: 100) { $0 < ScatterGatherSpec.shardLimit * 10 ? $0 * 10 : nil }
            .map { Double(left * $0 / shardCount) / Double($0) }
            .first { ScatterGatherSpec.required($0, of: shardCount) == left }
    }
}

extension ScatterJobMachine {
    /// Bounds the search through a long pipeline.
    private static let advisedStages: Int = 20

    /// The commands that conclude this job, or the stage that it waits for, without the cancelled shards, and then continue
    /// the later stages. Empty if no cancelled shard is in the way.
    func commandsWithoutCancelledShards(for job: ScatterJob) -> [String] {
        let earlier: [ScatterJob] = stages(from: job) { stage in
            stage.state == .failed && stage.awaitsSources
                ? stage.chain.sources.compactMap { self.job(withKey: $0.key) } : []
        }
        guard let origin = earlier.first(where: { !$0.isDeleted && $0.shareWithoutCancelled != nil }),
            let share = origin.shareWithoutCancelled
        else { return [] }
        // A job whose last shard was cancelled ends before anybody can update it.
        let isOver: Bool = origin.state.isTerminal || origin.settledCount == origin.shardCount
        let stages: [ScatterJob] = stages(from: origin) { stage in
            (table.consumers[stage.key] ?? []).compactMap { table[$0] }.filter {
                $0.awaitsSources && !$0.isDeleted && $0.state != .cancelled
            }
        }
        return stages.compactMap { stage in
            let lacksShards: Bool = stage.shardOrigin == origin.shardOrigin && stage.spec.minSuccess > share
            let option: String = lacksShards ? " --min-success \(share)" : ""
            guard isOver else { return lacksShards ? "coterie gather update \(stage.id)\(option)" : nil }
            return "coterie gather retry \(stage.id)\(option)" + (stage.key == stages.last?.key ? "" : " --detach")
        }
    }

    /// The job and those that can be reached from it, oldest first, which puts each source before its readers.
    private func stages(from job: ScatterJob, through next: (ScatterJob) -> [ScatterJob]) -> [ScatterJob] {
        var found: [ScatterJob] = [job]
        var at: Int = 0
        while at < found.count, found.count < ScatterJobMachine.advisedStages {
            for stage in next(found[at]) where !found.contains(where: { $0.key == stage.key }) { found.append(stage) }
            at += 1
        }
        return found.sorted { $0.uid < $1.uid }
    }
}
