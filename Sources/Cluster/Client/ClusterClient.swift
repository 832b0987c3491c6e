// The client of a cluster, on an event loop. The command line, the console, the containers of patterns and CoterieClient
// use it.
import EventLoop
import Model
import Protocol
import Security
import Wire

/// A client of one cluster. Finds a reachable node among its addresses and moves to another when that node fails. Sends
/// requests again where that is safe; a command applies once, whatever happens to connections.
///
///     let job = NewJob(tube: "images", body: Array("resize 17.jpg".utf8))
///     let result = try await client.command(.queue(.put([job])))
///     let status = try await client.query(.status)
///
/// Every request exists in two forms: with a call-back, for hot paths, and `async`. Many requests can be in flight at
/// once. The client is confined to its event loop: use it from the loop's call-backs, or from tasks that prefer the
/// loop's executor. Programs outside this package use `CoterieClient`, which does that for them.
public final class ClusterClient {
    package let loop: EventLoop
    private let book: EndpointBook
    private let key: (any AccessKey)?
    let timeout: TimeSpan
    private let givesUpOnNobody: Bool
    let engine: RequestEngine
    private var generator: SeededGenerator
    private var dials: [ObjectIdentifier: ServiceDial] = [:]
    private var listeners: [ObjectIdentifier: ServiceListener] = [:]
    private var spare: SpareConnection?
    private var isClosed = false
    /// If set, the next command is the last of its session. The command that ends the session is sent right behind it,
    /// which saves a round trip.
    package var endsSessionWithNextCommand: Bool = false
    /// Set by nodes and consoles, whose connections never lead through a tunnel. Data for this machine is then not compressed.
    package var hasDirectRoutes: Bool = false
    /// For each command, in the order sent: the time until its answer, or nil if it has no answer yet. Set this
    /// property to an empty array to start recording; while it is nil, nothing is recorded.
    public var commandTimes: [TimeSpan?]?

    /// - Parameters:
    ///   - endpoints: addresses of nodes, tried in order. Unix sockets need no key.
    ///   - names: the host names behind `endpoints`. They are looked up again when no node answers.
    ///   - origin: where the addresses come from, in words, for the error message when no node answers.
    ///   - timeout: for all requests without a deadline of their own.
    ///   - givesUpOnNobody: fail as soon as no node listens at any address, if none has ever answered. Pass false in a
    ///     container that may start before its node: the client then tries until the timeout.
    public init(
        loop: EventLoop, endpoints: [SocketAddress], names: GivenAddresses? = nil, key: (any AccessKey)?,
        origin: String,
        timeout: TimeSpan, givesUpOnNobody: Bool = true,
        seed: UInt64 = .random(in: 0 ... .max)
    ) {
        self.loop = loop
        self.key = key
        self.timeout = timeout
        self.givesUpOnNobody = givesUpOnNobody
        book = EndpointBook(endpoints, names: names, origin: origin)
        var generator = SeededGenerator(seed: seed)
        engine = RequestEngine(
            loop: loop, book: book, key: key, givesUpOnNobody: givesUpOnNobody, generator: &generator)
        self.generator = generator
    }

    /// Refuses nodes of any other cluster, also when reconnecting. Call it before the first request. Nil accepts all.
    public func expectCluster(named name: String?) { book.cluster = name }

    /// Restricts the client to the given addresses. This is for queries about one node, which no other member may
    /// answer in its place. Call it before the first request.
    public func stayWithGivenNodes() { book.isFixed = true }

    /// A client with the same key for only this node of the cluster. It starts no relay if it cannot reach the node.
    package func client(ofNodeAt address: SocketAddress) -> ClusterClient {
        let client: ClusterClient = ClusterClient(
            loop: loop, endpoints: [address], key: key, origin: "a member", timeout: timeout)
        (client.book.cluster, client.book.isFixed, client.book.usesRoute) = (book.cluster, true, false)
        return client
    }

    /// Lets the requests of jobs that are under way wait for a lost network or leader, instead of timing out. With
    /// `coversAll`, all queries and commands without a deadline of their own wait for the network.
    package func waitForNetwork(_ wait: NetworkWait, coversAll: Bool, report: @escaping (String) -> Void) {
        engine.network = NetworkWatch(wait, coversAll: coversAll, of: engine, book: book, loop: loop, report: report)
    }

    package var hasLostNetwork: Bool { engine.network?.isLost ?? false }

