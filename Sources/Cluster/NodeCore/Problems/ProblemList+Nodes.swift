// The problems of nodes.
import Membership
import Model
import Scheduling
import Wire

/// What gossip says is wrong with a node.
struct NodeFault: Sendable {
    enum Cause: Hashable, Sendable {
        case down
        case ailment(Ailment)
        case noNftables
        case unreached(SocketAddress)
    }

    var id: NodeID
    var name: String
    var cause: Cause
    /// When the fault began, in milliseconds since 1970.
    var since: UInt64
}

/// When this node first heard of each fault of a member.
struct NodeFaultTimes: Sendable {
    private var times: [NodeID: [NodeFault.Cause: MonotonicTime]] = [:]
    private var nextLook: MonotonicTime = .zero

    func start(of cause: NodeFault.Cause, on node: NodeID) -> MonotonicTime? { times[node]?[cause] }

    mutating func follow(_ membership: Membership, _ scheduling: SchedulingMachine, now: MonotonicTime) {
        guard now >= nextLook else { return }
        nextLook = now + .seconds(1)
        let earlier: [NodeID: [NodeFault.Cause: MonotonicTime]] = times
        times = [:]
        for member in membership.members {
            for cause in member.faults(scheduling) {
                times[member.id, default: [:]][cause] = earlier[member.id]?[cause] ?? now
            }
        }
    }
}

extension Member {
    fileprivate func faults(_ scheduling: SchedulingMachine) -> [NodeFault.Cause] {
        // Check the gossiped role too, because the log forgets an absent worker node long before gossip does.
        let isWorker: Bool = scheduling.has(.worker, id) || GossipMeta(decoding: meta)?.role == .worker
        if state == .dead { return isWorker ? [] : [.down] }
        if state.isPresent, scheduling.has(.unreached, id) { return [.unreached(address)] }
        guard state.isPresent, let meta = GossipMeta(decoding: meta) else { return [] }
        return (meta.ailment.map { [.ailment($0)] } ?? []) + (meta.lacksNftables ? [.noNftables] : [])
    }
}

extension NodeCore {
    /// The faults of all members. Leaves out a dead node that was removed, or whose name a live node has taken.
    func nodeFaults(_ time: ProblemList.Time) -> [NodeFault] {
        let members: [Member] = membership.members
        let present = Set(members.filter(\.state.isPresent).map(\.name))
        return members.flatMap { member -> [NodeFault] in
            guard member.state.isPresent || !present.contains(member.name) && !state.scheduling.isRetired(member.id)
            else { return [] }
            return member.faults(state.scheduling).map { cause in
                let age: TimeSpan = now - (health.faultTimes.start(of: cause, on: member.id) ?? now)
                let since: UInt64 = time.wall(ago: UInt64(clamping: age.milliseconds))
                return NodeFault(id: member.id, name: member.name, cause: cause, since: since)
            }
        }
    }
}

extension ProblemList {
    var claimProblems: [Problem] {
        let claims: [JSONValue] = state.scheduling.volumeClaimListDocument { _ in nil }["items"]?.arrayValue ?? []
        return claims.compactMap { claim in
            guard claim["status"]?["phase"] == "Lost", let name = claim["metadata"]?["name"]?.stringValue else {
                return nil
            }
            return Problem(
                kind: .lostClaim, object: ("PersistentVolumeClaim", name), source: .volumeClaims,
                message: "PersistentVolumeClaim \(name) is lost",
                lastError: "its data are on a node that has left the cluster",
                remedy: "copy what you need from that node, then delete the claim and apply it again",
                command: ["get", "pvc", name])
        }
    }

    var nodeProblems: [Problem] {
        let hasServices: Bool = nodes.contains { $0.cause == .noNftables } && !state.scheduling.services.isEmpty
        return nodes.compactMap { node in
            func problem(_ kind: Problem.Kind, _ what: String, _ error: String?, _ remedy: String, _ command: [String])
                -> Problem
            {
                Problem(
                    kind: kind, object: ("Node", node.name), source: .status, message: "node \(node.name) \(what)",
                    since: node.since, lastError: error, remedy: remedy, command: command)
            }
            switch node.cause {
            case .down:
                let cluster: String? = state.listedNode(node.name).flatMap { _ in
                    state.hostList?["cluster"]?.stringValue
                }
                let start: String =
                    cluster.map { "run coterie up --detach --name \(shellQuoted($0))" } ?? "start its agent"
                return problem(
                    .nodeDown, "is down", "it does not answer",
                    "\(start), or if it is lost for good: coterie remove \(shellQuoted(node.name))",
                    ["describe", "node", node.name])
            case .unreached(let address):
                return problem(
                    .nodeUnreachable, "cannot be reached at \(address)",
                    "it answers gossip, but takes no connections",
                    "open TCP port \(address.port) there for the other nodes, or correct its --advertise",
                    ["describe", "node", node.name])
            case .ailment(.diskFull):
                return problem(
                    .nodeUnhealthy, "is unhealthy", Ailment.diskFull.text,
                    "free disk space there, for example by deleting the pods that fill it",
                    ["get", "pods", "-o", "wide"])
            case .ailment(let ailment):
                let step: String = ailment == .diskFailed ? "repair its disk" : "correct what this command finds there"
                return problem(
                    .nodeUnhealthy, "is unhealthy", ailment.text, step + ", and restart its agent", ["doctor"])
            case .noNftables:
                guard hasServices else { return nil }
                return problem(
                    .noNftables, "cannot connect its pods to Services", "the program nft is missing",
                    "on that host: apt install nftables; then restart its pods", ["doctor"])
            }
        }
    }
}
