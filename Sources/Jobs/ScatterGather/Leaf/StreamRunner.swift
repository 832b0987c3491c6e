// Runs the leaf command once, and passes it one shard after another without waiting for each answer. The number of
// shards in flight follows their speed, so that quick shards are sent in batches, and slow shards do not queue here
// while other leaves could run them.
import EventLoop
import Model
import PatternKit
import ScatterCore
import ScatterJobs

final class StreamRunner: ShardRunner {
    static let largestWindow = 1_024
    /// The leaf holds about as many shards as it can finish in this time. Only about 1/32 of those shards are with the
    /// program at once, so that the rest can still be given to other leaves: see ``LeafBacklog``.
    static let horizon = TimeSpan.milliseconds(400)
    static let requestLimit: Int = Limit.streamShardBytes.maximum
    /// With this exit code, a program that answers in frames fails the oldest shard that it has not answered.
    private static let refusalCode: Int32 = 65

    var onEnd: ((ShardTask, ShardTask.Result) -> Void)?
    var onConfirm: ((ShardTask) -> Void)? {
        get { held.onConfirm }
        set { held.onConfirm = newValue }
    }
    var onGiveUp: ((String, String) -> Void)?
    var onStuck: (() -> Void)?
    var isStuck: Bool { workspace.isAbandoned || process?.isStuck == true }
    private(set) var window = 1
    private lazy var windowLimit = min(
        spec.environment["COTERIE_STREAM_WINDOW"].flatMap { Int($0) } ?? .max, StreamRunner.largestWindow)
    var hasRoom: Bool {
        suspects.isEmpty && !isProbing && !hasTimedOut && sent.count < window && process?.isCongested != true
            && held.allowsRequest
    }
    var isIdle: Bool { sent.isEmpty && suspects.isEmpty }
    var running: RunningCommand? {
        sent.first.map { RunningCommand(task: $0, began: lastAnswer, output: nil, errors: standardError) }
    }

    private let loop: EventLoop
    private let spec: ScatterGatherSpec
    private let rules: JobChecks
    private let stopWait: TimeSpan
    private let options: GatherLeafOptions
    private let workspace: Workspace
    private let hostFiles: HostFileWatch?
    private var process: StreamProcess?
    /// The tasks that the program has received and not answered, oldest first.
    private var sent = FIFO<ShardTask>()
    /// The tasks that a crashed process left unanswered. They run again one at a time, so that the crash is blamed on
    /// the right task.
    private var suspects = FIFO<ShardTask>()
    private var isProbing = false
    /// The pieces of the next answer so far, or why they could not be kept.
    private var pieces: ResultBuffer?
    private var lostPieces: AttemptOutcome?
    private var standardError = OutputTail(limit: AttemptFacts.errorLimit)
    private var lastAnswer: MonotonicTime
    /// A moving average of the time for one shard, in nanoseconds.
    private var pace = Double(StreamRunner.horizon.nanoseconds)
    private var hasTimedOut = false
    /// Whether the process has ended, while that event waits for its turn.
    private var hasExited: Bool = false
    private var kills: KillWatch?
    /// How many of the next answers were under way during a kill for memory that the program shows no sign of.
    private var doubtedAnswers: Int = 0
    private var sharedMemory: SharedMemoryWatch?
    private var disk: FreeSpaceWatch?
    /// When the working directory may be searched for written files again.
    private var nextSearch: ContinuousClock.Instant = .now
    private let timer: LoopTimer
    private let held: HeldAnswers

    /// - Parameters:
    ///   - hasMore: whether the leaf has shards that it has not passed to this runner yet.
    ///   - onRoom: called when ``hasRoom`` may have become true, although no task has ended.
    init(
        loop: EventLoop, job: ScatterJob, options: GatherLeafOptions, workspace: Workspace,
        hostFiles: HostFileWatch? = nil, hasMore: @escaping () -> Bool, onRoom: @escaping () -> Void
    ) {
        (self.loop, self.spec, self.options, self.workspace, lastAnswer) = (
            loop, job.spec, options, workspace, loop.now
        )
        (rules, stopWait, self.hostFiles) = (job.rules, job.stopWait, hostFiles)
        timer = LoopTimer(loop: loop)
        held = HeldAnswers(loop: loop, job: job, hasMore: hasMore)
        held.onRoom = { [weak self] in
            self?.probe()
            onRoom()
        }
    }

    func run(_ task: ShardTask) {
        do throws(CoterieError) {
            guard task.input.count <= StreamRunner.requestLimit else {
                throw CoterieError(
                    .tooLarge, "a shard of a stream leaf has at most \(StreamRunner.requestLimit >> 20) MiB")
            }
            var request = try task.input.read(at: 0, limit: StreamRunner.requestLimit)
            if case .index = spec.sharder { request = Array("\(task.order.shard)".utf8) }
            if spec.sharder == .arguments, !spec.streamFrames { request.append(10) }
            if process == nil { process = try start() }
            try process?.send(task.attempt.number, request)
            sent.append(task)
            if sent.count == 1 { awaitAnswer() }
            held.sent()
        } catch {
            let outcome: AttemptOutcome =
                error.code == .tooLarge ? .impossible(error.message) : .notStarted(error.message)
            loop.beforeWaiting { [weak self] in self?.end(task, ShardTask.Result(outcome)) }
        }
    }

