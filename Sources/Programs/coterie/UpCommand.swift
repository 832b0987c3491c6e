// `coterie up`: a cluster of agents on this machine, or on other hosts.
import ArgumentParser
import Client
import Glibc
import Manifests
import Model
import Node
import NodeCore
import Pods
import Security
import Transport
import Wire

struct UpCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "up",
        abstract: "Start a cluster of agents on this machine, or on your hosts.",
        discussion: """
            Ctrl-C stops every node and leaves nothing, unless --data names a directory to keep. With --detach the cluster runs on in \
            the background, until `coterie down`. Without --name a second cluster gets a name of its own, such as coterie-2.

            With the name or the directory of a cluster that runs, its dead nodes are started again, and more nodes are added if \
            --nodes asks for them.

            On a terminal it tells what runs and what to try. For programs, and with --json, it prints each node's ready line, then \
            {"cluster":"ready","leader":…} once all agree.

            With --hosts it starts a node on each host through your ssh, copies the programs there, and logs this machine in. Run \
            again, it restarts dead nodes, adds new hosts and renews the login. Such a cluster keeps its data when it stops.

            coterie up
            coterie up --detach --hosts lab1,lab2,lab3 --workers laptop
            coterie up --detach --name shop --nodes 5 --data ./shop
            coterie up --config cluster-configs/local.yaml
            """)

    @Option(help: "The cluster's name (default: coterie, or the next that is free).") var name: String?
    @Option(help: "How many nodes (default 3).") var nodes: Int?
    @Option(
        help: ArgumentHelp("Hosts that get a node each, as ssh names them; separated by commas.", valueName: "hosts"))
    var hosts: [String] = []
    @Option(help: ArgumentHelp("Further hosts, which join as worker nodes.", valueName: "hosts"))
    var workers: [String] = []
    @Option(
        help:
            "Where the nodes keep their data (default: a directory in /tmp that goes with the cluster; on hosts, /var/tmp)."
    )
    var data: String?
    @Option(
        help:
            "A YAML file with the keys name, nodes, hosts, workers, data, sandbox, cores, shared-dir, cdi-dir, gpu, tag, http, http-users, queue, queue-users, log-level, log-format."
    )
    var config: String?
    @Option(help: "How pods are isolated: auto, namespaces or none.") var sandbox: String?
    @Option(help: "How many cores the nodes share (default: those that this process may use).") var cores: String?
    @OptionGroup var host: SharingFlags
    @Flag(help: "Return once the cluster is ready.") var detach = false

    static let keys: [String: ValueKind] = SharingFlags.keys.merging(ownKeys) { $1 }
    private static let ownKeys: [String: ValueKind] = [
        "name": .string, "nodes": .integer, "data": .string, "cluster": .string, "cores": .integer,
        "sandbox": .choice(SandboxMode.allCases.map(\.rawValue)), "tag": .strings,
        "hosts": .strings, "workers": .strings,
        "http": .choice(["on", "off"]), "http-users": .choice(["owner", "local"]), "queue": .choice(["on", "off"]),
        "queue-users": .choice(["owner", "any"]),
        "log-level": .choice(LogLevel.allCases.map(\.rawValue)),
        "log-format": .choice(AgentLog.Format.allCases.map(\.rawValue)),
    ]

    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        let settings = try Settings(config: config, known: UpCommand.keys)
        let nodes = try settings.number("nodes", flag: nodes, variable: "COTERIE_NODES")
        guard (1...100).contains(nodes ?? 3) else {
            throw CoterieError(.badInput, "--nodes \(nodes ?? 0): from 1 to 100 nodes fit on one machine")
        }
        // Older configuration files name the cluster with the key `cluster`.
        let name =
            settings.text("name", flag: name, variable: "COTERIE_CLUSTER")
            ?? settings.text("cluster", flag: nil, variable: nil)
        if let (name, origin) = name { try AgentCommand.checkName(name, what: origin) }
        var wish = UpPlan.Wish(
            name: name?.value,
            data: settings.text("data", flag: data, variable: "COTERIE_DATA").map { absolutePath($0.value) },
            nodes: nodes, detach: detach,
            hasSettings: sandbox != nil || cores != nil || !host.isEmpty || config != nil
                || environment("COTERIE_CONFIG") != nil)
        if let mode: SandboxMode = try settings.choice("sandbox", flag: sandbox) {
            wish.flags += ["--sandbox", mode.rawValue]
        }
        if let count: Int = try settings.cores(flag: cores) { wish.flags += ["--cores", String(count)] }
        wish.flags += host.words(settings)
        for key in ["log-level", "log-format", "http-users", "queue-users"] {
            if let (value, _) = settings.text(key, flag: nil, variable: nil) { wish.flags += ["--\(key)", value] }
        }
        for tag in settings.texts("tag", flags: [], variable: nil).values { wish.flags += ["--tag", tag] }
        wish.hasHTTP = settings.text("http", flag: nil, variable: nil)?.value != "off"
        wish.hasQueue = settings.text("queue", flag: nil, variable: nil)?.value != "off"
        if let remote = try hostsWish(wish, settings) {
            return try Invocation.runLoop { loop in try await HostsUp(remote, loop: loop).go() }
        }
        let plan = try UpPlan.make(wish)
        // The commands that follow are meant for this cluster, not for a remote one.
        if let chosen = ChosenCluster.name {
            try ChosenCluster.choose(nil)
            if chosen != plan.name { writeError("coterie: commands now reach \(plan.name) instead of \(chosen)") }
        }
        if environment("COTERIE_ADDRESS") != nil {
            writeError("coterie: COTERIE_ADDRESS decides which cluster commands reach; unset it to use \(plan.name)")
        }
        try Invocation.runLoop { loop in try await ClusterRun(loop: loop, plan: plan).go() }
    }

    /// Nil unless hosts are named, or a cluster that has some.
    private func hostsWish(_ wish: UpPlan.Wish, _ settings: Settings) throws -> HostsUp.Wish? {
        func list(_ key: String, _ flags: [String]) throws -> [SSHHost] {
            try settings.texts(key, flags: flags, variable: nil).values
                .flatMap { $0.split(separator: ",", omittingEmptySubsequences: false) }.map { try SSHHost(String($0)) }
        }
        let (members, workers): ([SSHHost], [SSHHost]) = (try list("hosts", hosts), try list("workers", self.workers))
        let all: [SSHHost] = members + workers
        guard !all.isEmpty || HostsRecord.names.contains(wish.name ?? "") else { return nil }
        if let twice = all.first(where: { host in all.count { $0.nodeName == host.nodeName } > 1 }) {
            throw CoterieError(.badInput, "the host \(twice.nodeName) is listed twice")
        }
        let localKeys: [String] = ["http", "http-users", "queue", "queue-users"]
        let local: String? =
            wish.nodes != nil ? "nodes" : localKeys.first { settings.text($0, flag: nil, variable: nil) != nil }
        if let local { throw CoterieError(.badInput, "the setting \(local) is only for a cluster on this machine") }
        let name: String = wish.name ?? "coterie"
        guard SSHHost.isPlain(name[...]) else {
            throw CoterieError(.badInput, "--name \(name): on hosts, a name has only letters, digits, dots and hyphens")
        }
        guard wish.data?.contains(where: \.isNewline) != true else {
            throw CoterieError(.badInput, "--data: the path contains a line break")
        }
        return HostsUp.Wish(
            name: name, hosts: members, workers: workers, data: wish.data, flags: wish.flags.isEmpty ? nil : wish.flags,
            detach: detach)
    }
}

