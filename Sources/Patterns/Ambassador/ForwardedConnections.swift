// The connections that an ambassador (a proxy in the app's pod) forwards to a service. No bytes are lost while the
// service cannot be reached, because nothing is read from the app until the connection to the service is open.
import EventLoop
import Glibc
import Model
import PatternKit
import Protocol
import Transport

final class ForwardedConnections {
    struct Limits {
        /// How long one attempt may take.
        var connectTimeout: TimeSpan
        /// Number of further attempts after a failed one.
        var retries: Int
        /// Pause after all addresses of the service have been tried.
        var retryDelay: TimeSpan
        var connections: Int
    }

    private let loop: EventLoop
    private let limits: Limits
    private let report: Report
    private var connections: [UInt64: Connection] = [:]
    private var nextConnection: UInt64 = 0

    init(loop: EventLoop, limits: Limits, report: @escaping Report) {
        self.loop = loop
        self.limits = limits
        self.report = report
    }

    var count: Int { connections.count }
    /// Called when the last connection has ended.
    var onEmpty: (() -> Void)?

    /// The connections on which a request or its answer is under way, as far as that shows without knowing the protocol.
    /// - Parameter pause: an answer counts as complete after this time without further bytes.
    func busy(pause: TimeSpan) -> Set<UInt64> { Set(connections.filter { $0.value.isBusy(pause: pause) }.keys) }

    func closeIdle() {
        for connection in connections.values where !connection.isBusy(pause: .zero) { connection.close() }
    }

    func closeAll() {
        let all = connections
        connections = [:]
        for (_, connection) in all.sorted(by: { $0.key < $1.key }) { connection.close() }
    }

    /// Forwards an app's connection to the service through `route`. Nothing must have been read from `stream` yet.
    func add(_ stream: ByteStream, by route: any ServiceRoute, counter: FlowCounter? = nil) {
        guard connections.count < limits.connections else {
            report("ambassador: \(connections.count) connections are open, one more is refused")
            counter?.account.fail("\(connections.count) connections are open, which is the limit")
            stream.close()
            return
        }
        let id = nextConnection
        nextConnection += 1
        let connection = Connection(self, id: id, app: stream, route)
        connections[id] = connection
        connection.tally = ConnectionTally(counter)
        connection.connect()
    }

    /// The connection of one app, from accept to the end of both directions.
    private final class Connection {
        private weak var owner: ForwardedConnections?
        private let id: UInt64
        private let app: ByteStream
        private let route: any ServiceRoute
        private let timer: LoopTimer
        var tally: ConnectionTally = ConnectionTally(nil)
        private var attempts = 0
        private var relay: Relay?
        private weak var server: SecureStream?

        init(_ owner: ForwardedConnections, id: UInt64, app: ByteStream, _ route: any ServiceRoute) {
            self.owner = owner
            self.id = id
            self.app = app
            self.route = route
            timer = LoopTimer(loop: owner.loop)
            app.onClose = { [weak self] _ in self?.close() }
        }

        func isBusy(pause: TimeSpan) -> Bool {
            guard let server, !server.awaitsAnswer, app.queuedBytes == 0, let descriptor = app.descriptor else {
                return true
            }
            var info = tcp_info()
            var size = socklen_t(MemoryLayout<tcp_info>.size)
            return getsockopt(descriptor, Int32(IPPROTO_TCP), TCP_INFO, &info, &size) == 0
                && info.tcpi_last_data_sent < pause.milliseconds
        }

        func connect() {
            guard let owner else { return }
            attempts += 1
            route.connect(timeout: owner.limits.connectTimeout) { [weak self] result in
                guard let self, let owner = self.owner else {
                    if case .success(let service) = result { service.stream.close() }
                    return
                }
                if case .success = result { tally.connected() }
                switch result {
                case .success(let service):
                    let client = SecureStream.plain(app, loop: owner.loop)
                    server = service.stream
                    client.watchPeer()
                    service.stream.watchPeer(isGivenUp: route.givenUpCheck)
                    relay = Relay(
                        client, service.stream, pendingB: service.pending, sharesTurns: false, passesResets: true
                    ) {
                        [weak self] in self?.close()
                    }
                case .failure(let error): failed(error, owner)
                }
            }
        }

        private func failed(_ error: CoterieError, _ owner: ForwardedConnections) {
            tally.attemptFailed(error.message)
            guard attempts <= owner.limits.retries else {
                owner.report("ambassador: \(error); given up after \(attempts) attempts")
                // An orderly end would tell the app that a server has read to the end.
                app.resetOnClose()
                return close()
            }
            let hasTriedAll = attempts % max(route.addressCount, 1) == 0
            timer.start(after: hasTriedAll ? owner.limits.retryDelay : .zero) { [weak self] in self?.connect() }
        }

        func close() {
            timer.close()
            relay?.close()
            relay = nil
            app.close()
            guard let owner else { return }
            self.owner = nil
            tally.closed()
            owner.connections[id] = nil
            route.closed()
            if owner.connections.isEmpty { owner.onEmpty?() }
        }
    }
}
