// Reads the results of a scatter job.
import EventLoop
import JobFiles
import Model
import ScatterClient
import ScatterCore
import ScatterJobs
import Scheduling

/// What one shard produced.
public struct ShardOutput: Hashable, Sendable {
    /// The number of the shard, starting at 0.
    public var shard: Int
    public var output: [UInt8]
    /// The last MiB of the command's standard error.
    public var standardError: String
    public var node: String
    public var attempts: Int
    /// The command's exit code; nil if no process ended.
    public var exitCode: Int32?
    /// Why the shard failed; nil if it succeeded.
    public var error: String?
    /// The files that the shard wrote outside of `$COTERIE_OUT`, as a list for people to read; empty if there are none.
    public var discarded: String
    /// The last MiB of a failed shard's standard output, which is no part of the job's output.
    public var failedOutput: String

    /// The output as a string. Invalid UTF-8 is replaced.
    public var text: String { String(decoding: output, as: UTF8.self) }

    init(_ result: StoredResult) async throws(CoterieError) {
        var bytes: [UInt8] = []
        try await result.read(.output) { bytes += $0 }
        standardError = String(decoding: try await result.standardError(), as: UTF8.self)
        let head = result.head
        (shard, output, node, attempts) = (head.shard, bytes, head.node, head.attempts)
        (exitCode, error) = (head.facts.exitCode, head.state == .done ? nil : head.error)
        discarded = head.facts.leftover
        let failed: [UInt8] = try await result.failedAttempt?.outputEnding(AttemptFacts.errorLimit) ?? []
        failedOutput = String(decoding: failed, as: UTF8.self)
    }
}

/// The results of the successful shards. They come in the order of the shard numbers, or as they finish if the job is
/// unordered. If the job fails or is cancelled, the sequence throws after its last result. If the job ends as partial
/// (some shards failed, but few enough), a warning goes to standard error. Every iteration starts at the first result.
public struct GatherResults: AsyncSequence, Sendable {
    let gather: Gather

    public struct AsyncIterator: AsyncIteratorProtocol {
        fileprivate let iteration: Iteration

        public mutating func next() async throws -> ShardOutput? { try await iteration.next() }
    }

    public func makeAsyncIterator() -> AsyncIterator { AsyncIterator(iteration: Iteration(gather)) }
}

/// One iteration over a job's results. Sendable, because its state is used on the loop only.
private final class Iteration: @unchecked Sendable {
    private let gather: Gather
    private let scope = JobScope()
    private var reading: ResultReading?
    private var warnings: JobWarnings?
    private var hasEnded = false

    init(_ gather: Gather) { self.gather = gather }

    /// Stops following the job if the caller leaves its `for` loop early.
    deinit { gather.cluster.operations.close(scope) }

    func next() async throws -> ShardOutput? {
        try await gather.cluster.operations.run(in: scope) { [self] api in
            guard !hasEnded else { return nil }
            hasEnded = true
            defer { if hasEnded { scope.close() } }
            if reading == nil { try await gather.cluster.operations.client.awaitJob(gather.id) }
            let handle = try await scope.open(gather.id, api)
            if reading == nil {
                warnings = JobWarnings(following: handle, onWarning: gather.warn)
                reading = ResultReading(handle)
            }
            guard let result = try await reading?.next() else {
                for warning in handle.job.warnings { warnings?.warn(warning) }
                OutputWarnings.missingShards(of: handle.job).map(gather.warn)
                // Let the cluster remove the results, unless the job has a merge, whose output has not been read.
                if handle.job.spec.merge == nil { await reading?.acknowledgeAll() }
                return nil
            }
            let output = try await ShardOutput(result)
            hasEnded = false
            return output
        }
    }
}

/// Reads the successful results of a job and acknowledges them. The cluster may remove acknowledged results when it
/// needs the storage.
final class ResultReading {
    /// Warnings about the results that have been read.
    var warnings = OutputWarnings()
    let results: JobResults
    private let handle: JobHandle
    private var reader: ResultReader { results.reader }
    /// Whether a result has output files. They have not been fetched, so the cluster must keep the results.
    private var hasFiles = false

    init(_ handle: JobHandle) {
        self.handle = handle
        results = JobResults(handle, follows: true)
    }

