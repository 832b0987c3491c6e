// A shard at a leaf, and what runs it.
import Model
import ScatterCore
import ScatterJobs

final class ShardTask {
    struct Result {
        var outcome: AttemptOutcome
        var facts = AttemptFacts()
        /// Becomes part of ``facts`` if the job's root and readers can take it.
        var timing: AttemptTiming?
        /// The standard error, the output, and an archive of the output files.
        var standardError: [UInt8] = []
        var output: ResultBuffer?
        var files: ResultBuffer?
        /// The lists that ``AttemptFacts/hostFiles`` names.
        var hostLists: [HostFileList] = []
        /// Whether the result may go to the root. If false, the leaf holds it until ``ShardRunner/onConfirm`` is
        /// called.
        var isConfirmed: Bool = true

        init(_ outcome: AttemptOutcome) { self.outcome = outcome }

        /// Appends a line with the prefix `coterie:` to the standard error.
        mutating func note(_ text: String) {
            if standardError.last ?? 10 != 10 { standardError.append(10) }
            standardError += "coterie: \(text)\n".utf8
            facts.errorBytes = standardError.count
        }

        /// The next piece of the result's body, which consists of standard error, output and files.
        func read(at offset: Int) throws(CoterieError) -> (bytes: [UInt8], isLast: Bool) {
            let outputEnd: Int = standardError.count + Int(output?.count ?? 0)
            let end: Int = outputEnd + Int(files?.count ?? 0)
            var bytes: [UInt8] = []
            if offset < standardError.count {
                bytes = Array(standardError.dropFirst(offset).prefix(GatherLimits.chunkBytes))
            } else if offset < outputEnd, let output {
                bytes = try output.read(at: UInt64(offset - standardError.count), limit: GatherLimits.chunkBytes)
            } else if offset < end, let files {
                bytes = try files.read(at: UInt64(offset - outputEnd), limit: GatherLimits.chunkBytes)
            }
            return (bytes, bytes.isEmpty || offset + bytes.count == end)
        }

        /// Fills `target` from the body. Returns the number of bytes, which is less at the end and after an error.
        func copy(at offset: Int, into target: UnsafeMutableBufferPointer<UInt8>) -> Int {
            var (skipped, filled): (Int, Int) = (offset, 0)
            for case let part? in [ResultBuffer(standardError, directory: ""), output, files] {
                let wanted: Int = max(0, min(Int(part.count) - skipped, target.count - filled))
                guard part.copy(at: skipped, into: .init(rebasing: target[filled..<filled + wanted])) else { break }
                (skipped, filled) = (max(0, skipped - Int(part.count)), filled + wanted)
            }
            return filled
        }
    }

    let id: LeafTaskID
    let order: ShardOrder
    /// When the time limit in `order` expires.
    let deadline: MonotonicTime?
    /// The task's attempt id, which changes when another root adopts the task.
    var attempt: AttemptID
    /// The time limit of the attempt, which is set when it runs and can then only rise; nil for none.
    var limit: TimeSpan?
    /// The retries that the job allows at present.
    var retries: Int = 0
    var input: ResultBuffer
    /// Why the input could not be kept. The task then fails when its turn comes.
    var inputError: CoterieError?
    var result: Result?
    /// The blobs of the result, if the leaf has stored it.
    var storedOutput: [Blob] = []
    /// How much of the result's body has been sent.
    var sent = 0
    /// Nobody wants the result any more.
    var isDropped = false
    /// Whether a user has cancelled the shard, which is then treated as if its timeout had expired.
    var isInterrupted = false

    init(_ id: LeafTaskID, _ order: ShardOrder, scratch: String, now: MonotonicTime) {
        self.id = id
        (self.order, attempt, deadline) = (order, order.attempt, order.time.map { now + $0 })
        input = ResultBuffer(directory: scratch)
    }

    /// The time limit for the task if it starts now; nil for no limit.
    func timeLeft(now: MonotonicTime) -> TimeSpan? {
        if isInterrupted { return .milliseconds(1) }
        return [deadline.map { max($0 - now, .milliseconds(1)) }, limit].compactMap { $0 }.min()
    }
}

extension AttemptOutcome {
    /// Without room for the input, a retry on the same node would fare no better.
    init(unstarted error: CoterieError) {
        self = error.cause == .diskFull ? .notStored(error.message) : .notStarted(error.message)
    }
}

protocol ShardRunner: AnyObject {
    /// Called for each task that was run, also if it was cancelled, and never from within a call. A later call for the
    /// same task replaces an unconfirmed result.
    var onEnd: ((ShardTask, ShardTask.Result) -> Void)? { get set }
    /// Called when a task's unconfirmed result may go to the root. May be called from within ``run(_:)``.
    var onConfirm: ((ShardTask) -> Void)? { get set }
    /// Called if no shard of this job can succeed, with the reason and the command's standard error.
    var onGiveUp: ((String, String) -> Void)? { get set }
    /// If set, a task does not end before its processes have, and this is called when ``isStuck`` becomes true.
    var onStuck: (() -> Void)? { get set }
    /// Whether a process has outlasted SIGKILL. The runner then takes no more shards.
    var isStuck: Bool { get }
    /// How many shards the program can take at a time.
    var window: Int { get }
    var hasRoom: Bool { get }
    var isIdle: Bool { get }
    var running: RunningCommand? { get }
    func run(_ task: ShardTask)
    func cancel(_ task: ShardTask, grace: TimeSpan)
    /// Call this when the ``ShardTask/limit`` of a running task may have risen.
    func limitChanged()
    /// Stops the running command in order, and calls `then` when its processes are gone or stuck, perhaps at once. No other
    /// callback follows.
    func stop(then: @escaping () -> Void)
    /// Kills the running command. No callback follows.
    func kill()
}
