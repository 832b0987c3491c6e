// Checks from outside a scatter job that it moves or says why it waits, and that its deadline holds. The ledger looks only
// at the simulated processes and at the job's document, and only while nodes and links are sound.
import Model
import NodeCore
import ScatterJobs
import Scheduling
import Wire

struct ProgressLedger {
    /// The time that the product gets beyond a grace period or a limit, to notice it and to act.
    static let reaction: TimeSpan = .seconds(25)
    /// The pause between two looks at a job's document, which is costly to make.
    fileprivate static let askInterval: TimeSpan = .seconds(1)

    fileprivate struct Run {
        var number: Int
        var began: MonotonicTime
        var settled: Int
        /// When the job last had a live attempt, a new result or a stated reason.
        var excusedAt: MonotonicTime
        var askedAt: MonotonicTime = .zero
    }

    /// By the key of the job.
    fileprivate var runs: [UInt64: Run] = [:]

    /// Each frozen root or leaf takes its own time to be noticed.
    mutating func processFroze(in job: UInt64, now: MonotonicTime) { runs[job]?.excusedAt = now }
}

extension World {
    func checkProgress() throws {
        let isSound: Bool =
            (isPeaceful || settings.hang != nil) && lasting.since == nil && settings.damage != .beyondBudget
            && hosts.allSatisfy { $0.pausedUntil <= now } && !sides.contains(1)
        guard isSound else { return scatter.progress.runs = [:] }
        for job in oracle.replica.scatterJobs.jobs where !job.state.isTerminal {
            var run = ProgressLedger.Run(number: job.run, began: now, settled: job.settledCount, excusedAt: now)
            if let known = scatter.progress.runs[job.key], known.number == job.run { run = known }
            if run.settled != job.settledCount || scatter.leaves.contains(where: { hasLiveAttempt($0, of: job) }) {
                (run.settled, run.excusedAt) = (job.settledCount, now)
            }
            if now - max(run.excusedAt, run.askedAt) >= ProgressLedger.askInterval {
                run.askedAt = now
                if statedReasons(of: job)?.isEmpty != true { run.excusedAt = now }
            }
            if now - run.excusedAt > max(settings.silentNodeGrace, SilenceRules.noticeTime) + ProgressLedger.reaction {
                throw Violation("gather \(job.id) has had no live attempt and no reason for \(now - run.excusedAt)")
            }
            if let deadline = job.spec.deadline, now - run.began > deadline + ProgressLedger.reaction {
                throw Violation("gather \(job.id) still runs after \(now - run.began), with a deadline of \(deadline)")
            }
            scatter.progress.runs[job.key] = run
        }
    }

    /// What `gather show` lists under `waiting`; nil without a leader. That no node knows why is not a reason.
    func statedReasons(of job: ScatterJob) -> [String]? {
        guard let leader, let core = hosts[leader].core, let document = core.gatherDocument(job.id) else { return nil }
        let excuse: String? = core.jobWatch.stall(of: job).flatMap { $0.isExpected ? nil : $0.text }
        return (document["waiting"]?.arrayValue ?? []).compactMap(\.stringValue).filter { $0 != excuse }
    }

    /// A frozen command passes for a slow one until its time limit.
    private func hasLiveAttempt(_ leaf: SimulatedLeaf, of job: ScatterJob) -> Bool {
        guard isActive(leaf), leaf.job?.key == job.key, !leaf.running.isEmpty else { return false }
        guard let command = leaf.command, command.health != .sound else { return true }
        return job.spec.shardTimeout.map { now - command.began < $0 + job.stopWait } ?? true
    }
}
