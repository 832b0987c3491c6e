// One shard of a standing service: a process that stays, and the requests that wait for it. The process gets one request at a
// time. So a crash costs only the request that caused it, and a slow shard skips the requests that have expired meanwhile.
import EventLoop
import Glibc
import Model
import PatternKit

final class StandingShard {
    struct Request {
        var body: [UInt8]
        var deadline: MonotonicTime
        var done: (ShardOutcome) -> Void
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
    private let timer: LoopTimer
    private var setup: ChildCommand?
    private var process: StreamProcess?
    private var isSetUp: Bool
    private var waiting = FIFO<Request>()
    private var current: Request?
    /// Why we have killed the process.
    private var verdict: String?
    /// The pause before the next start. It grows while processes end without having answered.
    private var pause = TimeSpan.zero

    init(_ number: Int, loop: EventLoop, options: StandingLeafOptions, directory: String, report: @escaping Report) {
        (self.number, self.loop, self.options, self.directory, self.report) = (number, loop, options, directory, report)
        (timer, isSetUp) = (LoopTimer(loop: loop), options.setup == nil)
    }

    private var variables: [String: String] {
        ["COTERIE_SHARD": "\(number)", "COTERIE_SHARDS": "\(options.layout.shards)"]
    }

    func start() {
        do throws(CoterieError) {
            if !isSetUp, let command = options.setup { try runSetup(command) } else { try runLeaf() }
        } catch { restart(because: error.message) }
    }

    func stop() {
        timer.close()
        setup?.forget()
        setup?.kill()
        process?.onExit = nil
        process?.kill()
    }

    /// Calls `done` once, possibly at once, unless the request expires before it is its turn.
    func submit(_ request: Request) {
        if let obstacle { return request.done(.failed(obstacle)) }
        dropExpired()
        guard waiting.count < StandingShard.queueLimit else {
            return request.done(.failed("\(StandingShard.queueLimit) requests are waiting for it"))
        }
        waiting.append(request)
        advance()
    }

    private func dropExpired() { while let first = waiting.first, first.deadline <= loop.now { waiting.popFirst() } }

    private func advance() {
        guard current == nil, obstacle == nil, verdict == nil else { return }
        dropExpired()
        guard let request = waiting.popFirst() else { return timer.stop() }
        current = request
        let limit: TimeSpan = options.shardTimeout
        timer.start(after: limit) { [weak self] in self?.kill(because: "the command did not answer within \(limit)") }
        send(request.body)
    }

    private func send(_ body: [UInt8]) {
        // Without a line there would be no answer.
        do { try process?.send(0, body.isEmpty && !options.usesFrames ? [10] : body) } catch {
            kill(because: error.message)
        }
    }

    private func runSetup(_ command: String) throws(CoterieError) {
        setup = try ChildCommand(
            loop: loop, words: commandWords([command]), environment: variables, directory: directory
        ) { [weak self] code in
            guard let self else { return }
            (setup, isSetUp) = (nil, code == 0)
            if isSetUp { start() } else { restart(because: "the setup ended with exit code \(code)") }
        }
    }

    private func runLeaf() throws(CoterieError) {
        var child: ChildProcess.Options = try ChildCommand.options(
            words: commandWords([options.command]), environment: variables, without: [], directory: directory)
        (child.error, child.parentDeathSignal) = (.inherit, SIGKILL)
        let process = try StreamProcess(
            loop: loop, options: child, framing: options.usesFrames ? .frames : .lines,
            sizeLimit: StandingLimits.shardAnswerBytes)
        self.process = process
        process.onAnswer = { [weak self] _, bytes in self?.answered(bytes) }
        process.onStall = { [weak self] in self?.kill(because: "\($0)") }
        process.onExit = { [weak self] in self?.exited($0) }
        if let warmup = options.warmup { return send(Array(warmup.utf8)) }
        obstacle = nil
        advance()
    }

    private func answered(_ bytes: [UInt8]) {
        let request: Request? = current
        (current, pause, obstacle) = (nil, .zero, nil)
        request?.done(.answered(bytes))
        advance()
    }

    private func kill(because reason: String) {
        verdict = verdict ?? reason
        process?.kill()
    }

    private func exited(_ exit: StreamProcess.Exit) {
        let reason: String = exit.fault?.description ?? verdict ?? "the command ended with \(exit.status)"
        let request: Request? = current
        (process, current, verdict) = (nil, nil, nil)
        request?.done(.failed(reason))
        restart(because: reason)
    }

    private func restart(because reason: String) {
        report("shard \(number): \(reason); starting it again")
        let delay: TimeSpan = pause
        pause = min(max(pause * 2, .milliseconds(100)), .seconds(5))
        timer.stop()
        // The waiting requests are kept only for a successor that serves at once.
        if delay == .zero, obstacle == nil, options.warmup == nil { return start() }
        obstacle = "it is restarting, because \(reason)"
        for request in waiting.takeAll() { request.done(.failed("it is restarting, because \(reason)")) }
        timer.start(after: delay) { [weak self] in self?.start() }
    }
}
