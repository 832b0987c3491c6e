// What the code of a new login can do on the hosts. A job can choose its node, so the weakest node counts.
import Membership
import Model
import Wire

struct LoginExposure {
    var nodes: [(name: String, isolation: NodeIsolation)]
    /// Whether the cluster has `up --login-env` or `up --like-ssh`.
    var hasLoginEnvironment: Bool

    /// Nil if the login's code runs under no person's account.
    /// - Parameter user: the user of the node that answers; nil if that is root.
    func warning(for role: Role, user: String?) -> String? {
        let runs: String =
            "the jobs of this login run as \(user.map { "the user \($0)" } ?? "the agent's user") on the nodes, and can"
        let personal = nodes.filter { $0.isolation.contains(.sharesAccount) && !$0.isolation.contains(.onlyPlainJobs) }
        if role == .admin, nodes.contains(where: { $0.isolation.contains(.runsPlainJobs) }) {
            return
                "the jobs of this login are plain processes of the ssh account, so this login equals a shell on the hosts"
        }
        if case let open = personal.filter({ $0.isolation.contains(.unsandboxed) }), !open.isEmpty {
            return "\(runs) read and change all files of that user, including ~/.ssh and the cluster's keys, "
                + "because of --sandbox none on \(Set(open.map(\.name)).sorted().joined(separator: ", "))"
        }
        guard !personal.isEmpty else { return nil }
        if role == .admin, hasLoginEnvironment {
            return "\(runs) change the home directory of that user, so this login equals a shell on the hosts"
        }
        return role == .admin
            ? "\(runs) read every file that this user can, such as ~/.ssh and ~/.aws. Only Coterie's own keys are hidden"
            : "\(runs) read only the system's folders, such as /usr, /etc and /opt, and those that you name with --shared-dir"
    }
}

extension NodeCore {
    package func isolation(of member: GossipMember) -> NodeIsolation {
        GossipMeta(decoding: member.meta)?.isolation ?? []
    }

    /// See ``LoginExposure/warning(for:user:)``.
    public func exposure(to role: Role, user: String?) -> String? {
        guard role.claims.contains(where: { [.jobs, .pods, .admin].contains($0) }) else { return nil }
        if options.hasContainerWorkers {
            return "the jobs of this login can read the cluster's key, and so control the cluster"
        }
        var nodes: [(name: String, isolation: NodeIsolation)] = membership.members
            .filter { !state.scheduling.isRetired($0.id) }.map { ($0.name, isolation(of: $0)) }
        // Gossip says nothing of a host that has been off for long, or that runs an earlier release.
        for host in state.hostList?["hosts"]?.arrayValue ?? [] where host["removed"] != true {
            guard host["flags"]?.arrayValue?.compactMap(\.stringValue).value(of: "--sandbox") == "none",
                let name = host["node"]?.stringValue, !nodes.contains(where: { $0 == name && !$1.isEmpty })
            else { continue }
            nodes.append((name, [.hosted, .sharesAccount, .unsandboxed]))
        }
        return LoginExposure(nodes: nodes, hasLoginEnvironment: hasLoginEnvironment).warning(for: role, user: user)
    }
}
