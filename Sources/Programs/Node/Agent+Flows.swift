// Collects the accounts of this node's flows, and asks other nodes for theirs. Raft is not involved.
import EventLoop
import Model
import NodeCore
import NodeDocuments
import NodeFiles
import NodePods
import Protocol
import Queues
import Wire

final class FlowController {
    fileprivate var book: FlowBook
    var shippers: LogShippers = LogShippers()
    fileprivate var nextTurn: MonotonicTime = .zero
    /// The last answer of each node that has flows or tunnels in trouble. It stays in use if the node is too slow for once.
    fileprivate var troubled: [SocketAddress: JSONValue] = [:]
    fileprivate let peers: PeerClients

    init(loop: EventLoop, node: String) {
        book = FlowBook(node: node)
        peers = PeerClients(loop: loop, origin: "a flow's node", timeout: .seconds(2))
    }

    func stop() { peers.close() }
}

extension Agent {
    /// Shorter than the second for which `status` waits while there is no leader.
    private static let troubleTimeout: TimeSpan = .milliseconds(700)

    func wireFlows() {
        pods.listeners.onFlow = { [weak self] service, account in
            if let self { flows.book.add(account, of: .service(service), now: loop.now) }
        }
    }

    func note(_ account: FlowAccount, of pod: String, container: String) {
        guard pods.present(pod)?.0.allContainers.contains(where: { $0.name == container }) == true else { return }
        flows.book.add(account, of: .pod(pod, container: container), now: loop.now)
    }

    /// Adds the flows that the agent counts itself, and tells gossip about trouble. Called twice a second.
    func followFlows() {
        guard loop.now >= flows.nextTurn else { return }
        flows.nextTurn = loop.now + FlowAccount.interval
        queueServer.podFlows = queueServer.podFlows.filter { pods.present($0.key) != nil }
        for (pod, counted) in queueServer.podFlows {
            for account in counted.accounts { flows.book.add(account, of: .pod(pod, container: ""), now: loop.now) }
        }
        for (name, tube) in core.currentTubes()?.named ?? [] {
            var account = FlowAccount(name, unit: "jobs", policy: .backlogOnly)
            account.delivered = Int(clamping: tube.deletes)
            account.waiting = Int(clamping: tube.ready)
            flows.book.add(account, of: .queue(name), now: loop.now)
        }
        flows.book.forgetOld(now: loop.now)
        flows.shippers.follow(core)
        let hasTrouble: Bool = flows.book.hasTrouble || hasTunnelTrouble
        if hasTrouble != core.hasTroubledFlows { input(.hasTroubledFlows(hasTrouble)) }
    }

    func ownFlows(onlyTroubled: Bool = false) -> [JSONValue] {
        flows.book.reports(now: loop.now, wallClock: wallClockMilliseconds(), onlyTroubled: onlyTroubled)
            .map(\.document)
    }

    /// Answers with `{"items":[…],"unknown":[…]}`. `unknown` names the nodes that did not answer, or run a release
    /// without flows. The scope `troubled`, which only nodes ask for, adds the report on ssh tunnels.
    func findFlows(_ scope: FlowScope, for id: RequestID) {
        var items: [JSONValue] = ownFlows(onlyTroubled: scope == .troubled)
        var unknown: [String] = []
        let others = scope == .cluster ? core.flowPeers : []
        ask(.here, at: others.map(\.address), deadline: .seconds(2)) { [self] answers in
            for node in others {
                if let answer = answers[node.address] {
                    items += answer["items"]?.arrayValue ?? []
                } else {
                    unknown.append(node.name)
                }
            }
            var document: JSONValue = ["items": .array(items), "unknown": .array(unknown.map { .string($0) })]
            if scope == .troubled, let tunnels {
                document = document.adding("tunnels", tunnels.document)
                    .adding("withoutUdp", .strings(datagramStreams.streamed.map(\.description)))
            }
            clients.respond(id, .success(document.utf8))
        }
    }

    /// Finds the flows and tunnels of the whole cluster that are in trouble. If no other node has any, `then` is called
    /// at once.
    func findTrouble(then: @escaping ([FlowReport], [TunnelFault]) -> Void) {
        let addresses: [SocketAddress] = core.flowPeers.filter(\.hasTrouble).map(\.address)
        ask(.troubled, at: addresses, deadline: Agent.troubleTimeout) { [self] answers in
            flows.troubled = flows.troubled.filter { addresses.contains($0.key) }
            flows.troubled.merge(answers) { $1 }
            let own: [FlowReport] = flows.book.reports(
                now: loop.now, wallClock: wallClockMilliseconds(), onlyTroubled: true, withQueues: true)
            let others: [JSONValue] = Array(flows.troubled.values)
            then(
                own + others.flatMap { ($0["items"]?.arrayValue ?? []).compactMap(FlowReport.init(document:)) },
                (tunnels?.faults ?? []) + others.flatMap { TunnelReport($0["tunnels"] ?? .null).faults })
        }
    }

    private func ask(
        _ scope: FlowScope, at addresses: [SocketAddress], deadline: TimeSpan,
        then: @escaping ([SocketAddress: JSONValue]) -> Void
    ) {
        guard !addresses.isEmpty else { return then([:]) }
        flows.peers.close(except: core.flowPeers.map(\.address))
        var answers: [SocketAddress: JSONValue] = [:]
        var open: Int = addresses.count
        for address in addresses {
            flows.peers.client(at: address, key: watches.key).query(.flows(scope), deadline: deadline) { answer in
                answers[address] = try? answer.get()
                open -= 1
                if open == 0 { then(answers) }
            }
        }
    }
}
