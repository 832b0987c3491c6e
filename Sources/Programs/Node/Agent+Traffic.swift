// Collects the request statistics of standing services (ScatterGathers whose shards keep running and answer requests).
// When a client asks, the agent queries the nodes that run the services' roots. Raft is not involved.
import Model
import NodeCore
import NodeDocuments
import Wire

extension Agent {
    private static let trafficTimeout: TimeSpan = .seconds(2)

    func findTraffic(isLocal: Bool, for id: RequestID) {
        var all: TrafficReports = traffic
        all.forgetOld(now: loop.now)
        guard !isLocal else { return clients.respond(id, .success(all.document.utf8)) }
        let peers = PeerClients(loop: loop, origin: "a root's node", timeout: Agent.trafficTimeout)
        peers.query(.traffic(isLocal: true), atEach: core.otherNodesWithRoots, key: keys.keyring.oldest) { [self] in
            all.add(document: $0, now: loop.now)
        } then: { [self] in
            // Answer even if some roots have no report, because their node did not answer.
            // The document shows that by giving both the number of roots and the number that reported.
            clients.respond(id, .success(core.trafficDocument(all).utf8))
            peers.close()
        }
    }
}
