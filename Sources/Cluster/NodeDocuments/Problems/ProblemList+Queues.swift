// The problems of queues.
import Model
import NodeCore
import Queues
import Scheduling

extension ProblemList {
    /// A job that keeps failing counts as a problem once it has had this many attempts.
    private static let attemptLimit: UInt32 = 3
    /// A job is slow once it has run this many times as long as the slowest of its queue's recent jobs.
    private static let slowJobFactor: UInt64 = 4
    /// A job never counts as slow before `slowJobFloor`, nor before `firstJobLimit` if no job of its queue has finished
    /// yet. Both are in milliseconds.
    private static let slowJobFloor: UInt64 = 120_000
    private static let firstJobLimit: UInt64 = 180_000
    /// How long a queue's jobs may wait while its workers are busy with other queues, in milliseconds.
    private static let behindLimit: UInt64 = 60_000

    var queueProblems: [Problem] {
        let tubes: [TubeHealth] = state.queues.tubeHealth(now: time.queue)
        let shared: [String: Set<String>] = tubes.contains { $0.waitingSince != nil } ? tubesSharingWorkers : [:]
        return tubes.flatMap { problems(of: $0, sharingWith: shared[$0.name] ?? []) }
    }

    /// For each tube, the other tubes that its WorkQueue pods also serve. The tubes are taken from the pods'
    /// permissions, not from their reserve requests: a worker that serves tubes in strict order of priority does not
    /// ask for the later tubes while the first has jobs.
    private var tubesSharingWorkers: [String: Set<String>] {
        var shared: [String: Set<String>] = [:]
        for pod in state.scheduling.pods where pod.status.phase == .running {
            guard case .pattern("WorkQueue", _) = pod.owner else { continue }
            let tubes: [String] = pod.spec.claims.compactMap {
                if case .queue(let name, .work) = $0 { name } else { nil }
            }
            for tube in tubes { shared[tube, default: []].formUnion(tubes.filter { $0 != tube }) }
        }
        return shared
    }

    /// The other tubes whose jobs keep the workers of `tube` busy, or did so a moment ago.
    private func tubes(aheadOf tube: TubeHealth, sharingWith shared: Set<String>) -> [String] {
        let lately: UInt64 = time.queue - min(ProblemList.grace, time.queue)
        var ahead: Set<String> = tube.tubesAhead.union(shared.filter { state.queues.isServed($0, since: lately) })
        if let freed = tube.workerFreed, freed.at > lately { ahead.insert(freed.tube) }
        return ahead.sorted()
    }

    /// Why the job counts as slow; nil if it does not. A job is never slow within its own time to run (TTR).
    private func slowness(of job: TubeHealth.RunningJob, longestRun: UInt64?) -> String? {
        let usual: UInt64 =
            longestRun.map { max(ProblemList.slowJobFloor, min($0, .max >> 8) * ProblemList.slowJobFactor) }
            ?? ProblemList.firstJobLimit
        guard time.hasLasted(since: time.wall(ofQueue: job.since), max(usual, job.timeToRun)) else { return nil }
        guard let longestRun else { return "this node has seen no job of the queue finish" }
        return "recent jobs took at most \(TimeSpan.seconds(Int64(longestRun / 1_000 + 1)))"
    }

    private func problems(of tube: TubeHealth, sharingWith shared: Set<String>) -> [Problem] {
        func problem(
            _ kind: Problem.Kind, _ what: String, since: UInt64, job: TubeHealth.FailedJob?, _ remedy: String,
            _ command: [String]
        ) -> Problem {
            Problem(
                kind: kind, object: ("Queue", tube.name), source: .queue(tube.name),
                message: "queue \(tube.name) has \(what)", since: time.wall(ofQueue: since),
                lastError: job?.failure?.reason,
                // Standard error often quotes the job's body, so only clients that may read the queue's jobs see it.
                output: job?.failure.map { ($0.standardError, .nextJob(tube.name, state: nil)) }, remedy: remedy,
                command: ["queue"] + command)
        }
        var problems: [Problem] = []
        if let since = tube.waitingSince, time.hasLasted(since: time.wall(ofQueue: since)) {
            let ready: String = counted(tube.ready, "ready job")
            let ahead: [String] = tubes(aheadOf: tube, sharingWith: shared)
            let list: [String] = ["jobs", tube.name, "--state", "ready"]
            if ahead.isEmpty {
                problems.append(
                    problem(
                        .noWorkers, "\(ready) and no worker", since: since, job: nil,
                        "apply a WorkQueue, or start a worker: coterie work \(shellQuoted(tube.name)) -- COMMAND", list)
                )
            } else if time.hasLasted(since: time.wall(ofQueue: since), ProblemList.behindLimit) {
                var behind: Problem = problem(
                    .queueBehind, "\(ready) waiting behind other queues", since: since, job: nil,
                    "add workers, give it workers of its own, or put it first in a strict order", list)
                behind.lastError = "its workers are busy with " + ahead.joined(separator: ", ")
                problems.append(behind)
            }
        }
        if let job = tube.longestRunning, let reason = slowness(of: job, longestRun: tube.longestRun) {
            var slow: Problem = problem(
                .slowJob, "a job that may have hung: job \(job.id)", since: job.since, job: nil,
                "end it with coterie queue cancel \(job.id), give the workers a time limit, or give such jobs a longer TTR",
                ["jobs", tube.name, "--state", "reserved"])
            slow.lastError = reason
            problems.append(slow)
        }
        if let job = tube.mostRetried, let failure = job.failure {
            if failure.cause == .outOfMemory {
                problems.append(
                    problem(
                        .outOfMemory, "a job that runs out of memory: job \(job.id)", since: job.since, job: job,
                        "raise the workers' memory limit, or cancel the job", ["peek", "\(job.id)"]))
            } else if job.attempts >= ProblemList.attemptLimit {
                problems.append(
                    problem(
                        .failingJobs, "a job that keeps failing: job \(job.id), \(job.attempts) attempts",
                        since: job.since, job: job, "correct the worker, cancel the job, or set max-attempts",
                        ["peek", "\(job.id)"]))
            }
        }
        if let job = tube.firstBuried {
            problems.append(
                problem(
                    .buriedJobs, counted(tube.buried, "buried job"), since: job.since, job: job,
                    "correct the cause, then try them again", ["kick", tube.name]))
        }
        return problems
    }
}
