// A scatter job that exists in a cluster.
import API
import EventLoop
import JobFiles
import Model
import ScatterClient
import ScatterJobs
import Scheduling

/// A scatter job. The cluster keeps it, so any program can find it by its ``id`` with ``Cluster/gather(_:)``. Cancelling a
/// task that waits for the job does not cancel the job.
public struct Gather: Sendable, Identifiable {
    public let id: String
    /// Warnings about the input and options, and about files that were not uploaded. Only the submitting program gets
    /// them.
    public let warnings: [String]
    let cluster: Cluster

    /// The results of the shards that succeed, as the job runs.
    public var results: GatherResults { GatherResults(gather: self) }

    public func status() async throws -> GatherStatus {
        try await withHandle { [id, operations = cluster.operations] handle, _ in
            var status = GatherStatus(handle)
            guard status.state == .running else { return status }
            status.waiting =
                try await operations.client.query(.gather(id))["waiting"]?.arrayValue?.compactMap(\.stringValue) ?? []
            return status
        }
    }

    /// Waits for the job's end, whether it succeeds or not. Warnings about checkpoints go to standard error meanwhile.
    public func wait() async throws -> GatherStatus {
        try await withHandle(waits: true) { handle, _ in
            let warnings = JobWarnings(following: handle, onWarning: warn)
            while !handle.job.state.isTerminal { try await handle.nextChange() }
            warnings.warnOfCheckpoints()
            return GatherStatus(handle)
        }
    }

    /// Waits for the job's end, and returns what `coterie scatter` prints: the output of the merge, or else that of all
    /// shards. Throws if the job failed or was cancelled. Warnings about a repeated header, discarded files and
    /// killed background processes go to standard error.
    public func output() async throws -> [UInt8] {
        try await output(onWarning: warn)
    }

    func warn(_ text: String) { _ = writeAll(2, Array("coterie: warning: gather \(id): \(text)\n".utf8)) }

    /// Like ``output()``, but passes warnings to `onWarning`.
    public func output(onWarning: @escaping @Sendable (String) -> Void) async throws -> [UInt8] {
        try await withHandle(waits: true) { handle, _ in
            let warnings = JobWarnings(following: handle, onWarning: onWarning)
            defer { warnings.warnOfCheckpoints() }
            let reading = ResultReading(handle)
            var bytes: [UInt8] = []
            while handle.job.spec.merge == nil, let result = try await reading.next() {
                try await reading.results.pass(result) { bytes += $0 }
            }
            let merged: StoredResult? = handle.job.spec.merge == nil ? nil : try await reading.merged()
            try await merged?.read(.output) { bytes += $0 }
            try reading.warnings.add(aboutHeaders: reading.results.headerWarning, of: handle.job)
            reading.warnings.add(endOf: handle.job)
            reading.warnings.all.forEach(warnings.warn)
            await reading.acknowledgeAll()
            return bytes
        }
    }

    /// Waits for the job's end, and writes the files that its shards and its merge have put into `$COTERIE_OUT` to a
    /// directory, as `--out` does. It throws if the job failed or was cancelled, if two shards wrote a file with the
    /// same name, or if a file would replace an input that was edited after its upload, but writes the files of the
    /// finished shards first. It warns on standard error if shards are missing, or if the directory contains other files.
    public func saveFiles(to directory: String) async throws {
        try await withHandle(waits: true) { handle, _ in
            let warnings = JobWarnings(following: handle, onWarning: warn)
            try await ResultReading(handle).installFiles(in: OutputFolder(path: directory), onWarning: warnings.warn)
        }
    }

    /// Waits for the end of a job with ``ScatterOptions/inPlace`` that this machine has submitted, and applies its shards'
    /// changes to the folder of their inputs. After an interruption, a further call applies the rest.
    public func saveFiles() async throws {
        try await withHandle(waits: true) { handle, _ in
            let warnings = JobWarnings(following: handle, onWarning: warn)
            try await ResultReading(handle).installFiles(in: nil, onWarning: warnings.warn)
        }
    }

    /// The result of one shard, also of one that failed. Nil if the shard has not finished.
    public func result(ofShard shard: Int) async throws -> ShardOutput? {
        try await withHandle { handle, _ in
            guard let result = try await ResultReader(handle, follows: false).result(of: shard) else { return nil }
            return try await ShardOutput(result)
        }
    }