    /// A request cannot be withdrawn from the process, so the answer for a cancelled task is just ignored. The process
    /// is stopped only if a user has cancelled the shard that it is working on.
    func cancel(_ task: ShardTask, grace: TimeSpan) { if task.isInterrupted, task === sent.first { awaitAnswer() } }

    func stop(then: @escaping () -> Void) {
        endCallbacks()
        guard let process, !process.isStuck, !hasExited else { return then() }
        process.onStuck = nil
        process.onExit = { _ in then() }
        process.stop(wait: stopWait)
    }

    func kill() {
        endCallbacks()
        disk?.finish()
        process?.onExit = nil
        process?.kill()
    }

    private func endCallbacks() {
        (onEnd, onGiveUp, suspects) = (nil, nil, FIFO())
        timer.close()
        kills?.close()
        held.close()
    }

    private func start() throws(CoterieError) -> StreamProcess {
        let shell = Shell(of: spec, rules: rules, notesIn: workspace.notes)
        let variables: [String: String] = shell.prepare(
            spec.withholding(spec.environment.merging(options.variables) { $1 }))
        kills = KillWatch(loop: loop)
        sharedMemory = SharedMemoryWatch()
        disk = FreeSpaceWatch(options.scratch, loop: loop)
        let process: StreamProcess = try hostFiles.watch(
            .init([spec.leaf], variables: variables, in: workspace.directory), isLasting: true
        ) { () throws(CoterieError) in
            try StreamProcess(
                loop: loop,
                options: CommandProcess.options(
                    shell.words(for: spec.leaf), in: workspace.directory, variables: variables,
                    scratch: options.scratch),
                line: shell.line(for: spec.leaf),
                framing: spec.streamFrames ? .frames : spec.streamTagged ? .tagged : .lines,
                sizeLimit: StreamRunner.requestLimit)
        }
        disk?.start(command: process.processID) { [weak process] in process?.kill() }
        kills?.start(command: process.processID)
        process.onOutput = { [weak self] in self?.checkKills() }
        process.onAnswer = { [weak self] _, bytes in self?.inTurn { $0.answered(bytes) } }
        process.onPiece = { [weak self] bytes in self?.inTurn { $0.keep(bytes) } }
        process.onStandardError = { [weak self] bytes in bytes.withUnsafeBytes { self?.standardError.append($0) } }
        process.onStall = { [weak self] in self?.giveUp($0) }
        process.onStuck = onStuck
        process.onExit = { [weak self] exit in
            self?.hasExited = true
            self?.inTurn { $0.exited(exit) }
        }
        return process
    }

    /// An answer waits until the host's files that the program has read are recorded, and later events wait behind it.
    private func inTurn(_ step: @escaping (StreamRunner) -> Void) {
        guard let hostFiles, !hostFiles.isCurrent() else { return step(self) }
        hostFiles.afterRecording { [weak self] in if let self, onEnd != nil { step(self) } }
    }

    /// After an out-of-memory kill of one of the command's processes, any further answer may be truncated, so this stops
    /// the command.
    private func checkKills() {
        guard let kills else { return }
        if kills.hasHit(codes: [], standardError: standardError.bytes) {
            process?.kill()
        } else if kills.takeKills() {
            doubtedAnswers = sent.count
        }
    }

    private func giveUp(_ error: CoterieError) {
        fail(spec.streamTagged ? "\(error)" : "\(error); \(LegacyWording.misalignedAnswers)")
    }

    private func fail(_ why: String, after lastWords: [UInt8] = []) {
        held.close()
        onGiveUp?(why, String(ending: lastWords + standardError.bytes, limit: GatherFailure.standardErrorBytes))
    }

    /// Starts the timeout of the oldest unanswered shard, on which the program now begins.
    private func awaitAnswer() {
        lastAnswer = loop.now
        startTimer()
    }

    func limitChanged() { if timer.isActive { startTimer() } }

    private func startTimer() {
        guard let time = sent.first?.timeLeft(now: lastAnswer) else { return timer.stop() }
        timer.start(at: lastAnswer + time) { [weak self, stopWait] in
            self?.hasTimedOut = true
            self?.process?.stop(wait: stopWait)
        }
    }

    private func keep(_ piece: [UInt8]) {
        guard lostPieces == nil else { return }
        let buffer: ResultBuffer = pieces ?? ResultBuffer(directory: options.scratch)
        pieces = nil
        guard Int(buffer.count) + piece.count <= ResultWriter.resultLimit else {
            return lostPieces = .impossible("the result is larger than \(ResultWriter.resultLimit >> 30) GiB")
        }
        do { try buffer.append(piece) } catch { return lostPieces = .notStored(error.message) }
        pieces = buffer
    }

