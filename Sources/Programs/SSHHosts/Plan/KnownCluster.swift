// Which nodes a cluster has, according to this machine's record and the hosts' answers so far.
import CommandKit
import Model

struct KnownCluster {
    var record: HostsRecord
    var list: HostList
    /// The ids of removed nodes; nil unless a running agent has told them.
    private(set) var retired: [String]?

    init(_ record: HostsRecord) {
        self.record = record
        list = HostList(cluster: record.cluster, mark: record.mark)
    }

    /// Whether the record is of this cluster, and not of another with the same name.
    var isRecorded: Bool { list.mark == record.mark }

    /// The nodes in the list, and those that only the record has.
    var entries: [HostList.Entry] {
        guard isRecorded else { return list.entries }
        return list.entries + record.entries.filter { hint in !list.entries.contains(where: hint.isSameNode) }
    }

    /// Whether the host's directory is this cluster's.
    func owns(_ host: HostState) -> Bool { host.mark == list.mark }

    /// This machine's name for a node's host, and the list's.
    func spellings(of entry: HostList.Entry) -> [SSHHost] {
        record.entries.filter(entry.isSameNode).map(\.host) + [entry.host]
    }

    /// Takes in what a node of this cluster knows.
    mutating func learn(_ identity: NodeIdentity) {
        if let other = identity.list { list.merge(other) }
        if let ids = identity.live?.retired { retired = Set((retired ?? []) + ids).sorted() }
        remove(retired ?? [])
    }

    /// Marks nodes as removed in the list.
    mutating func remove(_ ids: [String]) {
        for entry in entries where ids.contains(entry.id ?? "") && list[entry.id] == nil { list.update(entry) }
        list.remove(ids)
    }

    /// Whether the node that a host has, or should have, was removed. Without ids, as in a record of release 0.4.0,
    /// a host that has no working node is judged by the names in the cluster's status.
    func isRemoved(_ host: HostState, status: AgentStatus?) -> Bool {
        if retired?.contains(host.id ?? "") == true { return true }
        guard let entry = host.entry else { return false }
        return list[entry.id]?.isRemoved == true
            || (entry.id == nil || retired == nil) && (host.failure != nil || !host.hasNode)
                && status?.excludes(entry.node) == true
    }
}

extension AgentStatus {
    /// Whether this status proves that the node is not a member.
    func excludes(_ name: String) -> Bool {
        // The status lists a member by its id if gossip has forgotten its name. That could be the node in question.
        !voters.isEmpty && (voters + learners).allSatisfy { $0 != name && NodeID(text: $0) == nil }
    }
}
