// The client of a job that is not replicated: the job's data exists only in its root, not in the cluster. Such jobs are
// used on a cluster below feature level 2. The client creates the job, sends its input to the root, and writes the
// result. It keeps all input until the job is over, so that it can feed a new root from the beginning if the root dies.
//
//     create ─▶ dial ID-root/client ─▶ hello ─▶ files, input ─▶ result ─▶ final
//                 ▲                                │
//                 └── connection lost, job runs ───┘   (ended meanwhile: by what the cluster knows)
import PatternKit
import Client
import EventLoop
import Glibc
import Model
import ScatterCore
import ScatterGather
import ScatterJobs
import Scheduling
import Wire

final class GatherClientRun {
    private static let writeLimit = 4 << 20

    private enum Stage { case working, cancelling, finished }

    private let loop: EventLoop
    private let options: GatherClientOptions
    private let transport: any GatherTransport
    private let report: Report
    private var input: ReplayableInput?
    private var channel: GatherChannel?
    private let timer: LoopTimer
    private let heart: LoopTimer
    private let cancelTimer: LoopTimer
    private var backOff = BackOff(first: .milliseconds(100), longest: .seconds(2))
    private var generator: SeededGenerator
    private let started: MonotonicTime
    /// When the cluster or the root last answered.
    private var reachable: MonotonicTime
    private var saidWaiting = false
    /// The last reported reasons why pods of the job wait.
    private var saidBlockers: [WaitReason] = []
    private var beats = 0

    // The instance number of the root to which the client sends input. Each new root has a different number.
    private var instance: UInt64?
    /// How much input the root has received from this client, and whether it knows where the input ends.
    private var fed: UInt64 = 0
    private var isFeeding = false
    private var isReading = false
    private var saidInputEnd = false
    /// The files that the root still needs. Nil once the root has all of them.
    private var pendingFiles: [String]?
    private var openFile: Int32?

    // The pieces of the result that wait to be written. The queue is kept when the root changes.
    private var queue = FIFO<[UInt8]>()
    private var queuedBytes = 0
    private var isWriting = false
    private var result = GatherClientResult()
    private var written: UInt64 = 0
    private var final: GatherEnd?

    private var stage = Stage.working
    /// The connection to the root, kept open after the job's end for the root's last messages.
    private var lingering: GatherChannel?
    /// The progress that the root last reported.
    private(set) var progress = GatherProgress()

    /// True when the number of shards is final.
    var knowsTotal: Bool { saidInputEnd }

    /// Receives the progress, at most a few times a second, on the event loop.
    var onProgress: ((GatherProgress) -> Void)?
    /// Receives what each node does, after ``onProgress``. Set it before ``start()``.
    var onNodes: (([GatherNodeShare]) -> Void)?
    /// Called with false before a piece of the result is written, and with true afterwards if the output is at the
    /// beginning of a line, so that the same terminal can show something else.
    var onOutput: ((Bool) -> Void)?
    /// Called once, with the exit code, the progress and the state of the job. The state is `running` if the job
    /// continues without this client.
    var onFinished: ((Int32, GatherProgress, GatherState) -> Void)?

    /// `report` receives messages for people, one line each.
    init(
        loop: EventLoop, options: GatherClientOptions, transport: any GatherTransport,
        report: @escaping Report = reportToStandardError
    ) {
        self.loop = loop
        self.options = options
        self.transport = transport
        self.report = report
        timer = LoopTimer(loop: loop)
        heart = LoopTimer(loop: loop)
        cancelTimer = LoopTimer(loop: loop)
        started = loop.now
        reachable = started
        var system = SystemRandomNumberGenerator()
        generator = SeededGenerator(seed: system.next())
    }

    convenience init(
        loop: EventLoop, options: GatherClientOptions, client: ClusterClient,
        report: @escaping Report = reportToStandardError
    ) {
        self.init(
            loop: loop, options: options, transport: ClusterGatherTransport(loop: loop, client: client), report: report)
    }

    /// Creates the job, unless it exists, and runs until ``onFinished``. Throws if the input or a file cannot be read.
    func start() throws(CoterieError) {
        signal(SIGPIPE, SIG_IGN)
        switch options.input {
        case .none: break
        case .descriptor(let descriptor, let begun):
            input = try ReplayableInput(
                loop: loop, descriptor: descriptor, owns: false, begun: begun, scratch: options.scratch)
        case .path(let path):
            let descriptor = open(path, O_RDONLY | O_CLOEXEC)
            guard descriptor >= 0 else {
                throw CoterieError(.badInput, "cannot read \(path): \(String(cString: strerror(errno)))")
            }
            input = try ReplayableInput(loop: loop, descriptor: descriptor, owns: true, scratch: options.scratch)
        }
        var names: Set<String> = []
        for path in options.files {
            guard access(path, R_OK) == 0 else {
                throw CoterieError(.badInput, "cannot read the file \(path): \(String(cString: strerror(errno)))")
            }
            guard names.insert(GatherClientRun.name(of: path)).inserted else {
                throw CoterieError(.badInput, "two files of the name \(GatherClientRun.name(of: path))")
            }
        }
        heart.start(every: .seconds(1)) { [weak self] in self?.beat() }
        create()
    }