    /// Runs again those shards of an ended job that have no result, and then the job's merge. Returns without waiting;
    /// the result is false if there was nothing to run. If `workdir` or `files` is given, these files replace all files
    /// of the job. Finished shards still keep the results that they made with the old files, which causes a warning on
    /// standard error.
    @discardableResult
    public func retry(
        leaf: String? = nil, merge: String? = nil, workdir: String? = nil, files: [String] = [],
        options: RetryOptions = RetryOptions()
    )
        async throws -> Bool
    {
        try await withHandle { [operations = cluster.operations] handle, api in
            let tree = try await operations.tree(workdir: workdir, files: files, isStrict: handle.job.spec.strict)
            operations.limitWaiting(of: handle)
            var request = RetryRequest(leaf: leaf, merge: merge, files: tree.files, changes: options.changes)
            request.keepsCheckpoints = options.keepsCheckpoints
            tree.warnings.forEach(warn)
            return try await api.retry(handle, request, onWarning: warn)
        }
    }

    /// Stops the job. The results of its finished shards stay.
    public func cancel() async throws {
        _ = try await cluster.operations.run { [operations = cluster.operations] _ in
            try await operations.client.schedule(.cancelGather(id: id))
        }
    }

    /// Stops the job and removes it with its data, so that its id is free again.
    public func delete() async throws { try await cluster.delete(kind: "Gather", name: id) }

    /// The job's specification as the cluster has stored it. A test uses it to check that all clients submit the same
    /// job.
    package func specification() async throws -> ScatterGatherSpec {
        try await withHandle { handle, _ in handle.job.spec }
    }

    /// - Parameter waits: whether the caller waits for the job, and so also for a cluster in an outage.
    func withHandle<Value: Sendable>(
        waits: Bool = false, _ body: @escaping @Sendable (JobHandle, ClusterAPI) async throws -> Value
    ) async throws -> Value {
        let scope = JobScope()
        return try await cluster.operations.run(in: scope) { api in
            defer { scope.close() }
            if waits { try await cluster.operations.client.awaitJob(id) }
            return try await body(scope.open(id, api), api)
        }
    }
}

/// How far a scatter job has come.
public struct GatherStatus: Hashable, Sendable {
    public enum State: String, Hashable, Sendable {
        case running, succeeded, failed, cancelled
        /// Some shards failed, but no more than ``ScatterOptions/minSuccess`` allows.
        case partial
    }

    public struct Failure: Hashable, Sendable {
        /// The shard's number; nil if the merge or the job as a whole failed.
        public var shard: Int?
        public var node: String
        public var error: String
        /// The end of the command's standard error.
        public var standardError: String
        /// The shard's row, file or argument. Known for the first ten failed shards; otherwise empty.
        public var input: String = ""
    }

    public var state: State
    /// `total`, `succeeded`, `failed` and `running` count shards. `total` grows while input arrives, and `failed`
    /// includes shards that timed out.
    public var total: Int
    public var succeeded: Int
    public var failed: Int
    public var running: Int
    /// How many of the shards that succeeded came from the result cache.
    public var reused: Int
    /// The first failures.
    public var failures: [Failure]
    /// What a running job waits for, such as cores that other jobs hold.
    public var waiting: [String] = []
    /// When the job was submitted, in RFC 3339; nil if that was below feature level 5.
    public var submittedAt: String?
    /// The warnings of the earlier stages, and those from reading their results.
    public var sourceWarnings: [String]
    /// What keeps shards from continuing at their checkpoints, such as a file that they never make.
    public var checkpointWarnings: [String]
    /// Which of the hosts' files have made shards run again, and what the cache cannot see.
    public var cacheNotices: [String]

    init(_ handle: JobHandle) {
        let progress = handle.job.progress(now: handle.logTime)
        state = State(rawValue: handle.job.state.rawValue) ?? .failed
        (total, succeeded, running) = (progress.total, progress.successful, progress.running)
        (failed, reused) = (progress.failed + progress.timedOut, progress.reused ?? 0)
        submittedAt = handle.job.submittedAt
        sourceWarnings = handle.job.sourceWarnings()
        checkpointWarnings = handle.job.checkpointWarnings
        cacheNotices = handle.job.cacheNotices
        failures = progress.failures.map {
            Failure(
                shard: $0.shard, node: $0.node, error: $0.error, standardError: $0.standardError,
                input: $0.shard.map(handle.job.label(ofFailed:)) ?? "")
        }
    }
}
