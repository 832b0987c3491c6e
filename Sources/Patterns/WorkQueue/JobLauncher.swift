// The two ways to run a job have this in common: `CommandLauncher` starts a process for each, and `StreamLauncher` feeds
// long-lived ones.
import Glibc
import Model
import PatternKit
import Queues

protocol JobLauncher: AnyObject {
    /// `ended` is called once, and never during this call.
    func launch(_ job: ReservedJob, ended: @escaping (JobExit) -> Void) throws(CoterieError) -> any JobProcess
    /// No job runs, and none will.
    func close(_ done: @escaping () -> Void)
}

/// The process that works on a job.
protocol JobProcess: AnyObject {
    var tree: ProcessTree { get }
    /// Signals its process group.
    func signal(_ number: Int32)
    /// The job has ended and its outcome is reported: removes what is left of it.
    func discard()
}

struct JobExit {
    /// An end that the exit code does not describe.
    enum Mishap {
        /// No job would fare better.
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
    var mishap: Mishap?
}

extension MemoryWatch {
    /// Nil unless a command that ended with this code ran out of memory. Other codes do not count, because the jobs of a worker
    /// share its control group.
    func mishap(code: Int32) -> JobExit.Mishap? {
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
