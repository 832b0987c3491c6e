// The problems of scatter jobs.
import Model
import NodeCore
import ScatterJobs
import Scheduling

extension ProblemList {
    var scatterProblems: [Problem] {
        var filter = JobFilter()
        filter.states = [.running, .failed]
        let jobs: [ScatterJob] = state.scatter.jobs(matching: filter, now: time.log).compactMap { state.scatter[$0.id] }
            .map { showsStandardError($0) ? $0 : $0.withoutStandardError }
        // Find the jobs that may be waiting: those that run no shard, or whose root reports that it waits. A job with
        // running shards is not listed merely because some of its leaf pods cannot be placed.
        let stalled: [ScatterJob] = jobs.filter {
            $0.isHeld
                || $0.state == .running && time.hasLasted(since: time.wall(ofLog: $0.startedAt))
                    && ($0.status.running == 0 || !$0.status.waiting.isEmpty)
                || census?.silentPods(of: $0.id).isEmpty == false
        }
        return jobs.filter { $0.state == .failed }.map(failure)
            + stalled.compactMap { wait(of: $0, pods: state.scheduling.pods(ownedBy: .gather($0.id))) }
            + jobs.compactMap(slowShard) + fullTable
    }

    private var fullTable: [Problem] {
        guard let pressure = state.scatter.pressure(now: time.log, canLogIn: state.canLogIn) else { return [] }
        let owner: String = pressure.owner.isEmpty ? "the operator" : pressure.owner
        let role: String = state.canLogIn(asJobOwner: pressure.owner) ? "as \(owner), " : ""
        return [
            Problem(
                kind: pressure.isRefused ? .tooManyJobs : .manyJobs, object: ("Gather", pressure.oldest),
                source: .gather(pressure.oldest),
                message:
                    "the cluster keeps \(state.scatter.jobCount) scatter jobs, and \(owner) has \(pressure.records) of them",
                lastError: pressure.isRefused
                    ? "its new jobs are refused"
                    : "from \(ScatterJobMachine.jobLimit) on, new jobs replace those that it has read, or its own are refused",
                remedy: "\(role)delete older jobs or submit with a shorter --keep", command: pressure.command)
        ]
    }

    /// The problem of a shard that runs far longer than the others. It comes from a notice of the job's root pod,
    /// because only the root knows how long shards take.
    private func slowShard(of job: ScatterJob) -> Problem? {
        // Skip a job whose root cannot store or fetch data: its shards wait for the root, and the job is already listed
        // as waiting.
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
        let failed: Int = progress.failed + progress.timedOut
        let cause: GatherFailure? = progress.failures.first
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
        guard !job.isHeld else {
            return Problem(
                kind: .scatterHeld, object: ("Gather", job.id), source: .gather(job.id),
                message: "scatter job \(job.id) is held", remedy: "release it",
                command: ["gather", "update", job.id, "--parallel", job.steering.release])
        }
        // A running, ready leaf pod means that the job does not wait for pods, even if no shard runs: a job that is fed
        // from a stream has idle leaves.
        let hasLeaf: Bool = pods.contains {
            $0.name != ScatterPods.rootName(job.id) && $0.status.phase == .running
                && $0.status.containers.allSatisfy { $0.ready || $0.isInit }
        }
        var blockers: [String] = hasLeaf ? [] : state.scheduling.blockers(ofPods: pods.map(\.name))
        if !hasLeaf { blockers += census?.waits(of: job.id, now: time.log).filter { !blockers.contains($0) } ?? [] }
        var reasons: [String] = ((census?.silentPods(of: job.id) ?? []) + blockers + [job.status.waiting])
            .filter { !$0.isEmpty }
        if reasons.isEmpty, let stall = jobWatch.stall(of: job), !stall.isExpected,
            job.reportedWaits(
                pods: pods.map(\.name), state.scheduling, now: time.log, census: census, among: state.scatter
            )
            .isEmpty
        {
            reasons = [stall.text]
        }
        guard !reasons.isEmpty else { return nil }
        let slow: SlowLeaf? = job.status.slowLeaves.first(where: \.isAwaited)
        return Problem(
            kind: .scatterWaiting, object: ("Gather", job.id), source: .gather(job.id),
            message: "scatter job \(job.id) is waiting",
            since: job.settledCount == 0 ? time.wall(ofLog: job.startedAt) : nil,
            lastError: reasons.joined(separator: "; "),
            remedy: slow == nil
                ? "provide what it waits for, or cancel it"
                : "only --deadline limits the start of a leaf; if this one hangs, replace it",
            command: slow.map { ["delete", "pod", $0.pod] } ?? ["gather", "show", job.id])
    }
}
