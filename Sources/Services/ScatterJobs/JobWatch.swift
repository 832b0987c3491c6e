// Checks each running job from outside its own processes: it has a live attempt or a stated reason to wait, and its
// deadline holds. Every node keeps a watch, so that each can state the reason and a new leader goes on counting.
//
// The watch ends no job for lack of progress, because a slow transfer looks the same. The leader's watch ends a job
// only if its deadline has passed without a root.
import Model
import Scheduling

public struct JobWatch: Sendable {
    /// Why a job has started no attempt for ``idleTime``, if nothing else says so.
    public struct Stall: Equatable, Sendable {
        public var text: String
        /// Whether the client or the root has work that comes before the shards, and that takes long with much data.
        public var isExpected: Bool
    }

    private struct Progress: Equatable {
        var shards: [Int]
        var status: RootStatus
    }

    private struct Entry {
        var progress: Progress
        var idle: GraceClock
        /// Runs while the deadline has passed and the job has no root that could end it.
        var rootless: GraceClock
    }

    public static let idleTime: TimeSpan = .seconds(20)
    /// How long after the deadline a new root may still end the job, with the merge of the results so far.
    static let rootTime: TimeSpan = .seconds(10)
    private static let interval: TimeSpan = .seconds(1)

    /// By the key of the job.
    private var entries: [UInt64: Entry] = [:]
    private var nextReview: MonotonicTime = .zero

    public init() {}

    /// Returns the commands that end jobs after their deadline. Only the leader submits them.
    /// - Parameter logTime: nil while there is no leader. Then nothing counts.
    public mutating func review(
        _ jobs: ScatterJobMachine, _ scheduling: SchedulingMachine, isPresent: (NodeID) -> Bool, logTime: UInt64?,
        now: MonotonicTime
    ) -> [ScatterJobCommand] {
        guard now >= nextReview else { return [] }
        nextReview = now + JobWatch.interval
        let earlier: [UInt64: Entry] = exchange(&entries, with: [:])
        var commands: [ScatterJobCommand] = []
        for id in jobs.running.sorted() {
            guard let job = jobs[id], !job.awaitsSources else { continue }
            let progress = Progress(shards: [job.run, job.settledCount, job.runnableCount], status: job.status)
            let fresh: GraceClock = GraceClock(now: now)
            var entry: Entry = earlier[job.key] ?? Entry(progress: progress, idle: fresh, rootless: fresh)
            if entry.progress != progress || !job.lacksAttempt { (entry.progress, entry.idle) = (progress, fresh) }
            entry.idle.advance(to: now, counts: logTime != nil)
            let root: PodRecord? = scheduling.pod(named: ScatterPods.rootName(id))
            if logTime.map(job.isOverdue) == false || root?.responds(isPresent: isPresent) == true {
                entry.rootless = fresh
            }
            entry.rootless.advance(to: now, counts: logTime != nil)
            if entry.rootless.elapsed >= JobWatch.rootTime {
                commands.append(ScatterJobCommand(id, key: job.key, .finish(epoch: job.epoch, job.endWithoutRoot)))
            }
            entries[job.key] = entry
        }
        return commands
    }

    public func stall(of job: ScatterJob) -> Stall? {
        guard job.lacksAttempt, let entry = entries[job.key], entry.idle.elapsed >= JobWatch.idleTime else {
            return nil
        }
        if job.awaitsSourceFiles || job.chain.input != nil && !job.inputEnded && job.backlog == 0 {
            return Stall(text: "its root reads the results of its sources", isExpected: true)
        }
        guard job.isOpen else { return Stall(text: "its client is still sending its files", isExpected: true) }
        if job.runnableCount < job.shardCount, job.backlog == 0 {
            return Stall(text: "its root looks for its shards in the cache", isExpected: true)
        }
        let text: String =
            "no shard has run for over \(JobWatch.idleTime), and no node reports why; "
            + "the root's log may tell: coterie logs \(ScatterPods.rootName(job.id))"
        return Stall(text: text, isExpected: false)
    }
}

extension ScatterJob {
    /// Whether the job has work, and neither a shard nor its merge runs. A job whose client has sent no work yet has none.
    fileprivate var lacksAttempt: Bool {
        guard !state.isTerminal, status.running == 0 else { return false }
        if backlog > 0 || settledCount < shardCount || awaitsSourceFiles { return true }
        return inputEnded ? spec.merge == nil : chain.input != nil
    }

    /// - Parameter logTime: the present time on the replicated log's clock.
    public func isOverdue(at logTime: UInt64) -> Bool {
        guard let deadline = spec.deadline, !awaitsSources, rootPod != nil else { return false }
        return logTime >= startedAt + UInt64(clamping: deadline.milliseconds)
    }

    /// The root's verdict at a deadline, except that nobody is there to merge or to examine the results.
    fileprivate var endWithoutRoot: JobEnd {
        let isEnough: Bool =
            inputEnded && spec.merge == nil && (!needsProduct || outputBytes > 0)
            && done.count >= ScatterGatherSpec.required(spec.minSuccess, of: shardCount)
        guard !isEnough || done.count < shardCount else { return JobEnd(.succeeded) }
        var end: JobEnd =
            isEnough ? JobEnd(.partial) : JobEnd(.failed, because: "the deadline passed while the job had no root")
        end.deadlinePassed = true
        return end
    }
}

extension PodRecord {
    fileprivate func responds(isPresent: (NodeID) -> Bool) -> Bool {
        canBeSpared && status.hasAllProcesses && status.reason != PodStatus.silent && node.map(isPresent) == true
    }
}
