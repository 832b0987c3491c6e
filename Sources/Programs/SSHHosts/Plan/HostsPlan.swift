// Decides from the hosts' answers what `up`, `down` and `up --lost` do on each host. It does no input or output. Each
// decision is a list of actions, in the order of `hosts`, which ``HostsSurvey/carryOut(_:)`` carries out.
import CommandKit
import Model

enum HostAction: Equatable {
    /// Do nothing there.
    case leave
    /// Do nothing there, and report this.
    case fail(CoterieError)
    /// The host is no concern of this command.
    case ignore
    /// Leave the host out from now on. Its directory stays.
    case forget
    case stopAndForget
    /// Begin a new cluster there.
    case found
    /// Start the node that the host has, unless it runs.
    case start
    case restart
    case stop
    case findRunningPeers
    case readLog

    // These change stored data.
    case delete
    case reset
    case recover
}

struct HostsPlan {
    let cluster: KnownCluster
    let hosts: [HostState]

    var record: HostsRecord { cluster.record }

    /// Whether the host has a node of this cluster.
    func hasOurNode(_ host: HostState) -> Bool { cluster.owns(host) && host.hasNode }

    /// The error if the host lacks its node although that runs, because its name means another machine here.
    func namesake(_ host: HostState, members: [MemberAnswer], code: CoterieError.Code, hint: String) -> CoterieError? {
        guard !cluster.owns(host), let entry = host.entry,
            members.contains(where: { $0.id == entry.id && $0.state == "alive" })
        else { return nil }
        return CoterieError(code, "the node \(entry.node) runs, but not on this machine", hint: hint)
    }
}
