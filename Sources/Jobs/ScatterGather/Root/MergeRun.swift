// Runs the merge command in the root's pod, while the leaves still work. The merge gets only committed results, in the
// order that the job's record defines. So if this root is replaced, the next root's merge gets the same input.
import EventLoop
import Glibc
import Model
import PatternKit
import ScatterClient
import ScatterCore
import ScatterJobs

final class MergeRun {
    /// Called with the reason when the merge has failed, so that the root starts no more shards.
    var onFailure: ((String) -> Void)?
    /// Called with the reason if the merge's program was not found, before ``onFailure``.
    var onMissingProgram: ((String) async -> Void)?

    /// Of a merge that has ended.
    private(set) var facts: AttemptFacts?

    private let command: String
    private let handle: JobHandle
    private let node: String
    private let scratch: String
    private let reader: ResultReader
    private var process: CommandProcess?
    private var outcome: LoopFuture<CommandProcess.End?>?
    private let isDrained = LoopCondition()
    private var isKilled = false
    private var headerWarning: String?

    init(_ command: String, _ handle: JobHandle, node: String, scratch: String) {
        self.command = command
        self.handle = handle
        self.node = node
        self.scratch = scratch
        reader = ResultReader(handle, follows: true)
        outcome = LoopFuture(on: handle.loop) { () throws(CoterieError) in
            do throws(CoterieError) { return try await self.run() } catch {
                self.onFailure?("cannot run the merge: \(error.message)")
                throw error
            }
        }
    }

    func kill() {
        isKilled = true
        process?.kill()
        reader.end()
        isDrained.signal()
    }

    /// Waits for the merge, stores its result, and records the outcome in `end`. Call this when all results are
    /// committed. If the job has failed or was cancelled, the merge is killed.
    func finish(_ end: inout JobEnd, writer: ResultWriter, within limit: TimeSpan?) async throws(CoterieError) {
        let hasFailed = process?.end.map { $0.outcome != .exited(0) } ?? false
        let isWanted = end.state == .succeeded || end.state == .partial
        if !isWanted { kill() }
        reader.end()
        let timer = LoopTimer(loop: handle.loop)
        defer { timer.close() }
        if let limit { timer.start(after: limit) { [weak self] in self?.kill() } }
        func fail(_ why: String, _ standardError: String = "") {
            end.state = .failed
            end.failure =
                end.failure
                ?? GatherFailure(shard: nil, node: node, attempts: 1, error: why, standardError: standardError)
        }
        let ended: CommandProcess.End?
        do { ended = try await outcome?.value() } catch {
            try handle.checkOpen()
            return fail("cannot run the merge: \(error.message)")
        }
        guard isWanted || hasFailed else { return }
        guard let ended, hasFailed || !isKilled else {
            end.deadlinePassed = true
            return fail("the deadline passed before the merge was done")
        }
        let (facts, body) = try ended.joined(in: scratch)
        self.facts = facts
        if let doubt = headerWarning, handle.job.spec.strict, handle.job.distrusts(headerWarning: doubt),
            ended.outcome == .exited(0)
        {
            return fail("the merge got uncertain input: \(CoterieError(doubt: doubt))")
        }
        let isDone = ended.outcome == .exited(0)
        let head = ShardResult(
            shard: 0, state: isDone ? .done : .failed, node: node, attempts: 1, label: "",
            error: isDone ? headerWarning ?? "" : "", facts: facts)
        end.merged = try await writer.store(merged: head, body)
        if !isDone {
            fail(
                "the merge \(ended.failure)",
                String(ending: ended.standardError, limit: GatherFailure.standardErrorBytes))
        }
    }

    /// Runs the merge. Returns nil if the merge was killed before its command started.
    private func run() async throws(CoterieError) -> CommandProcess.End? {
        let spec = handle.job.spec
        var next = try await reader.next()
        var variables = ["COTERIE_JOB": handle.id, "COTERIE_NODE": node]
        var results = reader
        if spec.mergeFiles {
            let directory = try makeScratch(in: scratch)
            variables["COTERIE_RESULTS"] = directory
            while let result = next, !isKilled {
                if result.head.state == .done { try await write(result, into: directory) }
                next = try await reader.next()
            }
            results = ResultReader(handle, follows: false)
            next = try await results.next()
        }
        let place = try await MergeDirectory(for: handle, scratch: scratch)
        let directory: String = place.path
        variables.merge(place.variables.filter { spec.environment[$0.key] == nil }) { $1 }
        let files = try await MergeFiles(in: directory, scratch: place.neighbour, on: handle.loop)
        variables["COTERIE_OUT"] = files.output
        guard !isKilled else { return nil }
        if handle.job.inputEnded { variables["COTERIE_SHARDS"] = "\(handle.job.shardCount)" }
        let shell = Shell(
            of: spec, rules: handle.job.rules,
            notesIn: handle.job.rules == .pipefail ? try makeScratch(in: scratch) : nil)
        try await shell.check(in: directory, scratch: scratch, on: handle.loop)
        let process = try CommandProcess(
            loop: handle.loop, shell.words(for: command), of: shell, line: shell.line(for: command), in: directory,
            variables: spec.environment.merging(variables) { $1 },
            input: .pipe,
            scratch: scratch)
        self.process = process
        process.onEnd = { [weak self] end in
            self?.isDrained.signal()
            if end.outcome != .exited(0), !end.outcome.isMissingProgram { self?.onFailure?(MergeRun.summary(of: end)) }
        }
        // A merge that has read enough may close its input early. Its exit code tells whether it succeeded.
        process.input?.onClose = { [isDrained] _ in isDrained.signal() }
        process.input?.onDrain = { [isDrained] in isDrained.signal() }
        var joined = try await JoinedOutput(handle)
        while let result = next, process.end == nil, let input = process.input, !input.isClosed {
            try await joined.pass(result) { piece in
                input.write(Array(piece))
                while input.isCongested, !input.isClosed, process.end == nil { await isDrained.wait() }
            }
            next = try await results.next()
        }
        if !spec.mergeFiles { headerWarning = joined.warning }
        // A pipe does not support `shutdown`, so wait until the queued input is written, and then close the pipe.
        process.input?.lowWater = 0
        while let input = process.input, input.queuedBytes > 0, !input.isClosed, process.end == nil {
            await isDrained.wait(atMost: .milliseconds(5), on: handle.loop)
        }
        process.input?.close()
        while process.end == nil { await isDrained.wait() }
        if let end = process.end, end.outcome.isMissingProgram {
            await onMissingProgram?(MergeRun.summary(of: end))
            onFailure?(MergeRun.summary(of: end))
        }
        return await files.added(to: process.end)
    }

    private static func summary(of end: CommandProcess.End) -> String {
        let lastLine: Substring? = String(ending: end.standardError, limit: 200).split(separator: "\n").last
        return "the merge \(end.failure)" + (lastLine.map { ": \($0)" } ?? "")
    }

    private func write(_ result: StoredResult, into directory: String) async throws(CoterieError) {
        let digits = String(result.head.shard)
        let path = directory + "/" + String(repeating: "0", count: max(0, 6 - digits.count)) + digits
        let file = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0o644)
        guard file >= 0 else { throw CoterieError(.failed, "cannot write \(path): \(errnoText())") }
        defer { close(file) }
        try await result.read(.output) { piece throws(CoterieError) in
            if let code = writeAll(file, piece) {
                throw CoterieError(.failed, "cannot write \(path): \(errnoText(code))")
            }
        }
    }
}
