// Access to a job's record and data in the cluster, as a protocol that tests implement within one process.
import Client
import EventLoop
import Model
import Protocol
import ScatterJobs
import Scheduling
import Wire

/// The record and the content store of one job. Confined to the event loop. Calls are not retried.
public protocol ScatterBackend: AnyObject {
    func command(_ command: ScatterJobCommand) async throws(CoterieError) -> SchedulingResult
    /// The job's record, without the first `segments` input segments and `batches` result batches, which the caller
    /// has.
    func update(segments: Int, batches: Int) async throws(CoterieError) -> ScatterJobUpdate
    func content(_ request: ContentRequest) async throws(CoterieError) -> [UInt8]
    func history() async throws(CoterieError) -> AttemptHistory
    func checkpoints(from shard: Int, isSingle: Bool) async throws(CoterieError) -> CheckpointList
    /// Calls back with the record's revision soon after it changes. Changes may be missed.
    func watch(_ onChange: @escaping (Int?) -> Void)
    /// Calls `onUpdate` with the whole record soon after each change, until `onUpdate` returns false or the watch
    /// fails. Then calls `onEnd`.
    func watchRecord(_ onUpdate: @escaping (ScatterJobUpdate) -> Bool, onEnd: @escaping () -> Void)
    /// When the client last waited for the network; zero if never, and nil if it does not wait for it.
    var lastOutage: MonotonicTime? { get }
    /// Whether blobs travel on streams to several nodes.
    var isSpread: Bool { get }
    func close()
}

/// Defaults for a backend that only reads an ended job, or that keeps its job in this process.
extension ScatterBackend {
    public var lastOutage: MonotonicTime? { nil }
    public var isSpread: Bool { false }

    public func history() async throws(CoterieError) -> AttemptHistory {
        var job = ScatterJob.absent
        try await update(segments: Int(UInt32.max), batches: Int(UInt32.max)).apply(to: &job)
        return job.history
    }

    public func checkpoints(from shard: Int, isSingle: Bool) async throws(CoterieError) -> CheckpointList { .absent }

    public func watchRecord(_ onUpdate: @escaping (ScatterJobUpdate) -> Bool, onEnd: @escaping () -> Void) { onEnd() }
}

public final class ClusterBackend: ScatterBackend {
    private let loop: EventLoop
    private let client: ClusterClient
    private let id: String
    private let store: HolderStreams
    private let timer: LoopTimer
    private var watching: WatchHandle?
    private var isClosed = false

    public init(loop: EventLoop, client: ClusterClient, id: String) {
        self.loop = loop
        self.client = client
        self.id = id
        store = HolderStreams(loop: loop, client: client, job: id)
        timer = LoopTimer(loop: loop)
    }

    public var lastOutage: MonotonicTime? { client.lastOutage }
    public var isSpread: Bool { store.isSpread }

    public func command(_ command: ScatterJobCommand) async throws(CoterieError) -> SchedulingResult {
        guard case .scheduling(let result) = try await client.command(.scatter(command)) else {
            throw CoterieError(.failed, "an answer of the wrong kind")
        }
        return result
    }

    public func update(segments: Int, batches: Int) async throws(CoterieError) -> ScatterJobUpdate {
        let answer = try await client.query(.scatterRecord(id, segments: segments, batches: batches))
        guard let update = ScatterJobUpdate(document: answer) else {
            throw CoterieError(.failed, "cannot read the job's record", hint: "use the release that the nodes run")
        }
        return update
    }

    public func content(_ request: ContentRequest) async throws(CoterieError) -> [UInt8] {
        try await store.send(request)
    }

    public func history() async throws(CoterieError) -> AttemptHistory {
        try await client.history(of: id, withLogs: true)
    }

    public func checkpoints(from shard: Int, isSingle: Bool) async throws(CoterieError) -> CheckpointList {
        let answer: JSONValue = try await client.query(.checkpoints(id, from: shard, isSingle: isSingle))
        guard let bytes = answer["checkpoints"]?.stringValue.flatMap({ Base64.decode($0) }),
            let list = try? CheckpointList(encoded: bytes)
        else {
            throw CoterieError(.failed, "cannot read the job's checkpoints", hint: "use the release that the nodes run")
        }
        return list
    }

    public func watch(_ onChange: @escaping (Int?) -> Void) {
        guard !isClosed else { return }
        watching = client.startWatch(
            .scatterRevision(id), onItem: { onChange($0["revision"]?.intValue.map { Int(clamping: $0) }) },
            onEnd: { [weak self] _ in
                guard let self, !isClosed else { return }
                timer.start(after: .milliseconds(100)) { [weak self] in self?.watch(onChange) }
            })
    }

    public func watchRecord(_ onUpdate: @escaping (ScatterJobUpdate) -> Bool, onEnd: @escaping () -> Void) {
        guard !isClosed else { return }
        watching = client.startWatch(
            .scatterRecord(id, segments: 0, batches: 0),
            onItem: { [weak self] document in
                guard ScatterJobUpdate(document: document).map(onUpdate) != true else { return }
                self?.watching?.cancel()
                onEnd()
            }, onEnd: { _ in onEnd() })
    }

    /// Opens the stream for the job's data in advance. The node keeps the stream waiting until the job
    /// exists.
    package func dial() { store.home.open() }

    public func close() {
        isClosed = true
        watching?.cancel()
        timer.close()
        store.close()
    }
}
