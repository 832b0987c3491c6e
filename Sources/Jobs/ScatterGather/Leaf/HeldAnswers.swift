// Holds back the answers of a stream leaf (a leaf that passes all shards to one long-running program) until
// ``AnswerCheck`` has found that they match their requests. With `strict`, the latest answer is also held until the
// program has exited successfully, so that a failure at exit still fails the job. To make the program exit, its input
// is closed when no further shard arrives.
import EventLoop
import Model
import PatternKit
import ScatterCore

final class HeldAnswers {
    /// How long the leaf waits for another shard before it closes the program's input: `known` if the job's input is
    /// complete, and `open` if it is not.
    private static let idleTime: (known: TimeSpan, open: TimeSpan) = (.milliseconds(200), .seconds(2))
    private static let defaultExitTimeout: TimeSpan = .seconds(600)

    var onConfirm: ((ShardTask) -> Void)?
    /// Called when ``allowsRequest`` has become true.
    var onRoom: (() -> Void)?
    /// Whether the program was killed because it did not exit in time after its input was closed.
    private(set) var hasKilled: Bool = false

    private let loop: EventLoop
    private let spec: ScatterGatherSpec
    private let hasMore: () -> Bool
    private let timer: LoopTimer
    private var rules: AnswerCheck = AnswerCheck()
    private var tasks: [ShardTask] = []
    private var isInputClosed: Bool = false
    private var wantsLook: Bool = false

    init(loop: EventLoop, spec: ScatterGatherSpec, hasMore: @escaping () -> Bool) {
        self.loop = loop
        self.spec = spec
        self.hasMore = hasMore
        timer = LoopTimer(loop: loop)
    }

    var exitTimeout: TimeSpan { spec.shardTimeout ?? HeldAnswers.defaultExitTimeout }
    var allowsRequest: Bool { !isInputClosed && (!hasLines || rules.allowsRequest(now: loop.now)) }

    /// Whether answers are lines, which need checking. With frames, stray output breaks the framing at once. With
    /// lines, stray output can pass for an answer, even in tagged mode if it begins with the request's id.
    private var hasLines: Bool { !spec.streamFrames }

    func sent() {
        cancelLook()
        if rules.sent(now: loop.now) || !hasLines { confirm(keepingLast: spec.strict) }
    }

    /// Returns whether the answer is held.
    func add(_ task: ShardTask, took: TimeSpan) -> Bool {
        guard !spec.streamFrames || spec.strict else { return false }
        if !hasLines { confirm(keepingLast: false) }
        rules.answered(after: took, now: loop.now)
        tasks.append(task)
        return true
    }

    /// Schedules a check of whether the program waits for input. Call this when no request is open. A check costs as
    /// much as many quick shards, and is unnecessary if the leaf is about to send another request. The leaf sends
    /// requests at the end of the event loop turn, so the check's timer is started only then, and a new request cancels
    /// it.
    func check(_ process: StreamProcess) {
        guard !tasks.isEmpty else { return }
        wantsLook = true
        loop.beforeWaiting { [weak self] in
            guard let self, wantsLook else { return }
            wantsLook = false
            timer.start(after: .zero) { [weak self] in self?.look(at: process) }
        }
    }

    /// The program has ended without breaking the protocol.
    func ended(hasAnsweredAll: Bool) {
        cancelLook()
        isInputClosed = false
        rules = AnswerCheck()
        // If the program ended with open requests, its held answers were never checked. Crashes are common, so those
        // answers get a warning only if the job caches its results, where a wrong one would be reused.
        if !hasAnsweredAll, hasLines, !spec.streamTagged, spec.cache { markUnchecked(tasks) }
        confirm(keepingLast: false)
    }

    func close() {
        wantsLook = false
        timer.close()
        onConfirm = nil
        onRoom = nil
        isInputClosed = true
    }

    private func cancelLook() {
        wantsLook = false
        timer.stop()
    }

    private func look(at process: StreamProcess) {
        let sight: AnswerCheck.Sight =
            switch spec.streamFrames ? .blocked : process.inputState() {
            case .working: .working
            case .listening: .listening
            case .blocked: .blocked
            }
        let allowedRequest: Bool = allowsRequest
        let verdict: AnswerCheck.Verdict = rules.look(sight, now: loop.now)
        if case .lookAgain(let pause) = verdict {
            timer.start(after: pause) { [weak self] in self?.look(at: process) }
        } else {
            if verdict == .unchecked, !spec.streamTagged { markUnchecked(spec.cache ? tasks : tasks.suffix(1)) }
            if spec.strict { closeInputWhenIdle(process) }
            confirm(keepingLast: spec.strict)
        }
        if allowsRequest, !allowedRequest { onRoom?() }
    }

    private func closeInputWhenIdle(_ process: StreamProcess) {
        let pause: TimeSpan = tasks.last?.order.total == nil ? HeldAnswers.idleTime.open : HeldAnswers.idleTime.known
        timer.start(after: pause) { [weak self] in
            guard let self else { return }
            guard !hasMore() else { return closeInputWhenIdle(process) }
            isInputClosed = true
            process.closeInput()
            timer.start(after: exitTimeout) { [weak self] in
                self?.hasKilled = true
                process.kill()
            }
        }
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