    /// When the client last waited for the network or a leader. If never: zero, or nil if it would not wait for the network.
    package var lastOutage: MonotonicTime? {
        engine.network.flatMap { $0.isLocal && $0.lastOutage == .zero ? nil : $0.lastOutage }
    }

    package func renewKey(with renewal: KeyRenewal) { book.renewal = renewal }

    /// Closes all connections. Open requests fail with `interrupted`.
    public func close() {
        guard !isClosed else { return }
        isClosed = true
        engine.close()
        spare?.close()
        let dials = dials.values
        let listeners = listeners.values
        self.dials = [:]
        self.listeners = [:]
        for dial in dials { dial.fail(RequestEngine.closedError) }
        for listener in listeners { listener.close() }
    }

    // MARK: - Requests with call-backs

    /// Reads a JSON document. The call-back is never called before this method returns.
    @discardableResult
    public func query(
        _ query: Query, deadline: TimeSpan? = nil, then: @escaping (Result<JSONValue, CoterieError>) -> Void
    ) -> PendingRequest {
        let isOfJob: Bool = if case .scatterRecord = query { true } else { false }
        let request: PendingRequest = engine.ask(.query(query.path), timeout: deadline ?? timeout) { [weak self] in
            if isOfJob, case .success = $0 { self?.engine.network?.served() }
            guard case .failure(let error) = $0, error.code == .tooLarge, let self else {
                return then(ClusterClient.document($0))
            }
            queryPages(of: query, refusal: error, deadline: deadline, then: then)
        }
        if let network = engine.network, deadline == nil {
            if isOfJob || network.coversAll { network.cover(request, with: isOfJob ? .ofJob : nil) }
        }
        return request
    }

    /// Reads a job's document for a caller that waits for the job. The request outlasts an outage, even as the client's first.
    @discardableResult
    package func awaitJob(_ id: String, then: @escaping (Result<JSONValue, CoterieError>) -> Void) -> PendingRequest {
        let request: PendingRequest = query(.gather(id)) { [weak self] in
            if case .success = $0 { self?.engine.network?.served() }
            then($0)
        }
        engine.network?.cover(request, with: .ofWaitForJob)
        return request
    }

    /// Sends a command for the replicated state. `wait` is how long a reserve or acquire may wait; it is added to the
    /// deadline.
    @discardableResult
    public func command(
        _ command: StateCommand, wait: TimeSpan? = nil, deadline: TimeSpan? = nil, key: CommandKey? = nil,
        then: @escaping (Result<StateResult, CoterieError>) -> Void
    ) -> PendingRequest {
        let place = commandTimes?.count
        let began = loop.now
        commandTimes?.append(nil)
        let request = engine.ask(.command(command, wait: wait), key: key, timeout: deadline ?? timeout) {
            [weak self] answer in
            if let self, let place { commandTimes?[place] = loop.now - began }
            switch answer {
            case .success(.state(let result)): then(.success(result))
            case .success: then(.failure(CoterieError(.failed, "an answer of the wrong kind")))
            case .failure(let error): then(.failure(error))
            }
        }
        if let network = engine.network, deadline == nil {
            // A command that creates a job has no key yet.
            let isOfJob: Bool = if case .scatter(let scatter) = command { scatter.key != 0 } else { false }
            if isOfJob || network.coversAll { network.cover(request, with: isOfJob ? .ofJob : nil) }
        }
        if endsSessionWithNextCommand, case .command(_, let ticket) = request.kind {
            endsSessionWithNextCommand = false
            engine.ask(.endSession(ticket.session), timeout: .seconds(1)) { _ in }
        }
        return request
    }

    /// Makes a command that waits answer at once, with what it has been granted so far. Returns whether it was still open.
    package func endWait(of request: PendingRequest) -> Bool {
        defer { engine.abandon(request) }
        return request.isOpen
    }

    /// Sends an admin request to the node or to the cluster's membership: a document with a `verb`. Never sent again
    /// once a node may have begun to execute it.
    @discardableResult
    public func admin(
        _ order: JSONValue, deadline: TimeSpan? = nil, then: @escaping (Result<JSONValue, CoterieError>) -> Void
    ) -> PendingRequest {
        engine.ask(.admin(order), timeout: deadline ?? timeout) { then(ClusterClient.document($0)) }
    }

