// Holds back the answers of a stream leaf (a leaf that passes all shards to one long-running program) until
// ``AnswerCheck`` has found that they match their requests. In a strict job, the latest answer is also held until the
// program has ended, so that a failure at its end still fails the job. To make the program end, its input is closed
// when no further shard arrives. Answers that a crash has left unchecked are asked for again.
import EventLoop
import Model
import PatternKit
import ScatterCore
import ScatterJobs

final class HeldAnswers {
    /// How long the leaf waits for another shard before it closes the program's input: `known` if the job's input is
    /// complete, `open` if it is not, and `last` if another shard is unlikely and a new start would cost little.
    private static let idleTime: (last: TimeSpan, known: TimeSpan, open: TimeSpan) = (
        .milliseconds(20), .milliseconds(200), .seconds(2)
    )
    /// Another shard is unlikely if those after this leaf's latest fit into so many windows, which other leaves hold.
    private static let lastWindows: Int = 8
    private static let longestPause: TimeSpan = .seconds(10)
    private static let defaultExitTimeout: TimeSpan = .seconds(600)

    var onConfirm: ((ShardTask) -> Void)?
    /// Called when ``allowsRequest`` has become true.
    var onRoom: (() -> Void)?

    private let loop: EventLoop
    private let spec: ScatterGatherSpec
    private let stopWait: TimeSpan
    /// Whether the job is strict by default, so that its rules must suit programs that expect endless input. A strict job
    /// from before that level demands exit code 0 whenever the leaf is idle.
    private let isTolerant: Bool
    private let hasMore: () -> Bool
    private let timer: LoopTimer
    private let watch: AnswerWatch
    private var tasks: [ShardTask] = []
    /// The tasks whose answers a crashed process has left unchecked.
    private var repeats: [ShardTask] = []
    private var isRepeating: Bool = false
    private var isInputClosed: Bool = false
    /// How the check of the latest answer has ended. Nil until then, and after a further request.
    private var lastVerdict: AnswerCheck.Verdict?
    /// Whether the program was killed because it did not exit in time after its input was closed.
    private var hasKilled: Bool = false
    /// How long the program's first answer took, which includes its start.
    private var startTime: TimeSpan?
    private var highestShard: Int = 0

    init(loop: EventLoop, job: ScatterJob, hasMore: @escaping () -> Bool) {
        (self.loop, self.hasMore) = (loop, hasMore)
        (spec, stopWait, isTolerant) = (job.spec, job.stopWait, job.rules == .checked)
        (timer, watch) = (LoopTimer(loop: loop), AnswerWatch(.batches, loop: loop))
    }

    var allowsRequest: Bool { !isInputClosed && (!hasLines || watch.rules.allowsRequest(now: loop.now)) }

    /// Whether repeated answers await their check. A further request could crash the program before it, again and again.
    var awaitsCheck: Bool { isRepeating && mayHoldStrayLine && !watch.rules.isListening }

    var hasRepeats: Bool { !repeats.isEmpty }

    /// What the program has printed for the latest shard, if that may be a message about a failure.
    var lastWords: [UInt8] {
        guard mayHoldStrayLine, let result = tasks.last?.result else { return [] }
        let line: [UInt8]? = try? result.output?.read(at: 0, limit: GatherFailure.standardErrorBytes)
        return result.standardError + (line ?? [])
    }

    /// Whether answers are lines, which need checking. With frames, stray output breaks the framing at once. With
    /// lines, stray output can pass for an answer, even in tagged mode if it begins with the request's id.
    private var hasLines: Bool { !spec.streamFrames }
    private var mayHoldStrayLine: Bool { isTolerant && hasLines && !tasks.isEmpty && lastVerdict == nil }
    private var holdsLast: Bool { tasks.last.map(awaitsEnd) ?? false }
    /// Whether the program may have any reaction to the end of its input that is usual for one that does not expect it.
    private var isExcused: Bool { isTolerant && isInputClosed && lastVerdict == .checked }
    private var exitTimeout: TimeSpan { isExcused ? stopWait : spec.shardTimeout ?? HeldAnswers.defaultExitTimeout }

    /// While the job's input is open, somebody may be waiting for the latest answer before sending more.
    private func awaitsEnd(_ task: ShardTask) -> Bool { spec.strict && (task.order.total != nil || !isTolerant) }

    func sent() {
        cancelLook()
        let isChecked: Bool = watch.rules.sent(now: loop.now) || !hasLines || isTolerant && lastVerdict != nil
        lastVerdict = nil
        if isChecked { confirm(keepingLast: spec.strict && !isTolerant) }
    }

    /// Returns whether the answer is held.
    /// - Parameter isLast: whether no other request is open.
    func add(_ task: ShardTask, took: TimeSpan, isLast: Bool) -> Bool {
        if !hasLines { confirm(keepingLast: false) }
        (startTime, highestShard) = (startTime ?? took, max(highestShard, task.order.shard))
        guard hasLines || awaitsEnd(task) && (isLast || !isTolerant) else { return false }
        watch.rules.answered(after: took, now: loop.now)
        tasks.append(task)
        return true
    }

    /// Schedules a check of whether the program waits for input. Call this when no request is open. A check costs as
    /// much as many quick shards, so a new request cancels it.
    /// - Parameter window: how many shards the leaf holds at a time.
    func check(_ process: StreamProcess, window: Int) {
        guard !tasks.isEmpty else { return }
        guard hasLines else { return looked(.checked, at: process, window: window) }
        watch.check(process, yieldsToRequests: true) { [weak self] in self?.looked($0, at: process, window: window) }
    }

