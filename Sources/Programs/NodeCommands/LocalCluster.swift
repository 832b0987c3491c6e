// The description that `coterie up` stores in a cluster's directory, the ports of the nodes, and their running
// processes.
import CPlatform
import Client
import ClusterCommands
import CommandKit
import Glibc
import Model
import Node
import NodeFiles
import Transport
import Wire

/// A node of a local cluster, with its directory and ports.
package struct LocalNode: Sendable {
    /// The longest path of `socket`. It leaves room for the longer names of a node's other sockets.
    static let socketBytes: Int = 100

    var name: String
    package var directory: String
    var streams: UInt16
    package var http: UInt16
    var queue: UInt16

    package var address: String { "127.0.0.1:\(streams)" }
    var socket: String { directory + "/agent.sock" }
    var log: String { directory + "/agent.log" }
    var ports: Set<UInt16> { [streams, http, queue] }

    init(_ number: Int, in data: String, streams: UInt16, http: UInt16, queue: UInt16) {
        name = "node\(number)"
        directory = data + "/" + name
        self.streams = streams
        self.http = http
        self.queue = queue
    }

    private var isFree: Bool {
        PortProbe.isFree(streams, type: PortProbe.stream) && PortProbe.isFree(streams, type: PortProbe.datagram)
            && PortProbe.isFree(http, type: PortProbe.stream) && PortProbe.isFree(queue, type: PortProbe.stream)
    }

    /// Assigns ports to the nodes. A node keeps its earlier ports if they are free or held by its own process. Other
    /// nodes get the first free set of 7630+10·k, 7631+10·k and 11300+k. `taken` holds the ports of other clusters,
    /// whose stopped nodes may be started again.
    static func plan(_ count: Int, in data: String, had: [LocalNode], running: Set<Int>, taken: Set<UInt16>)
        throws(CoterieError) -> [LocalNode]
    {
        var taken = taken
        let kept = had.enumerated().map { number, node -> LocalNode? in
            guard running.contains(number) || (taken.isDisjoint(with: node.ports) && node.isFree) else { return nil }
            taken.formUnion(node.ports)
            return node
        }
        var nodes: [LocalNode] = []
        var set = 0
        while nodes.count < count {
            if nodes.count < kept.count, let node = kept[nodes.count] {
                nodes.append(node)
                continue
            }
            guard set < 1_000 else { throw CoterieError(.failed, "there are no free ports for \(count) nodes") }
            let streams = UInt16(7_630 + 10 * set)
            let node = LocalNode(
                nodes.count, in: data, streams: streams, http: streams + 1, queue: UInt16(11_300 + set))
            set += 1
            if taken.isDisjoint(with: node.ports) && node.isFree { nodes.append(node) }
        }
        return nodes
    }
}

