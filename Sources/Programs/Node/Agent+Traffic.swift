// Collects the traffic of standing services from the nodes of their roots, when a client asks. Raft has no part in it.
import Client
import Model
import NodeCore
import Wire

extension Agent {
    private static let trafficTimeout: TimeSpan = .seconds(2)

    func findTraffic(isLocal: Bool, for id: RequestID) {
        var all: TrafficReports = traffic
        all.forgetOld(now: loop.now)
        guard !isLocal else { return clients.respond(id, .success(all.document.utf8)) }
        let others: [ClusterClient] = core.otherNodesWithRoots.map {
            ClusterClient(
                loop: loop, endpoints: [$0], key: keys.keyring.oldest, origin: "a root's node",
                timeout: Agent.trafficTimeout)
        }
        guard !others.isEmpty else { return clients.respond(id, .success(core.trafficDocument(all).utf8)) }
        var left: Int = others.count
        for client in others {
            client.stayWithGivenNodes()
            client.query(.traffic(isLocal: true), deadline: Agent.trafficTimeout) { [self] answer in
                // The document counts the roots without a report, as on a node that is silent or of an earlier release.
                if case .success(let document) = answer { all.add(document: document, now: loop.now) }
                left -= 1
                guard left == 0 else { return }
                clients.respond(id, .success(core.trafficDocument(all).utf8))
                for client in others { client.close() }
            }
        }
    }
}