    private static func name(of path: String) -> String { path.split(separator: "/").last.map(String.init) ?? path }

    private func create() {
        guard let creation = options.creation else { return dial() }
        var pods = creation.pods
        // The command is escaped (`$$` for `$`) for a container runtime, which expands `$(NAME)`. A pool (a root and
        // leaves that stay up on Kubernetes) runs the command without a runtime, so remove the escapes here.
        for index in pods.indices where options.bringsAgain {
            pods[index].containers[0].command = pods[index].containers[0].command.map { expandReferences($0, [:]) }
        }
        // With `--attached` the root waits for this client and stops working if the client is gone.
        if !creation.isComplete, let root = pods.indices.first, let first = pods[root].containers.indices.first {
            pods[root].containers[first].command.append("--attached")
            if onNodes != nil {
                pods[root].containers[first].environment.append(
                    EnvironmentVariable(name: GatherRootOptions.nodesVariable, value: .literal("1")))
            }
        }
        transport.command(.createGather(creation.definition, pods: pods)) { [weak self] result in
            guard let self, stage != .finished else { return }
            switch result {
            case .success: if creation.isComplete && options.detach { finish(0, .running) } else { dial() }
            case .failure(let error):
                report(error.description)
                finish(options.propagate ? ExitCode.ownFailure.rawValue : error.exitCode.rawValue, .failed)
            }
        }
    }

    // MARK: - The connection

    private func dial() {
        guard stage != .finished, channel == nil else { return }
        transport.dial("gather-\(options.id)-root/client", timeout: .seconds(5)) { [weak self] result in
            guard let self else { return }
            switch result {
            case .success(let stream): if stage == .finished { stream.close() } else { connected(stream) }
            case .failure: askHowItStands()
            }
        }
    }

    private func connected(_ stream: any GatherStream) {
        let channel = GatherChannel(
            stream, loop: loop, onMessage: { [weak self] message in self?.received(message) },
            onClosed: { [weak self] _ in
                self?.channel = nil
                self?.isFeeding = false
                self?.askHowItStands()
            })
        channel.onDrain = { [weak self] in self?.feed() }
        self.channel = channel
        channel.send(.clientHello(fetches: options.fetch, detaches: options.detach, resultOffset: result.received))
    }

    /// Asks the cluster for the state of the job after a lost connection, because the job may be over or deleted.
    private func askHowItStands() {
        guard stage != .finished else { return }
        transport.gather(options.id) { [weak self] result in
            guard let self, stage != .finished, channel == nil else { return }
            switch result {
            case .success(let document):
                reachable = loop.now
                let state = document["state"]?.stringValue.flatMap { GatherState(rawValue: $0) } ?? .running
                if state.isTerminal { return endedElsewhere(state, GatherProgress(document: document)) }
                explainWaiting(document)
                if !saidWaiting && instance == nil && loop.now - started > .seconds(10) {
                    saidWaiting = true
                    report(
                        "scatter: waiting for the pod gather-\(options.id)-root to start (coterie describe tells why)"
                    )
                }
                again()
            case .failure(let error) where error.code == .notFound && options.bringsAgain && options.creation != nil:
                reachable = loop.now
                timer.start(after: backOff.next(using: &generator)) { [weak self] in self?.create() }
            case .failure(let error) where error.code == .notFound:
                report("scatter: \(error.message)")
                finish(ExitCode.notFound.rawValue, .failed)
            case .failure(let error):
                if loop.now - reachable > options.timeout {
                    report("scatter: the outcome of gather \(options.id) is unknown: \(error.description)")
                    return finish(ExitCode.deadline.rawValue, .running)
                }
                again()
            }
        }
    }

    private func again() { timer.start(after: backOff.next(using: &generator)) { [weak self] in self?.dial() } }