extension Settings {
    /// The setting `cores` of `up` and `agent`.
    func cores(flag: String?) throws(CoterieError) -> Int? {
        guard let (text, origin) = text("cores", flag: flag) else { return nil }
        guard let count = Int(text), (1...4_096).contains(count) else {
            throw CoterieError(.badInput, "\(origin) \(text): from 1 to 4096 cores are possible")
        }
        return count
    }
}

/// All decisions that `coterie up` makes before it starts the first process.
struct UpPlan: Sendable {
    /// The user's request.
    struct Wish {
        var name: String?
        var data: String?
        var nodes: Int?
        var detach: Bool
        /// The settings below were given explicitly, and are not only defaults.
        var hasSettings: Bool
        var hasHTTP = true
        var hasQueue = true
        var flags: [String] = []
    }

    /// The name that commands use for the cluster.
    var name: String
    var cluster: LocalCluster
    /// The numbers of the nodes that run already.
    var running: Set<Int>
    /// Return when the cluster is ready. Also set if another process already holds the cluster.
    var detach: Bool
    /// True if this start founds the cluster.
    var isFirstStart: Bool
    /// True if the data directory was created for this start.
    var isNew: Bool
    /// Names of the user's other running clusters.
    var others: [String]

    /// Chooses name, directory and ports, and adds the cluster to the registry. The registry is locked, so that no
    /// other command chooses the same.
    static func make(_ wish: Wish) throws(CoterieError) -> UpPlan {
        try ClusterRegistry.update { (records: inout [ClusterRecord]) throws(CoterieError) -> UpPlan in
            let known = records.first { wish.data == nil ? $0.name == wish.name : $0.data == wish.data }
            for record in records where record != known && !record.isAlive {
                ClusterRegistry.forget(record, in: &records)
            }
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
            if let chosen = wish.data ?? known?.data { data = chosen } else { data = try makeTemporaryDirectory() }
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
                    isFirstStart: stored == nil, isNew: isNew, others: others.map(\.name))
            } catch {
                if isNew { removeDirectoryTree(data) }
                throw error
            }
        }
    }

    /// Determines the nodes and settings of the cluster in `data`, and saves them there.
    private static func settle(
        _ wish: Wish, name: String, data: String, stored: LocalCluster?, others: [ClusterRecord]
    ) throws(CoterieError) -> (LocalCluster, running: Set<Int>) {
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
            (cluster.hasHTTP, cluster.hasQueue, cluster.flags) = (wish.hasHTTP, wish.hasQueue, wish.flags)
        }
        if let last = cluster.nodes.last, last.socket.utf8.count > 100 {
            throw CoterieError(
                .badInput, "--data \(data): the path is too long for the nodes' sockets", hint: "choose a shorter one")
        }
        // `coterie key rotate` may have replaced the key in the nodes' directories.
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
        _ = try? ClusterRegistry.update { (records: inout [ClusterRecord]) throws(CoterieError) in
            records.removeAll { $0.data == cluster.data }
        }
        if isNew { removeDirectoryTree(cluster.data) }
    }
}
