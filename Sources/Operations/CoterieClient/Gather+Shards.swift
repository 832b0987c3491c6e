// Monitors and cancels individual shards of a scatter job, and fetches their logs and files.
import API
import Model
import ScatterClient
import ScatterCore
import ScatterJobs

/// An attempt at a shard whose command is running.
public struct RunningAttempt: Hashable, Sendable {
    public var shard: Int
    /// The number of the attempt, starting at 1.
    public var attempt: Int
    public var node: String
    /// The shard's argument, file or parameters.
    public var input: String
    public var duration: Duration

    /// Whether its leaf does not answer, as on a host that is down. The ``duration`` is then zero.
    public var isSilent: Bool { duration == .zero }
}

/// A piece of a shard's output, which may end in the middle of a line.
public struct ShardLog: Hashable, Sendable {
    public enum Stream: String, Hashable, Sendable {
        case stdout, stderr
        /// One line that says why the shard or the job failed.
        case failure
    }

    /// The shard's number; nil for the merge, and for the job as a whole.
    public var shard: Int?
    public var attempt: Int
    public var node: String
    public var stream: Stream
    public var bytes: [UInt8]

    /// The bytes as a string. Invalid UTF-8 is replaced.
    public var text: String { String(decoding: bytes, as: UTF8.self) }
}

extension Gather {
    /// The attempts that run now, by shard.
    public func running() async throws -> [RunningAttempt] {
        try await withRoot { try await $0.running() }.map {
            RunningAttempt(
                shard: $0.shard, attempt: $0.attempt, node: $0.node, input: $0.label,
                duration: .milliseconds($0.milliseconds))
        }
    }

    /// Passes the shards' logs to `receive`, which must not block. The logs are the standard error of all shards, and
    /// the standard output of the shards that are running or have failed.
    /// - Parameter follow: continue until the job, or the chosen shard, has ended.
    public func logs(shard: Int? = nil, follow: Bool = false, receive: @escaping @Sendable (ShardLog) -> Void)
        async throws
    {
        try await withHandle(waits: follow) { handle, api in
            try await JobLog(api, handle, shard: shard).read(follows: follow) { chunk in
                guard !chunk.bytes.isEmpty, let stream = ShardLog.Stream(rawValue: chunk.stream.rawValue) else {
                    return
                }
                receive(
                    ShardLog(
                        shard: chunk.shard, attempt: chunk.attempt, node: chunk.node, stream: stream, bytes: chunk.bytes
                    ))
            }
        }
    }

    /// Stops these shards, which then count as failed, while the job continues. Returns those that are cancelled; the others had finished.
    @discardableResult
    public func cancel(shards: [Int]) async throws -> [Int] { try await withRoot { try await $0.cancel(shards) } }

    /// Saves the output files of the failed shards, and returns the numbers of those shards. For shard N, the files
    /// that its last attempt put into `$COTERIE_OUT` are written to `directory/failed-N`.
    @discardableResult
    public func saveFailedFiles(to directory: String) async throws -> [Int] {
        try await withHandle { handle, _ in
            try await handle.saveFailedFiles(below: directory, onWarning: warn).map(\.shard)
        }
    }

    /// Saves the checkpoints of the unfinished shards, and returns the numbers of those shards. That of shard N is written to
    /// `directory/checkpoint-N`.
    @discardableResult
    public func saveCheckpoints(to directory: String) async throws -> [Int] {
        try await withHandle { handle, _ in try await handle.saveCheckpoints(below: directory).map(\.shard) }
    }

    private func withRoot<Value: Sendable>(_ body: @escaping @Sendable (RootConnection) async throws -> Value)
        async throws -> Value
    {
        try await withHandle { handle, api in
            let root = RootConnection(api, handle)
            defer { root.close() }
            return try await body(root)
        }
    }
}
