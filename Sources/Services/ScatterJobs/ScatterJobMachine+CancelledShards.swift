// The advice for a user who has cancelled some shards, and wants the merge and the later stages from the others.
import Model

/// What one stage can still give.
private struct Outlook {
    var total: Int = 0
    /// The shards that have no result and will get none, also those that an earlier stage lacks.
    var missing: ShardSet = ShardSet()
    var followsCancellation: Bool = false
    /// Whether the stage has failed, or will before anybody can update it.
    var fails: Bool = false

    /// The share of the other shards, with as few digits as name that many. Nil if the stage does not need a lower one.
    func share(below minSuccess: Double) -> Double? {
        let left: Int = total - missing.count
        guard left > 0, left < ScatterGatherSpec.required(minSuccess, of: total) else { return nil }
        return sequence(first: 100) { $0 < ScatterGatherSpec.shardLimit * 10 ? $0 * 10 : nil }
            .map { Double(left * $0 / total) / Double($0) }
            .first { ScatterGatherSpec.required($0, of: total) == left }
    }
}

extension ScatterJob {
    fileprivate var hasCancelledShards: Bool {
        inputEnded && state != .cancelled && end.failure == nil && failures.contains { $0.cause == .cancelled }
    }

    /// - Parameter earlier: the outlooks of the earlier stages, by key.
    fileprivate func outlook(after earlier: [UInt64: Outlook]) -> Outlook {
        let sources: [Outlook] = chain.sources.compactMap { earlier[$0.key] }
        let partners: [Outlook] =
            chain.isEach ? ([chain.input].compactMap { $0 } + chain.joined).compactMap { earlier[$0.key] } : []
        var outlook = Outlook(total: awaitsSources ? partners.first?.total ?? 0 : shardCount, missing: failed)
        for missing in [timedOut] + partners.map(\.missing) { outlook.missing.formUnion(missing) }
        guard !awaitsSources else {
            outlook.followsCancellation = sources.contains(where: \.followsCancellation)
            outlook.fails = state == .failed || sources.contains(where: \.fails)
            return outlook
        }
        outlook.followsCancellation = hasCancelledShards || partners.contains(where: \.followsCancellation)
        outlook.fails =
            state == .failed
            || state == .running && settledCount == shardCount && outlook.share(below: spec.minSuccess) != nil
        // Shards that were skipped, or a failed merge, need more than a lower share.
        if outlook.fails, settledCount < shardCount || end.failure != nil { outlook.followsCancellation = false }
        return outlook
    }
}

extension ScatterJobMachine {
    /// Bounds the search through a long pipeline.
    private static let advisedStages: Int = 20

    /// The commands that conclude the stages of this job's pipeline without their cancelled shards, and continue the later
    /// ones. Empty if no cancelled shard is in the way.
    func commandsWithoutCancelledShards(for job: ScatterJob) -> [String] {
        func sources(of stage: ScatterJob) -> [ScatterJob] {
            stage.awaitsSources || stage.chain.isEach
                ? stage.chain.sources.compactMap { self.job(withKey: $0.key) } : []
        }
        guard job.state == .running || job.state == .failed else { return [] }
        let origins: [ScatterJob] = stages(from: [job], through: sources).filter(\.hasCancelledShards)
        let later: [ScatterJob] = stages(from: origins) { stage in
            (table.consumers[stage.key] ?? []).compactMap { table[$0] }.filter {
                !$0.isDeleted && $0.state != .cancelled
            }
        }
        var outlooks: [UInt64: Outlook] = [:]
        var commands: [(text: String, isRetry: Bool)] = []
        var lowersShare: Bool = false
        for stage in stages(from: later, through: sources) {
            let outlook: Outlook = stage.outlook(after: outlooks)
            outlooks[stage.key] = outlook
            guard outlook.followsCancellation, !stage.isDeleted, stage.state == .running || stage.state == .failed
            else { continue }
            let option: String? = outlook.share(below: stage.spec.minSuccess).map { " --min-success \($0)" }
            guard option != nil || outlook.fails else { continue }
            lowersShare = lowersShare || option != nil
            commands.append(
                ("coterie gather \(outlook.fails ? "retry" : "update") \(stage.id)\(option ?? "")", outlook.fails))
        }
        // Only the last retry waits, and prints its result.
        return commands.indices.filter { _ in lowersShare }.map {
            commands[$0].text + (commands[$0].isRetry && $0 < commands.count - 1 ? " --detach" : "")
        }
    }

    /// These jobs and those that can be reached from them, oldest first, which puts each source before its readers.
    private func stages(from jobs: [ScatterJob], through next: (ScatterJob) -> [ScatterJob]) -> [ScatterJob] {
        var found: [ScatterJob] = jobs
        var at: Int = 0
        while at < found.count, found.count < jobs.count + ScatterJobMachine.advisedStages {
            for stage in next(found[at]) where !found.contains(where: { $0.key == stage.key }) { found.append(stage) }
            at += 1
        }
        return found.sorted { $0.uid < $1.uid }
    }
}
