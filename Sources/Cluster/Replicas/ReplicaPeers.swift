// The streams from a replicated store (of job data or logs) to the same store on the other nodes. Confined to the
// store's event loop.
import Client
import EventLoop
import Model
import Protocol
import Security
import Transport

public final class ReplicaPeers {
    private struct Link {
        let address: SocketAddress
        let cluster: ClusterClient
        let store: StoreClient
        let hasSmallSegments: Bool = SmallSegments.areUsed

        func close() {
            store.close()
            cluster.close()
        }
    }

    private let loop: EventLoop
    private let service: String
    private let streams: StoreProtocol
    private let timeout: TimeSpan
    private var key: ClusterKey
    private var health: PeerHealth
    private var links: [NodeID: Link] = [:]

    /// - Parameter timeout: the longest time for one request.
    public init(loop: EventLoop, service: String, speaking streams: StoreProtocol, timeout: TimeSpan, key: ClusterKey) {
        self.loop = loop
        self.service = service
        self.streams = streams
        self.timeout = timeout
        self.key = key
        health = PeerHealth(now: loop.now)
    }

    public var all: [ReplicaPeer] { health.peers }

    /// Updates the list of peers and the cluster key. Connections to peers that have died, moved or left are closed, so
    /// that their requests fail at once. A new key closes all connections, and so does the need for small segments.
    public func follow(_ peers: [ReplicaPeer], key: ClusterKey) {
        health.follow(peers, now: loop.now)
        for (id, link) in links
        where key != self.key || health.living(id)?.address != link.address
            || SmallSegments.areUsed && !link.hasSmallSegments
        {
            links.removeValue(forKey: id)?.close()
        }
        self.key = key
    }

    public func close() { follow([], key: key) }

    /// The living peers, sorted by `precedes`, except that peers that have just failed come last.
    public func candidates(by precedes: (NodeID, NodeID) -> Bool) -> [NodeID] {
        health.candidates(now: loop.now, by: precedes)
    }

    /// Whether this is a living peer on another machine.
    public func isRemote(_ id: NodeID) -> Bool { health.living(id)?.address.isLoopback == false }

    /// Whether a peer has just failed.
    public func isAvoided(_ id: NodeID) -> Bool { health.hasFailed(id, now: loop.now) }

    /// Whether a node has not been seen alive for `grace`, so that its copies should be replaced.
    public func isLost(_ id: NodeID, after grace: TimeSpan) -> Bool { health.isLost(id, after: grace, now: loop.now) }

    /// Moves a peer to the end of the candidates for a while. A failed request does this automatically, unless the peer
    /// was working and only refused the request.
    public func backOff(from id: NodeID) { health.noteFailure(of: id, now: loop.now) }

    /// Sends a request to a peer. After the error `unavailable`, the request may still have been carried out.
    public func send(_ request: [UInt8], attachment: Payload = Payload(), to id: NodeID) async throws(CoterieError)
        -> Payload
    {
        guard let peer = health.living(id) else {
            throw CoterieError(.unavailable, "\(all.first { $0.id == id }?.name ?? "a node") is down")
        }
        let link: Link = links[id] ?? connect(to: peer.address)
        links[id] = link
        do { return try await link.store.exchange(request, attachment: attachment) } catch {
            // These errors are refusals by a working peer, so they cause no back-off. `badInput` is how an older
            // release answers a request that it does not know.
            if ![.notFound, .tooLarge, .badInput].contains(error.code) { backOff(from: id) }
            throw error
        }
    }

    private func connect(to address: SocketAddress) -> Link {
        let cluster = ClusterClient(
            loop: loop, endpoints: [address], key: key, origin: "a member", timeout: .seconds(3))
        cluster.hasDirectRoutes = true
        let store = StoreClient(
            loop: loop, client: cluster, service: service, speaking: streams, timeout: timeout)
        return Link(address: address, cluster: cluster, store: store)
    }
}
