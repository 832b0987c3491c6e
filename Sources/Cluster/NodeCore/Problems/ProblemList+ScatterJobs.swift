// The problems of scatter jobs.
import Model
import ScatterJobs
import Scheduling

extension ProblemList {
    var scatterProblems: [Problem] {
        let jobs: [ScatterJob] = state.scatter.jobs { $0.state == .running || $0.state == .failed }
        // A job with running shards does not wait, even if more leaves would like a node.
        let stalled: [ScatterJob] = jobs.filter {
            $0.state == .running && time.hasLasted(since: time.wall(ofLog: $0.startedAt))
                && ($0.status.running == 0 || !$0.status.waiting.isEmpty)
        }
        let pods: [PodOwner?: [PodRecord]] = Dictionary(
            grouping: stalled.isEmpty ? [] : state.scheduling.pods, by: \.owner)
        return jobs.filter { $0.state == .failed }.map(failure)
            + stalled.compactMap { wait(of: $0, pods: pods[.gather($0.id)] ?? []) }
            + jobs.compactMap(slowShard)
    }

    /// Only the root knows how long shards take.
    private func slowShard(of job: ScatterJob) -> Problem? {
        // While the root cannot store or fetch data, shards wait for it, and the job is listed for that.
        guard job.state == .running, job.status.waiting.isEmpty,
            let root = state.scheduling.pod(named: ScatterPods.rootName(job.id)),
            !root.isDoubted,
            let notice = root.status.findings.notices.first(where: { $0.kind == .slowShard })
        else { return nil }
        return Problem(
            kind: .slowShard, object: ("Gather", job.id), source: .gather(job.id),
            message: "scatter job \(job.id) has a shard that runs far longer than the others", since: notice.since,
            lastError: notice.text,
            remedy: "see what it does; --shard-timeout ends such a shard, and --hedge also runs it elsewhere",
            command: ["gather", "logs", job.id])
    }

    private func failure(of job: ScatterJob) -> Problem {
        let progress: GatherProgress = job.progress(now: time.log)
        let (failed, cause): (Int, GatherFailure?) = (progress.failed + progress.timedOut, progress.failures.first)
        let shards: String = failed == 0 ? "" : " in \(failed) of \(counted(progress.total, "shard"))"
        let canRetry: Bool = job.retryRefusal == nil && job.isSubmitted
        return Problem(
            kind: .scatterFailed, object: ("Gather", job.id), source: .gather(job.id),
            message: "scatter job \(job.id) has failed\(shards)", since: time.wall(ofLog: job.endedAt),
            lastError: cause.map { ($0.shard.map { "shard \($0): " } ?? "") + $0.error },
            output: cause.map { ($0.standardError, .gather(job.id)) },
            remedy: canRetry
                ? "correct the cause and run what is missing, or delete the job"
                : "correct the cause, submit the job again, and delete this one",
            command: ["gather", canRetry ? "retry" : "show", job.id])
    }

    private func wait(of job: ScatterJob, pods: [PodRecord]) -> Problem? {
        // A job that is fed from a stream has idle leaves.
        let hasLeaf: Bool = pods.contains {
            $0.name != ScatterPods.rootName(job.id) && $0.status.phase == .running
                && $0.status.containers.allSatisfy { $0.ready || $0.isInit }
        }
        var obstacles: [String] = hasLeaf ? [] : state.scheduling.obstacles(ofPods: pods.map(\.name))
        if !hasLeaf { obstacles += census?.waits(of: job.id, now: time.log).filter { !obstacles.contains($0) } ?? [] }
        let reasons: [String] = (obstacles + [job.status.waiting]).filter { !$0.isEmpty }
        guard !reasons.isEmpty else { return nil }
        return Problem(
            kind: .scatterWaiting, object: ("Gather", job.id), source: .gather(job.id),
            message: "scatter job \(job.id) is waiting",
            since: job.settledCount == 0 ? time.wall(ofLog: job.startedAt) : nil,
            lastError: reasons.joined(separator: "; "), remedy: "provide what it waits for, or cancel it",
            command: ["gather", "show", job.id])
    }
}
