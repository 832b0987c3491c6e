// The options of a queue worker, and its rules for exit codes and retry delays.
import Client
import Model
import PatternKit

public struct WorkerOptions: Sendable {
    public static let concurrencyLimit = 1_024

    public enum Stream: String, Sendable, CaseIterable { case lines, frames, tagged }

    /// Jobs are taken by priority and then by age, whichever of these tubes they are in.
    public var tubes: [String]
    /// If true, a job is taken from a tube only when all earlier tubes in `tubes` have no ready job.
    public var hasStrictOrder: Bool = false
    /// The number of items processed at the same time, from 1 to ``concurrencyLimit``.
    public var concurrency = 1
    /// The command to run. A single word is run by `/bin/sh -c`.
    public var command: [String]
    /// False with `--no-strict`.
    public var isStrict: Bool = true
    /// The parent of the scratch directories: `$TMPDIR`, else `/tmp`.
    public var scratch: String = environmentVariable("TMPDIR") ?? "/tmp"
    /// The working directory of the command; nil for a scratch directory.
    public var directory: String?
    /// If set, long-lived commands answer one job after another in this framing. If nil, each job starts its own
    /// process.
    public var stream: Stream?
    /// How long the command may take for one item.
    public var timeLimit: TimeSpan?
    /// Stop when no tube has a ready or delayed item.
    public var stopsWhenEmpty = false
    public var node: String = ProgramIdentity.current.node ?? ProgramIdentity.current.name
    /// The delay of an item after its first failure. It doubles with each further failure, up to `longestDelay`.
    /// If nil, the queue's `backoff` applies, or else a second.
    public var firstDelay: TimeSpan?
    public var longestDelay: TimeSpan = .seconds(300)
    /// How long running commands may continue when the worker stops. Commands that are still running then are ended,
    /// and their items released.
    public var grace: TimeSpan = .seconds(20)
    /// How long one reserve request waits for an item.
    public var wait: TimeSpan = .seconds(20)
    /// The id under which the queue records this worker's reservations. In a pod, the node provides it (see
    /// ``ProgramIdentity/holder``). If nil, the worker chooses a random id.
    public var holder = ProgramIdentity.current.holder
    /// The command with which the guard (a watchdog process) returns the reserved items if this process is killed. If
    /// nil, their leases are left to expire.
    public var ifKilled: ReturnCommand?

    public init(tubes: [String], command: [String]) {
        self.tubes = tubes
        self.command = command
    }

    /// The queue operation for an item, chosen by the exit code of its command.
    enum Verdict: Equatable { case delete, bury, release }

    static func verdict(_ code: Int32) -> Verdict {
        switch code {
        case 0: .delete
        case 64...74, 76...78, 126, 127: .bury
        default: .release
        }
    }

    /// The delay of a failed item that has been reserved `reserves` times.
    func delay(reserves: UInt32) -> TimeSpan {
        let first: TimeSpan = firstDelay ?? .seconds(1)
        return BackOff(first: first, longest: max(first, longestDelay)).delay(afterFailures: Int(reserves) - 1)
    }
}
