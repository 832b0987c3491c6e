// The root of a pool: runs scatter-gather jobs without a Coterie cluster, on leaves that stay. To its clients it looks like a node that
// knows only this kind of job, so `coterie scatter --address …` works as with a cluster. On Kubernetes, the root and the leaves are
// Deployments, and a headless Service leads both leaves and clients to the root.
//
//     client ── hello, createGather, dial gather-ID-root/client ──▶ pool ── one ``GatherRoot`` for each job
//     leaf   ── hello, dial pool/leaf ── idle ──▶ employ ──▶ leaf of one job, until that is over ──▶ idle
//
// Everybody shows the same key. Whoever has it may run commands on the leaves, and nothing else anywhere.
import PatternKit
import Client
import EventLoop
import Model
import Protocol
import ScatterCore
import Scheduling
import Security
import Transport
import Wire

public struct GatherPoolOptions: Sendable {
    public var listen: SocketAddress
    public var key: any AccessKey
    /// Reads the words of a root's container, as `Expansion.gather` writes them.
    public var root: @Sendable ([String]) throws(CoterieError) -> GatherRootOptions

    public init(
        listen: SocketAddress, key: any AccessKey,
        root: @escaping @Sendable ([String]) throws(CoterieError) -> GatherRootOptions
    ) {
        self.listen = listen
        self.key = key
        self.root = root
    }

    /// The service that leaves without a job dial.
    static let leafService = "pool/leaf"
}

public final class GatherPool: SuppliedContainer {
    static let helloTimeout = TimeSpan.seconds(10)
    static let connectionLimit = 10_000

    private final class Job {
        let root: GatherRoot
        let transport: PooledGatherTransport
        let leafWords: [String]
        let parallel: Int
        var scratch: String?

        init(_ root: GatherRoot, _ transport: PooledGatherTransport, leafWords: [String], parallel: Int) {
            self.root = root
            self.transport = transport
            self.leafWords = leafWords
            self.parallel = parallel
        }
    }

    private let loop: EventLoop
    private let options: GatherPoolOptions
    private let report: Report
    private let welcome: Welcome
    private let began: MonotonicTime
    private var listener: Listener?
    private var links: [UInt64: FrameLink] = [:]
    private var nextLink: UInt64 = 1
    /// The records of the jobs, as in a cluster.
    private var records = SchedulingMachine()
    private var lastIndex: UInt64 = 0
    /// Replies by session and sequence: a client repeats a command when it has lost the connection.
    private var replies: [SessionID: [UInt64: [UInt8]]] = [:]
    private var jobs: [String: Job] = [:]
    private var idle: [UInt64: RawStream] = [:]
    private var nextIdle: UInt64 = 1
    private let beat: LoopTimer
    private var isStopping = false

    public var onExit: ((Int32) -> Void)?
    public var localAddress: SocketAddress? { listener?.localAddress }

    public init(loop: EventLoop, options: GatherPoolOptions, report: @escaping Report = reportToStandardError) {
        self.loop = loop
        self.options = options
        self.report = report
        began = loop.now
        beat = LoopTimer(loop: loop)
        var system = SystemRandomNumberGenerator()
        welcome = Welcome(
            agreedProtocol: Hello.maximumProtocol, node: NodeID(high: system.next(), low: system.next()),
            name: ProgramIdentity.current.name)
    }

    public func start() throws(CoterieError) {
        let listener = try openListener(loop: loop, at: options.listen, environment: .current)
        listener.onConnection = { [weak self] stream in self?.accept(stream) }
        self.listener = listener
        beat.start(every: .seconds(1)) { [weak self] in
            guard let self else { return }
            for stream in idle.values { stream.write(GatherMessage.alive.encoded) }
            employ()
        }
    }

    public func stop(_ done: @escaping () -> Void) {
        guard !isStopping else { return done() }
        isStopping = true
        listener?.close()
        beat.close()
        for stream in idle.values { stream.close() }
        idle = [:]
        for link in links.values { link.close() }
        links = [:]
        for job in Array(jobs.values) { job.root.stop {} }
        let exit = onExit
        onExit = nil
        exit?(0)
        done()
    }

    // MARK: - Connections

