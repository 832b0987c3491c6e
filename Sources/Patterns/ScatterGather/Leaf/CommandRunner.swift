// Runs the leaf command once for each shard, one shard at a time.
import EventLoop
import Glibc
import Model
import ScatterCore

final class CommandRunner: ShardRunner {
    var onEnd: ((ShardTask, ShardTask.Result) -> Void)?
    var onConfirm: ((ShardTask) -> Void)?
    var onGiveUp: ((String, String) -> Void)?
    let window = 1
    var hasRoom: Bool { current == nil }
    var isIdle: Bool { current == nil }
    var running: RunningCommand? {
        guard let current, let process, let errors = process.errors?.tail else { return nil }
        return RunningCommand(task: current, began: process.began, output: process.output, errors: errors)
    }

    private let loop: EventLoop
    private let spec: ScatterGatherSpec
    private let options: GatherLeafOptions
    private let workspace: Workspace
    private let grid: Grid?
    private var current: ShardTask?
    private var process: CommandProcess?
    private var bundle: PlacedBundle?

    init(loop: EventLoop, spec: ScatterGatherSpec, options: GatherLeafOptions, workspace: Workspace) {
        (self.loop, self.spec, self.options, self.workspace) = (loop, spec, options, workspace)
        grid = spec.grid.isEmpty ? nil : try? Grid(spec.grid)
    }

    func run(_ task: ShardTask) {
        current = task
        bundle = spec.shardsAreFiles ? PlacedBundle(task.input, in: workspace.directory) : nil
        guard let bundle else {
            do { try start(task) } catch { fail(task, error) }
            return
        }
        loop.spawn { [self] in
            do throws(CoterieError) {
                try await bundle.unpack(task.input, on: loop)
                guard onEnd != nil, !task.isDropped else { return finish(task, ShardTask.Result(.cancelled)) }
                try start(task)
            } catch { fail(task, error) }
        }
    }

    private func fail(_ task: ShardTask, _ error: CoterieError) {
        let outcome: AttemptOutcome = error.code == .badInput ? .impossible(error.message) : .notStarted(error.message)
        loop.beforeWaiting { [weak self] in self?.finish(task, ShardTask.Result(outcome)) }
    }

    func cancel(_ task: ShardTask, grace: TimeSpan) {
        if task === current { process?.stop(as: .cancelled, grace: grace) }
    }

    func stop() {
        onEnd = nil
        process?.kill()
    }

    private func start(_ task: ShardTask) throws(CoterieError) {
        var variables = spec.environment.merging(options.variables) { $1 }
        variables.merge(bundle?.head.variables ?? [:]) { $1 }
        for variable in grid?.repeatingVariables(ofShard: task.order.shard) ?? [] {
            variables[variable.name] = variable.value
        }
        (variables["COTERIE_SHARD"], variables["COTERIE_ATTEMPT"]) = ("\(task.order.shard)", "\(task.order.number)")
        (variables["COTERIE_SHARDS"], variables["COTERIE_OUT"]) = (task.order.total.map { "\($0)" }, workspace.output)
        let time = task.timeLeft(limit: spec.shardTimeout, now: loop.now)
        variables["COTERIE_DEADLINE_MILLISECONDS"] = time.map { "\(max($0.milliseconds, 1))" }
        variables = spec.withholding(variables)

        let shell = Shell(of: spec, notesIn: workspace.notes)
        var (words, input): ([String], ChildProcess.Stream) = (try shell.words(for: spec.leaf), .null)
        var file: Int32 = -1
        defer { if file >= 0 { close(file) } }
        if let argument = bundle?.head.argument {
            if !argument.isEmpty { words = try shell.words(for: spec.leaf, argument: argument) }
        } else if spec.shardsAreFiles {
            let path = try workspace.place(task.input)
            file = open(workspace.directory + "/" + path, O_RDONLY | O_CLOEXEC)
            words = try shell.words(for: spec.leaf, argument: ShardBundle.operand(path))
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
                words = try shell.words(for: spec.leaf, argument: text)
            } else {
                (words, input) = (
                    try shell.wordsReadingArgument(for: spec.leaf), .descriptor(try task.input.descriptor())
                )
            }
        } else if task.input.count > 0 {
            input = .descriptor(try task.input.descriptor())
        }
        let process = try CommandProcess(
            loop: loop, words, of: shell, in: workspace.directory, variables: variables, input: input,
            scratch: options.scratch
        )
        self.process = process
        process.onEnd = { [weak self] in self?.ended(task, $0) }
        if let time { process.stop(as: .timedOut, after: time, grace: options.grace) }
    }

    private func ended(_ task: ShardTask, _ end: CommandProcess.End) {
        var end: CommandProcess.End = end
        if case .exited(let code) = end.outcome, code != 0, spec.okExit.contains(code) {
            // With `pipefail` the code may be that of an earlier stage, which has left the last one without its input.
            let notes: ShellNotes? = Shell(of: spec, notesIn: workspace.notes).notes
            if notes?.hasFailedBeforeLastStage != true { end.outcome = .exited(0) }
        }
        let wantsFiles: Bool =
            switch end.outcome {
            case .exited(0): true
            case .notStored, .cancelled: false
            default: task.keepsFailure && task.mayBeLastAttempt(end.outcome, in: spec)
            }
        guard wantsFiles, !task.isDropped, workspace.hasOutput else { return finish(task, after: end) }
        loop.spawn { [self] in
            await end.collectFiles(from: workspace.output, scratch: options.scratch, on: loop)
            finish(task, after: end)
        }
    }

    private func finish(_ task: ShardTask, after end: CommandProcess.End) {
        guard end.outcome == .exited(0) else {
            return finish(task, ShardTask.Result(failed: end, keepsAll: task.keepsFailure, scratch: options.scratch))
        }
        var result = ShardTask.Result(end.outcome)
        (result.facts, result.standardError) = (end.facts, end.standardError)
        (result.output, result.files) = (end.output, end.files)
        finish(task, result)
    }

    private func finish(_ task: ShardTask, _ result: ShardTask.Result) {
        var result = result
        do { result.facts.noteDiscarded(try (bundle.take()?.remove() ?? []) + workspace.tidy()) } catch {
            onGiveUp?("cannot restore the working directory: \(error.message)", "")
        }
        (current, process) = (nil, nil)
        onEnd?(task, result)
    }
}