    private func answered(_ bytes: [UInt8]) {
        if pieces != nil { keep(bytes) }
        let output: ResultBuffer = pieces.take() ?? ResultBuffer(bytes, directory: options.scratch)
        let failure: AttemptOutcome? = lostPieces.take()
        guard let task = sent.popFirst() else { return }
        if let failure {
            awaitAnswer()
            return end(task, ShardTask.Result(failure))
        }
        let took = loop.now - lastAnswer
        pace += (Double(took.nanoseconds) - pace) / Double(max(2, min(window, 32)))
        window = max(
            1, min(Int(Double(StreamRunner.horizon.nanoseconds) / max(pace, 1)), window + 1, windowLimit)
        )
        var result = ShardTask.Result(.exited(0))
        result.output = output
        (result.facts.outputBytes, result.facts.milliseconds, result.facts.exitCode) = (
            Int(output.count), Int(took.milliseconds), 0
        )
        // The timing of a quick shard would take more room than its result.
        if took >= .seconds(1) {
            result.timing = AttemptTiming(startedAt: AttemptTiming.wallClock - Int(took.milliseconds))
        }
        if doubtedAnswers > 0 {
            doubtedAnswers -= 1
            Array("\ncoterie: \(ResultDoubt.nearbyKillNotice)\n".utf8).dropFirst(standardError.bytes.isEmpty ? 1 : 0)
                .withUnsafeBytes { standardError.append($0) }
        }
        if sent.isEmpty { result.facts.noteDiscarded(writtenFiles()) }
        result.note(hostFiles?.record)
        awaitAnswer()
        result.isConfirmed = !held.add(task, took: took, isLast: sent.isEmpty)
        end(task, result)
        if sent.isEmpty, let process { held.check(process, window: window) }
    }

    /// The files that the program has written in the working directory. Returns none if the last search was too recent,
    /// because searches may take at most 2% of the time.
    private func writtenFiles() -> [RawPath] {
        let began: ContinuousClock.Instant = .now
        guard began >= nextSearch else { return [] }
        defer { nextSearch = began + (.now - began) * 50 }
        return workspace.writtenFiles()
    }

    private func exited(_ exit: StreamProcess.Exit) {
        if process?.isStuck == true, !sent.isEmpty { workspace.isAbandoned = true }
        (process, hasExited, pieces, lostPieces) = (nil, false, nil, nil)
        window = 1
        timer.stop()
        kills?.close()
        // The SIGKILL of a program that has broken the protocol is this leaf's own.
        let ranOutOfMemory: Bool =
            kills?.hasHit(codes: exit.fault == nil ? [exit.status.shellCode] : [], standardError: standardError.bytes)
            ?? false
        let shortage: MemoryShortage? = kills?.shortage
        doubtedAnswers = 0
        disk?.finish()
        if hasTimedOut || exit.status != .exited(0) { sharedMemory?.removeLeftovers() }
        if let fault = exit.fault, !ranOutOfMemory, disk?.excess == nil { return giveUp(fault) }
        if sent.isEmpty {
            let shell: Shell = Shell(of: spec, rules: rules, notesIn: workspace.notes)
            if let why = held.failure(atEnd: exit, shell: shell) { return fail(why, after: held.lastWords) }
            if held.noteEnd(standardError: standardError.bytes) {
                standardError = OutputTail(limit: AttemptFacts.errorLimit)
            }
        }
        held.ended(hasAnsweredAll: sent.isEmpty)
        var unanswered = sent.takeAll()
        // With repeats, the cause may be the shard before the unanswered one.
        let isRefusal: Bool = spec.streamFrames && exit.status == .exited(StreamRunner.refusalCode)
        let isCauseKnown: Bool =
            hasTimedOut || isStuck || isRefusal ? !unanswered.isEmpty : unanswered.count == 1 && !held.hasRepeats
        let culprit: ShardTask? = isCauseKnown ? unanswered.removeFirst() : nil
        for task in unanswered { suspects.append(task) }
        var outcome: AttemptOutcome =
            hasTimedOut ? .timedOut : ranOutOfMemory ? AttemptOutcome(shortage) : AttemptOutcome(exit.status)
        if outcome == .exited(0) { outcome = .notStarted("the command ended without an answer to this shard") }
        if let excess = disk?.excess { outcome = .notStored(excess) }
        hasTimedOut = false
        if let shortage, culprit != nil {
            Array("coterie: \(shortage.advice)\n".utf8).withUnsafeBytes { standardError.append($0) }
        }
        if let culprit { end(culprit, ShardTask.Result(outcome)) } else { probe() }
    }

    private func end(_ task: ShardTask, _ result: ShardTask.Result) {
        var result = result
        result.standardError = standardError.bytes
        result.facts.errorBytes = result.standardError.count
        standardError = OutputTail(limit: AttemptFacts.errorLimit)
        probe()
        onEnd?(task, result)
    }

    private func probe() {
        // The leaf gives the other shards back when it learns of the stuck process, with the failed one.
        guard sent.isEmpty, !held.awaitsCheck, !isStuck else { return }
        var next: [ShardTask] = held.takeRepeats()
        if next.isEmpty, let suspect = suspects.popFirst() { next = [suspect] }
        isProbing = !next.isEmpty
        next.forEach(run)
    }
}
