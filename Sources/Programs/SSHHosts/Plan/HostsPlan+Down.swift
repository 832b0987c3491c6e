// The decisions of `down`.
import CommandKit
import Model

extension HostsPlan {
    private var identities: [NodeIdentity] { hosts.filter(cluster.owns).compactMap(\.identity) }
    private var members: [MemberAnswer] { identities.flatMap { $0.live?.members ?? [] } }

    func down(deleting: Bool) throws(CoterieError) -> [HostAction] {
        try requireOneCluster()
        let newest: AgentStatus? = identities.compactMap(\.live?.status).max { $0.commitIndex < $1.commitIndex }
        return hosts.map { host in
            // If the named hosts have another cluster than the record, the record's hosts are not this command's concern.
            if !cluster.isRecorded, host.entry == nil, !host.isNamed, !cluster.owns(host) { return .ignore }
            guard let failure = host.failure ?? objection(to: host) else {
                return !cluster.owns(host) ? .leave : deleting ? .delete : .stop
            }
            var failed: HostState = host
            failed.failure = failure
            return cluster.isRemoved(failed, status: newest) ? .forget : .fail(failure)
        }
    }

    /// Refuses named hosts that lead to no cluster, or to several.
    private func requireOneCluster() throws(CoterieError) {
        let given: [HostState] = hosts.filter(\.isNamed)
        guard Set(given.compactMap(\.mark)).count <= 1 else {
            throw CoterieError(
                .conflict, "\(given.names) have different clusters named \(record.cluster)",
                hint: "name the hosts of one")
        }
        // This machine's record may be of another cluster with the same name, so it counts only if it has a named host.
        let isFound: Bool = given.isEmpty || given.contains { cluster.owns($0) || $0.entry != nil }
        guard cluster.list.mark.isEmpty || !isFound else { return }
        throw CoterieError(
            given.allSatisfy { $0.failure == nil } ? .notFound : .failed,
            "no cluster \(record.cluster) was found on \(given.names)",
            hint: "name another of its hosts")
    }

    /// Why a host that has answered must not count as stopped, or its directory must not be touched.
    private func objection(to host: HostState) -> CoterieError? {
        guard let identity = host.identity, identity.mark != nil || identity.hasNode else {
            return namesake(host, members: members, code: .notFound, hint: "name its host with --hosts")
        }
        func leftAlone(_ why: String, hint: String) -> CoterieError {
            CoterieError(.conflict, "\(identity.directory) \(why), and was left alone", hint: hint)
        }
        guard identity.mark != nil else {
            return leftAlone("does not tell its cluster", hint: "stop or delete it there")
        }
        guard cluster.owns(host) else {
            return leftAlone(
                "belongs to another cluster named \(record.cluster)",
                hint:
                    "name this cluster's host with --hosts; that one stops with: \(record.downCommand) --hosts \(host.name)"
            )
        }
        // A directory of release 0.4.0 has no list, so the mark is all that can match.
        guard let id = identity.id, identity.list != nil, cluster.list[id] == nil else { return nil }
        return leftAlone(
            "has the node \(id), which is not in the cluster's list",
            hint: "add it with: \(record.upCommand) --hosts \(host.name)")
    }

    /// The names of the members that the list lacks, because `join` has started them, or their directory has no list. `full` are
    /// the full members that still run, or keep data that was to be deleted.
    func unlisted(deleting: Bool) -> (full: [String], workers: [String]) {
        let covered: [String] = hosts.flatMap { [$0.id, $0.entry?.id] }.compactMap { $0 } + (cluster.retired ?? [])
        func uncovered(_ nodes: [NodeName]) -> [String] {
            let unknown: [NodeName] = nodes.filter { node in
                !covered.contains(node.id) && !cluster.entries.contains { $0.id == nil && $0.node == node.name }
            }
            return Set(unknown.map(\.name)).sorted()
        }
        func alive(workers: Bool) -> [NodeName] {
            members.filter { $0.state == "alive" && $0.isWorker == workers }.map { NodeName(id: $0.id, name: $0.name) }
        }
        // A node of release 0.4.0 has stored only its peers, which may include workers.
        let remembered: [NodeName] = identities.flatMap { node in
            node.fullMembers.map { deleting ? $0 : [] } ?? node.peers
        }
        return (
            uncovered(alive(workers: false) + remembered.filter { cluster.list[$0.id] == nil }),
            uncovered(alive(workers: true))
        )
    }
}
