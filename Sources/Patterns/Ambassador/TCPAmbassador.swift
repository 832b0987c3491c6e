// The TCP ambassador (`coterie ambassador tcp` and `coterie ambassador queue`): the app connects to localhost, and the
// ambassador forwards the connection to the service.
import PatternKit
import EventLoop
import Model
import Protocol
import Transport

public struct TCPAmbassadorOptions: Sendable {
    public static let retryLimit = 100

    public var listen: SocketAddress
    /// How long one attempt may take.
    public var connectTimeout: TimeSpan = .seconds(3)
    /// Number of further attempts after a failed one, at most ``retryLimit``.
    public var retries = 3
    /// Pause after all addresses of the service have been tried.
    public var retryDelay: TimeSpan = .milliseconds(100)
    public var maxConnections = 10_000
    /// If set, connections over loopback are served only for this user and root.
    public var owner: UInt32?
    public var inherited: InheritedListeners = .current

    public init(listen: SocketAddress) { self.listen = listen }
}

public final class TCPAmbassador: ProgressSource {
    private let loop: EventLoop
    private let options: TCPAmbassadorOptions
    private let route: any ServiceRoute
    private var listener: Listener?
    private let counter: FlowCounter
    private let report: Report
    private var hasRefusedUser: Bool = false
    private let connections: ForwardedConnections
    private var stopping: GracefulStop?
    /// Short, because the ambassador cannot tell a request from data that gets no answer.
    private static let closeLimit: TimeSpan = .seconds(1)
    private static let answerPause: TimeSpan = .milliseconds(200)

    /// `report` gets a line for each connection that cannot be served.
    public init(
        loop: EventLoop, options: TCPAmbassadorOptions, route: any ServiceRoute,
        report: @escaping Report = reportToStandardError
    ) {
        self.loop = loop
        self.options = options
        self.route = route
        self.report = report
        counter = FlowCounter("\(options.listen)", unit: "connections")
        let limits = ForwardedConnections.Limits(
            connectTimeout: options.connectTimeout, retries: options.retries, retryDelay: options.retryDelay,
            connections: options.maxConnections)
        connections = ForwardedConnections(loop: loop, limits: limits, report: report)
    }

    public func start() throws(CoterieError) {
        let listener = try ListenerHandover.open(loop: loop, at: options.listen, inherited: options.inherited)
        listener.onConnection = { [weak self] stream in
            guard let self else { return stream.close() }
            if let owner = options.owner, stream.isFromOtherLocalUser(than: owner) { return refuse(stream) }
            connections.add(stream, by: route, counter: counter)
        }
        self.listener = listener
    }

    /// Reports only the first refusal, so that another user cannot fill the log.
    private func refuse(_ stream: ByteStream) {
        if !hasRefusedUser {
            let user: String = stream.peerUID.map { "uid \($0)" } ?? "an unknown user"
            report("ambassador: refused \(user): outside a pod, it serves only its own user and root")
        }
        hasRefusedUser = true
        stream.close()
    }

    /// Nil before ``start()``.
    public var localAddress: SocketAddress? { listener?.localAddress }
    public var connectionCount: Int { connections.count }
    public var flows: [FlowAccount] { [counter.account] }

    /// Stops once the server has answered on the open connections. A second call stops at once.
    public func finish(_ done: @escaping () -> Void) {
        guard stopping == nil else {
            stop()
            return done()
        }
        var open: Set<UInt64> = connections.busy(pause: TCPAmbassador.answerPause)
        stopping = GracefulStop(loop: loop, closeLimit: TCPAmbassador.closeLimit) { [connections] in
            open.formIntersection(connections.busy(pause: TCPAmbassador.answerPause))
            return !open.isEmpty
        } closeIdle: { [unowned self] in
            ListenerHandover.close(listener.take())
            connections.closeIdle()
            return connections.count
        } then: { [unowned self] _ in
            stop()
            done()
        }
    }

    /// Stops listening and closes all connections.
    public func stop() {
        stopping?.cancel()
        listener?.close()
        listener = nil
        connections.closeAll()
    }
}
