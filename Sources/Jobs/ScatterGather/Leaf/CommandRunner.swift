// Runs the leaf command once for each shard, one shard at a time.
import EventLoop
import Glibc
import Model
import PatternKit
import ScatterClient
import ScatterCore
import ScatterJobs

final class CommandRunner: ShardRunner {
    var onEnd: ((ShardTask, ShardTask.Result) -> Void)?
    var onConfirm: ((ShardTask) -> Void)?
    var onGiveUp: ((String, String) -> Void)?
    var onStuck: (() -> Void)?
    var isStuck: Bool { workspace.isAbandoned || process?.isStuck == true }
    let window = 1
    var hasRoom: Bool { current == nil }
    var isIdle: Bool { current == nil }
    var running: RunningCommand? {
        guard let current, let process, let errors = process.errors?.tail ?? lastErrors else { return nil }
        return RunningCommand(task: current, began: process.began, output: process.output, errors: errors)
    }

    private let loop: EventLoop
    private let spec: ScatterGatherSpec
    private let rules: JobChecks
    private let stopWait: TimeSpan
    private let options: GatherLeafOptions
    private let workspace: Workspace
    private let hostFiles: HostFileWatch?
    private let grid: Grid?
    private var line: CheckedLine?
    private var current: ShardTask?
    private var process: CommandProcess?
    /// The standard error of the command that ``stop(then:)`` has ended.
    private var lastErrors: OutputTail?
    private var bundle: PlacedBundle?
    private var inPlace: InPlaceShard?
    /// The job's data, if its shards are lists of references.
    private let references: JobHandle?
    private let checkpoints: LeafCheckpoints?
    private var keeper: CheckpointKeeper?

    init(
        loop: EventLoop, spec: ScatterGatherSpec, rules: JobChecks, stopWait: TimeSpan,
        options: GatherLeafOptions,
        workspace: Workspace, hostFiles: HostFileWatch? = nil,
        resolvingThrough references: JobHandle? = nil, checkpoints: LeafCheckpoints? = nil
    ) {
        self.checkpoints = checkpoints
        self.hostFiles = hostFiles
        self.references = references
        self.loop = loop
        self.spec = spec
        self.rules = rules
        self.stopWait = stopWait
        self.options = options
        self.workspace = workspace
        grid = spec.grid.isEmpty ? nil : try? Grid(spec.grid)
        if let python = checkpoints?.python { workspace.spare(python.folder) }
    }

    func run(_ task: ShardTask) {
        current = task
        guard let references else { return run(task, resolved: nil) }
        loop.spawn { [self] in
            do throws(CoterieError) {
                let transfer = ShardTransfer(handle: references, task: task)
                let resolved: ResolvedShard = try await transfer.resolveReferences(scratch: options.scratch)
                guard onEnd != nil, !task.isDropped else { return finish(task, ShardTask.Result(.cancelled)) }
                run(task, resolved: resolved)
            } catch {
                guard task.isDropped || task.isInterrupted else { return fail(task, error) }
                finish(task, ShardTask.Result(task.isDropped ? .cancelled : .timedOut))
            }
        }
    }

    private func run(_ task: ShardTask, resolved: ResolvedShard?) {
        let input: ResultBuffer = resolved?.input ?? task.input
        bundle = spec.shardsAreFiles ? PlacedBundle(input, in: workspace.directory) : nil
        keeper = checkpoints.map { CheckpointKeeper(for: task, in: $0) }
        guard bundle != nil || keeper != nil || spec.inPlace else {
            do { try start(task, resolved: resolved) } catch { fail(task, error) }
            return
        }
        loop.spawn { [self] in
            do throws(CoterieError) {
                // The input must meet the setup's file, so that a clash of the two is refused as without a checkpoint.
                if let place = checkpoints?.place {
                    try await loop.blocking { Result { () throws(CoterieError) in try place.restoreInitial() } }.get()
                }
                try await bundle?.unpack(input, on: loop)
                let isRestored: Bool = try await keeper?.fetch() ?? true
                if isRestored, spec.inPlace { try await noteInputs(input) }
                guard isRestored, onEnd != nil, !task.isDropped else {
                    return finish(task, ShardTask.Result(.cancelled))
                }
                try start(task, resolved: resolved)
            } catch { fail(task, error) }
        }
    }

    private func noteInputs(_ input: ResultBuffer) async throws(CoterieError) {
        let file: String? = spec.shardsAreFiles && bundle == nil ? try workspace.place(input) : nil
        inPlace = try await loop.blocking { [paths = bundle?.paths ?? [], checkpoint = spec.checkpoint, workspace] in
            Result { () throws(CoterieError) in
                try InPlaceShard(file: file, bundle: paths, checkpoint: checkpoint, in: workspace)
            }
        }.get()
    }

