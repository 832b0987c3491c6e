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

/// Sends and receives ``GatherMessage`` values over a stream.
final class GatherChannel {
    private static let batchBytes = 32 << 10
    private static let lingerTime = TimeSpan.milliseconds(10)

    /// Whether the small messages of one event loop turn are combined into one write.
    var batchesWrites = false
    /// With ``batchesWrites``: whether messages may wait up to ``lingerTime``, so that several turns share a write. Set
    /// it when the peer does not need the messages at once.
    var isLingering = false { didSet { scheduleFlush() } }
    private var unwritten: [UInt8] = []
    private var isFlushScheduled = false
    private var lingering: LoopTimer?
    private let stream: any GatherStream
    private var decoder = FrameDecoder(limit: GatherLimits.messageBytes)
    private(set) var isClosed = false
    private var onMessage: ((GatherMessage) -> Void)?
    private var onClosed: ((String) -> Void)?
    /// When the last bytes arrived from the peer.
    private(set) var lastHeard: MonotonicTime
    private let loop: EventLoop

    /// `onClosed` receives the reason, once. Not called after ``close()``.
    init(
        _ stream: any GatherStream, loop: EventLoop, onMessage: @escaping (GatherMessage) -> Void,
        onClosed: @escaping (String) -> Void
    ) {
        self.stream = stream
        self.loop = loop
        self.onMessage = onMessage
        self.onClosed = onClosed
        lastHeard = loop.now
        stream.start(
            onBytes: { [weak self] bytes in self?.received(bytes) },
            onEnd: { [weak self] in self?.fail("the other side closed") },
            onClose: { [weak self] error in self?.fail(error?.message ?? "the connection is closed") })
    }

    var isCongested: Bool { stream.isCongested }
    var onDrain: (() -> Void)? {
        get { stream.onDrain }
        set { if !isClosed { stream.onDrain = newValue } }
    }

    func send(_ message: GatherMessage) {
        guard !isClosed else { return }
        let bytes: [UInt8] = message.encoded
        guard batchesWrites, unwritten.count + bytes.count < GatherChannel.batchBytes else {
            flush()
            return stream.write(bytes)
        }
        unwritten += bytes
        scheduleFlush()
    }

    func flush() {
        guard !unwritten.isEmpty, !isClosed else { return }
        lingering?.stop()
        stream.write(unwritten)
        unwritten.removeAll(keepingCapacity: true)
    }

    private func scheduleFlush() {
        guard !unwritten.isEmpty, !isClosed else { return }
        if isLingering {
            let timer: LoopTimer = lingering ?? LoopTimer(loop: loop)
            lingering = timer
            if !timer.isActive { timer.start(after: GatherChannel.lingerTime) { [weak self] in self?.flush() } }
        } else if !isFlushScheduled {
            isFlushScheduled = true
            loop.beforeWaiting { [weak self] in
                self?.isFlushScheduled = false
                self?.flush()
            }
        }
    }

    /// The time since the last bytes from the peer.
    var silence: TimeSpan { loop.now - lastHeard }

    private func received(_ bytes: ArraySlice<UInt8>) {
        lastHeard = loop.now
        decoder.feed(bytes)
        do throws(WireError) {
            while !isClosed, let frame = try decoder.next() {
                onMessage?(try GatherMessage(frame))
            }
        } catch {
            fail("it said what is no message: \(error)")
        }
    }

    func fail(_ why: String) {
        guard !isClosed else { return }
        let report = onClosed
        close()
        report?(why)
    }

    func close() {
        guard !isClosed else { return }
        flush()
        lingering?.close()
        isClosed = true
        onMessage = nil
        onClosed = nil
        stream.onDrain = nil
        stream.close()
    }
}