    private func accept(_ stream: ByteStream) {
        guard links.count < GatherPool.connectionLimit,
            let tls = try? TLSSession(role: .server, key: options.key)
        else { return stream.close() }
        stream.probeSilence()
        // Only small frames are accepted before the hello.
        let link = FrameLink(SecureStream(loop: loop, stream: stream, tls: tls), frameLimit: 4_096)
        let number = nextLink
        nextLink += 1
        links[number] = link
        let timer = LoopTimer(loop: loop)
        timer.start(after: GatherPool.helloTimeout) { [weak self] in
            timer.close()
            self?.links.removeValue(forKey: number)?.close()
        }
        link.onClose = { [weak self] _ in
            timer.close()
            self?.links[number] = nil
        }
        link.onFrame = { [weak self, weak link] frame in
            guard let self, let link else { return }
            timer.close()
            guard frame.kind == FrameKind.hello.rawValue, let hello = try? Hello(decoding: frame.payload),
                hello.role == .client, let version = hello.agreedProtocol
            else {
                link.close()
                links[number] = nil
                return
            }
            var welcome = welcome
            welcome.agreedProtocol = version
            link.raiseFrameLimit(to: Limits.frameBytes)
            link.onFrame = { [weak self, weak link] frame in
                if let link { self?.received(frame, link, number) }
            }
            link.send(kind: FrameKind.welcome.rawValue, payload: welcome.encoded)
        }
        link.start()
    }

    private func received(_ frame: Frame, _ link: FrameLink, _ number: UInt64) {
        switch FrameKind(rawValue: frame.kind) {
        case .request:
            let response: ClientResponse
            if let request = try? ClientRequest(decoding: frame.payload) {
                response = answer(request)
            } else {
                response = .failure(CoterieError(.badInput, "a request that this version does not know"))
            }
            link.send(kind: FrameKind.response.rawValue, channel: frame.channel, payload: response.encoded)
        case .dial:
            var reader = ByteReader(frame.payload)
            let service = (try? reader.string(max: 4_096)) ?? ""
            guard let receive = receiver(of: service) else {
                let error = CoterieError(.notFound, "there is no service \(service)")
                link.send(kind: FrameKind.refused.rawValue, payload: error.encoded)
                return
            }
            links[number] = nil
            link.send(kind: FrameKind.connected.rawValue)
            let (stream, pending) = link.becomeRaw()
            receive(RawStream(loop: loop, stream, pending: pending))
        default: break
        }
    }

    /// The receiver of connections to a service: the root of a job, or the pool itself for leaves.
    private func receiver(of service: String) -> ((RawStream) -> Void)? {
        if service == GatherPoolOptions.leafService { return { [weak self] in self?.leafArrived($0) } }
        for (id, job) in jobs where service == "gather-\(id)-root/client" {
            return job.transport.handlers["client"].map { handler in { handler($0) } }
        }
        return nil
    }

    // MARK: - Requests

    private func answer(_ request: ClientRequest) -> ClientResponse {
        switch request {
        case .query(let path):
            let parts = path.split(separator: "/").map(String.init)
            switch (parts.first, parts.count) {
            case ("version", 1): return .success(JSONValue.object([.init("pool", .string(welcome.name))]).utf8)
            case ("members", 1): return .success(JSONValue.object([.init("members", [])]).utf8)
            case ("pods", 1):
                // The roots that keep a result. They are no pods here, but clients know them by these names.
                let roots = jobs.keys.sorted().map { id -> JSONValue in
                    ["metadata": ["name": .string("gather-\(id)-root")], "status": ["phase": "Running"]]
                }
                return .success(JSONValue.object([.init("items", .array(roots))]).utf8)
            case ("gathers", 1): return .success(records.gatherListDocument.utf8)
            case ("gathers", 2):
                guard let record = records.gather(parts[1]) else {
                    return .failure(CoterieError(.notFound, "there is no gather \(parts[1])"))
                }
                return .success(records.gatherDocument(record).utf8)
            default: return .failure(GatherPool.foreign)
            }
        case .command(let command):
            if case .endSession = command.command {
                replies[command.session] = nil
                return .success(StateResult.done.encoded)
            }
            if let known = replies[command.session]?[command.sequence] { return .success(known) }
            guard case .scheduling(let order) = command.command else { return .failure(GatherPool.foreign) }
            let result: SchedulingResult
            switch order {
            case .createGather(let seed, let pods): result = create(seed, pods)
            case .cancelGather(let id), .finishGather(let id, .cancelled, _):
                result = apply(order)
                jobs[id]?.root.stop {}
            case .forgetGather: result = apply(order)
            default: return .failure(GatherPool.foreign)
            }
            let reply = StateResult.scheduling(result).encoded
            replies[command.session, default: [:]][command.sequence] = reply
            replies[command.session] = replies[command.session]?.filter { $0.key >= command.firstOutstanding }
            return .success(reply)
        case .admin, .watch: return .failure(GatherPool.foreign)
        }
    }

    private static let foreign = CoterieError(
        .badInput, "this is a pool for scatter-gather jobs and no Coterie cluster",
        hint: "name a node of the cluster with --address")

