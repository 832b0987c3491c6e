// Runs the operations of the typed API, which are confined to the connection's event loop, for tasks on any thread.
import API
import Client
import EventLoop
import Glibc
import Manifests
import Model
import ScatterClient

/// Sendable, because only ``run(in:_:)`` and `loop.post` are called from outside the loop.
final class Operations: @unchecked Sendable {
    let loop: EventLoop
    let client: ClusterClient
    let timeout: TimeSpan

    init(loop: EventLoop, client: ClusterClient, timeout: TimeSpan) {
        (self.loop, self.client, self.timeout) = (loop, client, timeout)
    }

    /// Cancelling the calling task interrupts requests, and closes `scope`.
    func run<Value: Sendable>(in scope: JobScope? = nil, _ body: @escaping @Sendable (ClusterAPI) async throws -> Value)
        async throws -> Value
    {
        try Task.checkCancellation()
        let task = Task(executorPreference: loop.taskExecutor) { [self] in
            try await body(ClusterAPI(client: client, loop: loop, caller: hostName()) { UInt64(max(0, time(nil))) })
        }
        do {
            return try await withTaskCancellationHandler {
                try await task.value
            } onCancel: {
                task.cancel()
                close(scope)
            }
        } catch let failure as ManifestFailure {
            throw CoterieError(.badInput, failure.description)
        } catch let error as CoterieError {
            throw Cluster.thrown(error)
        }
    }

    func close(_ scope: JobScope?) {
        if let scope { loop.post { scope.close() } }
    }
}

/// Owns the handle of a job for one call or one iteration. Confined to the loop.
final class JobScope: @unchecked Sendable {
    private var handle: JobHandle?
    private var isClosed = false

    func adopt(_ handle: JobHandle) throws(CoterieError) {
        self.handle = handle
        if isClosed { close() }
        try handle.checkOpen()
    }

    /// The handle of an existing job. Later calls return the same one.
    func open(_ id: String, _ api: ClusterAPI) async throws(CoterieError) -> JobHandle {
        if let handle { return handle }
        guard let handle = try await api.job(id) else {
            throw CoterieError(
                .failed, "the input and the results of gather \(id) are not kept, because an older release ran it",
                hint: "submit the job again")
        }
        try adopt(handle)
        return handle
    }

    func close() {
        isClosed = true
        handle?.close(CoterieError(.interrupted, "the request was cancelled"))
    }
}
