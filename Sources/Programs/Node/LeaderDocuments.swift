// The leader alone knows which workers wait for jobs: their reserves are in no log. So other nodes answer questions about the queues
// with the leader's document.
import Client
import EventLoop
import Model
import Protocol
import Security
import Wire

/// One connection to the present leader, or to another node that only itself can answer for. It is kept while somebody asks.
final class LeaderDocuments {
    private let loop: EventLoop
    private var client: (address: SocketAddress, key: ClusterKey, ClusterClient)?
    private let idle: LoopTimer

    init(loop: EventLoop) {
        self.loop = loop
        idle = LoopTimer(loop: loop)
    }

    func query(
        _ query: Query, at leader: SocketAddress, key: ClusterKey, deadline: TimeSpan? = nil,
        then: @escaping (Result<JSONValue, CoterieError>) -> Void
    ) {
        if client?.address != leader || client?.key != key { close() }
        let asked =
            client?.2
            ?? ClusterClient(loop: loop, endpoints: [leader], key: key, origin: "the leader", timeout: .seconds(1))
        asked.stayWithGivenNodes()
        client = (leader, key, asked)
        idle.start(after: .seconds(30)) { [weak self] in self?.close() }
        asked.query(query, deadline: deadline) { then($0) }
    }

    func close() {
        let old = client
        client = nil
        old?.2.close()
    }
}