    /// Why the job fails, now that the program has ended without an open request; nil if it does not.
    func failure(atEnd exit: StreamProcess.Exit, shell: Shell) -> String? {
        let status: ChildProcess.ExitStatus = exit.status
        guard isTolerant ? holdsLast || mayHoldStrayLine : spec.strict else { return nil }
        guard !hasKilled else {
            return isExcused
                ? nil : "the stream leaf had not ended \(exitTimeout) after its input (see --shard-timeout)"
        }
        guard status != .exited(0) else { return nil }
        let doubted: Int? = mayHoldStrayLine ? tasks.last?.order.shard : nil
        let why: String =
            "the stream leaf ended with \(status) after its last answer"
            + (doubted.map { ", which may be a message about shard \($0)" } ?? "")
            + (shell.failedStage(status).map { "; \($0)" } ?? "")
        guard isTolerant, case .exited(let code) = status, exit.isOwn else {
            return why
        }
        // Exit code 1 is that of an uncaught end-of-file error in most languages, and of a loop whose last test failed.
        if code == 1 && isExcused || spec.okExit.contains(code) { return nil }
        return isInputClosed ? "\(why); if it does so whenever its input ends, add --ok-exit \(code)" : why
    }

    /// Adds what the program has said at its end to the last answer. Returns false if no answer is held for that.
    func noteEnd(standardError: [UInt8]) -> Bool {
        guard isTolerant, let last = tasks.last, var result = last.result else { return false }
        // Put it first, because a doubt about the result is recognised at the end of the text.
        let isDoubted: Bool = ResultDoubt(standardError: result.standardError) != nil
        result.standardError.insert(contentsOf: standardError, at: isDoubted ? 0 : result.standardError.count)
        result.standardError = Array(result.standardError.suffix(AttemptFacts.errorLimit))
        result.facts.errorBytes = result.standardError.count
        if hasKilled, !isDoubted {
            result.note(
                "the stream leaf was killed \(stopWait) after the end of its input; "
                    + "if it needs longer to finish, set terminationGracePeriodSeconds in the template")
        }
        last.result = result
        return true
    }

    /// The program has ended without breaking the protocol.
    func ended(hasAnsweredAll: Bool) {
        cancelLook()
        if !hasAnsweredAll, mayHoldStrayLine { (repeats, tasks) = (tasks, []) }
        (isInputClosed, hasKilled, startTime, lastVerdict) = (false, false, nil, nil)
        watch.rules = AnswerCheck(.batches)
        // Under older rules, the unchecked answers count. They get a warning if the job caches its results, where a
        // wrong one would be reused.
        if !hasAnsweredAll, hasLines, !spec.streamTagged, spec.cache { markUnchecked(tasks) }
        confirm(keepingLast: false)
    }

    /// The tasks that must run again, all together, before any other.
    func takeRepeats() -> [ShardTask] {
        let wanted: [ShardTask] = repeats.filter { !$0.isDropped }
        (repeats, isRepeating) = ([], !wanted.isEmpty)
        return wanted
    }

    func close() {
        repeats = []
        watch.close()
        timer.close()
        onConfirm = nil
        onRoom = nil
        isInputClosed = true
    }

    private func cancelLook() {
        watch.cancel()
        timer.stop()
    }

    private func looked(_ verdict: AnswerCheck.Verdict, at process: StreamProcess, window: Int) {
        // Without a cache, a notice is needless if the program must end: a surplus line then fails the job.
        if verdict == .unchecked, !spec.streamTagged, spec.cache || !(isTolerant && holdsLast) {
            markUnchecked(spec.cache ? tasks : tasks.suffix(1))
        }
        if verdict == .checked || verdict == .unchecked {
            lastVerdict = verdict
            if holdsLast { closeInputWhenIdle(process, window: window) }
            confirm(keepingLast: holdsLast)
        }
        if hasLines, allowsRequest { onRoom?() }
    }

    private func closeInputWhenIdle(_ process: StreamProcess, window: Int) {
        timer.start(after: idleTime(window: window)) { [weak self] in
            guard let self else { return }
            guard !hasMore() else { return closeInputWhenIdle(process, window: window) }
            isInputClosed = true
            process.closeInput()
            timer.start(after: exitTimeout) { [weak self] in
                self?.hasKilled = true
                process.kill()
            }
        }
    }

    private func idleTime(window: Int) -> TimeSpan {
        guard let total = tasks.last?.order.total else { return HeldAnswers.idleTime.open }
        let isAlone: Bool = spec.parallel == 1 && !spec.sharesSlots
        let isLast: Bool = total - 1 - highestShard <= (isAlone ? 0 : HeldAnswers.lastWindows * window)
        let start: TimeSpan = startTime ?? .zero
        // In the middle of a job, a pause is more likely than the end, and must not make a slow program start again.
        guard isLast else { return max(HeldAnswers.idleTime.known, min(start, HeldAnswers.longestPause)) }
        return start < HeldAnswers.idleTime.known ? HeldAnswers.idleTime.last : HeldAnswers.idleTime.known
    }

    private func markUnchecked(_ unchecked: [ShardTask]) {
        for task in unchecked { task.result?.note(ResultDoubt.uncheckedNotice) }
    }

    private func confirm(keepingLast: Bool) {
        let count: Int = max(0, tasks.count - (keepingLast ? 1 : 0))
        let confirmed: [ShardTask] = Array(tasks.prefix(count))
        tasks.removeFirst(count)
        for task in confirmed { onConfirm?(task) }
    }
}
