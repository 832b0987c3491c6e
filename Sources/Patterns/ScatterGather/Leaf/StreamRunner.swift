// Runs the leaf command once, and passes it one shard after another without waiting for each answer. The number of shards
// in flight follows their speed, so that quick ones travel in batches and slow ones are not hoarded.
import EventLoop
import Model
import PatternKit
import ScatterCore
import ScatterJobs

final class StreamRunner: ShardRunner {
    static let largestWindow = 1_024
    /// The leaf holds about so much work. A thirty-second of it is with the program: see ``LeafBacklog``.
    static let horizon = TimeSpan.milliseconds(400)
    static let requestLimit = 64 << 20

    var onEnd: ((ShardTask, ShardTask.Result) -> Void)?
    var onConfirm: ((ShardTask) -> Void)? {
        get { held.onConfirm }
        set { held.onConfirm = newValue }
    }
    var onGiveUp: ((String, String) -> Void)?
    private(set) var window = 1
    private lazy var windowLimit = min(
        spec.environment["COTERIE_STREAM_WINDOW"].flatMap { Int($0) } ?? .max, StreamRunner.largestWindow)
    var hasRoom: Bool {
        suspects.isEmpty && !isProbing && sent.count < window && process?.isCongested != true && held.allowsRequest
    }
    var isIdle: Bool { sent.isEmpty && suspects.isEmpty }
    var running: RunningCommand? {
        sent.first.map { RunningCommand(task: $0, began: lastAnswer, output: nil, errors: standardError) }
    }

    private let loop: EventLoop
    private let spec: ScatterGatherSpec
    private let options: GatherLeafOptions
    private let workspace: Workspace
    private var process: StreamProcess?
    /// Unanswered, oldest first.
    private var sent = FIFO<ShardTask>()
    /// What a crashed process left unanswered. These run one at a time, so that the crash is blamed on the right one.
    private var suspects = FIFO<ShardTask>()
    private var isProbing = false
    private var standardError = OutputTail(limit: AttemptFacts.errorLimit)
    private var lastAnswer: MonotonicTime
    /// A moving average of the time for one shard, in nanoseconds.
    private var pace = Double(StreamRunner.horizon.nanoseconds)
    private var hasTimedOut = false
    private var memory = MemoryWatch()
    private var disk: DiskWatch?
    /// When the working directory may be searched for written files again.
    private var nextSearch: ContinuousClock.Instant = .now
    private let timer: LoopTimer
    private let held: HeldAnswers