    /// The next successful result. Nil at the end of a job that succeeded.
    func next() async throws(CoterieError) -> StoredResult? {
        let taken: Int = reader.position
        let acknowledge: () async -> Void = { [self] in
            if !hasFiles { await results.acknowledge(upTo: taken) }
        }
        // Acknowledge regularly: a job that waits for storage space gets it only when this reader acknowledges results.
        let isDue: Bool = handle.loop.now - results.acknowledgedAt > .milliseconds(250)
        if isDue { await acknowledge() }
        var reminder: LoopTimer?
        defer { reminder?.close() }
        let remind: () -> Void = { [loop = handle.loop] in
            guard !isDue, reminder == nil else { return }
            reminder = LoopTimer(loop: loop)
            reminder?.start(after: .milliseconds(250)) { loop.spawn(acknowledge) }
        }
        while let result = try await reader.next(beforeWaiting: { remind() }), reader.releasedCount == 0 {
            try await note(result)
            if result.head.state == .done { return result }
        }
        if reader.releasedCount > 0 { throw removed }
        if let failure = await failure() { throw failure }
        return nil
    }

    /// Waits for the job's end, and returns the result of its merge.
    func merged() async throws(CoterieError) -> StoredResult? {
        let notes = ResultReader(handle, follows: true, onlyNotes: true)
        while let result = try await notes.next() { try await note(result) }
        if let failure = await failure() { throw failure }
        let merged: StoredResult? = try await notes.merged()
        hasFiles = hasFiles || merged?.head.facts.fileBytes ?? 0 > 0
        if let merged { try await warnings.add(merge: merged) }
        return merged
    }

    private func note(_ result: StoredResult) async throws(CoterieError) {
        hasFiles = hasFiles || result.head.facts.fileBytes > 0
        try await warnings.add(shard: result)
    }

    /// Waits for the job's end, and installs the files of its shards and its merge.
    /// - Parameter named: nil for the folder of an in-place job's inputs.
    func installFiles(in named: OutputFolder?, onWarning: (String) -> Void) async throws(CoterieError) {
        let notes = ResultReader(handle, follows: true, onlyNotes: true)
        guard let folder = try await handle.folder(named: named) else {
            throw CoterieError(
                .badInput, "this machine has not submitted gather \(handle.id) in place", hint: "use saveFiles(to:)")
        }
        defer { folder.inPlace?.notice.map(onWarning) }
        let delivery = FileDelivery(to: folder, on: handle.loop)
        while let result = try await notes.next(beforeWaiting: delivery.flush) { try await delivery.add(result) }
        try await delivery.flush()
        if notes.releasedCount > 0 { throw removed }
        let failure: CoterieError? = await failure()
        if failure == nil { try await notes.merged()?.installFiles(in: folder, isMerge: true, on: handle.loop) }
        try handle.endDelivery(into: folder)
        let (doubt, folderWarning) = try await handle.check(folder)
        folderWarning.map(onWarning)
        for warning in handle.job.warnings { onWarning(warning) }
        OutputWarnings.missingShards(of: handle.job).map(onWarning)
        if failure != nil, let clash = folder.clashes.error { onWarning("\(clash)") }
        if let error = failure ?? folder.clashes.error ?? doubt { throw error }
    }

    func acknowledgeAll() async {
        if !hasFiles { await results.acknowledgeAll(upTo: reader.position) }
    }

    private var removed: CoterieError {
        CoterieError(
            .notFound, "results of gather \(handle.id) were delivered before, and have been removed to make room")
    }

    private func failure() async -> CoterieError? {
        let status = GatherStatus(handle)
        guard status.state == .failed || status.state == .cancelled else { return nil }
        var text: String =
            "gather \(handle.id) \(status.state == .failed ? "failed" : "was cancelled"): "
            + "\(status.succeeded) of \(status.total) shards succeeded"
        if let first = handle.job.progress(now: handle.logTime).failures.first {
            text += "; " + handle.job.text(of: first)
            var ends: [String] = [first.standardError, handle.job.end.setupOutput]
            if let shard = first.shard, let result = try? await reader.result(of: shard) {
                ends.append(await result.failedOutputText())
            }
            for line in ends.compactMap({ $0.split(whereSeparator: \.isNewline).last }) { text += ": \(line)" }
        }
        let isPartial: Bool = status.state == .failed && status.succeeded > 0 && status.succeeded < status.total
        var failure = CoterieError(isPartial ? .partial : .failed, text, hint: "retry() runs what is missing")
        if case let limits = handle.job.raisedLimits, !limits.isEmpty {
            failure.hint = "retry() runs what is missing; raise its limits, as with \(limits.joined(separator: " "))"
        }
        if handle.job.hasLastingFailure { failure.hint = nil }
        do { try await handle.checkRetry() } catch {
            if error == handle.loss { failure.code = .notFound }
            if error == handle.loss || error.code == .conflict { failure.hint = "retry() is not possible: \(error)" }
        }
        return failure
    }
}
