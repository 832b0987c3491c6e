// Sends requests to other nodes for what only they know, such as the workers that wait at the leader, or a node's usage.
import Client
import EventLoop
import Model
import Protocol
import Security
import Wire

/// One client for each node that was asked. All clients are closed after 30 seconds without a request.
final class PeerClients {
    private let loop: EventLoop
    private let origin: String
    private let timeout: TimeSpan
    private let idle: LoopTimer
    private var clients: [SocketAddress: (key: ClusterKey, client: ClusterClient)] = [:]

    /// `origin` names the other node in errors.
    init(loop: EventLoop, origin: String, timeout: TimeSpan) {
        self.loop = loop
        self.origin = origin
        self.timeout = timeout
        idle = LoopTimer(loop: loop)
    }

    /// A client that talks to this node only.
    func client(at address: SocketAddress, key: ClusterKey) -> ClusterClient {
        if clients[address]?.key != key { clients.removeValue(forKey: address)?.client.close() }
        let client =
            clients[address]?.client
            ?? ClusterClient(loop: loop, endpoints: [address], key: key, origin: origin, timeout: timeout)
        client.stayWithGivenNodes()
        clients[address] = (key, client)
        idle.start(after: .seconds(30)) { [weak self] in self?.close() }
        return client
    }

    /// Asks all nodes at once. Calls `onDocument` for each one that answers, and `then` when no request is open any more.
    /// Without nodes, that happens before this method returns.
    func query(
        _ query: Query, atEach addresses: [SocketAddress], key: ClusterKey, onDocument: @escaping (JSONValue) -> Void,
        then: @escaping () -> Void
    ) {
        guard !addresses.isEmpty else { return then() }
        var open = addresses.count
        for address in addresses {
            client(at: address, key: key).query(query) { answer in
                if case .success(let document) = answer { onDocument(document) }
                open -= 1
                if open == 0 { then() }
            }
        }
    }

    /// Closes the clients of all other nodes than `kept`. Their open requests fail.
    func close(except kept: [SocketAddress] = []) {
        let closing = Set(clients.keys).subtracting(kept).compactMap { clients.removeValue(forKey: $0)?.client }
        if clients.isEmpty { idle.stop() }
        for client in closing { client.close() }
    }
}
