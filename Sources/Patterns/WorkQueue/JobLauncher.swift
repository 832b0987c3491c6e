// The interface of the two ways to run a job: `CommandLauncher` starts a process for each job, and `StreamLauncher`
// feeds jobs to long-lived processes.
import Glibc
import Model
import PatternKit
import Queues

protocol JobLauncher: AnyObject {
    /// `ended` is called once, and never during this call.
    func launch(_ job: ReservedJob, ended: @escaping (JobExit) -> Void) throws(CoterieError) -> any JobProcess
    /// Shuts the launcher down. Call this only when no job runs and none will be launched.
    func close(_ done: @escaping () -> Void)
}

/// The process that works on a job.
protocol JobProcess: AnyObject {
    var tree: ProcessTree { get }
    /// Signals its process group.
    func signal(_ number: Int32)
    /// Removes the job's temporary files. Called after the job has ended and its outcome is reported.
    func discard()
}

struct JobExit {
    /// An end that the exit code does not describe.
    enum AbnormalEnd {
        /// The worker's command is set up wrongly, so every job would fail in the same way.
        case misconfigured(String)
        /// The job has failed, and may be tried again.
        case failed(String, cause: Cause = .other)
        /// Another attempt would end the same way.
        case hopeless(String)
        /// The process ended before it could look at the job.
        case untouched
    }

    var code: Int32
    var standardError: [UInt8] = []
    var result: [UInt8] = []
    var abnormalEnd: AbnormalEnd?
}

extension MemoryWatch {
    /// Returns an out-of-memory failure if the command ended by SIGKILL and the kernel has killed a process for lack of
    /// memory; otherwise nil. The exit code must be checked too: all jobs of a worker share one control group, so the
    /// killed process may belong to another job.
    func abnormalEnd(code: Int32) -> JobExit.AbnormalEnd? {
        guard code == 128 + SIGKILL, hasKilled else { return nil }
        return .failed(
            "the command ran out of memory and was killed (\(code)); raise the memory limit or lower the concurrency",
            cause: .outOfMemory)
    }
}

/// Variables of the worker that its commands do not get.
let privateVariables: Set<String> = [
    "COTERIE_KEY_FILE", "COTERIE_WORKDIR", "LISTEN_FDS", "LISTEN_FDNAMES", "LISTEN_PID",
]
