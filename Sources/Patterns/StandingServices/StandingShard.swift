// One shard of a standing service (a scatter-gather service whose shards keep running and answer requests). The shard
// is a long-running process, and the requests that wait for it. The process gets one request at a time. So a crash
// costs only the request that caused it, and a slow shard skips the requests that have expired meanwhile.
// ``ShardOverrun`` decides when a request has occupied the process for too long.
import EventLoop
import Glibc
import Model
import PatternKit

final class StandingShard {
    struct Request {
        var body: [UInt8]
        var deadline: MonotonicTime
        /// The time from the request's arrival at the root to its deadline.
        var time: TimeSpan
        /// If the request is still waiting at this time, it goes back to the root.
        var returnAt: MonotonicTime?
        var done: (ShardOutcome) -> Void

        var arrival: MonotonicTime { deadline - time }
    }

    static let queueLimit = 4_096

    let number: Int
    /// Called when ``blocker`` has changed.
    var onChange: (() -> Void)?
    /// Why the shard does not serve; nil if it does.
    private(set) var blocker: String? = "it is starting" { didSet { if blocker != oldValue { onChange?() } } }

    private let loop: EventLoop
    private let options: StandingLeafOptions
    private let directory: String
    private let report: Report
    private let (timer, returnTimer): (LoopTimer, LoopTimer)
    private var setup: ChildCommand?
    private var process: StreamProcess?
    private var requests: SingleRequests?
    private var isSetUp: Bool
    private var setupErrors: CommandErrors?
    private var errors = OutputTail(limit: GatherFailure.standardErrorBytes)
    private var startedAt: MonotonicTime = .zero
    private var failures = FailureStreak()
    /// The waiting requests, in the order of their arrival at the roots, so that a request does not lose its place by
    /// having tried another replica.
    private var waiting: ArraySlice<Request> = []
    private var nextReturn: MonotonicTime?
    private var overrun: ShardOverrun
    /// When the process got its current request or the warm-up.
    private var sentAt = MonotonicTime.zero
    /// Whether the process is being replaced because one request passed its deadline. The other requests then wait for
    /// the new process.
    private var isReplacing = false
    private var current: Request?
    /// Why this shard has killed its process.
    private var verdict: String?
    /// The pause before the next start. It grows while processes end without having answered.
    private var pause = TimeSpan.zero
    private var backOff = BackOff(first: .milliseconds(100), longest: .seconds(5))

    init(_ number: Int, loop: EventLoop, options: StandingLeafOptions, directory: String, report: @escaping Report) {
        self.number = number
        self.loop = loop
        self.options = options
        self.directory = directory
        self.report = report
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
        requests?.close()
        process?.onExit = nil
        process?.kill()
    }

    /// Queues a request. Calls its `done` once, possibly at once, unless the request expires while it waits.
    func submit(_ request: Request) {
        if let blocker, !isReplacing { return request.done(.returned(.down, blocker)) }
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
        // Compact the slice now and then, because a slice keeps its removed elements in memory.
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
        guard current == nil, requests?.isReady == true, blocker == nil, verdict == nil else { return }
        dropExpired()
        guard let request = popFirst() else { return timer.stop() }
        current = request
        send(request.body, deadline: min(request.deadline, loop.now + min(options.shardTimeout, request.time)))
        watch(request)
    }

    /// Starts the timer that kills the process if the request takes too long. The timer waits until a new process has
    /// read its first request, because killing a process that is still starting would only repeat the start.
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

    private func send(_ body: [UInt8], deadline: MonotonicTime?) {
        sentAt = loop.now
        do { try requests?.send(body, deadline: deadline) } catch { kill(because: error.message) }
    }