    /// Handles a job whose end is known to the cluster, although the root could not report it.
    private func endedElsewhere(_ state: GatherState, _ progress: GatherProgress) {
        self.progress = progress
        let end = GatherEnd(state: state, progress: progress, resultBytes: progress.bytesOut)
        if (state == .succeeded || state == .partial) && !result.isWhole {
            report(
                "scatter: gather \(options.id) has \(state.rawValue), but its result was not received whole: the root is gone"
            )
            return finish(ExitCode.deadline.rawValue, state)
        }
        final = end
        endIfWritten()
    }

    /// Reports why the job's pods wait. The most common reason for a job that does not start is that no node can take
    /// its pods.
    private func explainWaiting(_ document: JSONValue) {
        let blockers = [WaitReason](inGather: document)
        guard !blockers.isEmpty, blockers != saidBlockers, loop.now - started > .milliseconds(900) else { return }
        saidBlockers = blockers
        report("scatter: \(GatherReport.waiting(blockers, id: options.id))")
    }

    private func beat() {
        beats += 1
        // Ask often at first, while a person is likely to watch, and then rarely: a slow input may take hours.
        if !progress.hasBegun, stage == .working, beats < 5 || beats % 10 == 0, channel != nil {
            transport.gather(options.id) { [weak self] result in
                guard let self, stage != .finished, !progress.hasBegun, case .success(let document) = result else {
                    return
                }
                explainWaiting(document)
            }
        }
        guard let channel else { return }
        if channel.silence > .seconds(15) { return channel.fail("it has said nothing for 15 s") }
        channel.send(.consumed(min(result.received, written)))
    }

    private func received(_ message: GatherMessage) {
        reachable = loop.now
        switch message {
        case .clientWelcome(let instance, let inputTaken, let filesTaken, let inputEnded):
            welcome(instance, inputTaken, filesTaken: filesTaken, inputEnded: inputEnded)
        case .inputTaken: if options.detach { detached() }
        case .result(let bytes): take(bytes)
        case .resultEnd(let total):
            result.total = total
            channel?.send(.consumed(min(result.received, written)))
        case .progress(let progress):
            self.progress = progress
            onProgress?(progress)
        case .nodes(let shares): onNodes?(shares)
        case .final(let end):
            final = end
            channel?.send(.done)
            endIfWritten()
        case .alive: break
        default:
            channel?.fail("it said what only others say")
        }
    }

    private func welcome(_ instance: UInt64, _ inputTaken: UInt64, filesTaken: Bool, inputEnded: Bool) {
        backOff.reset()
        if let known = self.instance, known != instance {
            // A new root knows nothing of the old one's work.
            guard result.taken == 0 || !options.unordered else {
                report(
                    "scatter: the root is gone and a part of the unordered result was passed on: the outcome is unknown"
                )
                transport.command(.cancelGather(id: options.id)) { _ in }
                return finish(ExitCode.deadline.rawValue, .failed)
            }
            report("scatter: the root is gone; its successor is fed from the beginning")
            self.instance = instance
            if result.beginAgain() {
                // This connection's hello asked for the result from the old root's offset, so reconnect and ask from
                // the start.
                channel?.fail("the result is wanted from its beginning")
                return
            }
        }
        self.instance = instance
        fed = inputTaken
        saidInputEnd = inputEnded
        guard !options.fetch else { return }
        closeFile()
        pendingFiles = filesTaken ? nil : options.files
        isFeeding = true
        feed()
    }

    // MARK: - Files and input

    /// Sends as much of the files as the connection takes. True when all files are sent.
    private func sendFiles() -> Bool {
        while let path = pendingFiles?.first {
            guard let channel, !channel.isCongested else { return false }
            if openFile == nil {
                let descriptor = open(path, O_RDONLY | O_CLOEXEC)
                guard descriptor >= 0 else {
                    inputFailed("cannot read the file \(path): \(String(cString: strerror(errno)))")
                    return false
                }
                openFile = descriptor
            }
            guard let openFile, case .success(let bytes) = readSome(openFile, at: nil, limit: GatherLimits.chunkBytes)
            else {
                inputFailed("cannot read the file \(path)")
                return false
            }
            let executable = access(path, X_OK) == 0
            channel.send(
                .file(path: GatherClientRun.name(of: path), executable: executable, bytes: bytes, isLast: bytes.isEmpty)
            )
            if bytes.isEmpty {
                closeFile()
                pendingFiles?.removeFirst()
            }
        }
        return true
    }

    private func closeFile() {
        if let openFile { close(openFile) }
        openFile = nil
    }

