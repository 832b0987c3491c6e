// A tube exists while any connection uses or watches it, but only that connection's node knows of it. So a node asks
// the other nodes before it answers a query about tubes.
import EventLoop
import Model
import Queues
import Security
import Wire

/// How the queue connections of the other nodes use tubes. A node that does not answer within a second is left out.
final class RemoteTubeUse {
    private let clients: PeerClients
    private var isAsking = false
    /// Callers that wait for the next round, because the one under way began before they asked.
    private var waiting: [() -> Void] = []
    /// The result of the last round.
    private(set) var tubes: [String: TubeUse] = [:]

    /// The addresses of the other live nodes, and a key that they accept.
    var peers: (() -> (addresses: [SocketAddress], key: ClusterKey)?)?

    init(loop: EventLoop) { clients = PeerClients(loop: loop, origin: "another node", timeout: .seconds(1)) }

    static func document(of tubes: [String: TubeUse]) -> JSONValue {
        .array(
            tubes.map { name, use in
                [
                    "name": .string(name), "using": JSONValue(use.using), "watching": JSONValue(use.watching),
                    "waiting": JSONValue(use.waiting),
                ]
            })
    }

    /// Brings ``tubes`` up to date, then calls `then`. Without other nodes, that happens before this method returns.
    func refresh(then: @escaping () -> Void) {
        waiting.append(then)
        if !isAsking { ask() }
    }

    private func ask() {
        let callers = waiting
        waiting = []
        let peers = peers?()
        clients.close(except: peers?.addresses ?? [])
        guard let peers, !peers.addresses.isEmpty else {
            tubes = [:]
            for caller in callers { caller() }
            return
        }
        isAsking = true
        var found: [String: TubeUse] = [:]
        clients.query(.tubeUse, atEach: peers.addresses, key: peers.key) { document in
            for tube in document.arrayValue ?? [] {
                guard let name = tube["name"]?.stringValue else { continue }
                func count(_ key: String) -> Int { Int(Int32(clamping: tube[key]?.intValue ?? 0)) }
                found[name, default: TubeUse()].add(
                    TubeUse(using: count("using"), watching: count("watching"), waiting: count("waiting")))
            }
        } then: { [weak self] in
            guard let self else { return }
            tubes = found
            for caller in callers { caller() }
            isAsking = false
            if !waiting.isEmpty { ask() }
        }
    }

    func close() {
        peers = nil
        waiting = []
        clients.close()
    }
}

extension BeanstalkSession.Query {
    var isAboutTubeUse: Bool {
        if case .statsTube = self { true } else { self == .listTubes }
    }
}
