// The flows of one node: those of its pods, the connections to Services that begin on it, and the backlogs of the
// busiest queues. They are kept in memory only. A node whose flows are in trouble says so in its gossip, so that a node
// that lists the problems knows whom to ask, and asks nobody in a healthy cluster.
import Membership
import Model
import NodeCore
import Protocol
import Wire

public enum FlowOwner: Hashable, Sendable {
    /// The container is empty for what the node does on behalf of the whole pod.
    case pod(String, container: String)
    case service(String)
    /// Every node has the state of the queues, so their flows are never sent.
    case queue(String)

    var object: (kind: String, name: String) {
        switch self {
        case .pod(let name, _): ("Pod", name)
        case .service(let name): ("Service", name)
        case .queue(let name): ("Queue", name)
        }
    }

    var container: String? { if case .pod(_, let name) = self, !name.isEmpty { name } else { nil } }
}

/// One flow, as a node shows it to clients and other nodes.
public struct FlowReport: Sendable {
    var node: String
    var owner: FlowOwner
    var account: FlowAccount
    /// `since` is in milliseconds since 1970.
    var verdict: (trouble: FlowWatch.Trouble, since: UInt64, cause: String?)?

    public var document: JSONValue {
        let trouble: JSONValue? = verdict.map {
            [
                "kind": .string($0.trouble.rawValue), "sinceMilliseconds": JSONValue($0.since),
                "cause": JSONValue($0.cause),
            ]
        }
        let place: JSONMembers = .pairs([
            "object": ["kind": .string(owner.object.kind), "name": .string(owner.object.name)],
            "container": JSONValue(owner.container), "node": .string(node), "trouble": trouble ?? .null,
        ])
        return .object(place + account.members)
    }
}

extension FlowReport {
    public init?(document: JSONValue) {
        guard let account = FlowAccount(document: document), let node = document["node"]?.stringValue,
            let name = document["object"]?["name"]?.stringValue
        else { return nil }
        let container: String = document["container"]?.stringValue ?? ""
        let isService: Bool = document["object"]?["kind"] == "Service"
        self.init(node: node, owner: isService ? .service(name) : .pod(name, container: container), account: account)
        guard let found = document["trouble"], let trouble = found["kind"]?.stringValue.flatMap(FlowWatch.Trouble.init)
        else { return }
        verdict = (trouble, UInt64(clamping: found["sinceMilliseconds"]?.intValue ?? 0), found["cause"]?.stringValue)
    }
}

public struct FlowBook: Sendable {
    /// A flow is forgotten if it is not reported for this long.
    private static let life: TimeSpan = .seconds(30)
    /// Bounds the memory that a container can take by inventing flows.
    private static let flowsPerOwner: Int = 16

    private let node: String
    private var watches: [FlowOwner: [String: FlowWatch]] = [:]

    public init(node: String) { self.node = node }

    public mutating func add(_ account: FlowAccount, of owner: FlowOwner, now: MonotonicTime) {
        if watches[owner]?[account.name] != nil {
            watches[owner]?[account.name]?.observe(account, now: now)
        } else if watches[owner]?.count ?? 0 < FlowBook.flowsPerOwner {
            watches[owner, default: [:]][account.name] = FlowWatch(account, now: now)
        }
    }

    public mutating func forgetOld(now: MonotonicTime) {
        watches = watches.mapValues { $0.filter { now - $0.value.observedAt < FlowBook.life } }
            .filter { !$0.value.isEmpty }
    }

    /// Whether other nodes need to ask this one for its troubled flows.
    public var hasTrouble: Bool {
        watches.contains { $0.key.object.kind != "Queue" && $0.value.values.contains { $0.verdict != nil } }
    }

    /// - Parameter wallClock: milliseconds since 1970.
    public func reports(now: MonotonicTime, wallClock: UInt64, onlyTroubled: Bool, withQueues: Bool = false)
        -> [FlowReport]
    {
        var reports: [FlowReport] = []
        for (owner, flows) in watches where withQueues || owner.object.kind != "Queue" {
            for watch in flows.values {
                var report = FlowReport(node: node, owner: owner, account: watch.account)
                report.verdict = watch.verdict.map {
                    ($0.trouble, wallClock - min(wallClock, UInt64(clamping: (now - $0.since).milliseconds)), $0.cause)
                }
                if !onlyTroubled || report.verdict != nil { reports.append(report) }
            }
        }
        func key(_ report: FlowReport) -> (String, String, String, String) {
            (report.owner.object.kind, report.owner.object.name, report.owner.container ?? "", report.account.name)
        }
        return reports.sorted { key($0) < key($1) }
    }
}

extension NodeCore {
    /// The other nodes that answer gossip, with whether each has flows in trouble.
    public var flowPeers: [(name: String, address: SocketAddress, hasTrouble: Bool)] {
        membership.members.filter { $0.id != options.id && $0.state.isPresent }.map {
            ($0.name, $0.address, GossipMeta(decoding: $0.meta)?.hasTroubledFlows ?? false)
        }
    }
}
