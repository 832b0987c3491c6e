// What `coterie up` is to start on this machine.
import Client
import CommandKit
import EventLoop
import Glibc
import Model
import NodeFiles
import Security
import Transport

/// All decisions that `coterie up` makes before it starts the first process.
package struct UpPlan: Sendable {
    /// The user's request.
    package struct Wish {
        package var name: String?
        package var data: String?
        package var nodes: Int?
        var detach: Bool
        /// Whether the user gave settings for the nodes, by flags or a configuration file. If not, the fields below
        /// hold only defaults.
        var hasSettings: Bool
        package var hasHTTP: Bool = true
        package var hasQueue: Bool = true
        package var flags: [String] = []

        package init(
            name: String? = nil, data: String? = nil, nodes: Int? = nil, detach: Bool, hasSettings: Bool,
            flags: [String] = []
        ) {
            self.name = name
            self.data = data
            self.nodes = nodes
            self.detach = detach
            self.hasSettings = hasSettings
            self.flags = flags
        }
    }

    /// The name that commands use for the cluster.
    package var name: String
    var cluster: LocalCluster
    /// The numbers of the nodes that run already.
    var running: Set<Int>
    /// Whether `up` returns as soon as the cluster is ready. Also set if some of the cluster's nodes are running
    /// already.
    var detach: Bool
    /// True if this start bootstraps the cluster.
    var isFirstStart: Bool
    /// Names of the user's other running clusters.
    var others: [String]
    /// The clusters that were removed from the registry because their nodes had ended, as after a reboot.
    var ended: [ClusterRecord]

    /// Chooses name, directory and ports, and adds the cluster to the registry. The registry is locked, so that no
    /// other command chooses the same name or ports.
    package static func make(_ wish: Wish) throws(CoterieError) -> UpPlan {
        try ClusterRegistry.update { (records: inout [ClusterRecord]) throws(CoterieError) -> UpPlan in
            let known = records.first { wish.data == nil ? $0.name == wish.name : $0.data == wish.data }
            let ended: [ClusterRecord] = records.filter { $0 != known && !$0.isAlive }
            records.removeAll(where: ended.contains)
            let others = records.filter { $0 != known }
            if let known, known.isHeld, known.runningNodes.isEmpty {
                throw CoterieError(
                    .conflict, "the cluster \(known.name) is being started by the process \(known.starter)",
                    hint: "wait for it, or choose another --name")
            }
            if let name = wish.name, let other = others.first(where: { $0.name == name }) {
                throw CoterieError(
                    .conflict, "a cluster \(name) runs already, in \(other.data)",
                    hint: "choose another --name, or stop that one with: coterie down \(shellQuoted(name))")
            }
            let isNew = wish.data == nil && known == nil
            let data: String
            if let chosen = wish.data ?? known?.data { data = chosen } else { data = try ClusterFolders.make() }
            do throws(CoterieError) {
                let stored = LocalCluster.read(data)
                // The name given at the first start is permanent.
                if let stored, let wanted = wish.name, wanted != stored.name, wanted != known?.name {
                    throw CoterieError(
                        .conflict, "\(data) holds the cluster \(stored.name), not \(wanted)",
                        hint: "choose another --data")
                }
                let name =
                    wish.name ?? known?.name ?? ClusterRegistry.freeName(stored?.name ?? "coterie", among: records)
                let (cluster, running) = try settle(wish, name: name, data: data, stored: stored, others: others)
                records.removeAll { $0 == known }
                records.append(ClusterRecord(name: name, data: data, starter: getpid()))
                return UpPlan(
                    name: name, cluster: cluster, running: running, detach: wish.detach || !running.isEmpty,
                    isFirstStart: stored == nil, others: others.map(\.name),
                    ended: ended.filter { realPath($0.data) != realPath(data) })
            } catch {
                if isNew { removeRecursively(data) }
                throw error
            }
        }
    }

    /// Determines the nodes and settings of the cluster in `data`, and saves them there.
    private static func settle(
        _ wish: Wish, name: String, data: String, stored: LocalCluster?, others: [ClusterRecord]
    ) throws(CoterieError) -> (LocalCluster, running: Set<Int>) {
        let isMade: Bool = wish.data == nil && stored == nil || access(data, F_OK) != 0
        try makeDirectory(data, mode: 0o700)
        let directories = NodeProcess.directories(of: data)
        let count = max(stored?.nodes.count ?? 0, directories.count)
        if let wanted = wish.nodes, wanted < count {
            throw CoterieError(
                .conflict, "the cluster \(name) in \(data) has \(count) nodes",
                hint: "use --nodes \(count), or choose another --name and --data")
        }
        let running = Set(
            directories.filter { NodeProcess.running(in: $0) != nil }
                .compactMap { Int($0.dropFirst((data + "/node").count)) })
        if let first = running.min(), (running.max() ?? 0) >= stored?.nodes.count ?? 0 {
            throw CoterieError(
                .failed, "the data directory \(data)/node\(first) is in use by another agent",
                hint: "stop that cluster with: coterie down --data \(shellQuoted(data))")
        }
        let wanted = wish.nodes ?? (count > 0 ? count : 3)
        var cluster =
            stored ?? LocalCluster(data: data, name: name, nodes: [], founders: wanted, isTemporary: wish.data == nil)
        let taken = others.reduce(into: Set<UInt16>()) { ports, other in
            for node in LocalCluster.read(other.data)?.nodes ?? [] { ports.formUnion(node.ports) }
        }
        cluster.nodes = try LocalNode.plan(wanted, in: data, had: cluster.nodes, running: running, taken: taken)
        // While nodes are running, new nodes get the same settings as those.
        if stored == nil || (wish.hasSettings && running.isEmpty) {
            cluster.hasHTTP = wish.hasHTTP
            cluster.hasQueue = wish.hasQueue
            cluster.flags = wish.flags
        }
        if let last = cluster.nodes.last, last.socket.utf8.count > LocalNode.socketBytes {
            throw CoterieError(
                .badInput, "--data \(data): the path is too long for the nodes' sockets", hint: "choose a shorter one")
        }
        let missing: [String] = (["cluster.key"] + cluster.nodes.map(\.name)).filter {
            access(data + "/" + $0, F_OK) != 0
        }
        cluster.made += ((isMade ? ["."] : []) + missing).filter { !cluster.made.contains($0) }
        // Prefer the key in the nodes' directories to the cluster's key file, because `coterie key rotate` may have
        // replaced it.
        if let kept = directories.lazy.compactMap({ try? KeyFile.read($0 + "/keys/cluster.key") }).first {
            try KeyFile.write(kept, to: cluster.keyFile)
        } else if access(cluster.keyFile, F_OK) != 0 {
            let key: ClusterKey
            do { key = try ClusterKey.random() } catch { throw CoterieError(.failed, "cannot make a key: \(error)") }
            try KeyFile.write(key, to: cluster.keyFile)
        }
        try cluster.write()
        return (cluster, running)
    }

    /// Reverts ``make(_:)`` after a failed start.
    func undo() {
        // Nodes that were running before continue to run.
        guard running.isEmpty else { return }
        try? ClusterRegistry.forget(cluster.data)
        // A cluster that could not be resumed stays, because the user may need its logs.
        guard isFirstStart else { return }
        let stopped: StoppedCluster = StoppedCluster(in: cluster.data)
        stopped.report(stopped.settle(), name: name)
    }
}
