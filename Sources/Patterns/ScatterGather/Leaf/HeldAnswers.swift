// Keeps the answers of a stream leaf from the root until ``AnswerCheck`` lets them go. With `strict` the latest one stays until the
// program has ended well, so the job cannot succeed before that. The program's input is closed when no further shard comes.
import EventLoop
import Model
import PatternKit
import ScatterCore

final class HeldAnswers {
    /// How long the leaf waits for a further shard before it closes the input: if the job has all its input, and if not.
    private static let idleTime: (known: TimeSpan, open: TimeSpan) = (.milliseconds(200), .seconds(2))
    private static let defaultExitPatience: TimeSpan = .seconds(600)

    var onConfirm: ((ShardTask) -> Void)?
    /// Called when ``allowsRequest`` has become true.
    var onRoom: (() -> Void)?
    /// The program was killed, because it had not ended after its input.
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

    var exitPatience: TimeSpan { spec.shardTimeout ?? HeldAnswers.defaultExitPatience }
    var allowsRequest: Bool { !isInputClosed && (!hasLines || rules.allowsRequest(now: loop.now)) }

    /// A message among frames breaks the framing at once. Among lines it passes for an answer, if need be by beginning with the id.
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

    /// Call it when no request is open. A look costs as much as many quick shards, so it waits for the end of the loop's turn, when
    /// the leaf sends its next requests. A timer alone would fire before that.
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
        // Crashes are ordinary, so only the cache needs to know.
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
            timer.start(after: exitPatience) { [weak self] in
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
