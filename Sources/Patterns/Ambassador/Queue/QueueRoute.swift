// The route of a pod's queue ambassador. It ends in this process, at a ``QueueConversation``, so that a client keeps its
// connection, tubes and jobs while the agent restarts.
import CPlatform
import Client
import EventLoop
import Glibc
import Model
import PatternKit
import Protocol
import Transport

public final class QueueRoute: ServiceRoute {
    private let loop: EventLoop
    private let client: ClusterClient
    private let holder: UInt64

    /// - Parameter holder: the number of the ambassador's container. All clients reserve under it, so the cluster knows
    ///   their jobs as the pod's, and returns them when the container ends.
    public init(loop: EventLoop, client: ClusterClient, holder: UInt64) {
        self.loop = loop
        self.client = client
        self.holder = holder
    }

    public var addressCount: Int { 1 }

    public func connect(timeout: TimeSpan, done: @escaping (Result<ServiceConnection, CoterieError>) -> Void) {
        client.dial(QueueLinkMessage.service, timeout: timeout) { [self] result in
            switch result {
            case .success(let node): done(converse(through: node))
            // The node is not this pod's own, or was taken back to a release without links. It then runs the session.
            case .failure(let error) where error.code == .badInput:
                ClusterRoute(client: client, service: "queue").connect(timeout: timeout, done: done)
            case .failure(let error): done(.failure(error))
            }
        }
    }

    /// Starts a conversation at one end of a socket pair, and returns the other end.
    private func converse(through node: RawStream) -> Result<ServiceConnection, CoterieError> {
        var pair: [Int32] = [-1, -1]
        guard coterie_socket_pair(&pair) >= 0 else {
            return .failure(CoterieError(.failed, "cannot make a socket: \(errnoText())"))
        }
        let ends: [ByteStream] = pair.compactMap { try? ByteStream.adopt(loop: loop, descriptor: $0) }
        guard ends.count == 2 else {
            for end in ends { end.close() }
            return .failure(CoterieError(.failed, "cannot watch a socket"))
        }
        let link: QueueLink = QueueLink(loop: loop, client: client, node: node)
        QueueConversation(loop: loop, stream: SecureStream.plain(ends[0], loop: loop), link: link, holder: holder)
            .begin()
        return .success((SecureStream.plain(ends[1], loop: loop), []))
    }
}
