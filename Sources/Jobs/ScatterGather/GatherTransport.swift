// The connections of a scatter-gather job between root, leaves and cluster, as protocols. Tests replace them
// with socket pairs in one process.
import Client
import EventLoop
import Model
import PatternKit
import ScatterClient
import ScatterCore
import ScatterJobs
import Wire

/// A byte stream in both directions with back-pressure. No callback follows ``close()``.
public protocol GatherStream: AnyObject {
    var isCongested: Bool { get }
    /// The node through which the stream was dialled.
    var node: NodeID? { get }
    var onDrain: (() -> Void)? { get set }
    func write(_ bytes: [UInt8])
    func start(
        onBytes: @escaping (ArraySlice<UInt8>) -> Void, onEnd: @escaping () -> Void,
        onClose: @escaping (CoterieError?) -> Void)
    func close()
}

/// The operations that the processes of a job need from the cluster. Confined to the event loop. Each callback comes
/// once, never from within the call.
public protocol GatherTransport: AnyObject {
    func dial(_ service: String, timeout: TimeSpan, then: @escaping (Result<any GatherStream, CoterieError>) -> Void)
    /// Registers a service below this pod's own name. `then` receives the result of the first registration; later
    /// renewals are automatic.
    func listen(
        _ service: String, onConnection: @escaping (any GatherStream) -> Void, then: @escaping (CoterieError?) -> Void)
    /// Sends lines of the ``GatherAttemptRecord``, which describe the job's attempts, to this pod's node.
    func record(_ lines: String, gather: String, then: @escaping (CoterieError?) -> Void)
    /// The job's document, as printed by `gather show`.
    func gather(_ id: String, then: @escaping (Result<JSONValue, CoterieError>) -> Void)
    /// At least those members of the document that one leaf needs: the job's state, and the leaf's lease.
    func leaf(_ pod: String, of id: String, then: @escaping (Result<JSONValue, CoterieError>) -> Void)
    /// Tells this pod's node that the container has a process which SIGKILL does not end.
    func reportUnkillable(then: @escaping (CoterieError?) -> Void)
    /// The code with which this container has last ended; nil in its first run.
    func lastExitCode(then: @escaping (Int32?) -> Void)
    /// Access to the record and the data of a job.
    func backend(for id: String) -> any ScatterBackend
    /// Stops listening.
    func close()
}

extension GatherTransport {
    func dial(_ service: String, timeout: TimeSpan) async throws(CoterieError) -> any GatherStream {
        var outcome: Result<any GatherStream, CoterieError> = .failure(CoterieError(.failed, "no answer"))
        await withCheckedContinuation { continuation in
            dial(service, timeout: timeout) {
                outcome = $0
                continuation.resume()
            }
        }
        return try outcome.get()
    }

    func gather(_ id: String) async throws(CoterieError) -> JSONValue {
        try await withCheckedContinuation { continuation in gather(id) { continuation.resume(returning: $0) } }.get()
    }

    func leaf(_ pod: String, of id: String) async throws(CoterieError) -> JSONValue {
        try await withCheckedContinuation { continuation in leaf(pod, of: id) { continuation.resume(returning: $0) } }
            .get()
    }

    /// Reads where the job's pods are. `then` gets nil if the node does not answer.
    func placement(of id: String, then: @escaping (PodPlacement?) -> Void) {
        gather(id) { then((try? $0.get()).map(PodPlacement.init(inJob:))) }
    }

    /// The job's document; nil if there is no such job. Waits until the cluster answers.
    func existingGather(_ id: String, loop: EventLoop) async throws(CoterieError) -> JSONValue? {
        while true {
            do { return try await gather(id) } catch {
                if error.code == .notFound { return nil }
                guard error.isTransient else { throw error }
                await loop.sleep(.milliseconds(200))
            }
        }
    }

    /// Registers a service, and tries again until that works.
    func keepListening(
        _ service: String, loop: EventLoop, report: @escaping Report, onConnection: @escaping (any GatherStream) -> Void
    ) {
        listen(service, onConnection: onConnection) { [weak self] error in
            guard let error else { return }
            report("root: cannot listen as \(service): \(error.message); trying again")
            LoopTimer(loop: loop).start(after: .seconds(1)) {
                self?.keepListening(service, loop: loop, report: report, onConnection: onConnection)
            }
        }
    }
}

extension RawStream: GatherStream {
    public func write(_ bytes: [UInt8]) { write(bytes[...]) }
}

/// The transport of real jobs: connects through the cluster.
public final class ClusterGatherTransport: GatherTransport {
    private let loop: EventLoop
    private let client: ClusterClient
    private var listeners: [ServiceListener] = []

    public init(loop: EventLoop, client: ClusterClient) { (self.loop, self.client) = (loop, client) }

    public func backend(for id: String) -> any ScatterBackend { ClusterBackend(loop: loop, client: client, id: id) }

    public func dial(
        _ service: String, timeout: TimeSpan, then: @escaping (Result<any GatherStream, CoterieError>) -> Void
    ) {
        client.dial(service, timeout: timeout) { then($0.map { $0 }) }
    }

    public func listen(
        _ service: String, onConnection: @escaping (any GatherStream) -> Void, then: @escaping (CoterieError?) -> Void
    ) {
        client.listen(service, onConnection: { onConnection($0) }) { [weak self] result in
            switch result {
            case .success(let listener):
                self?.listeners.append(listener)
                then(nil)
            case .failure(let error): then(error)
            }
        }
    }

    public func record(_ lines: String, gather: String, then: @escaping (CoterieError?) -> Void) {
        let order: JSONValue = ["verb": "attempts", "gather": .string(gather), "lines": .string(lines)]
        client.admin(order) { answer in
            if case .failure(let error) = answer { then(error) } else { then(nil) }
        }
    }

    public func gather(_ id: String, then: @escaping (Result<JSONValue, CoterieError>) -> Void) {
        client.query(.gather(id)) { then($0) }
    }

    public func leaf(_ pod: String, of id: String, then: @escaping (Result<JSONValue, CoterieError>) -> Void) {
        client.query(.leaf(pod, gather: id)) { then($0) }
    }

    public func lastExitCode(then: @escaping (Int32?) -> Void) {
        let name: JSONValue = .string(environmentVariable("COTERIE_CONTAINER") ?? "leaf")
        client.query(.ownPod, deadline: .seconds(30)) { answer in
            let own: JSONValue? = (try? answer.get())?["containers"]?.arrayValue?.first { $0["name"] == name }
            then(own?["lastExitCode"]?.intValue.map { Int32(clamping: $0) })
        }
    }

    public func reportUnkillable(then: @escaping (CoterieError?) -> Void) {
        let container: String = environmentVariable("COTERIE_CONTAINER") ?? "leaf"
        client.query(.ownUnkillable(container: container), deadline: .seconds(5)) { answer in
            if case .failure(let error) = answer { then(error) } else { then(nil) }
        }
    }

    public func close() {
        for listener in listeners { listener.close() }
        listeners = []
    }
}
