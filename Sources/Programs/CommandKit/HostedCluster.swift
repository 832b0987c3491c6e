// Finds a cluster of `coterie up --hosts` from a shell on one of its hosts, where the user may have no saved login. The
// node's data directory has the owner's login, in the files login.json, login.key and login.crt.
import API
import Client
import EventLoop
import Glibc
import Model
import NodeFiles
import Transport
import Wire

package struct HostedCluster: Sendable {
    package let name: String
    private let data: String

    /// The directory that holds this user's nodes, or links to them.
    package static var parent: String { AccountNodes.hostedParent }

    /// The clusters that have a node of this user on this host.
    private static var all: [HostedCluster] {
        var info: stat = stat()
        guard lstat(parent, &info) == 0, info.st_mode & S_IFMT == S_IFDIR, info.st_uid == geteuid() else { return [] }
        return directoryEntries(parent).map { HostedCluster(name: $0, data: "\(parent)/\($0)/data") }.filter {
            stat($0.keyFile, &info) == 0 && info.st_uid == geteuid()
        }
    }

    package static func named(_ name: String) -> HostedCluster? { all.first { $0.name == name } }

    /// The cluster that commands reach because they find no other. Fails if there are several to choose from.
    private static let fallback: Result<HostedCluster?, CoterieError> = {
        let wanted: String? = environment("COTERIE_CLUSTER")
        let found: [HostedCluster] = all.filter { wanted == nil || $0.name == wanted }
        guard !found.isEmpty, Invocation.options.given == nil, findsNoOther(named: wanted) else { return .success(nil) }
        guard found.count > 1 else { return .success(found[0]) }
        return .failure(
            CoterieError(
                .noCluster, "this host has nodes of several clusters: \(found.map(\.name).joined(separator: ", "))",
                hint: "choose one with COTERIE_CLUSTER=NAME"))
    }()

    package static func current() throws(CoterieError) -> HostedCluster? { try fallback.get() }

    private static func findsNoOther(named wanted: String?) -> Bool {
        // A local cluster whose nodes have ended still counts, so that its jobs do not go elsewhere unnoticed.
        guard !ClusterRegistry.read().contains(where: { wanted == nil || $0.name == wanted }) else { return false }
        let member: ClusterPlace? = HostConfiguration.find()?.place(hasKey: Invocation.options.keyFile != nil)
        let place: ClusterPlace
        do { place = try ClusterPlace.usual(member: member) } catch { return error.code == .noCluster }
        let usual: SocketAddress = .loopback(port: NodeAddresses.defaultPort)
        return member == nil && place.login == nil && place.addresses == [usual] && !PortProbe.answers(usual)
    }

    var keyFile: String { data + "/login.key" }

    func useTunnels() { NodeTunnels.use(of: data) }

    func place() throws(CoterieError) -> ClusterPlace {
        useTunnels()
        let path: String = data + "/login.json"
        let login: JSONValue? = try? JSONValue(parsing: try readFile(path, limit: 1 << 16))
        guard let addresses = login?.texts("addresses"), !addresses.isEmpty else {
            throw CoterieError(
                .failed, "\(path) is damaged or unreadable", hint: "run: coterie up --detach --name \(name)")
        }
        return try ClusterPlace(addresses.joined(separator: ","), for: path, origin: "this host's node of \(name)")
    }

    /// The hosts according to this host's node. The record has no name, because it is not saved.
    package func record() throws(CoterieError) -> HostsRecord? {
        guard let list = try HostList.read(in: data) else { return nil }
        var entries: [HostList.Entry] = list.entries.filter { !$0.isRemoved }
        for index in entries.indices { entries[index].isLearned = true }
        return HostsRecord(name: "", cluster: list.cluster, mark: list.mark, entries: entries)
    }
}

extension HostsRecord {
    /// The record of the cluster that commands reach; nil unless `up --hosts` has started it.
    package static func current() throws(CoterieError) -> HostsRecord? {
        guard Invocation.options.given == nil else { return nil }
        if let login = try ClusterPlace.chosenLogin() { return try named(login.name) }
        return try HostedCluster.current()?.record()
    }
}
