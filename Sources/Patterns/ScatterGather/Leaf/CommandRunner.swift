// Runs the leaf command once for each shard, one shard at a time.
import EventLoop
import Glibc
import JobFiles
import Model
import ScatterCore

final class CommandRunner: ShardRunner {
    /// Passes standard input as `$1` to the command in `$0`, for an argument that is not UTF-8.
    private static let rawArgument = #"a=$(cat; echo .); exec /bin/sh -c "$0" sh "${a%.}" </dev/null"#

    var onEnd: ((ShardTask, ShardTask.Result) -> Void)?
    var onGiveUp: ((String, String) -> Void)?
    let window = 1
    var hasRoom: Bool { current == nil }
    var isIdle: Bool { current == nil }

    private let loop: EventLoop
    private let spec: ScatterGatherSpec
    private let options: GatherLeafOptions
    private let workspace: Workspace
    private let grid: Grid?
    private var current: ShardTask?
    private var process: CommandProcess?

    init(loop: EventLoop, spec: ScatterGatherSpec, options: GatherLeafOptions, workspace: Workspace) {
        (self.loop, self.spec, self.options, self.workspace) = (loop, spec, options, workspace)
        grid = spec.grid.isEmpty ? nil : try? Grid(spec.grid)
    }

    func run(_ task: ShardTask) {
        current = task
        do { try start(task) } catch {
            let outcome: AttemptOutcome =
                error.code == .badInput ? .impossible(error.message) : .notStarted(error.message)
            loop.beforeWaiting { [weak self] in self?.finish(task, ShardTask.Result(outcome)) }
        }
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
        for variable in grid?.variables(ofShard: task.order.shard) ?? [] { variables[variable.name] = variable.value }
        (variables["COTERIE_SHARD"], variables["COTERIE_ATTEMPT"]) = ("\(task.order.shard)", "\(task.order.number)")
        (variables["COTERIE_SHARDS"], variables["COTERIE_OUT"]) = (task.order.total.map { "\($0)" }, workspace.output)
        let time = task.timeLeft(limit: spec.shardTimeout, now: loop.now)
        variables["COTERIE_DEADLINE_MILLISECONDS"] = time.map { "\(max($0.milliseconds, 1))" }

        var (arguments, input): ([String], ChildProcess.Stream) = (["-c", spec.leaf], .null)
        var file: Int32 = -1
        defer { if file >= 0 { close(file) } }
        if spec.shardsAreFiles {
            let path = try workspace.place(task.input)
            file = open(workspace.directory + "/" + path, O_RDONLY | O_CLOEXEC)
            (arguments, input) = (
                arguments + ["sh", path.hasPrefix("-") ? "./" + path : path], file < 0 ? .null : .descriptor(file)
            )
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
                arguments += ["sh", text]
            } else {
                (arguments, input) = (
                    ["-c", CommandRunner.rawArgument, spec.leaf], .descriptor(try task.input.descriptor())
                )
            }
        } else if task.input.count > 0 {
            input = .descriptor(try task.input.descriptor())
        }
        let process = try CommandProcess(
            loop: loop, arguments, in: workspace.directory, variables: variables, input: input, scratch: options.scratch
        )
        self.process = process
        process.onEnd = { [weak self] in self?.ended(task, $0) }
        if let time { process.stop(as: .timedOut, after: time, grace: options.grace) }
    }

    private func ended(_ task: ShardTask, _ end: CommandProcess.End) {
        var result = ShardTask.Result(end.outcome)
        if case .exited(let code) = end.outcome, spec.okExit.contains(code) { result.outcome = .exited(0) }
        (result.facts, result.standardError) = (end.facts, end.standardError)
        guard result.outcome == .exited(0), !task.isDropped else {
            result.facts.outputBytes = 0
            return finish(task, result)
        }
        result.output = end.output
        guard workspace.hasOutput else { return finish(task, result) }
        loop.spawn { [self] in
            do throws(CoterieError) {
                let archive = try await archiveOutput(&result.standardError)
                (result.files, result.facts.fileBytes, result.facts.errorBytes) = (
                    archive, Int(archive.count), result.standardError.count
                )
            } catch { result = ShardTask.Result(.notStarted("cannot collect $COTERIE_OUT: \(error.message)")) }
            finish(task, result)
        }
    }

    private func archiveOutput(_ standardError: inout [UInt8]) async throws(CoterieError) -> ResultBuffer {
        let tree = try await loop.blocking { [path = workspace.output] in
            Result { () throws(CoterieError) in try ProjectTree(output: path) }
        }.get()
        for warning in tree.warnings.prefix(10) { standardError += "coterie: \(warning)\n".utf8 }
        let (reader, archive) = (TreeReader(tree.files), ResultBuffer(directory: options.scratch))
        while case let bytes = try await loop.blocking({ Result { () throws(CoterieError) in try reader.next() } })
            .get(), !bytes.isEmpty
        {
            try archive.append(bytes)
        }
        return archive
    }

    private func finish(_ task: ShardTask, _ result: ShardTask.Result) {
        var result = result
        do { result.facts.leftover = try workspace.tidy() ?? "" } catch {
            onGiveUp?("cannot restore the working directory: \(error.message)", "")
        }
        (current, process) = (nil, nil)
        onEnd?(task, result)
    }
}
