// What to advise when a command does not reach a cluster. A plain `coterie up` would start an empty local cluster, so
// the hints name the user's own.
import Client
import Model

package enum ClusterHints {
    /// Names the clusters that commands could reach instead; nil if there are none, or if a login is chosen. Commands
    /// never switch by themselves, or a repeated `down` would stop the next cluster.
    package static var choice: String? {
        let names: [String] = SavedLogin.names
        guard let first = names.first, Invocation.options.given == nil, (try? ClusterPlace.chosenLogin()) == nil else {
            return nil
        }
        let use: String =
            (environment("COTERIE_CLUSTER") == nil ? "" : "unset COTERIE_CLUSTER; ")
            + "coterie use \(shellQuoted(first))"
        return "your other clusters: \(names.joined(separator: ", ")); reach one with: \(use)"
    }

    /// The ssh command that forwards a node's two ports. They keep their numbers, because the node names its console's.
    package static func tunnel(to node: SocketAddress) -> String {
        "ssh -N "
            + [node.port, node.port &+ 1].map { "-L \($0):\(SocketAddress(host: node.host, port: $0)) " }.joined()
            + "HOST"
    }

    /// The error with a better hint, if it says that a cluster does not answer or has no leader.
    static func advising(_ error: CoterieError) -> CoterieError {
        // These commands concern a cluster of their own choice.
        let ownChoice: [String] = ["up", "down", "init", "join", "login", "agent", "ssh-relay"]
        guard [.noLeader, .noCluster].contains(error.code) || error.cause == .noNodeAnswers,
            !ownChoice.contains(Invocation.options.rest.first ?? "")
        else { return error }
        var advised: CoterieError = error
        if let record = try? HostsRecord.current() {
            guard error.code == .noLeader || error.cause == .noNodeAnswers else { return error }
            advised.hint = error.code == .noLeader ? record.leaderAdvice : "start its nodes with: \(record.upCommand)"
            if error.code != .noLeader, RelayRoute.mayBeOffline, let host = record.entries.first?.host {
                advised.hint =
                    "check the network with: ssh \(host.destination) true; if that works, run: \(record.upCommand)"
            }
        } else if error.code != .noLeader, let choice {
            advised.hint = choice + (error.hint.map { "; otherwise, " + $0 } ?? "")
        }
        return advised
    }

    /// The hint for a login whose cluster does not answer.
    static func unanswered(_ login: SavedLogin) -> String {
        guard !HostsRecord.names.contains(login.name) else {
            return "start its nodes with: \(HostsRecord.upCommand(login.name))"
        }
        let plain: String = "check the network and the nodes of \(login.name), or switch with: coterie use NAME"
        guard let node = login.addresses.first.flatMap({ SocketAddress(text: $0) }), !node.isLoopback else {
            return plain
        }
        let again: String =
            login.given.isEmpty
            ? ", and log in again with --address 127.0.0.1:\(node.port)"
            : "; on Kubernetes, keep kubernetes-jobs/connect running"
        return "\(plain); if only ssh reaches them, keep this running: \(tunnel(to: node))\(again)"
    }
}