    fileprivate func apply(_ command: SchedulingCommand) -> SchedulingResult {
        lastIndex += 1
        return records.apply(command, index: lastIndex, now: UInt64((loop.now - began).milliseconds))
    }

    private func create(_ seed: GatherSeed, _ pods: [PodSpec]) -> SchedulingResult {
        func refused(_ why: String) -> SchedulingResult { .refused(.badInput, why, hint: nil) }
        guard !isStopping, let root = pods.first, let container = root.containers.first,
            let leaf = pods.dropFirst().first?.containers.first
        else { return refused("the job has no root or no leaves") }
        do throws(CoterieError) {
            var rootOptions = try options.root(container.command)
            guard rootOptions.gather == seed.id else { return refused("the root is another job's") }
            let scratch = try holdInput(of: root, &rootOptions)
            let result = apply(.createGather(seed, pods: pods))
            guard result.error == nil else {
                if let scratch { removeScratch(scratch) }
                return result
            }
            let transport = PooledGatherTransport(pool: self, loop: loop)
            let job = Job(
                GatherRoot(loop: loop, options: rootOptions, transport: transport, report: report), transport,
                leafWords: leaf.command, parallel: pods.count - 1)
            job.scratch = scratch
            jobs[seed.id] = job
            job.root.onExit = { [weak self] _ in self?.ended(seed.id) }
            try job.root.start()
            employ()
            return result
        } catch {
            ended(seed.id)
            return refused(error.message)
        }
    }

    /// A client that does not wait for the result puts its input into the root's pod. Here that is a file.
    private func holdInput(of pod: PodSpec, _ options: inout GatherRootOptions) throws(CoterieError) -> String? {
        guard options.input != nil, case .files(let files, _)? = pod.volumes.first?.source, let input = files["input"]
        else { return nil }
        let scratch = try makeScratch(in: options.scratch)
        try writeFileDurably(scratch + "/input", input, mode: 0o600)
        options.input = scratch + "/input"
        return scratch
    }

    private func ended(_ id: String) {
        if let scratch = jobs.removeValue(forKey: id)?.scratch { removeScratch(scratch) }
    }

    // MARK: - Leaves

    private func leafArrived(_ stream: RawStream) {
        let number = nextIdle
        nextIdle += 1
        idle[number] = stream
        let gone = { [weak self] in if let stream = self?.idle.removeValue(forKey: number) { stream.close() } }
        stream.start(onBytes: { _ in gone() }, onEnd: gone, onClose: { _ in gone() })
        employ()
    }

    /// Gives idle leaves to the jobs that have the smallest share of what they asked for.
    private func employ() {
        while let number = idle.keys.min() {
            let wanting = jobs.values.filter { $0.root.phase == .running && $0.root.leaves.count < $0.parallel }
            let next = wanting.min {
                $0.root.leaves.count * $1.parallel < $1.root.leaves.count * $0.parallel
            }
            guard let next, let stream = idle.removeValue(forKey: number) else { return }
            stream.write(GatherMessage.employ(next.leafWords).encoded)
            next.transport.handlers["leaf"]?(stream)
        }
    }
}

/// Connects the root of one job with the pool in the same process.
private final class PooledGatherTransport: GatherTransport {
    private weak var pool: GatherPool?
    private let loop: EventLoop
    var handlers: [String: (any GatherStream) -> Void] = [:]

    init(pool: GatherPool, loop: EventLoop) {
        self.pool = pool
        self.loop = loop
    }

    func dial(_ service: String, timeout: TimeSpan, then: @escaping (Result<any GatherStream, CoterieError>) -> Void) {
        loop.beforeWaiting { then(.failure(CoterieError(.badInput, "a root dials nobody"))) }
    }

    func listen(
        _ service: String, onConnection: @escaping (any GatherStream) -> Void, then: @escaping (CoterieError?) -> Void
    ) {
        handlers[service] = onConnection
        loop.beforeWaiting { then(nil) }
    }

    func command(_ command: SchedulingCommand, then: @escaping (Result<SchedulingResult, CoterieError>) -> Void) {
        let result = pool?.apply(command) ?? .unchanged
        loop.beforeWaiting { then(result.error.map { .failure($0) } ?? .success(result)) }
    }

    func record(_ lines: String, gather: String, then: @escaping (CoterieError?) -> Void) {
        loop.beforeWaiting { then(CoterieError(.notFound, "no node keeps records of attempts")) }
    }

    func gather(_ id: String, then: @escaping (Result<JSONValue, CoterieError>) -> Void) {
        // No root has a predecessor here.
        loop.beforeWaiting { then(.failure(CoterieError(.notFound, "there is no gather \(id)"))) }
    }

    func close() { handlers = [:] }
}
