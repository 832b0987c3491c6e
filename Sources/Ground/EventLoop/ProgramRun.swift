// Runs another program to its end and keeps what it prints, either on the loop or blocking.
import CPlatform
import Glibc
import Model

extension ChildProcess.Options {
    /// Options with pipes for standard output and standard error.
    package init(capturing program: String, _ arguments: [String], environment: [String]? = nil) {
        self.init(program: program, arguments: arguments, environment: environment)
        output = .pipe
        error = .pipe
    }
}

/// How a program has ended, and what it wrote to the streams for which its options requested pipes.
package struct ProgramOutcome: Sendable {
    package enum End: Sendable, CustomStringConvertible {
        case ended(ChildProcess.ExitStatus)
        case notStarted(UVError)
        /// The program was killed after this timeout, or because its output was too large.
        case killed(TimeSpan)

        package var description: String {
            switch self {
            case .ended(let status): status.description
            case .notStarted(let error): "it cannot be started: \(error)"
            case .killed(let timeout): "no answer within \(timeout)"
            }
        }
    }

    package var end: End
    package var output: [UInt8] = []
    package var errors: [UInt8] = []

    /// Nil if the program did not start, or was killed.
    package var status: ChildProcess.ExitStatus? { if case .ended(let status) = end { status } else { nil } }
    package var outputText: String { String(decoding: output, as: UTF8.self) }

    /// Standard error, or else the reason why there is no status.
    package var errorText: String { status == nil ? end.description : String(decoding: errors, as: UTF8.self) }

    /// The last line within the last `limit` bytes of standard error.
    package func lastErrorLine(limit: Int = 2_000) -> String? {
        String(ending: errors, limit: limit).split(separator: "\n").last.map(String.init)
    }
}

/// A program that runs on the loop. Keeps the beginning of its standard output and the end of its standard error.
package final class ProgramRun {
    private static let outputLimit: Int = 1 << 20

    private let loop: EventLoop
    private var child: ChildProcess?
    private var timer: LoopTimer?
    private var output: [UInt8] = []
    private var errors: OutputTail = OutputTail(limit: 65_536)
    private var end: ProgramOutcome.End?
    private var then: ((ProgramOutcome) -> Void)?

    /// Starts the program. The run keeps itself alive until it has called `then`, which it never does during this call.
    /// - Parameters:
    ///   - input: the bytes for standard input, if the options request a pipe for it.
    ///   - timeout: the time after which the program is killed. Nil for a program that has timeouts of its own.
    ///   - progress: a measure of the program's work. The timeout starts again whenever it changes.
    @discardableResult
    package init(
        _ options: ChildProcess.Options, input: [UInt8] = [], timeout: TimeSpan?, progress: (() -> UInt64)? = nil,
        loop: EventLoop, then: @escaping (ProgramOutcome) -> Void
    ) throws(UVError) {
        self.loop = loop
        self.then = then
        let child = try ChildProcess(loop: loop, options: options) { [self] status in
            if end == nil || status == .exited(0) { end = .ended(status) }
            finishIfComplete()
        }
        self.child = child
        child.input?.write(input)
        child.input?.shutdown()
        child.output?.onBytes = { [self] in if output.count < ProgramRun.outputLimit { output += $0 } }
        child.output?.onClose = { [self] _ in finishIfComplete() }
        child.output?.resumeReading()
        child.error?.onBytes = { [self] in errors.append($0) }
        child.error?.onClose = { _ in }
        child.error?.resumeReading()
        if let timeout { startTimer(timeout, progress: progress) }
    }

    /// Runs the program and waits for its outcome.
    nonisolated(nonsending) package static func outcome(
        of options: ChildProcess.Options, timeout: TimeSpan?, progress: (() -> UInt64)? = nil, loop: EventLoop
    ) async -> ProgramOutcome {
        await withCheckedContinuation { (continuation: CheckedContinuation<ProgramOutcome, Never>) in
            do throws(UVError) {
                try ProgramRun(options, timeout: timeout, progress: progress, loop: loop) {
                    continuation.resume(returning: $0)
                }
            } catch { continuation.resume(returning: ProgramOutcome(end: .notStarted(error))) }
        }
    }

    package func kill() { child?.kill(signal: SIGKILL) }

    private func startTimer(_ timeout: TimeSpan, progress: (() -> UInt64)?) {
        let timer = LoopTimer(loop: loop)
        self.timer = timer
        guard let progress else {
            // The run does not wait for the killed program, which may hang in a file system that does not answer.
            return timer.start(after: timeout) { [self] in
                kill()
                end = .killed(timeout)
                finish()
            }
        }
        var last = (amount: progress(), at: loop.now)
        timer.start(every: .milliseconds(250)) { [self] in
            let amount = progress()
            if amount != last.amount { last = (amount, loop.now) }
            guard end == nil, loop.now - last.at >= timeout else { return }
            end = .killed(timeout)
            kill()
        }
    }

    private func finishIfComplete() {
        guard let child, child.hasEnded, child.output?.isClosed ?? true else { return }
        // The last bytes of standard error may still be in the pipe. Its end is not awaited, because a process that the
        // program has left behind may keep it open.
        loop.beforeWaiting { [self] in finish() }
    }

    private func finish() {
        guard let end, let report = then else { return }
        then = nil
        timer?.close()
        for pipe in [child?.input, child?.output, child?.error] { pipe?.close() }
        child = nil
        report(ProgramOutcome(end: end, output: output, errors: errors.bytes))
    }
}