/// The description of a cluster in `DIR/cluster.json`. It is sufficient to restart any node with the same settings.
package struct LocalCluster: Sendable {
    package var data: String
    /// The cluster's name in the configuration of its nodes. Set by the first start.
    package var name: String
    package var nodes: [LocalNode]
    /// The number of nodes at the first start. The nodes that bootstrap the cluster are chosen from these.
    var founders: Int
    /// True if `coterie up` chose the directory itself. It is then deleted with the cluster, unless that holds work.
    package var isTemporary: Bool
    /// The names in the directory that `up` has created, besides the description. `.` is the directory itself.
    var made: [String] = []
    package var hasHTTP = true
    var hasQueue = true
    /// Additional flags for every agent.
    var flags: [String] = []

    var keyFile: String { data + "/cluster.key" }

    /// The number of nodes that bootstrap the cluster. They are the first nodes; all others only join.
    var expect: Int { founders >= 5 ? 5 : founders >= 3 ? 3 : 1 }

    package static func read(_ data: String) -> LocalCluster? {
        guard let text = try? readFile(data + "/cluster.json", limit: 1 << 20),
            let document = try? JSONValue(parsing: text), let name = document["cluster"]?.stringValue,
            let founders = document["founders"]?.intValue.flatMap({ Int(exactly: $0) }), founders > 0
        else { return nil }
        func port(_ value: JSONValue) -> UInt16 { UInt16(truncatingIfNeeded: value.intValue ?? 0) }
        let nodes = document.list("ports").enumerated().compactMap { number, item -> LocalNode? in
            guard let ports = item.arrayValue, ports.count == 3 else { return nil }
            return LocalNode(
                number, in: data, streams: port(ports[0]), http: port(ports[1]), queue: port(ports[2]))
        }
        let isTemporary: Bool = document["temporary"] == .bool(true)
        let possible: [String] = [".", "cluster.key"] + nodes.map(\.name)
        // Releases up to 0.7.0 wrote no list.
        let listed: [String] =
            document["made"]?.arrayValue?.compactMap(\.stringValue) ?? Array(possible.dropFirst(isTemporary ? 0 : 1))
        return LocalCluster(
            data: data, name: name, nodes: nodes, founders: founders, isTemporary: isTemporary,
            made: possible.filter(listed.contains),
            hasHTTP: document["http"] != .bool(false), hasQueue: document["queue"] != .bool(false),
            flags: document.list("flags").compactMap(\.stringValue))
    }

    func write() throws(CoterieError) {
        let ports = nodes.map { node -> JSONValue in
            [JSONValue(Int(node.streams)), JSONValue(Int(node.http)), JSONValue(Int(node.queue))]
        }
        let document: JSONValue = [
            "cluster": .string(name), "founders": JSONValue(founders), "ports": .array(ports),
            "temporary": .bool(isTemporary), "http": .bool(hasHTTP), "queue": .bool(hasQueue),
            "flags": .array(flags.map { .string($0) }), "made": .strings(made),
        ]
        try writeFileDurably(data + "/cluster.json", Array((document.text() + "\n").utf8), mode: 0o600)
    }

    /// The command-line arguments of a node.
    func arguments(_ index: Int) -> [String] {
        let node = nodes[index]
        var words = [
            "agent", "--name", node.name, "--data", node.directory, "--bind", node.address, "--key", keyFile,
            // Each agent simulates a host, so its pods end when it does.
            "--pods-on-exit", "end",
            "--cluster", name,
        ]
        words += [
            "--http", hasHTTP ? "127.0.0.1:\(node.http)" : "off", "--queue",
            hasQueue ? "127.0.0.1:\(node.queue)" : "off",
        ]
        // All nodes share the memory of this machine, so divide the default memory for queues among them.
        if environment("COTERIE_QUEUE_MEMORY") == nil {
            words += ["--queue-memory", String(max(AgentOptions.defaultQueueMemory / nodes.count, 1 << 20))]
        }
        // Share the whole file system with `--here` jobs, which use the host's files. That grants nothing new, because
        // an ordinary user's pods run as that user anyway.
        if geteuid() != 0 { words += ["--shared-dir", "/"] }
        // The first node gets all GPUs: each GPU must belong to only one node, and a shard may need all of them.
        if index > 0 { words += ["--gpu", "none"] }
        if index < expect { words += ["--expect", String(expect)] }
        for (other, peer) in nodes.enumerated() where other != index { words += ["--join", peer.address] }
        return words + flags
    }
}

extension NodeProcess {
    /// Asks all processes to stop and returns when they have ended. Kills those that take longer than `work` allows.
    package static func stop(_ processes: [NodeProcess], with work: RunningWork = RunningWork()) throws(CoterieError) {
        for process in processes { kill(process.pid, SIGTERM) }
        var left = wait(for: processes, milliseconds: Int(work.agentTimeout.milliseconds))
        for process in left {
            writeError("coterie: \(process.directory) did not stop in time and is killed")
            kill(process.pid, SIGKILL)
        }
        left = wait(for: left, milliseconds: 5_000)
        guard left.isEmpty else { throw CoterieError(.failed, "the process \(left[0].pid) cannot be stopped") }
    }

    /// Waits for processes to end. Returns those that still run after the given time.
    private static func wait(for processes: [NodeProcess], milliseconds: Int) -> [NodeProcess] {
        var left = processes
        var waited = 0
        while !left.isEmpty && waited < milliseconds {
            usleep(20_000)
            waited += 20
            left = left.filter { running(in: $0.directory) == $0.pid }
        }
        return left
    }
}

/// The start of all names that ``makeTemporaryDirectory()`` creates.
var temporaryPrefix: String { "/tmp/coterie-\(geteuid())-" }

/// Creates a directory that only this user can access: `/tmp/coterie-UID-XXXXXX`.
func makeTemporaryDirectory(prefix: String = temporaryPrefix) throws(CoterieError) -> String {
    var template = Array((prefix + "XXXXXX").utf8CString)
    guard mkdtemp(&template) != nil else {
        throw CoterieError(.failed, "cannot make the directory \(prefix)XXXXXX: \(errnoMessage())")
    }
    return String(decoding: template.prefix { $0 != 0 }.map { UInt8(bitPattern: $0) }, as: UTF8.self)
}
