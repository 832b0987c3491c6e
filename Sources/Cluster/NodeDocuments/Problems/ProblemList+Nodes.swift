// The problems of nodes.
import Membership
import Model
import NodeCore
import Scheduling
import Wire

/// One fault of a node, and since when.
struct NodeFault: Sendable {
    var id: NodeID
    var name: String
    var cause: NodeFaultCause
    /// When the fault began, in milliseconds since 1970.
    var since: UInt64
    /// Whether this is the answering node, and it cannot follow the log.
    var isOutdatedSource: Bool = false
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
            let caveat: String = node.isOutdatedSource ? "; this list is that node's own, and may be outdated" : ""
            func problem(_ kind: Problem.Kind, _ what: String, _ error: String?, _ remedy: String, _ command: [String])
                -> Problem
            {
                Problem(
                    kind: kind, object: ("Node", node.name), source: .status, message: "node \(node.name) \(what)",
                    since: node.since, lastError: error, remedy: remedy + caveat, command: command)
            }
            let describe: [String] = ["describe", "node", node.name]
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
                    describe)
            case .fenced:
                return problem(
                    .nodeDown, "is down", "it is fenced: it holds committed entries that the cluster lacks",
                    "run coterie status on that host, which names the choices; removing the node loses those entries",
                    describe)
            case .frozen:
                return problem(
                    .nodeDown, "is down",
                    "it does not answer, although its port is open: its agent is paused, or its disk hangs",
                    "look at the agent's process and at its disk", describe)
            case .unreached(let address):
                return problem(
                    .nodeUnreachable, "cannot be reached at \(address)",
                    "it answers gossip, but accepts no entries of the log",
                    "check its disk, the speed of its link, that TCP port \(address.port) is open there for the other nodes, and its --advertise",
                    describe)
            case .badLinks(let address, let links):
                return problem(
                    .nodeUnreachable, "cannot be reached at \(address)", links,
                    "open TCP port \(address.port) in both directions and check the route, or "
                        + (state.listedNode(node.name) == nil ? "correct its --advertise" : "use up --through-ssh"),
                    describe)
            case .narrowLinks(let ends):
                var notice: Problem = problem(
                    .smallPackets, "",
                    "packets of the interface's full size do not arrive, so all nodes send segments of 1,024 bytes",
                    "lower the MTU of these hosts' interfaces to what the path carries", describe)
                notice.message = "large packets are dropped \(ends)"
                return notice
            case .lossyLinks(let ends):
                var notice: Problem = problem(
                    .lossyLink, "",
                    "about one heartbeat in ten or more does not arrive, so work is slow and leases may end",
                    "check the cables, the radio link and the load between these hosts", describe)
                notice.message = "many packets are lost \(ends)"
                return notice
            case .recovering:
                return problem(
                    .nodeRecovering, "is recovering", NodeVerdict.recoveringText,
                    "wait, or restart its agent once the fault is repaired", describe)
            case .slowDisk:
                return problem(
                    .slowDisk, "has a slow disk", "writes of its log take more than 2 s",
                    "reduce other writes to that disk, or move the node's data to a faster one", describe)
            case .catchingUp:
                return problem(
                    .catchingUp, "is catching up with the log", "the leader is sending it what it has missed",
                    "wait; if this lasts, its link or disk is too slow for the cluster's writes", describe)
            case .wrongClock(let seconds):
                let span: TimeSpan = .seconds(Int64(min(seconds.magnitude, 1 << 32)))
                return problem(
                    .wrongClock, "has a wrong clock",
                    "it is \(span) \(seconds > 0 ? "ahead of" : "behind") the other voters, whose time counts",
                    "set its clock, and keep it right with NTP", describe)
            case .ailment(.diskHung):
                return problem(
                    .nodeUnhealthy, "is unhealthy", Ailment.diskHung.text,
                    "check the device or mount of its data directory; the node returns when the write ends", describe)
            case .ailment(.diskFull):
                return problem(
                    .nodeUnhealthy, "is unhealthy", Ailment.diskFull.text,
                    "free disk space there, for example by deleting the pods that fill it",
                    ["get", "pods", "-o", "wide"])
            case .ailment(.noDescriptors):
                return problem(
                    .nodeUnhealthy, "is unhealthy", Ailment.noDescriptors.text,
                    "close connections to it, run fewer pods there, or raise the limit of open files that its log names",
                    describe)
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

extension NodeCore {
    /// The only problem that a node lists during a replay, because the others would be those of the past.
    var replayProblem: Problem? {
        replayProgress.map { progress in
            Problem(
                kind: .catchingUp, object: ("Node", options.name), source: .status,
                message: "node \(options.name) is replaying its log", lastError: progress,
                remedy: "wait, or ask another node: until then, this one shows the past", command: ["status"])
        }
    }

    /// The faults of all members. Leaves out a dead node that was removed, or whose name a live node has taken.
    func nodeFaults(_ time: ProblemList.Time) -> [NodeFault] {
        let members: [GossipMember] = membership.members
        let present = Set(members.filter(\.state.isPresent).map(\.name))
        return members.flatMap { member -> [NodeFault] in
            guard member.state.isPresent || !present.contains(member.name) && !state.scheduling.isRetired(member.id)
            else { return [] }
            return faults(of: member).map { cause in
                let age: TimeSpan = now - (start(of: cause, on: member.id))
                let since: UInt64 = time.wall(ago: UInt64(clamping: age.milliseconds))
                return NodeFault(
                    id: member.id, name: member.name, cause: cause, since: since,
                    isOutdatedSource: member.id == options.id && isOutdated)
            }
        }
    }
}