/// Runs a program without a loop, and blocks until it has ended. Kills it after `timeout`, or when it has written more
/// than `outputLimit` bytes to one pipe. Standard input cannot be a pipe.
package func runProgramBlocking(_ options: ChildProcess.Options, timeout: TimeSpan, outputLimit: Int) -> ProgramOutcome
{
    var pipes = [[Int32]](repeating: [-1, -1], count: 3)
    var descriptors: [Int32] = []
    var failure: Int32?
    for (number, stream) in [options.input, options.output, options.error].enumerated() {
        switch stream {
        case .null: descriptors.append(-1)
        case .inherit: descriptors.append(Int32(number))
        case .descriptor(let descriptor): descriptors.append(descriptor)
        case .pipe:
            if coterie_pipe(&pipes[number]) != 0 { failure = -errno }
            descriptors.append(pipes[number][1])
        }
    }
    let process = failure ?? ChildProcess.spawn(options, descriptors)
    for pipe in pipes where pipe[1] >= 0 { close(pipe[1]) }
    defer { for pipe in pipes where pipe[0] >= 0 { close(pipe[0]) } }
    guard process > 0 else { return ProgramOutcome(end: .notStarted(UVError(code: process))) }
    let streams = readToEnd([pipes[1][0], pipes[2][0]], timeout: timeout, limit: outputLimit)
    if streams == nil { kill(process, SIGKILL) }
    // If another part of the process has collected the child, its status is lost, and must not look like success.
    var status = SIGKILL
    while waitpid(process, &status, 0) < 0 && errno == EINTR {}
    guard let streams else { return ProgramOutcome(end: .killed(timeout)) }
    return ProgramOutcome(end: .ended(.init(waitStatus: status)), output: streams[0], errors: streams[1])
}

/// Reads all descriptors that are not negative to their ends. Nil if that takes too long, or one gives too much.
private func readToEnd(_ descriptors: [Int32], timeout: TimeSpan, limit: Int) -> [[UInt8]]? {
    var entries = descriptors.map { pollfd(fd: $0, events: Int16(POLLIN), revents: 0) }
    var streams: [[UInt8]] = descriptors.map { _ in [] }
    let deadline = ContinuousClock.now + .nanoseconds(timeout.nanoseconds)
    while entries.contains(where: { $0.fd >= 0 }) {
        guard ContinuousClock.now < deadline, streams.allSatisfy({ $0.count <= limit }) else { return nil }
        guard poll(&entries, nfds_t(descriptors.count), 1_000) > 0 else { continue }
        for index in entries.indices where entries[index].revents != 0 {
            guard let bytes = readChunk(entries[index].fd, limit: 64 << 10) else { return nil }
            streams[index] += bytes
            if bytes.isEmpty { entries[index].fd = -1 }
        }
    }
    return streams
}
