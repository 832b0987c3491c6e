// One shard of a standing service: a process that stays, and the requests that wait for it. The process gets one request at a
// time. So a crash costs only the request that caused it, and a slow shard skips the requests that have expired meanwhile.
// ``ShardOverrun`` decides when a request has occupied the process for too long.
import EventLoop
import Glibc
import Model
import PatternKit

final class StandingShard {
    struct Request {
        var body: [UInt8]
        var deadline: MonotonicTime
        /// From its arrival at the root to its deadline.
        var time: TimeSpan
        /// It goes back to the root if it still waits then.
        var returnAt: MonotonicTime?
        var done: (ShardOutcome) -> Void

        var arrival: MonotonicTime { deadline - time }
    }

    static let queueLimit = 4_096

    let number: Int
    /// Called when ``obstacle`` has changed.
    var onChange: (() -> Void)?
    /// Why the shard does not serve; nil if it does.
    private(set) var obstacle: String? = "it is starting" { didSet { if obstacle != oldValue { onChange?() } } }

    private let loop: EventLoop
    private let options: StandingLeafOptions
    private let directory: String
    private let report: Report
    private let (timer, returnTimer): (LoopTimer, LoopTimer)
    private var setup: ChildCommand?
    private var process: StreamProcess?
    private var isSetUp: Bool
    private var setupErrors: CommandErrors?
    private var errors = OutputTail(limit: GatherFailure.standardErrorBytes)
    private var startedAt: MonotonicTime = .zero
    private var failures = FailureStreak()
    /// In the order of their arrival at the roots, so that a request loses nothing by having tried another replica.
    private var waiting: ArraySlice<Request> = []
    private var nextReturn: MonotonicTime?
    private var overrun: ShardOverrun
    /// When the process got its current request or the warm-up.
    private var sentAt = MonotonicTime.zero
    /// The process is replaced because of one request's deadline, so the others wait for its successor.
    private var isReplacing = false
    private var current: Request?
    /// Why we have killed the process.
    private var verdict: String?
    /// The pause before the next start. It grows while processes end without having answered.
    private var pause = TimeSpan.zero

    init(_ number: Int, loop: EventLoop, options: StandingLeafOptions, directory: String, report: @escaping Report) {
        (self.number, self.loop, self.options, self.directory, self.report) = (number, loop, options, directory, report)
        (timer, returnTimer) = (LoopTimer(loop: loop), LoopTimer(loop: loop))
        (isSetUp, overrun) = (options.setup == nil, ShardOverrun(shardTimeout: options.shardTimeout))
    }

    private var variables: [String: String] {
        ["COTERIE_SHARD": "\(number)", "COTERIE_SHARDS": "\(options.layout.shards)"]
    }

    var problem: String? { failures.problem(now: loop.now).map { "shard \(number): \($0)" } }

    func start() {
        (startedAt, errors) = (loop.now, OutputTail(limit: GatherFailure.standardErrorBytes))
        do throws(CoterieError) {
            if !isSetUp, let command = options.setup { try runSetup(command) } else { try runLeaf() }
        } catch {
            noteFailure(error.message, onRequest: false)
            restart(because: error.message)
        }
    }

    func stop() {
        for timer in [timer, returnTimer] { timer.close() }
        setup?.forget()
        setup?.kill()
        process?.onExit = nil
        process?.kill()
    }

    /// Calls `done` once, possibly at once, unless the request expires before it is its turn.
    func submit(_ request: Request) {
        if let obstacle, !isReplacing { return request.done(.returned(.down, obstacle)) }
        dropExpired()
        guard waiting.count < StandingShard.queueLimit else {
            return request.done(.returned(.down, "\(StandingShard.queueLimit) requests are waiting for it"))
        }
        let place: Int? = waiting.lastIndex { $0.arrival <= request.arrival }
        waiting.insert(request, at: place.map { $0 + 1 } ?? waiting.startIndex)
        advance()
        if !waiting.isEmpty { scheduleReturn(at: request.returnAt) }
    }

    private func dropExpired() { while let first = waiting.first, first.deadline <= loop.now { _ = popFirst() } }

    private func popFirst() -> Request? {
        // A slice keeps its removed elements alive.
        defer { if waiting.startIndex > waiting.count { waiting = Array(waiting)[...] } }
        return waiting.popFirst()
    }

    private func scheduleReturn(at time: MonotonicTime?) {
        guard let time, nextReturn.map({ time < $0 }) ?? true else { return }
        nextReturn = time
        returnTimer.start(at: time) { [weak self] in
            guard let self else { return }
            let now: MonotonicTime = max(loop.now, time)
            func isDue(_ request: Request) -> Bool { request.returnAt.map { $0 <= now } ?? false }
            let due: [Request] = waiting.filter(isDue)
            waiting.removeAll(where: isDue)
            nextReturn = nil
            scheduleReturn(at: waiting.lazy.compactMap(\.returnAt).min())
            for request in due { request.done(.returned(.busy, "it is busy")) }
        }
    }

    private func advance() {
        guard current == nil, obstacle == nil, verdict == nil else { return }
        dropExpired()
        guard let request = popFirst() else { return timer.stop() }
        current = request
        send(request.body)
        watch(request)
    }

