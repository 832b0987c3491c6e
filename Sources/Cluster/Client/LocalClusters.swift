// The clusters that this user started with `coterie up`, and their running processes. Only `coterie up` and `coterie
// down` write the registry; every program reads it to find its cluster.
import EventLoop
import Glibc
import Model
import Transport
import Wire

/// A cluster in the registry.
public struct ClusterRecord: Equatable, Sendable {
    /// The name that commands use. Unique in the registry.
    public var name: String
    public var data: String
    /// The process id of the `coterie up` that started the cluster. In foreground mode, that process runs as long as
    /// the cluster does.
    public var starter: Int32

    public init(name: String, data: String, starter: Int32) {
        self.name = name
        self.data = data
        self.starter = starter
    }

    public var runningNodes: [NodeProcess] { NodeProcess.all(in: data) }

    /// True while the cluster's `coterie up` runs. The nodes may not run yet.
    public var isHeld: Bool { starter != getpid() && NodeProcess.arguments(of: starter).contains("up") }

    public var isAlive: Bool { isHeld || !runningNodes.isEmpty }

    /// Whether this is the socket or the port of one of the running nodes.
    public func owns(_ address: SocketAddress) -> Bool {
        runningNodes.contains { node in
            guard case .unix(let path) = address.host else {
                let bound = NodeProcess.arguments(of: node.pid).value(of: "--bind").flatMap { SocketAddress(text: $0) }
                return address.isLoopback && address.port == bound?.port
            }
            var (given, own) = (stat(), stat())
            return stat(path, &given) == 0 && stat(node.directory + "/agent.sock", &own) == 0
                && (given.st_dev, given.st_ino) == (own.st_dev, own.st_ino)
        }
    }

    var directoryExists: Bool { access(data, F_OK) == 0 }
}

/// The registry of this user's clusters, in the order of their last start. Clusters whose directory is gone are left out.
public enum ClusterRegistry {
    public static var path: String { DefaultPaths.stateDirectory + "/clusters.json" }

    public static func read() -> [ClusterRecord] {
        guard let text = try? readFile(path, limit: 1 << 20), let document = try? JSONValue(parsing: text) else {
            return []
        }
        return (document["clusters"]?.arrayValue ?? []).map { item in
            ClusterRecord(
                name: item["name"]?.stringValue ?? "", data: item["data"]?.stringValue ?? "",
                starter: Int32(truncatingIfNeeded: item["starter"]?.intValue ?? 0))
        }.filter(\.directoryExists)
    }

    /// The cluster that programs use if they are given no address: the one that COTERIE_CLUSTER names, else the one
    /// chosen with `coterie use` if it runs, else the last started one that still runs.
    public static func current() throws(CoterieError) -> ClusterRecord? {
        guard let name = environmentVariable("COTERIE_CLUSTER") else {
            let running = read().filter { !$0.runningNodes.isEmpty }
            let chosen = ChosenCluster.name
            return running.first { $0.name == chosen } ?? running.last
        }
        guard let record = read().first(where: { $0.name == name }), record.isAlive else {
            throw CoterieError(
                .noCluster, "no cluster \(name) runs here, and COTERIE_CLUSTER names it",
                hint: "see: coterie clusters; or name a node with --address")
        }
        return record
    }
}

/// A running agent and its data directory. Found by the lock on the directory and the command line of the process.
public struct NodeProcess: Equatable, Sendable {
    public var directory: String
    public var pid: Int32

    public init(directory: String, pid: Int32) { (self.directory, self.pid) = (directory, pid) }

    /// The id of the process that uses a data directory; nil if the directory is not in use.
    public static func running(in directory: String) -> Int32? {
        guard let text = try? readFile(directory + "/lock", limit: 64),
            let word = String(decoding: text, as: UTF8.self).split(whereSeparator: \.isWhitespace).first,
            let pid = Int32(word), arguments(of: pid).contains("agent")
        else { return nil }
        // The process id in the file may belong to another agent by now, so test the lock too. The test takes the lock
        // for a moment, which could make an agent fail that starts just then. That is why the process id is checked
        // first.
        let descriptor = open(directory + "/lock", O_RDONLY | O_CLOEXEC)
        guard descriptor >= 0 else { return nil }
        defer { close(descriptor) }
        return flock(descriptor, LOCK_SH | LOCK_NB) == 0 ? nil : pid
    }

    /// The arguments of a process, without the program's name; empty if the process does not exist.
    public static func arguments(of pid: Int32) -> [String] {
        guard pid > 1, let command = try? readFile("/proc/\(pid)/cmdline", limit: 1 << 20) else { return [] }
        return command.split(separator: 0).dropFirst().map { String(decoding: $0, as: UTF8.self) }
    }

    /// The running nodes of a local cluster.
    public static func all(in data: String) -> [NodeProcess] {
        directories(of: data).compactMap { node in running(in: node).map { NodeProcess(directory: node, pid: $0) } }
    }

    /// The `node*` directories of a local cluster, in order.
    public static func directories(of data: String) -> [String] {
        let names = directoryEntries(data).filter { $0.hasPrefix("node") && Int($0.dropFirst(4)) ?? -1 >= 0 }
        return names.sorted { ($0.count, $0) < ($1.count, $1) }.map { data + "/" + $0 }
    }
}
