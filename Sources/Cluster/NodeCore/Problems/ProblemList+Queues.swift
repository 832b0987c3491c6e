// The problems of queues.
import Model
import Queues
import Scheduling

extension ProblemList {
    /// A job that is tried again is a problem from this attempt on.
    private static let attemptLimit: UInt32 = 3

    var queueProblems: [Problem] { state.queues.tubeHealth(now: time.queue).flatMap(problems) }

    /// Whether a pod of a WorkQueue on this tube has a job. In strict order, it does not ask for later tubes meanwhile.
    private func hasBusyWorker(_ tube: String) -> Bool {
        let workers = WorkerIndex(state.queues)
        return state.scheduling.pods.contains {
            guard case .pattern("WorkQueue", _) = $0.owner else { return false }
            return $0.spec.claims.contains(.queue(tube, .work)) && workers.isBusy($0)
        }
    }

    private func problems(of tube: TubeHealth) -> [Problem] {
        func problem(
            _ kind: Problem.Kind, _ what: String, since: UInt64, job: TubeHealth.FailedJob?, _ remedy: String,
            _ command: [String]
        ) -> Problem {
            Problem(
                kind: kind, object: ("Queue", tube.name), source: .queue(tube.name),
                message: "queue \(tube.name) has \(what)", since: time.wall(ofQueue: since),
                lastError: job?.failure?.reason,
                // Standard error often quotes the job's body.
                output: job?.failure.map { ($0.standardError, .nextJob(tube.name, state: nil)) }, remedy: remedy,
                command: ["queue"] + command)
        }
        var problems: [Problem] = []
        if let since = tube.unservedSince, time.hasLasted(since: time.wall(ofQueue: since)), !hasBusyWorker(tube.name) {
            problems.append(
                problem(
                    .noWorkers, "\(counted(tube.ready, "ready job")) and no worker", since: since, job: nil,
                    "apply a WorkQueue, or start a worker: coterie work \(shellQuoted(tube.name)) -- COMMAND",
                    ["jobs", tube.name, "--state", "ready"]))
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
                    "correct the cause, then try them again", ["kick", tube.name, "\(tube.buried)"]))
        }
        return problems
    }
}