    /// A new process that has not read its first request is still starting, and a kill would only repeat that.
    private func watch(_ request: Request, hasReported: Bool = false) {
        guard overrun.hasAnswered || process?.hasReadInput == true else {
            let isLate: Bool = loop.now > request.deadline
            if isLate, !hasReported {
                report(
                    "shard \(number): the command has not read a request yet; if it starts slowly, set service.warmup")
            }
            return timer.start(after: .milliseconds(50)) { [weak self] in self?.watch(request, hasReported: isLate) }
        }
        let limit = overrun.limit(begun: loop.now, deadline: request.deadline, time: request.time)
        let allowed: TimeSpan = limit.at - loop.now
        timer.start(at: limit.at) { [weak self] in
            guard let self else { return }
            overrun.killed()
            isReplacing = limit.cause == .deadline
            kill(
                because: isReplacing
                    ? "a request ran past its deadline" : "the command did not answer within \(allowed)")
        }
    }

    private func send(_ body: [UInt8]) {
        sentAt = loop.now
        // Without a line there would be no answer.
        do { try process?.send(0, body.isEmpty && !options.usesFrames ? [10] : body) } catch {
            kill(because: error.message)
        }
    }

    private func runSetup(_ command: String) throws(CoterieError) {
        setup = try ChildCommand(
            loop: loop, words: commandWords([command]), environment: variables, directory: directory, error: .pipe
        ) { [weak self] code in
            guard let self else { return }
            (setup, isSetUp) = (nil, code == 0)
            setupErrors.take()?.finish().withUnsafeBytes { errors.append($0) }
            if isSetUp { return start() }
            let reason: String = "the setup ended with exit code \(code)"
            noteFailure(reason, onRequest: false)
            restart(because: reason)
        }
        setupErrors = CommandErrors(loop: loop, stream: setup?.error)
    }

    private func runLeaf() throws(CoterieError) {
        var child: ChildProcess.Options = try ChildCommand.options(
            words: commandWords([options.command]), environment: variables, without: [], directory: directory)
        (child.error, child.parentDeathSignal) = (.pipe, SIGKILL)
        let process = try StreamProcess(
            loop: loop, options: child, framing: options.usesFrames ? .frames : options.usesTags ? .tagged : .lines,
            sizeLimit: StandingLimits.shardAnswerBytes)
        self.process = process
        overrun.started()
        process.onAnswer = { [weak self] _, bytes in self?.answered(bytes) }
        process.onStandardError = { [weak self] bytes in
            bytes.withUnsafeBytes { self?.errors.append($0) }
            _ = writeAll(2, bytes)
        }
        process.onStall = { [weak self] in self?.kill(because: "\($0)") }
        process.onExit = { [weak self] in self?.exited($0) }
        if let warmup = options.warmup { return send(Array(warmup.utf8)) }
        (obstacle, isReplacing) = (nil, false)
        advance()
    }

    private func answered(_ bytes: [UInt8]) {
        let request: Request? = current
        overrun.answered(after: loop.now - sentAt)
        (current, pause, obstacle, isReplacing) = (nil, .zero, nil, false)
        failures.succeeded()
        request?.done(.answered(bytes))
        advance()
    }

    private func kill(because reason: String) {
        verdict = verdict ?? reason
        process?.kill()
    }

    private func exited(_ exit: StreamProcess.Exit) {
        let reason: String = exit.fault?.description ?? verdict ?? "the command ended with \(exit.status)"
        // If the request itself has ended the process, it would end the other replicas too.
        let isFromOutside: Bool =
            exit.fault == nil && verdict == nil && [128 + SIGKILL, 128 + SIGTERM].contains(exit.status.shellCode)
        let request: Request? = current
        (process, current, verdict) = (nil, nil, nil)
        noteFailure(reason, onRequest: request != nil)
        request?.done(isFromOutside ? .returned(.interrupted, reason) : .failed(reason))
        guard isReplacing, request != nil else { return restart(because: reason) }
        report("shard \(number): \(reason); starting it again")
        if options.warmup != nil { obstacle = "it is restarting, because \(reason)" }
        start()
    }

    /// A command that ends by itself has recovered when its next run lasts much longer. Otherwise only an answer proves that.
    private func noteFailure(_ reason: String, onRequest: Bool) {
        let life: TimeSpan = pause + max(.seconds(10), (loop.now - startedAt) * 2)
        failures.failed(reason, errors: errors.bytes, now: loop.now, life: onRequest ? nil : life)
    }

    private func restart(because reason: String) {
        report("shard \(number): \(reason); starting it again")
        let delay: TimeSpan = pause
        pause = min(max(pause * 2, .milliseconds(100)), .seconds(5))
        timer.stop()
        isReplacing = false
        // The waiting requests are kept only for a successor that serves at once.
        if delay == .zero, obstacle == nil, options.warmup == nil { return start() }
        obstacle = "it is restarting, because \(reason)"
        while let request = popFirst() { request.done(.returned(.down, "it is restarting, because \(reason)")) }
        timer.start(after: delay) { [weak self] in self?.start() }
    }
}