    private func runSetup(_ command: String) throws(CoterieError) {
        setup = try ChildCommand(
            loop: loop, words: commandWords([command]),
            line: CheckedLine(command: [command], isStrict: options.isStrict),
            environment: variables, directory: directory, error: .pipe
        ) { [weak self] code in
            guard let self else { return }
            setupErrors.take()?.finish(after: setup?.end).withUnsafeBytes { errors.append($0) }
            (setup, isSetUp) = (nil, code == 0)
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
            loop: loop, options: child, line: CheckedLine(command: [options.command], isStrict: options.isStrict),
            framing: options.usesFrames ? .frames : options.usesTags ? .tagged : .lines,
            sizeLimit: StandingLimits.shardAnswerBytes)
        let requests: SingleRequests = SingleRequests(process, loop: loop)
        (self.process, self.requests) = (process, requests)
        overrun.started()
        requests.onAnswer = { [weak self] in self?.answered($0) }
        requests.onReady = { [weak self] in self?.advance() }
        requests.onUnchecked = { [report, number] in report("shard \(number): \(SingleRequests.uncheckedNotice)") }
        process.onStandardError = { [weak self] bytes in
            bytes.withUnsafeBytes { self?.errors.append($0) }
            _ = writeAll(2, bytes)
        }
        process.onStall = { [weak self] in self?.kill(because: "\($0)") }
        process.onExit = { [weak self] in self?.exited($0) }
        if let warmup = options.warmup { return send(Array(warmup.utf8), deadline: nil) }
        blocker = nil
        isReplacing = false
        advance()
    }

    private func answered(_ bytes: [UInt8]) {
        let request: Request? = current
        timer.stop()
        overrun.answered(after: loop.now - sentAt)
        current = nil
        pause = .zero
        blocker = nil
        isReplacing = false
        backOff.reset()
        failures.succeeded()
        request?.done(.answered(bytes))
        advance()
    }

    private func kill(because reason: String) {
        verdict = verdict ?? reason
        process?.kill()
    }

    private func exited(_ exit: StreamProcess.Exit) {
        requests.take()?.ended(exit)
        // Only the log quotes the command's output. It may be the answer for one client, and the reason goes to others.
        if let fault = exit.fault { report("shard \(number): \(fault.message)") }
        let reason: String =
            exit.fault.map(StandingShard.withoutQuotation) ?? verdict ?? "the command ended with \(exit.status)"
        // Offer the request to another replica only if the process was killed from outside. If the request itself ended
        // the process, it would end the other replicas too.
        let isFromOutside: Bool =
            exit.fault == nil && verdict == nil && [128 + SIGKILL, 128 + SIGTERM].contains(exit.status.shellCode)
        let request: Request? = current
        process = nil
        current = nil
        verdict = nil
        noteFailure(reason, onRequest: request != nil)
        request?.done(isFromOutside ? .returned(.interrupted, reason) : .failed(reason))
        guard isReplacing, request != nil else { return restart(because: reason) }
        report("shard \(number): \(reason); starting it again")
        if options.warmup != nil { blocker = "it is restarting, because \(reason)" }
        start()
    }

    private static func withoutQuotation(_ fault: CoterieError) -> String {
        guard let quote = fault.message.firstIndex(of: "\"") else { return fault.description }
        return CoterieError(fault.code, fault.message[..<quote] + "see the leaf's log", hint: fault.hint).description
    }

    /// Records a failure. If the command ended while it had no request, the failure expires once the next process has
    /// run much longer than this one did. If it ended during a request, only a later answer clears the failure.
    private func noteFailure(_ reason: String, onRequest: Bool) {
        let life: TimeSpan = pause + max(.seconds(10), (loop.now - startedAt) * 2)
        failures.failed(reason, errors: errors.bytes, now: loop.now, life: onRequest ? nil : life)
    }

    private func restart(because reason: String) {
        report("shard \(number): \(reason); starting it again")
        let delay: TimeSpan = pause
        pause = backOff.next()
        timer.stop()
        isReplacing = false
        // Keep the waiting requests only if the new process can serve them at once.
        if delay == .zero, blocker == nil, options.warmup == nil { return start() }
        blocker = "it is restarting, because \(reason)"
        while let request = popFirst() { request.done(.returned(.down, "it is restarting, because \(reason)")) }
        timer.start(after: delay) { [weak self] in self?.start() }
    }
}