    private func fail(_ task: ShardTask, _ error: CoterieError) {
        let outcome: AttemptOutcome =
            error.code == .badInput ? .impossible(error.message) : AttemptOutcome(unstarted: error)
        loop.beforeWaiting { [weak self] in self?.finish(task, ShardTask.Result(outcome)) }
    }

    func cancel(_ task: ShardTask, grace: TimeSpan) {
        guard task === current else { return }
        // An attempt that gets less time has been superseded, and must not replace the other one's checkpoint.
        if grace < stopWait, onEnd != nil, process?.isStopping != true { keeper?.close() }
        keeper?.hurry()
        process?.stop(as: .cancelled, wait: grace)
    }

    func limitChanged() {
        guard let current, let process, process.end == nil else { return }
        process.limit(to: current.timeLeft(now: process.began), wait: stopWait)
    }

    func stop(then: @escaping () -> Void) {
        onEnd = nil
        onGiveUp = nil
        guard let process else { return then() }
        guard process.end == nil, !isStuck else { return storeLastCheckpoint(hasResult: false, then: then) }
        keeper?.hurry()
        process.onStuck = nil
        process.onEnd = { [weak self] end in
            self?.lastErrors = OutputTail(limit: AttemptFacts.errorLimit)
            end.standardError.withUnsafeBytes { self?.lastErrors?.append($0) }
            guard let self else { return then() }
            storeLastCheckpoint(hasResult: false, then: then)
        }
        process.stop(as: .cancelled, wait: stopWait)
    }

    func kill() {
        onEnd = nil
        process?.kill()
        keeper?.close()
        checkpoints?.handle.close()
    }

    private func storeLastCheckpoint(hasResult: Bool, then: @escaping () -> Void) {
        if let keeper { keeper.finish(hasResult: hasResult, then: then) } else { then() }
    }

    private func start(_ task: ShardTask, resolved: ResolvedShard?) throws(CoterieError) {
        var variables = spec.environment.merging(options.variables) { $1 }
        variables.merge(bundle?.head.variables ?? [:]) { $1 }
        for variable in grid?.repeatingVariables(ofShard: task.order.shard) ?? [] {
            variables[variable.name] = variable.value
        }
        (variables["COTERIE_SHARD"], variables["COTERIE_ATTEMPT"]) = ("\(task.order.shard)", "\(task.order.number)")
        (variables["COTERIE_SHARDS"], variables["COTERIE_OUT"]) = (task.order.total.map { "\($0)" }, workspace.output)
        let time = task.timeLeft(now: loop.now)
        variables["COTERIE_DEADLINE_MILLISECONDS"] = time.map { "\(max($0.milliseconds, 1))" }
        variables = spec.withholding(variables)
        if let python = checkpoints?.python { variables = try python.install(in: variables) }

        let shell = Shell(of: spec, rules: rules, notesIn: workspace.notes)
        if line == nil { line = try shell.line(for: spec.leaf) }
        var (first, input): (CheckedLine.Argument?, ChildProcess.Stream) = (nil, .null)
        var file: Int32 = -1
        defer { if file >= 0 { close(file) } }
        if let argument = bundle?.head.argument {
            if resolved?.hasArgument ?? !argument.isEmpty {
                first = .text(argument)
            }
            if let given = resolved?.standardInput, given.count > 0 { input = .descriptor(try given.descriptor()) }
        } else if spec.shardsAreFiles {
            let path: String =
                if let placed = inPlace?.file { placed } else { try workspace.place(resolved?.input ?? task.input) }
            file = open(workspace.directory + "/" + path, O_RDONLY | O_CLOEXEC)
            first = .text(ShardBundle.operand(path))
            input = file < 0 ? .null : .descriptor(file)
        } else if spec.sharder == .arguments {
            let bytes = try task.input.read(at: 0, limit: GatherLimits.argumentBytes)
            guard bytes.count < GatherLimits.argumentBytes - 1 else {
                throw CoterieError(
                    .badInput,
                    "the line is longer than the \(GatherLimits.argumentBytes) bytes that one argument may have")
            }
            guard !bytes.contains(0) else {
                throw CoterieError(.badInput, "the line holds a zero byte; for a list from find -print0, use -0")
            }
            if let text = String(validating: bytes, as: UTF8.self) {
                first = .text(text)
            } else {
                (first, input) = (.standardInput, .descriptor(try task.input.descriptor()))
            }
        } else if task.input.count > 0 {
            input = .descriptor(try task.input.descriptor())
        }
        if rules == .checked, case .text(let argument) = first { workspace.makeOutputFolders(for: argument) }
        if let keeper {
            keeper.onOutdated = { [weak self] in
                if task === self?.current { self?.process?.stop(as: .cancelled, wait: .zero) }
            }
            try keeper.begin { [weak self, workspace] in
                self?.process?.output.count ?? 0 > 0
                    ? "standard output"
                    : workspace.firstReturnedFile.map { "$COTERIE_OUT/\($0.text)" } ?? self?.inPlace?.firstChange
            }
        }
        let texts: [String] = if case .text(let text) = first { [spec.leaf, text] } else { [spec.leaf] }
        let process: CommandProcess = try hostFiles.watch(
            .init(texts, variables: variables, in: workspace.directory, inheriting: keeper?.hostFiles ?? []),
            isLasting: false
        ) { () throws(CoterieError) in
            try CommandProcess(
                loop: loop, shell.words(for: spec.leaf, argument: first), of: shell, line: line, argument: first,
                in: workspace.directory, variables: variables, input: input, scratch: options.scratch)
        }
        // The descriptor of the standard input must stay open until the process has it.
        withExtendedLifetime(resolved) {}
        self.process = process
        if !spec.eachJobs.isEmpty { process.returnedPaths = resolved?.paths }
        process.onStuck = onStuck
        process.onEnd = { [weak self] in self?.ended(task, $0) }
        if let time { process.limit(to: time, wait: stopWait) }
    }

