// Tells a person after about a second why a command waits: without a quorum, commands wait for a leader until their
// time limit.
import Client
import EventLoop
import Model
import Wire

/// Checks regularly whether the client is waiting because the cluster has no leader. Prints the reason on standard
/// error whenever it changes.
package final class LeaderNotice {
    private let client: ClusterClient
    private let timer: LoopTimer
    private var told = ""

    init(_ client: ClusterClient, loop: EventLoop) {
        self.client = client
        timer = LoopTimer(loop: loop)
        arm()
    }

    func close() { timer.close() }

    private func arm() { timer.start(after: .seconds(1)) { [weak self] in self?.look() } }

    private func look() {
        guard client.hasWaited(.milliseconds(900)) else { return arm() }
        // Every node can answer this query without a leader.
        client.query(.status, deadline: .seconds(2)) { [weak self] result in
            guard let self else { return }
            if case .success(let status) = result, status["leader"]?.isNull ?? false {
                let blocker = status["joining"]?["reason"]?.stringValue
                let why = LeaderNotice.reason(status) + (blocker.map { "; \($0)" } ?? "")
                if why != told { writeError("coterie: waiting for a leader: \(why)") }
                told = why
            }
            arm()
        }
    }

    /// The reason why a cluster has no leader, derived from its `status`.
    package static func reason(_ status: JSONValue) -> String {
        if let why = status["fenced"]?["reason"]?.stringValue { return why }
        guard let quorum = status["quorum"], quorum.int("voters") > 0 else {
            return "this node belongs to no cluster yet"
        }
        let counts = "\(quorum.int("alive")) of \(quorum.int("voters")) voters alive, \(quorum.int("needed")) needed"
        if let node = status.list("unhealthy").first {
            return "\(counts); \(node.cell("name")) is unhealthy: \(node.cell("reason"))"
        }
        return quorum.int("alive") >= quorum.int("needed") ? counts + "; they are choosing one" : counts
    }
}