    private func feed() {
        guard isFeeding, !isReading, let channel, !channel.isCongested else { return }
        if pendingFiles != nil {
            guard sendFiles() else { return }
            pendingFiles = nil
            channel.send(.filesEnd)
        }
        guard !saidInputEnd, !channel.isCongested else { return }
        guard let input else {
            // There is no input to send. A root that expects input gets an empty one.
            saidInputEnd = true
            channel.send(.inputEnd)
            return
        }
        isReading = true
        let offset = fed
        input.read(at: offset, limit: GatherLimits.chunkBytes) { [weak self] result in
            guard let self else { return }
            isReading = false
            guard stage != .finished else { return }
            // A new root may have connected during the read and need input from another position.
            guard fed == offset, isFeeding, let channel = self.channel else { return feed() }
            switch result {
            case .success(let bytes) where bytes.isEmpty:
                saidInputEnd = true
                channel.send(.inputEnd)
            case .success(let bytes):
                fed += UInt64(bytes.count)
                channel.send(.input(bytes))
                feed()
            case .failure(let error): inputFailed(error.message)
            }
        }
    }

    private func inputFailed(_ why: String) {
        report("scatter: \(why)")
        cancelJob(ExitCode.badInput.rawValue)
    }

    private func detached() {
        channel?.close()
        channel = nil
        finish(0, .running)
    }

    // MARK: - The result

    private func take(_ bytes: [UInt8]) {
        guard let fresh = result.take(bytes) else {
            report(
                "scatter: the result of the new root differs from what was passed on already: the leaf is not deterministic"
            )
            transport.command(.cancelGather(id: options.id)) { _ in }
            return finish(ExitCode.deadline.rawValue, .failed)
        }
        guard !fresh.isEmpty else { return }
        queue.append(Array(fresh))
        queuedBytes += fresh.count
        if queuedBytes > GatherClientRun.writeLimit { channel?.pause() }
        write()
    }

    /// Writes one piece at a time on a worker thread, because the reader of the output may be slow.
    private func write() {
        guard !isWriting, let bytes = queue.popFirst() else { return }
        isWriting = true
        let descriptor = options.output
        onOutput?(false)
        loop.blocking {
            writeAll(descriptor, bytes) ?? 0
        } then: { [weak self] code in
            guard let self, stage != .finished else { return }
            isWriting = false
            if bytes.last == 10 { onOutput?(true) }
            guard code == 0 else {
                report("scatter: cannot write the result: \(String(cString: strerror(code)))")
                return cancelJob(ExitCode.failed.rawValue)
            }
            written += UInt64(bytes.count)
            queuedBytes -= bytes.count
            if queuedBytes < GatherClientRun.writeLimit / 4 { channel?.resume() }
            if queue.isEmpty { channel?.send(.consumed(min(result.received, written))) }
            write()
            endIfWritten()
        }
    }

    // MARK: - The end

    private func endIfWritten() {
        guard let final, queue.isEmpty, !isWriting else { return }
        progress = final.progress
        onProgress?(final.progress)
        guard stage == .working else { return }
        for line in GatherReport.end(final, id: options.id) { report("scatter: \(line)") }
        finish(final.exitCode(propagate: options.propagate), final.state)
    }

    /// Handles Ctrl-C: cancels the job and exits with code 130.
    func cancel() { cancelJob(ExitCode.interrupted.rawValue) }

    private func cancelJob(_ code: Int32) {
        guard stage == .working else { return }
        stage = .cancelling
        isFeeding = false
        if options.fetch { return finish(code, .running) }
        cancelTimer.start(after: .seconds(5)) { [weak self] in
            self?.report("scatter: the cluster did not confirm that the job is cancelled")
            self?.finish(code, .running)
        }
        // Send the client's progress with the cancellation, because the root's last report to the cluster may be older.
        progress = options.creation?.definition.counted(progress) ?? progress
        var end = progress
        end.cancelRest()
        let command: SchedulingCommand =
            progress.total > 0
            ? .finishGather(id: options.id, state: .cancelled, progress: end) : .cancelGather(id: options.id)
        transport.command(command) { [weak self] result in
            guard let self, stage != .finished else { return }
            switch result {
            case .success: report("scatter: \(GatherReport.cancelled(progress, id: options.id))")
            case .failure(let error): report("scatter: the job could not be cancelled: \(error.message)")
            }
            progress.cancelRest()
            finish(code, .cancelled)
        }
    }

    private func finish(_ code: Int32, _ state: GatherState) {
        guard stage != .finished else { return }
        stage = .finished
        for timer in [timer, heart, cancelTimer] { timer.close() }
        closeFile()
        // If the job has ended, the root may still send a last message. The root then closes the connection.
        if final == nil { channel?.close() } else { lingering = channel }
        channel = nil
        let then = onFinished
        onFinished = nil
        onProgress = nil
        onOutput = nil
        loop.beforeWaiting { [self] in then?(code, progress, state) }
    }
}
