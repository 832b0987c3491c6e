// Feeds jobs to long-lived commands, over their standard input and output (see `StreamProcess`). Each command has one
// job at a time, so that a crash or a time limit blames exactly one. An answer completes the job and is its result; a
// command fails a job by exiting.
import EventLoop
import Glibc
import Model
import PatternKit
import Queues

final class StreamLauncher: JobLauncher {
    /// How long idle commands have to exit after the end of their input.
    private static let exitTime = TimeSpan.seconds(2)

    private let loop: EventLoop
    private let options: WorkerOptions
    private let framing: StreamProcess.Framing
    private let mark: String
    private let report: Report
    private var commands: [Command] = []
    private var started = 0
    /// Whether any command has answered a job. A breach of the protocol then depends on the job.
    private var hasAnswered: Bool = false
    /// Whether a command's answer was right although the command did not come back to its input. Later commands are
    /// spared that proof, which ends them.
    private var isProven: Bool = false
    private var hasReportedUnchecked: Bool = false
    private let exitTimer: LoopTimer
    private var onClosed: (() -> Void)?

    init(loop: EventLoop, options: WorkerOptions, stream: WorkerOptions.Stream, mark: String, report: @escaping Report)
    {
        self.report = report
        self.loop = loop
        self.options = options
        self.mark = mark
        framing =
            switch stream {
            case .lines: .lines
            case .frames: .frames
            case .tagged: .tagged
            }
        exitTimer = LoopTimer(loop: loop)
    }

    private final class Command: JobProcess {
        let child: StreamProcess
        let requests: SingleRequests
        let tree: ProcessTree
        let scratch: JobScratch?
        /// The callback for the end of the current job; nil while the command is idle.
        var ended: ((JobExit) -> Void)?
        var errors = OutputTail(limit: QueueLimits.standardErrorBytes)
        var hasAnswered = false
        var isEnding = false
        var stall: CoterieError?

        init(_ child: StreamProcess, loop: EventLoop, mark: String, scratch: JobScratch?) {
            self.child = child
            requests = SingleRequests(child, loop: loop)
            self.scratch = scratch
            tree = ProcessTree(leader: child.processID, mark: mark)
        }

        func signal(_ number: Int32) {
            isEnding = true
            kill(-child.processID, number)
        }

        func discard() {}

        func end(_ exit: JobExit) {
            let then = ended
            ended = nil
            then?(exit)
        }
    }

    func launch(_ job: ReservedJob, ended: @escaping (JobExit) -> Void) throws(CoterieError) -> any JobProcess {
        let command: Command
        if let idle = commands.first(where: { $0.requests.isReady && !$0.isEnding && !$0.child.isEnding }) {
            command = idle
        } else {
            command = try start()
        }
        if command.hasAnswered { command.errors = OutputTail(limit: QueueLimits.standardErrorBytes) }
        command.requests.provesByExit = !isProven
        try command.requests.send(job.body, deadline: options.timeLimit.map { loop.now + $0 })
        command.ended = ended
        return command
    }

    private func start() throws(CoterieError) -> Command {
        started += 1
        let mark = "\(mark)/stream\(started)"
        let scratch = options.directory == nil ? try JobScratch(in: options.scratch) : nil
        let memory = MemoryWatch()
        var environment: [String: String] = ["COTERIE_NODE": options.node, ProcessTree.variable: mark]
        // Set the tube's name only if there is one tube. With several, the name would differ from job to job.
        if options.tubes.count == 1 { environment["COTERIE_TUBE"] = options.tubes[0] }
        let child: StreamProcess
        do throws(CoterieError) {
            var process = try ChildCommand.options(
                words: commandWords(options.command),
                environment: environment,
                without: privateVariables, directory: options.directory ?? scratch?.path)
            process.error = .pipe
            process.parentDeathSignal = SIGKILL
            child = try StreamProcess(
                loop: loop, options: process, line: CheckedLine(command: options.command, isStrict: options.isStrict),
                framing: framing, sizeLimit: QueueLimits.bodyBytes)
        } catch {
            scratch?.remove(report: report)
            throw error
        }
        let command = Command(child, loop: loop, mark: mark, scratch: scratch)
        child.onStandardError = { bytes in
            bytes.withUnsafeBytes { command.errors.append($0) }
            _ = writeAll(2, bytes)
        }
        command.requests.onUnchecked = { [self] in
            if !hasReportedUnchecked { report("worker: \(SingleRequests.uncheckedNotice)") }
            hasReportedUnchecked = true
        }
        command.requests.onAnswer = { [self] answer in
            (command.hasAnswered, hasAnswered) = (true, true)
            if command.requests.isProving { isProven = true }
            // The command is still busy at the job's time limit, and whatever it writes would pass for the next answer.
            if !command.requests.isReady, !child.isEnding { child.kill() }
            let isTooLarge = answer.count > QueueLimits.resultBytes
            command.end(
                JobExit(
                    code: 0, result: answer,
                    abnormalEnd: isTooLarge
                        ? .hopeless("its result is larger than \(QueueLimits.resultBytes) bytes") : nil))
        }
        child.onStall = { error in
            command.stall = error
            command.signal(SIGKILL)
        }
        child.onExit = { [self] in exited(command, $0, memory) }
        commands.append(command)
        return command
    }

    private func exited(_ command: Command, _ exit: StreamProcess.Exit, _ memory: MemoryWatch) {
        commands.removeAll { $0 === command }
        command.requests.ended(exit)
        command.scratch?.remove(report: report)
        var end = JobExit(code: exit.status.shellCode, standardError: command.errors.bytes)
        if command.hasAnswered, command.ended == nil || !exit.hasReadAll, command.stall == nil, exit.fault == nil {
            // The job is not the cause. If it is after all, the next command fails on it without having answered another.
            end.abnormalEnd = .untouched
            if case .exited(1...) = exit.status, onClosed == nil, !command.isEnding, !command.requests.isProving {
                report("worker: the command ended with \(exit.status) after its last answer")
            }
        } else if command.stall == nil, let abnormalEnd = memory.abnormalEnd(code: end.code) {
            end.abnormalEnd = abnormalEnd
        } else if let error = command.stall ?? exit.fault {
            // The error may quote the command's output, which can be confidential. So add it to the job's standard
            // error, to which access is restricted, and not to the failure's reason, which is public.
            let text = Array("\(error)\n".utf8)
            end.standardError += text
            _ = writeAll(2, text)
            let reason = "the command broke the stream protocol"
            end.abnormalEnd = hasAnswered ? .failed(reason) : .misconfigured(reason)
        } else if end.code == 0 {
            // A command may exit normally after it has answered some jobs. Its current job then has not failed.
            end.abnormalEnd = command.hasAnswered ? .untouched : .failed("the command exited without an answer")
        }
        command.end(end)
        closeIfDone()
    }

    func close(_ done: @escaping () -> Void) {
        onClosed = done
        for command in commands { command.child.closeInput() }
        exitTimer.start(after: StreamLauncher.exitTime) { [self] in
            for command in commands { command.child.kill() }
        }
        closeIfDone()
    }

    private func closeIfDone() {
        guard commands.isEmpty, let done = onClosed else { return }
        onClosed = nil
        exitTimer.close()
        done()
    }
}
