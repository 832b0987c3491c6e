// A cluster for scatter-gather within one process: services by name over socket pairs, the record of one job, and
// containers that can die.
import EventLoop
import Glibc
import Model
import ScatterClient
import ScatterCore
import ScatterJobs
import Scheduling
import Testing
import Wire

@testable import ScatterGather

/// An end of a socket pair, as a stream of the cluster.
final class PairStream: GatherStream {
    private let stream: ByteStream
    private var isOver = false
    let node: NodeID? = nil
    var onDrain: (() -> Void)?

    init(_ stream: ByteStream) {
        self.stream = stream
        stream.onDrain = { [weak self] in self?.onDrain?() }
    }

    var isCongested: Bool { stream.isCongested }
    func write(_ bytes: [UInt8]) { stream.write(bytes) }

    func start(
        onBytes: @escaping (ArraySlice<UInt8>) -> Void, onEnd: @escaping () -> Void,
        onClose: @escaping (CoterieError?) -> Void
    ) {
        stream.onBytes = { onBytes(Array($0)[...]) }
        stream.onEnd = onEnd
        stream.onClose = { error in onClose(error.map { CoterieError(.unavailable, "\($0)") }) }
        stream.resumeReading()
    }

    func close() { stream.close() }
}

final class GatherCluster {
    let loop: EventLoop
    /// The listeners by `POD/SERVICE`.
    fileprivate var listeners: [String: (owner: any GatherTransport, accept: (any GatherStream) -> Void)] = [:]
    let backend = LocalBackend()
    /// What the root has told its node of attempts.
    var attempts = ""

    init(_ loop: EventLoop) { self.loop = loop }

    /// The record of the job; nil before it is created.
    var job: ScatterJob? {
        var job = ScatterJob.absent
        guard let update = try? backend.update(segments: 0, batches: 0) else { return nil }
        update.apply(to: &job)
        return job
    }

    func transport(pod: String? = nil) -> any GatherTransport { Transport(self, pod: pod) }

    fileprivate func connect(_ service: String) -> (any GatherStream)? {
        guard let listener = listeners[service] else { return nil }
        var descriptors: [Int32] = [-1, -1]
        guard socketpair(AF_UNIX, Int32(SOCK_STREAM.rawValue) | Int32(SOCK_CLOEXEC.rawValue), 0, &descriptors) == 0,
            let near = try? ByteStream.adopt(loop: loop, descriptor: descriptors[0]),
            let far = try? ByteStream.adopt(loop: loop, descriptor: descriptors[1])
        else { return nil }
        listener.accept(PairStream(far))
        return PairStream(near)
    }

    private final class Transport: GatherTransport {
        private unowned let cluster: GatherCluster
        private let pod: String?

        init(_ cluster: GatherCluster, pod: String?) {
            self.cluster = cluster
            self.pod = pod
        }

        private func soon(_ body: @escaping () -> Void) { cluster.loop.beforeWaiting(body) }

        func dial(
            _ service: String, timeout: TimeSpan, then: @escaping (Result<any GatherStream, CoterieError>) -> Void
        ) {
            soon { [self] in
                if let stream = cluster.connect(service) {
                    then(.success(stream))
                } else {
                    then(.failure(CoterieError(.deadline, "nothing listens at \(service)")))
                }
            }
        }

        func listen(
            _ service: String, onConnection: @escaping (any GatherStream) -> Void,
            then: @escaping (CoterieError?) -> Void
        ) {
            guard let pod else { return soon { then(CoterieError(.notAllowed, "only a pod can listen")) } }
            cluster.listeners["\(pod)/\(service)"] = (self, onConnection)
            soon { then(nil) }
        }

        func record(_ lines: String, gather: String, then: @escaping (CoterieError?) -> Void) {
            cluster.attempts += lines
            soon { then(nil) }
        }

        func leaf(_ pod: String, of id: String, then: @escaping (Result<JSONValue, CoterieError>) -> Void) {
            gather(id, then: then)
        }

        func gather(_ id: String, then: @escaping (Result<JSONValue, CoterieError>) -> Void) {
            let cluster = self.cluster
            soon {
                if let job = cluster.job { return then(.success(job.document(pods: [], SchedulingMachine(), now: 0))) }
                then(.failure(CoterieError(.notFound, "there is no gather \(id)")))
            }
        }

        func lastExitCode(then: @escaping (Int32?) -> Void) { then(nil) }

        func reportUnkillable(then: @escaping (CoterieError?) -> Void) { then(nil) }

        func backend(for id: String) -> any ScatterBackend { cluster.backend }

        /// As at a node, a listener that a successor has replaced stays.
        func close() { cluster.listeners = cluster.listeners.filter { $0.value.owner !== self } }
    }
}

/// The root and the leaves of one job.
class GatherPods {
    let test: TestLoop
    let cluster: GatherCluster
    let directory: TestDirectory
    var root: GatherRoot?
    var leaves: [GatherLeaf] = []
    private(set) var leafExits: [Int32] = []
    private(set) var rootExit: Int32?
    private var lastOptions: GatherRootOptions?

    init(_ test: TestLoop, _ cluster: GatherCluster, in directory: TestDirectory) {
        self.test = test
        self.directory = directory
        self.cluster = cluster
    }

    func rootOptions(spec: ScatterGatherSpec?) -> GatherRootOptions {
        var options = GatherRootOptions(gather: "g", spec: spec)
        options.scratch = directory.path
        options.node = "root-node"
        return options
    }

    func startRoot(options: GatherRootOptions) throws {
        lastOptions = options
        let root = GatherRoot(
            loop: test.loop, options: options, transport: cluster.transport(pod: "gather-g-root"), report: test.report)
        root.onExit = { [weak self] code in self?.rootExit = code }
        try root.start()
        self.root = root
    }

    /// Another root takes over. A killed root says nothing more, and one that is stopped overlaps with its successor.
    func replaceRoot(isKilled: Bool) throws {
        root?.onExit = nil
        if isKilled { root?.exit(137) } else { root?.stop {} }
        try startRoot(options: try #require(lastOptions))
    }

    func startLeaves(_ count: Int) throws {
        for _ in 0..<count {
            var options = GatherLeafOptions(gather: "g", root: "gather-g-root")
            options.scratch = directory.path
            options.name = "leaf-\(leaves.count)"
            options.node = "node-\(leaves.count)"
            let leaf = GatherLeaf(
                loop: test.loop, options: options, transport: cluster.transport(), report: test.report)
            leaf.onExit = { [weak self] code in self?.leafExits.append(code) }
            try leaf.start()
            leaves.append(leaf)
        }
    }

    func tearDown() {
        root?.stop {}
        for leaf in leaves { leaf.stop {} }
        test.run(for: .milliseconds(20))
    }
}
