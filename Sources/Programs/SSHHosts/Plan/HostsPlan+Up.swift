// The decisions of `up --hosts`.
import CommandKit
import Model

extension HostsPlan {
    /// Chooses the nodes that start first: the existing ones, or else the founder of a new cluster.
    func start() throws(CoterieError) -> [HostAction] {
        try requireOneMark()
        func isUsable(_ host: HostState) -> Bool { host.failure == nil && host.hasNode }
        guard hosts.contains(where: isUsable) else { return try found() }
        func isMember(_ host: HostState) -> Bool { isUsable(host) && !cluster.isRemoved(host, status: nil) }
        // Removed nodes stay stopped, unless there is no other: a restore may have revived one.
        let hasMembers: Bool = hosts.contains(where: isMember)
        return hosts.map { host in
            guard hasMembers ? isMember(host) : isUsable(host), let identity = host.identity else { return .leave }
            // A node with a new address finds its cluster only if another node has kept its own. Otherwise it needs new seeds.
            let isStranded: Bool = identity.hasStaleAddress || identity.hasMoved && host.status?.leader == nil
            return identity.isRunning && isStranded ? .restart : .start
        }
    }

    private func requireOneMark() throws(CoterieError) {
        func mark(_ host: HostState) -> String? {
            guard host.failure == nil else {
                return host.entry != nil ? cluster.list.mark : host.hint.map { _ in record.mark }
            }
            return host.hasNode ? host.mark ?? "" : nil
        }
        let first: String? = hosts.compactMap(mark).first
        let others: [HostState] = hosts.filter { mark($0) != nil && mark($0) != first }
        guard !others.isEmpty else { return }
        throw CoterieError(
            .conflict,
            "there is one cluster \(record.cluster) on \(hosts.filter { mark($0) == first }.names), and another on \(others.names)",
            hint: "list the hosts of only one, or choose another --name")
    }

    private func found() throws(CoterieError) -> [HostAction] {
        let unknown: [HostState] = hosts.filter { $0.failure != nil || $0.identity == nil }
        guard unknown.isEmpty else {
            throw CoterieError(
                .failed, "nothing was started, because of \(unknown.names)",
                hint: "no data was changed; correct that, and run this command again")
        }
        guard let founder = hosts.firstIndex(where: { !$0.isWorker }) else {
            throw CoterieError(.badInput, "workers alone cannot form a cluster", hint: "name a host with --hosts")
        }
        return hosts.indices.map { $0 == founder ? .found : .leave }
    }

    /// Decides about the other hosts, once the cluster has a leader. A removed node can never run again: its host is
    /// forgotten, or reset to join as a new node if the command names it.
    func join(status: AgentStatus, members: [MemberAnswer]) -> [HostAction] {
        hosts.map { host in
            guard host.node == nil || host.failure != nil else { return .leave }
            let isRemoved: Bool = cluster.isRemoved(host, status: status)
            if isRemoved, !host.isNamed { return cluster.owns(host) ? .stopAndForget : .forget }
            if host.isNamed, hasOurNode(host), let name = host.identity?.name, isRemoved || status.excludes(name) {
                return .reset
            }
            guard host.failure == nil, !host.hasNode, host.entry?.isRemoved == false else { return .leave }
            let hint: String = "name that node's host with --hosts, and this machine by another name"
            return namesake(host, members: members, code: .conflict, hint: hint).map(HostAction.fail) ?? .leave
        }
    }
}
