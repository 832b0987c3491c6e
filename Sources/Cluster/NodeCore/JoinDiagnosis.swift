// Explains why a node is not part of a cluster. Gossip cannot tell: a wrong port, key or cluster name all look like
// silence. So the driver also asks each seed address for its status over TCP, and this file compares both views.
import Consensus
import Membership
import Model
import Wire

/// The result of asking the node at one seed address for its status over TCP.
public struct SeedAnswer: Sendable {
    /// The seed address as HOST:PORT.
    public var seed: String
    public var status: Result<JSONValue, CoterieError>
    /// The number of successful answers in a row. By the second answer, gossip from that node should have arrived too,
    /// unless UDP is blocked.
    public var successes: Int

    public init(seed: String, status: Result<JSONValue, CoterieError>, successes: Int = 0) {
        self.seed = seed
        self.status = status
        self.successes = successes
    }
}

/// Finds the most specific reason why a node has not joined. A pure function of its fields.
struct JoinDiagnosis: Sendable {
    struct Peer: Sendable {
        var name: String
        var isMember: Bool
        var expect: Int
    }

    var cluster: String
    var address: SocketAddress
    var expect: Int
    /// Whether the node has a log, so that it only needs to find its peers again.
    var isMember: Bool
    var hasLeader = false
    /// Whether `up --hosts` has started the node.
    var isHosted: Bool = false
    var hasTunnels: Bool = false
    /// The other nodes that gossip sees.
    var peers: [Peer] = []
    var answers: [SeedAnswer] = []

    /// Why the node has not joined; nil if nothing is wrong, or nothing is known yet.
    var blocker: CoterieError? {
        if isMember {
            guard peers.isEmpty else { return nil }
            return mismatch ?? (hasLeader ? nil : loopback ?? silence)
        }
        guard peers.isEmpty else { return (lacksFounders ? mismatch : nil) ?? loopback ?? admission }
        return mismatch ?? loopback ?? silence ?? (answers.isEmpty && expect > 1 ? founders : nil)
    }

    private var statuses: [(answer: SeedAnswer, status: JSONValue)] {
        answers.compactMap { answer in (try? answer.status.get()).map { (answer, $0) } }
    }

    private var orThroughSSH: String {
        hasTunnels ? ", or that its ssh tunnel is up" : isHosted ? ", or use up --through-ssh" : ""
    }

    private var lacksFounders: Bool { !peers.contains(where: \.isMember) && peers.count + 1 < expect }

    /// The error if a node runs at a seed address, but with another key or cluster name.
    private var mismatch: CoterieError? {
        for answer in answers {
            guard case .failure(let error) = answer.status, error.code == .notAllowed else { continue }
            return CoterieError(.notAllowed, "\(answer.seed) refuses this node: \(error.message)", hint: error.hint)
        }
        for (answer, status) in statuses {
            guard let name = status["cluster"]?["name"]?.stringValue, name != cluster else { continue }
            return CoterieError(
                .conflict, "\(answer.seed) belongs to the cluster \(name), and this node to \(cluster)",
                hint: "start it with --cluster \(name) and an empty data directory")
        }
        return nil
    }

    /// The error if this node or the seed node advertises a loopback address, which the other host cannot reach.
    private var loopback: CoterieError? {
        for answer in answers where SocketAddress(text: answer.seed)?.isLoopback == false {
            if address.isLoopback {
                return CoterieError(
                    .badInput, "this node advertises \(address), which \(answer.seed) cannot reach",
                    hint:
                        "restart it with --bind and --advertise on the host's network, or with neither once it has a route"
                )
            }
            guard let text = (try? answer.status.get())?["node"]?["address"]?.stringValue,
                SocketAddress(text: text)?.isLoopback == true
            else { continue }
            return CoterieError(
                .badInput, "\(answer.seed) advertises \(text), which this node cannot reach",
                hint: "restart that node with --advertise \(answer.seed)")
        }
        return nil
    }

    /// The error if gossip sees no other node.
    private var silence: CoterieError? {
        if let reached = statuses.first(where: { $0.answer.successes > 1 }) {
            return CoterieError(
                .unavailable, "\(reached.answer.seed) answers over TCP, but not over UDP",
                hint: "open the cluster port for UDP in both directions" + (hasTunnels ? "" : orThroughSSH))
        }
        guard statuses.isEmpty, let first = answers.first, case .failure(let error) = first.status else { return nil }
        return CoterieError(
            .unavailable, error.code == .noCluster ? error.message : "\(first.seed): \(error.message)",
            hint: "check that a node runs there, and that its port is open for TCP and UDP" + orThroughSSH)
    }

    /// The error if gossip works, but this node has not received the log yet.
    private var admission: CoterieError? {
        guard peers.contains(where: \.isMember) else { return founders }
        let members = statuses.filter { $0.status["quorum"]?["voters"]?.intValue ?? 0 > 0 }
        if let leader = members.lazy.compactMap({ $0.status["leader"]?["name"]?.stringValue }).first {
            return CoterieError(
                .unavailable, "the leader \(leader) has not reached this node at \(address) yet",
                hint: (isHosted ? "check" : "check --advertise, and") + " that this port is open for TCP" + orThroughSSH
            )
        }
        guard !members.isEmpty else { return silence }
        return CoterieError(
            .noLeader, "the cluster \(cluster) has no leader that could admit this node",
            hint: "start a majority of its voters")
    }

    private var founders: CoterieError {
        guard expect > 0 else {
            return CoterieError(
                .unavailable, "none of the nodes found belongs to a cluster yet",
                hint: "start the founders with --expect")
        }
        let present = peers.count { $0.expect == expect } + 1
        guard present < expect else {
            return CoterieError(
                .unavailable, "all \(expect) founders are present, but have not agreed yet",
                hint: "check that their ports are open for TCP")
        }
        let other = peers.first { $0.expect != expect && $0.expect > 0 }
        return CoterieError(
            .unavailable,
            "waiting for founders: \(present) of \(expect) are present"
                + (other.map { ", and \($0.name) expects \($0.expect)" } ?? ""),
            hint: "start the others with --expect \(expect) and --join \(address)")
    }
}

extension NodeCore {
    /// Whether this node has no cluster yet, or has found none of its peers. Then the driver queries the seed
    /// addresses.
    public var isJoining: Bool { gossipMeta.state == .virgin || membership.presentCount <= 1 }

    /// Why this node is not part of a cluster; nil if it is, or if the driver has not looked yet.
    public var joinBlocker: CoterieError? {
        if isAddressLost {
            return CoterieError(
                .unavailable, "this host no longer has the address of \(options.address)",
                hint: NodeCore.addressHint)
        }
        guard isJoining, history.fence == nil, shutdown == nil, let seedAnswers else { return nil }
        let peers = membership.members.filter { $0.id != options.id && $0.state.isPresent }.map { member in
            let meta = GossipMeta(decoding: member.meta)
            return JoinDiagnosis.Peer(
                name: member.name, isMember: meta?.state == .member, expect: Int(meta?.expect ?? 0))
        }
        return JoinDiagnosis(
            cluster: options.cluster, address: options.address, expect: options.expect,
            isMember: gossipMeta.state == .member, hasLeader: raft?.leader != nil,
            isHosted: isolation.contains(.hosted), hasTunnels: options.hasTunnels, peers: peers, answers: seedAnswers
        ).blocker
    }

    package var joiningDocument: JSONValue {
        joinBlocker.map { ["reason": .string($0.message), "hint": JSONValue($0.hint)] } ?? .null
    }
}