    /// Subscribes to a document. `onEnd` gets nil when the node ends the watch, or `unavailable` when the connection
    /// breaks after the first item: then the caller must decide where to resume.
    public func startWatch(
        _ query: Query, onItem: @escaping (JSONValue) -> Void, onEnd: @escaping (CoterieError?) -> Void
    ) -> WatchHandle {
        startUnparsedWatch(query, onItem: { (try? JSONValue(parsing: $0)).map(onItem) != nil }, onEnd: onEnd)
    }

    /// Like ``startWatch(_:onItem:onEnd:)``. `onItem` returns false for a malformed item.
    package func startUnparsedWatch(
        _ query: Query, onItem: @escaping ([UInt8]) -> Bool, onEnd: @escaping (CoterieError?) -> Void
    ) -> WatchHandle {
        let request = engine.ask(.watch(query.path, onItem: onItem), timeout: timeout) { answer in
            switch answer {
            case .success: onEnd(nil)
            case .failure(let error): onEnd(error)
            }
        }
        return WatchHandle(engine: engine, request: request)
    }

    /// Stops or resumes reading from the node, which holds up all answers. It is for a client that only relays one watch.
    package func throttle(isPaused: Bool) { engine.throttle(isPaused: isPaused) }

    /// True if a request has waited for its answer for longer than `span`.
    public func hasWaited(_ span: TimeSpan) -> Bool { engine.hasWaited(span) }

    private static func document(_ answer: Result<PendingRequest.Answer, CoterieError>) -> Result<
        JSONValue, CoterieError
    > {
        switch answer {
        case .success(.document(let document)): .success(document)
        case .success: .failure(CoterieError(.failed, "an answer of the wrong kind"))
        case .failure(let error): .failure(error)
        }
    }

    // MARK: - Streams between services

    /// Opens the connection for the next ``dial(_:timeout:then:)`` ahead of time, if the node is reached over the
    /// network rather than a Unix socket.
    package func prepareToDial() {
        guard spare == nil, !isClosed, let address = book.inOrder.first, !address.isUnix else { return }
        spare = SpareConnection(loop: loop, address: address, key: key, cluster: book.cluster)
    }

    /// Opens a byte stream to a listener for `service` anywhere in the cluster.
    public func dial(_ service: String, timeout: TimeSpan, then: @escaping (Result<RawStream, CoterieError>) -> Void) {
        guard !isClosed else { return loop.beforeWaiting { then(.failure(RequestEngine.closedError)) } }
        let dial = ServiceDial(
            service: service, loop: loop, book: book, key: key, timeout: timeout, givesUpOnNobody: givesUpOnNobody,
            backOff: newBackOff())
        dials[ObjectIdentifier(dial)] = dial
        // Discard the spare connection if the client has switched to another node since the connection was opened.
        if spare?.address != book.inOrder.first { spare.take()?.close() }
        dial.start(on: spare.take()) { [weak self, weak dial] result in
            if let dial { self?.dials[ObjectIdentifier(dial)] = nil }
            then(result)
        }
    }

    /// Offers `service` to the cluster. `then` reports the first registration, or why it failed. After that the
    /// listener registers again whenever its connection breaks, until it is closed.
    public func listen(
        _ service: String, onConnection: @escaping (RawStream) -> Void,
        then: @escaping (Result<ServiceListener, CoterieError>) -> Void
    ) {
        guard !isClosed else { return loop.beforeWaiting { then(.failure(RequestEngine.closedError)) } }
        let listener = ServiceListener(
            service: service, loop: loop, book: book, key: key, timeout: timeout, givesUpOnNobody: givesUpOnNobody,
            generator: generator.fork(),
            onConnection: onConnection)
        let id = ObjectIdentifier(listener)
        listeners[id] = listener
        listener.onClosed = { [weak self] in self?.listeners[id] = nil }
        listener.start(then: then)
    }

    private func newBackOff() -> RetryDelays { RetryDelays(generator: generator.fork()) }
}

/// Lets the caller end a watch.
public final class WatchHandle {
    private let engine: RequestEngine
    let request: PendingRequest

    init(engine: RequestEngine, request: PendingRequest) {
        self.engine = engine
        self.request = request
    }

    /// Calls `report` with the node's words whenever the watch has missed something, because it was not read in time.
    package func onMissed(_ report: ((String) -> Void)?) { request.onMissed = report }

    /// Ends the watch. No further item is delivered, and `onEnd` is not called.
    public func cancel() { engine.cancel(request) }
}
