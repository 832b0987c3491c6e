// One attempt at one shard on a leaf. Runs `/bin/sh -c CMD` in an empty scratch directory and in a process group of its
// own. Input and result use files instead of pipes, for three reasons: a command that does not read its input blocks
// nothing, a child process that keeps stdout open cannot delay the end, and memory is bounded however much the command
// writes.
import PatternKit
import Client
import EventLoop
import Glibc
import Model
import ScatterCore

final class LeafRun {
    private unowned let leaf: GatherLeaf
    private let order: ShardOrder
    private var input: SpoolFile?
    private var output: SpoolFile?
    private var argument: [UInt8] = []
    private var directory: String?
    private var child: ChildProcess?
    private var errors: CommandErrors?
    /// The last part of the standard error of a failed command.
    private var lastErrors: [UInt8] = []
    private let timer: LoopTimer
    private let began: MonotonicTime
    /// The outcome if the leaf ends the command itself. Set before the command has ended.
    private var verdict: AttemptOutcome?
    /// Set when the command has ended. The result is then being sent.
    private var outcome: AttemptOutcome?
    private var sent: UInt64 = 0
    private var isOver = false

    var attempt: AttemptID { order.attempt }

    init(_ leaf: GatherLeaf, _ order: ShardOrder) {
        self.leaf = leaf
        self.order = order
        began = leaf.loop.now
        timer = LoopTimer(loop: leaf.loop)
    }

    // MARK: - Input

    func feed(_ bytes: [UInt8]) {
        guard verdict == nil, !isOver else { return }
        if leaf.options.arguments {
            argument.append(contentsOf: bytes.prefix(max(0, GatherLimits.argumentBytes + 1 - argument.count)))
            return
        }
        do throws(CoterieError) {
            if input == nil { input = try SpoolFile(in: leaf.options.scratch) }
            try input?.append(bytes)
        } catch {
            verdict = .notStarted(error.message)
        }
    }

    // MARK: - The command

    func start() {
        guard !isOver, child == nil, outcome == nil else { return }
        if let verdict { return end(verdict) }
        var words = ["-c", leaf.options.leaf]
        if leaf.options.arguments {
            guard argument.count < GatherLimits.argumentBytes - 1 else {
                return end(
                    .impossible(
                        "the line is longer than the \(GatherLimits.argumentBytes) bytes that one argument may have"))
            }
            guard !argument.contains(0), let text = String(validating: argument, as: UTF8.self) else {
                return end(.impossible("the line is no text (a zero byte, or not UTF-8): it can not be an argument"))
            }
            words += ["sh", text]
        }
        do throws(CoterieError) {
            try spawn(words)
        } catch {
            end(.notStarted(error.message))
        }
    }

    private func spawn(_ words: [String]) throws(CoterieError) {
        let directory = try makeScratch(in: leaf.options.scratch)
        self.directory = directory
        try leaf.shipped?.install(in: directory)
        let output = try SpoolFile(in: leaf.options.scratch)
        self.output = output
        var options = ChildProcess.Options(program: "/bin/sh", arguments: words)
        var added = [
            "COTERIE_JOB": leaf.options.gather, "COTERIE_SHARD": "\(order.shard)", "COTERIE_ATTEMPT": "\(order.number)",
            "COTERIE_NODE": leaf.options.node,
        ]
        if let total = order.total { added["COTERIE_SHARDS"] = "\(total)" }
        let time = (order.time ?? leaf.options.shardTimeout).map { max($0 - (leaf.loop.now - began), .milliseconds(1)) }
        if let time { added["COTERIE_DEADLINE_MILLISECONDS"] = "\(max(time.milliseconds, 1))" }
        options.environment = gatherEnvironment(home: environmentVariable("HOME") ?? directory, added)
        options.directory = directory
        input?.rewind()
        options.input = input.map { .descriptor($0.descriptor) } ?? .null
        options.output = .descriptor(output.descriptor)
        options.error = .pipe
        options.newSession = true
        options.parentDeathSignal = SIGKILL
        do throws(UVError) {
            child = try ChildProcess(loop: leaf.loop, options: options) { [weak self] status in self?.exited(status) }
        } catch {
            throw CoterieError(.failed, "cannot run /bin/sh: \(error)")
        }
        errors = CommandErrors(loop: leaf.loop, stream: child?.error)
        if let time {
            timer.start(after: time) { [weak self] in
                self?.endEarly(.timedOut, grace: self?.leaf.options.grace ?? .zero)
            }
        }
    }

    private func exited(_ status: ChildProcess.ExitStatus) {
        // Processes that the command left in its group are killed too.
        child?.killGroup(SIGKILL)
        child = nil
        timer.stop()
        lastErrors = errors?.finish() ?? []
        errors = nil
        if let verdict { return end(verdict) }
        switch status {
        case .exited(let code): end(.exited(leaf.options.okExit.contains(code) ? 0 : code))
        case .signaled(let number): end(.signalled(number))
        }
    }

    /// Ends the command before it has finished: SIGTERM to the process group, and SIGKILL after the grace period.
    private func endEarly(_ verdict: AttemptOutcome, grace: TimeSpan) {
        guard !isOver, self.verdict == nil, outcome == nil else { return }
        self.verdict = verdict
        guard let child else { return end(verdict) }
        child.kill(signal: SIGTERM, group: true)
        timer.start(after: grace) { [weak self] in self?.child?.kill(signal: SIGKILL, group: true) }
    }

    /// Called when the root no longer needs the attempt.
    func cancel(grace: TimeSpan) {
        if outcome != nil { return end(.cancelled) }
        endEarly(.cancelled, grace: grace)
    }

    // MARK: - The result

    private func end(_ outcome: AttemptOutcome) {
        guard !isOver else { return }
        self.outcome = outcome
        if case .exited(0) = outcome { output?.adoptSize() } else { output = nil }
        pump()
    }

    /// Sends as much as the connection takes: the result, or the last standard error of a failed command.
    func pump() {
        guard let outcome, !isOver else { return }
        while let output, sent < output.count {
            if leaf.isCongested { return }
            do throws(CoterieError) {
                let bytes = try output.read(at: sent, limit: GatherLimits.chunkBytes)
                guard !bytes.isEmpty else { break }
                sent += UInt64(bytes.count)
                leaf.send(.output(order.attempt, bytes))
            } catch {
                return tell(.notStarted(error.message))
            }
        }
        if outcome.hasReason && !lastErrors.isEmpty { leaf.send(.output(order.attempt, lastErrors)) }
        tell(outcome)
    }

    private func tell(_ outcome: AttemptOutcome) {
        leaf.send(.ended(order.attempt, outcome))
        tidy()
        leaf.finished(self)
    }

    /// Kills the command without reporting an outcome to the root.
    func abandon() {
        guard !isOver else { return }
        child?.kill(signal: SIGKILL, group: true)
        tidy()
    }

    private func tidy() {
        isOver = true
        timer.close()
        _ = errors?.finish()
        errors = nil
        input = nil
        output = nil
        if let directory {
            leaf.shipped?.noteChanges()
            removeScratch(directory)
        }
        directory = nil
    }
}