    private func ended(_ task: ShardTask, _ end: CommandProcess.End) {
        var end: CommandProcess.End = end
        if case .exited(let code) = end.outcome, end.isOwn, spec.okExit.contains(code) { end.outcome = .exited(0) }
        if end.outcome == .exited(0), let why = end.lostResult { end.outcome = .impossible(why) }
        end.facts.isShortened = keeper?.isShortened ?? false
        storeLastCheckpoint(hasResult: end.outcome == .exited(0)) { [self] in
            end.facts.hasProgressed = end.outcome == .timedOut && keeper?.hasProgressed == true
            collectFiles(of: task, after: end)
        }
    }

    private func collectFiles(of task: ShardTask, after end: CommandProcess.End) {
        var end: CommandProcess.End = end
        let wantsFiles: Bool =
            switch end.outcome {
            case .exited(0): true
            case .notStored, .cancelled: false
            default: !isStuck && task.mayBeLastAttempt(end.outcome, in: spec)
            }
        if wantsFiles { workspace.removeUnusedOutputFolders() }
        let changes: InPlaceShard? = end.outcome == .exited(0) ? inPlace : nil
        guard wantsFiles, !task.isDropped, changes != nil || workspace.hasOutput else {
            return finish(task, after: end)
        }
        loop.spawn { [self] in
            await end.collectFiles(from: workspace.output, inPlace: changes, scratch: options.scratch, on: loop)
            finish(task, after: end)
        }
    }

    private func finish(_ task: ShardTask, after end: CommandProcess.End) {
        guard end.outcome == .exited(0) else {
            return finish(task, ShardTask.Result(failed: end, scratch: options.scratch))
        }
        var result = ShardTask.Result(end.outcome)
        result.facts = end.facts
        result.timing = end.timing
        result.standardError = end.standardError
        result.output = end.output
        result.files = end.files
        guard let hostFiles else { return finish(task, result) }
        hostFiles.afterRecording { [self] in
            result.note(hostFiles.record)
            finish(task, result)
        }
    }

    private func finish(_ task: ShardTask, _ result: ShardTask.Result) {
        workspace.isAbandoned = isStuck
        inPlace = nil
        if let keeper = keeper.take() {
            keeper.close()
            if !isStuck { checkpoints?.place.clear() }
        }
        guard !isStuck else { return report(result, of: task) }
        // Removing many files takes minutes, and a leaf whose loop stood still for so long would count as stuck.
        loop.blocking { [bundle = bundle.take(), workspace] in
            Result { () throws(CoterieError) -> [RawPath] in try (bundle?.remove() ?? []) + workspace.tidy() }
        } then: { [self] written in
            var result: ShardTask.Result = result
            switch written {
            case .success where spec.inPlace && result.outcome == .exited(0): break
            case .success(let paths): result.facts.noteDiscarded(paths.filter { $0.text != spec.checkpoint })
            case .failure(let error): onGiveUp?("cannot restore the working directory: \(error.message)", "")
            }
            report(result, of: task)
        }
    }

    private func report(_ result: ShardTask.Result, of task: ShardTask) {
        current = nil
        process = nil
        onEnd?(task, result)
    }
}
