// Drives one long-lived child that answers many requests, in order, on its standard input and output.
import EventLoop
import Glibc
import Model

/// Requests are pipelined: all that are sent in one turn of the loop share one write, and nothing waits for an answer.
///
///     let child = try StreamProcess(loop: loop, options: .init(program: "cat"), framing: .lines)
///     child.onAnswer = { id, bytes in … }
///     child.onExit = { exit in … }                  // retry exit.unanswered
///     try child.send(1, Array("a\nb\n".utf8))
///
/// Each request ends up in exactly one of ``onAnswer`` and ``Exit/unanswered``. No callback runs during a call of this class,
/// and none follows ``onExit``. The loop keeps the object alive until then.
package final class StreamProcess {
    package enum Framing: Hashable, Sendable {
        /// A request of N lines is answered by N lines. A missing final newline is added. An empty request has no lines.
        case lines
        /// Requests and answers are a 4-byte big-endian length and that many bytes.
        case frames
        /// Like ``lines``, but each line has an id: see ``TaggedLines``.
        case tagged
    }

    package struct Exit: Sendable {
        package var status: ChildProcess.ExitStatus
        /// Oldest first. The child was probably working on the first one.
        package var unanswered: [UInt64]
        /// Set if the child broke the protocol. It was killed for that, and its earlier answers may be misaligned.
        package var fault: CoterieError?
        /// See ``CheckedLine/End/isOwn``.
        package var isOwn: Bool = true
        /// Whether the child has read all requests to their end.
        package var hasReadAll: Bool
    }

    /// Receives a request's id and its answer. An answer in lines includes its newlines; a frame comes without its
    /// length prefix.
    package var onAnswer: ((UInt64, [UInt8]) -> Void)?
    /// If set, an answer in frames may begin with pieces, whose lengths have the highest bit set. This receives those, and
    /// ``onAnswer`` only the last frame.
    package var onPiece: (([UInt8]) -> Void)? { didSet { answers.takesPieces = onPiece != nil } }
    /// Called when output was read, before its answers are delivered. If the callback kills the child, they are not
    /// delivered.
    package var onOutput: (() -> Void)?
    /// Receives the child's standard error, if the options make that a pipe. With tagged framing, it also receives the
    /// output lines that answer no request.
    package var onStandardError: (([UInt8]) -> Void)?
    /// Reports a stall: the child waits for more input although it has not answered all requests. Called once per
    /// stall. The child keeps running; ``closeInput()`` makes most programs flush their output.
    package var onStall: ((CoterieError) -> Void)?
    /// ``isCongested`` has become false.
    package var onDrain: (() -> Void)?
    package var onExit: ((Exit) -> Void)?
    /// Called if ``isStuck`` becomes true, and ``onExit`` then waits for the processes. Without it, ``onExit`` does not.
    package var onStuck: (() -> Void)?

    private let loop: EventLoop
    private let run: CheckedLine.Run
    private let child: ChildProcess
    let framing: Framing
    private let sizeLimit: Int
    private let watchdog: LoopTimer
    private var answers: StreamAnswers
    /// With tagged framing, this matches answers to requests instead of ``answers``.
    private var tagged: TaggedLines?
    /// Requests of this turn, not yet written.
    private var outgoing: [UInt8] = []
    private var writtenBytes: UInt64 = 0
    private var outputBytes: UInt64 = 0
    /// How many of the written bytes the child is known to have read.
    private var consumedBytes: UInt64 = 0
    private lazy var inputWait: InputWait? = child.input?.descriptor.flatMap { InputWait(pipe: $0, leader: child.pid) }
    private var isFlushScheduled = false
    private var wasCongested = false
    private var isInputClosed = false
    /// Whether the child was killed or is being stopped, so that its answers no longer count.
    private var isKilled = false
    private lazy var stopping: TreeStop = TreeStop(tree, loop: loop) { [unowned self] in stuck() }
    /// How the child itself has ended, while its other processes are awaited.
    private var ownStatus: ChildProcess.ExitStatus?
    private var isOver: Bool = false
    private var fault: CoterieError?
    /// Answers that were parsed but not delivered, because a callback killed the child.
    private var undelivered: [UInt64] = []
    private var hadOutput = false
    private var stalledChecks = 0

    private static let highWater = 1 << 20
    /// A stall is reported after this many consecutive checks have found the child stalled.
    private static let checksPerStall = 4

    /// - Parameters:
    ///   - options: standard input and output become pipes, and the child leads a process group, which ends with it.
    ///   - line: runs in place of the options' program. Its notice goes to ``onStandardError``.
    ///   - sizeLimit: the maximum size in bytes of an answer. With ``Framing/frames``, it also limits a request.
    ///   - timeout: how long a stall lasts before it is reported.
    package init(
        loop: EventLoop, options: ChildProcess.Options, line: CheckedLine? = nil, framing: Framing,
        sizeLimit: Int = 64 << 20, timeout: TimeSpan = .seconds(3)
    ) throws(CoterieError) {
        var options = options
        options.input = .pipe
        options.output = .pipe
        options.newProcessGroup = !options.newSession
        var report: ((ChildProcess.ExitStatus) -> Void)?
        run = try CheckedLine.start(line, loop: loop, options: options) { report?($0) }
        child = run.child
        self.loop = loop
        self.framing = framing
        self.sizeLimit = min(sizeLimit, Int(UInt32.max))
        answers = StreamAnswers(framing: framing, sizeLimit: sizeLimit)
        if framing == .tagged { tagged = TaggedLines(seed: .random(in: 1 << 31 ... .max), sizeLimit: sizeLimit) }
        watchdog = LoopTimer(loop: loop)
        report = { [self] in exited($0) }
        child.input?.onDrain = { [self] in reportDrain() }
        child.output?.onBytes = { [self] in received($0) }
        child.error?.onBytes = { [self] in onStandardError?(Array($0)) }
        child.output?.resumeReading()
        child.error?.resumeReading()
        let interval = TimeSpan(nanoseconds: timeout.nanoseconds / Int64(StreamProcess.checksPerStall))
        watchdog.start(every: interval) { [self] in checkForStall() }
    }

    package var processID: Int32 { child.pid }
    /// Whether the child has exited or was killed, so that only ``onExit`` is still to come.
    package var isEnding: Bool { isKilled || child.hasEnded }
    /// See ``TreeStop/isStuck``.
    package var isStuck: Bool { stopping.isStuck }

    // MARK: - Requests

    /// Whether the sender should wait for ``onDrain``. Requests are accepted nevertheless.
    package var isCongested: Bool { outgoing.count + (child.input?.queuedBytes ?? 0) > StreamProcess.highWater }

    /// Throws if the request is too large for a frame, or after ``closeInput()``, ``kill()`` or ``onExit``.
    package func send(_ id: UInt64, _ bytes: [UInt8]) throws(CoterieError) {
        guard !isInputClosed else {
            throw CoterieError(.unavailable, "the command takes no more requests")
        }
        let start: UInt64 = writtenBytes + UInt64(outgoing.count)
        switch framing {
        case .lines:
            var lines: Int = bytes.withUnsafeBytes { StreamAnswers.skipLines(.max, in: $0, from: 0).lines }
            outgoing += bytes
            if let last = bytes.last, last != 10 {
                outgoing.append(10)
                lines += 1
            }
            answers.expect(id, lines: lines, at: start)
        case .tagged: outgoing += tagged?.expect(id, bytes) ?? []
        case .frames:
            guard bytes.count <= sizeLimit else {
                throw CoterieError(
                    .tooLarge, "a request of \(bytes.count) bytes exceeds the frame limit of \(sizeLimit) bytes")
            }
            withUnsafeBytes(of: UInt32(bytes.count).bigEndian) { outgoing += $0 }
            outgoing += bytes
            answers.expect(id, lines: 1, at: start)
        }
        if isCongested { wasCongested = true }
        scheduleFlush()
    }

    /// Ends the child's input after the requests that were sent. Their answers still arrive.
    package func closeInput() {
        isInputClosed = true
        scheduleFlush()
    }

    /// Kills the child and its process group. No more answers arrive; ``onExit`` follows.
    package func kill() {
        isInputClosed = true
        isKilled = true
        child.kill(signal: SIGKILL, group: true)
        if stopping.isInGrace { _ = tree.kill() }
        stopping.noteKill()
    }

    /// Stops the child and its processes, as ``TreeStop`` describes. No more answers arrive; ``onExit`` follows when all
    /// have ended.
    package func stop(wait: TimeSpan) {
        guard !isKilled, !child.hasEnded else { return }
        isInputClosed = true
        isKilled = true
        stopping.terminate(wait: wait)
        // A program that only notes the signal would otherwise wait for its next request until it is killed.
        child.input?.close()
    }

    /// The child's whole session, including processes that `timeout` or job control moved to other process groups.
    private var tree: ProcessTree { ProcessTree(leader: child.pid, mark: "none") }

    private func scheduleFlush() {
        guard !isFlushScheduled else { return }
        isFlushScheduled = true
        loop.beforeWaiting { [self] in flush() }
    }

    private func flush() {
        isFlushScheduled = false
        guard !child.hasEnded, !isKilled else { return }
        // If the child has closed its input, the write is dropped, and its exit reports the requests.
        child.input?.write(outgoing)
        writtenBytes += UInt64(outgoing.count)
        outgoing.removeAll(keepingCapacity: outgoing.capacity <= 2 * StreamProcess.highWater)
        if isInputClosed { child.input?.shutdown() }
        // Parse an empty buffer to complete empty requests, which are answered without any output from the child.
        received(UnsafeRawBufferPointer(start: nil, count: 0))
        reportDrain()
    }

    private func reportDrain() {
        guard wasCongested, !isCongested, !isInputClosed, child.input?.isClosed == false else { return }
        wasCongested = false
        onDrain?()
    }

    /// Whether the child has begun to read its requests.
    package var hasReadInput: Bool { writtenBytes > UInt64((child.input?.queuedBytes ?? 0) + unreadBytes) }

    /// Bytes that wait in the pipe to the child. 0 if the pipe is closed.
    private var unreadBytes: Int {
        var count: Int32 = 0
        guard let descriptor = child.input?.descriptor, ioctl(descriptor, UInt(FIONREAD), &count) == 0 else { return 0 }
        return Int(count)
    }

    // MARK: - Answers

    private func received(_ bytes: UnsafeRawBufferPointer) {
        if !bytes.isEmpty, !isKilled { onOutput?() }
        guard !isKilled else { return }
        if !bytes.isEmpty { hadOutput = true }
        outputBytes += UInt64(bytes.count)
        do throws(CoterieError) { deliver(try parse(bytes)) } catch { fail(error) }
    }

    private func parse(_ bytes: UnsafeRawBufferPointer) throws(CoterieError) -> [StreamAnswers.Answer] {
        var others: [UInt8] = []
        defer { if !others.isEmpty { onStandardError?(others) } }
        if let complete = try tagged?.take(bytes, others: &others) { return complete }
        let unread: UInt64 = bytes.isEmpty ? 0 : min(writtenBytes, UInt64(unreadBytes))
        if !bytes.isEmpty, unread == 0, child.input?.queuedBytes == 0 { consumedBytes = writtenBytes }
        return try answers.take(bytes, inputConsumed: writtenBytes - unread)
    }

    /// Returns whether the child is waiting for input. Call it after the last answer. If the child has written further
    /// output by then, that is a protocol error: the child is killed, and ``onExit`` follows.
    func inputState(isEarly: Bool) -> InputState {
        guard !isEnding, hasReadAll, let state = inputWait?.state(outputBytes: outputBytes, isEarly: isEarly) else {
            return .working
        }
        // A waiting child has already written all its output, so read the rest now to detect surplus output.
        if state != .working { child.output?.readRemaining { received($0) } }
        return state
    }

    /// Whether the last ``inputState(isEarly:)`` has found the child doing what it never did without a request.
    var isUnusuallyBusy: Bool { inputWait?.isUnusual ?? false }

    /// Takes the child's state at the last ``inputState(isEarly:)`` as that in which it has no request. Later calls are
    /// then much faster, and ignore its background work.
    func rememberIdleState() { inputWait?.rememberIdleState(outputBytes: outputBytes) }

    /// Before the first request: returns whether the child waits for input, and if so, remembers how.
    func noteIdleState() -> Bool {
        guard let state = inputWait?.state(outputBytes: outputBytes, isEarly: false), state != .working else {
            return false
        }
        rememberIdleState()
        return true
    }

    private func deliver(_ complete: [StreamAnswers.Answer]) {
        for answer in complete {
            switch (isKilled, answer.isPiece) {
            case (false, false): onAnswer?(answer.id, answer.bytes)
            case (false, true): onPiece?(answer.bytes)
            case (true, false): undelivered.append(answer.id)
            case (true, true): break
            }
        }
    }

    private func fail(_ error: CoterieError) {
        fault = error
        kill()
    }

    private func exited(_ status: ChildProcess.ExitStatus) {
        guard !isOver else { return }
        ownStatus = status
        if !stopping.isInGrace {
            if tree.kill(), !isStuck { return ended(status) }
            stopping.noteKill()
        }
        stopping.awaitRest { [self] in ended(status) }
    }

    private func stuck() {
        onStandardError?(Array("coterie: \(TreeStop.stuckNotice)\n".utf8))
        if let onStuck { onStuck() } else { ended(ownStatus ?? .signaled(SIGKILL)) }
    }

    private func ended(_ status: ChildProcess.ExitStatus) {
        isOver = true
        stopping.close()
        let end: CheckedLine.End = isKilled ? CheckedLine.End(status: status) : run.end(after: status)
        let (status, hasReadAll): (ChildProcess.ExitStatus, Bool) = (end.status, self.hasReadAll)
        watchdog.close()
        child.output?.readRemaining { received($0) }
        if status == .exited(0), !isKilled, tagged?.lacksOnlyNewline ?? answers.lacksOnlyNewline {
            let newline: [UInt8] = [10]
            newline.withUnsafeBytes { received($0) }
        }
        child.error?.readRemaining { onStandardError?(Array($0)) }
        if end.notice != nil, !end.isOwn { onStandardError?(end.noticeLine) }
        for stream in [child.input, child.output, child.error] { stream?.close() }
        isInputClosed = true
        let report: ((Exit) -> Void)? = onExit
        onAnswer = nil
        onPiece = nil
        onStandardError = nil
        onStall = nil
        onDrain = nil
        onExit = nil
        onOutput = nil
        onStuck = nil
        let unanswered: [UInt64] = undelivered + (tagged?.abandon() ?? answers.abandon())
        report?(Exit(status: status, unanswered: unanswered, fault: fault, isOwn: end.isOwn, hasReadAll: hasReadAll))
    }

    // MARK: - Stalls

    private func checkForStall() {
        defer { hadOutput = false }
        let hasNoOutput: Bool = child.output?.isClosed ?? true
        guard tagged?.pendingCount ?? answers.pendingCount > 0, !hadOutput, !isKilled,
            hasNoOutput || hasReadAll && inputWait?.isBlocked == true
        else {
            stalledChecks = 0
            return
        }
        stalledChecks += 1
        guard stalledChecks == StreamProcess.checksPerStall else { return }
        guard !hasNoOutput else {
            return fail(
                CoterieError(
                    .failed, "the command closed its standard output before it answered",
                    hint: "write answers to standard output"))
        }
        let unit: String = framing == .frames ? "frame" : "line"
        let start: String = framing == .tagged ? ", and begin it with that line's id" : ""
        onStall?(
            CoterieError(
                .failed, "the command has read all its input and waits for more, but has not answered",
                hint: "it probably buffers its output: flush after each answer, or run it with python3 -u or "
                    + "stdbuf -oL; it must write one \(unit) for each \(unit) that it reads\(start)"))
    }

    private var hasReadAll: Bool {
        guard let input = child.input, input.descriptor != nil, outgoing.isEmpty, input.queuedBytes == 0 else {
            return false
        }
        return consumedBytes == writtenBytes || unreadBytes == 0
    }
}
