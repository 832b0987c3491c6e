// The routes from an ambassador to its service: fixed addresses, or the service's name in the cluster.
import PatternKit
import Client
import EventLoop
import Model
import Transport

/// A new connection to a service. `pending` holds bytes of the stream that have been read already.
public typealias ServiceConnection = (stream: SecureStream, pending: [UInt8])

/// Opens connections to one service. All calls are made on the event loop.
public protocol ServiceRoute: AnyObject {
    /// The number of addresses that successive attempts try in turn.
    var addressCount: Int { get }
    /// `done` is called once, and never during this call.
    func connect(timeout: TimeSpan, done: @escaping (Result<ServiceConnection, CoterieError>) -> Void)
    /// Tells whether the cluster has given up the far end of the open connection. Nil if the route cannot know.
    var givenUpCheck: (() -> Bool)? { get }
    /// Called when the forwarded connection has ended.
    func closed()
}

extension ServiceRoute {
    public var givenUpCheck: (() -> Bool)? { nil }
    public func closed() {}
}

/// Connections go to the addresses in turn.
public final class AddressRoute: ServiceRoute {
    private let loop: EventLoop
    private let addresses: [Endpoint]
    private var next = 0

    /// There must be at least one address.
    public init(loop: EventLoop, addresses: [Endpoint]) {
        precondition(!addresses.isEmpty, "a route without addresses leads nowhere")
        self.loop = loop
        self.addresses = addresses
    }

    public var addressCount: Int { addresses.count }

    public func connect(timeout: TimeSpan, done: @escaping (Result<ServiceConnection, CoterieError>) -> Void) {
        let address = addresses[next]
        next = (next + 1) % addresses.count
        _ = ConnectAttempt(loop: loop, to: address, timeout: timeout) { [loop] result in
            done(result.map { (.plain($0, loop: loop), []) })
        }
    }
}

/// Connections travel over the cluster's streams to the node on which the service runs. The service is called
/// `POD/SERVICE`; the name `queue` means the nodes' built-in queue service, which speaks beanstalkd's protocol.
public final class ClusterRoute: ServiceRoute {
    private let client: ClusterClient
    private let service: String

    public init(client: ClusterClient, service: String) {
        self.client = client
        self.service = service
    }

    public var addressCount: Int { 1 }

    public func connect(timeout: TimeSpan, done: @escaping (Result<ServiceConnection, CoterieError>) -> Void) {
        client.dial(service, timeout: timeout) { [service] result in
            let connection: Result<ServiceConnection, CoterieError> = result.map { $0.release() }
            // The node serves the queues itself, and relays every other service.
            if case .success(let opened) = connection { opened.stream.takesHangUpForReset = service != "queue" }
            done(connection)
        }
    }
}