    /// - Parameters:
    ///   - hasMore: whether the leaf has shards that have not come here yet.
    ///   - onRoom: ``hasRoom`` may have become true, although no task has ended.
    init(
        loop: EventLoop, spec: ScatterGatherSpec, options: GatherLeafOptions, workspace: Workspace,
        hasMore: @escaping () -> Bool, onRoom: @escaping () -> Void
    ) {
        (self.loop, self.spec, self.options, self.workspace, lastAnswer) = (loop, spec, options, workspace, loop.now)
        timer = LoopTimer(loop: loop)
        held = HeldAnswers(loop: loop, spec: spec, hasMore: hasMore)
        held.onRoom = onRoom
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

    /// The process cannot forget a request, so its answer is ignored. Only a user's cancellation kills it.
    func cancel(_ task: ShardTask, grace: TimeSpan) { if task.isInterrupted, task === sent.first { awaitAnswer() } }

    func stop() {
        (onEnd, onGiveUp, suspects) = (nil, nil, FIFO())
        disk?.finish()
        process?.onExit = nil
        process?.kill()
        timer.close()
        held.close()
    }

    private func start() throws(CoterieError) -> StreamProcess {
        let shell: Shell = Shell(of: spec, notesIn: workspace.notes)
        let variables: [String: String] = shell.prepare(
            spec.withholding(spec.environment.merging(options.variables) { $1 }))
        memory = MemoryWatch()
        disk = DiskWatch(options.scratch, loop: loop)
        let process = try StreamProcess(
            loop: loop,
            options: CommandProcess.options(
                shell.words(for: spec.leaf), in: workspace.directory, variables: variables,
                scratch: options.scratch),
            framing: spec.streamFrames ? .frames : spec.streamTagged ? .tagged : .lines,
            sizeLimit: StreamRunner.requestLimit)
        MemoryWatch.prefer(process.processID)
        disk?.start(command: process.processID) { [weak process] in process?.kill() }
        // Any answer that follows a kill may be cut short.
        process.onOutput = { [weak self] in if self?.memory.hasKilled == true { self?.process?.kill() } }
        process.onAnswer = { [weak self] _, bytes in self?.answered(bytes) }
        process.onStandardError = { [weak self] bytes in bytes.withUnsafeBytes { self?.standardError.append($0) } }
        process.onStall = { [weak self] in self?.giveUp($0) }
        process.onExit = { [weak self] in self?.exited($0) }
        return process
    }

    private func giveUp(_ error: CoterieError) {
        fail(spec.streamTagged ? "\(error)" : "\(error); \(LegacyWording.misalignedAnswers)")
    }

    private func fail(_ why: String) {
        held.close()
        onGiveUp?(why, String(ending: standardError.bytes, limit: GatherFailure.standardErrorBytes))
    }

    /// The oldest unanswered shard starts now.
    private func awaitAnswer() {
        lastAnswer = loop.now
        guard let time = sent.first?.timeLeft(limit: spec.shardTimeout, now: lastAnswer) else { return timer.stop() }
        timer.start(after: time) { [weak self] in
            self?.hasTimedOut = true
            self?.process?.kill()
        }
    }

    private func answered(_ bytes: [UInt8]) {
        guard let task = sent.popFirst() else { return }
        let took = loop.now - lastAnswer
        pace += (Double(took.nanoseconds) - pace) / Double(max(2, min(window, 32)))
        window = max(
            1, min(Int(Double(StreamRunner.horizon.nanoseconds) / max(pace, 1)), window + 1, windowLimit)
        )
        var result = ShardTask.Result(.exited(0))
        result.output = ResultBuffer(bytes, directory: options.scratch)
        (result.facts.outputBytes, result.facts.milliseconds, result.facts.exitCode) = (
            bytes.count, Int(took.milliseconds), 0
        )
        if sent.isEmpty { result.facts.noteDiscarded(writtenFiles()) }
        awaitAnswer()
        result.isConfirmed = !held.add(task, took: took)
        end(task, result)
        if isIdle, let process { held.check(process) }
    }

    /// Searches take at most a fiftieth of the time.
    private func writtenFiles() -> [RawPath] {
        let began: ContinuousClock.Instant = .now
        guard began >= nextSearch else { return [] }
        defer { nextSearch = began + (.now - began) * 50 }
        return workspace.writtenFiles()
    }

    private func exited(_ exit: StreamProcess.Exit) {
        (process, window) = (nil, 1)
        timer.stop()
        let ranOutOfMemory: Bool = memory.hasKilled
        disk?.finish()
        if let fault = exit.fault, !ranOutOfMemory, disk?.excess == nil { return giveUp(fault) }
        if spec.strict, isIdle, exit.status != .exited(0) || held.hasKilled { return failAtEnd(exit.status) }
        held.ended(hasAnsweredAll: sent.isEmpty)
        var unanswered = sent.takeAll()
        let culprit: ShardTask? =
            unanswered.count == 1 || hasTimedOut && !unanswered.isEmpty ? unanswered.removeFirst() : nil
        for task in unanswered { suspects.append(task) }
        var outcome: AttemptOutcome =
            hasTimedOut ? .timedOut : ranOutOfMemory ? .outOfMemory : AttemptOutcome(exit.status)
        if outcome == .exited(0) { outcome = .notStarted("the command ended without an answer to this shard") }
        if let excess = disk?.excess { outcome = .notStored(excess) }
        hasTimedOut = false
        if let culprit { end(culprit, ShardTask.Result(outcome)) } else { probe() }
    }

    /// With `strict`, the exit code counts although every shard has its answer.
    private func failAtEnd(_ status: ChildProcess.ExitStatus) {
        guard !held.hasKilled else {
            return fail("the stream leaf had not ended \(held.exitPatience) after its input (see --shard-timeout)")
        }
        let stage: String? = Shell(of: spec, notesIn: workspace.notes).failedStage(status)
        fail("the stream leaf ended with \(status) after its last answer" + (stage.map { "; \($0)" } ?? ""))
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
        guard sent.isEmpty else { return }
        isProbing = !suspects.isEmpty
        if let next = suspects.popFirst() { run(next) }
    }
}
