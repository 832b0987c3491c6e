// `coterie up`: a cluster of agents on this machine, or on other hosts.
import ArgumentParser
import Client
import CommandKit
import Glibc
import Manifests
import Model
import NodeCommands
import NodeCore
import NodeFiles
import Pods
import SSHHosts
import Security
import Transport
import Wire

struct UpCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "up",
        abstract: "Start a cluster of agents on this machine, or on your hosts.",
        discussion: """
            Ctrl-C stops every node, and keeps or deletes the data as `coterie down` does. With --detach the cluster runs on in \
            the background, until `coterie down`. A new cluster is empty; --data resumes a kept one. Without --name a second cluster gets a name of its own, such as coterie-2.

            With the name or the directory of a cluster that runs, its dead nodes are started again, and more nodes are added if \
            --nodes asks for them.

            On a terminal it tells what runs and what to try. For programs, and with --json, it prints each node's ready line, then \
            {"cluster":"ready","leader":…} once all agree.

            With --hosts it starts a node on each host through your ssh, copies the programs there, and logs this machine in. Run \
            again, it restarts dead nodes and adds new hosts. Such a cluster keeps its data and settings when \
            it stops, and its nodes start again with their hosts. On another machine, naming one of its hosts is enough.

            coterie up
            coterie up --detach --hosts lab1,lab2,lab3 --workers laptop --like-ssh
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
            "Where the nodes keep their data (default: a new directory in ~/.local/state/coterie/clusters; on hosts, /var/tmp)."
    )
    var data: String?
    @Option(
        help:
            "A YAML file with the keys name, nodes, hosts, workers, data, sandbox, cores, nice, job-storage, shared-dir, cdi-dir, gpu, tag, like-ssh, login-env, through-ssh, http, http-users, queue, queue-users, log-level, log-format."
    )
    var config: String?
    @Option(help: "How pods are isolated: auto, namespaces or none.") var sandbox: String?
    @Option(help: "How many cores the nodes share (default: those that this process may use).") var cores: String?
    @Option(
        help: ArgumentHelp("The niceness of the commands of scatter jobs, from 0 to 19 (default 0).", valueName: "n"))
    var nice: String?
    @Option(help: ArgumentHelp("Each node's budget for job data (default: a quarter of its disk).", valueName: "size"))
    var jobStorage: String?
    @OptionGroup var host: SharingFlags
    @Flag(
        inversion: .prefixedNo, help: "On hosts: whether nodes start again after a reboot (default: as before, or yes)."
    )
    var autostart: Bool?
    @Flag(help: "On hosts: your jobs run as under ssh HOST, as plain processes with its variables, from now on.")
    var likeSsh: Bool = false
    @Flag(help: "On hosts: your sandboxed jobs get the PATH and the writable home of your ssh login, from now on.")
    var loginEnv: Bool = false
    @Flag(
        help:
            "On hosts: nodes that cannot connect directly use ssh, from now on. Adds a restricted key to authorized_keys."
    )
    var throughSsh: Bool = false
    @Option(help: ArgumentHelp("On hosts: a setting that returns to its default, such as cores.", valueName: "setting"))
    var unset: [String] = []
    @Option(
        help: ArgumentHelp(
            "Hosts that are lost for good, with most of the voters: recover the cluster from the others.",
            valueName: "hosts"))
    var lost: [String] = []
    @Flag(help: "Return once the cluster is ready.") var detach = false

    static let keys: [String: ValueKind] = SharingFlags.keys.merging(ownKeys) { $1 }
    private static let ownKeys: [String: ValueKind] = [
        "name": .string, "nodes": .integer, "data": .string, "cluster": .string, "cores": .integer,
        "job-storage": .size, "nice": .integer, "like-ssh": .boolean,
        "sandbox": .choice(SandboxMode.allCases.map(\.rawValue)), "tag": .strings,
        "hosts": .strings, "workers": .strings, "login-env": .boolean,
        "through-ssh": .boolean,
        "http": .boolean, "http-users": .choice(["owner", "local"]), "queue": .boolean,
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
            hasSettings: sandbox != nil || cores != nil || nice != nil || jobStorage != nil || !host.isEmpty
                || config != nil
                || environment("COTERIE_CONFIG") != nil)
        if let mode: SandboxMode = try settings.choice("sandbox", flag: sandbox) {
            wish.flags += ["--sandbox", mode.rawValue]
        }
        if let count: Int = try settings.cores(flag: cores) { wish.flags += ["--cores", String(count)] }
        if let value: Int = try settings.niceness(flag: nice) { wish.flags += ["--nice", String(value)] }
        if let size: Int = try settings.jobStorage(flag: jobStorage) { wish.flags += ["--job-storage", String(size)] }
        wish.flags += host.words(settings)
        for key in ["log-level", "log-format", "http-users", "queue-users"] {
            if let (value, _) = settings.text(key, flag: nil, variable: nil) { wish.flags += ["--\(key)", value] }
        }
        for tag in settings.texts("tag", flags: [], variable: nil).values { wish.flags += ["--tag", tag] }
        wish.hasHTTP = settings.text("http", flag: nil, variable: nil)?.value != "false"
        wish.hasQueue = settings.text("queue", flag: nil, variable: nil)?.value != "false"
        if let remote = try hostsWish(wish, settings) {
            return try Invocation.runLoop { loop in try await HostsUp.run(remote, loop: loop) }
        }
        let plan = try UpPlan.make(wish)
        // Later commands should reach the new local cluster, so clear the choice made by `coterie use` or `coterie
        // login`.
        if let chosen = ChosenCluster.name {
            try ChosenCluster.choose(nil)
            let back: String =
                HostsRecord.names.contains(chosen)
                ? ", and jobs run on this machine (for your hosts, run: \(HostsRecord.upCommand(chosen)))" : ""
            if chosen != plan.name {
                writeError("coterie: commands now reach \(plan.name) instead of \(chosen)\(back)")
            }
        }
        if environment("COTERIE_ADDRESS") != nil {
            writeError("coterie: COTERIE_ADDRESS decides which cluster commands reach; unset it to use \(plan.name)")
        }
        try Invocation.runLoop { loop in try await ClusterRun(loop: loop, plan: plan).go() }
    }

    /// The request to start a cluster on other hosts, through ssh. Nil if the cluster is local: no hosts are listed,
    /// and the cluster's name is not that of an earlier `up --hosts`.
    private func hostsWish(_ wish: UpPlan.Wish, _ settings: Settings) throws -> HostsUp.Wish? {
        func list(_ key: String, _ flags: [String]) throws -> [SSHHost] {
            try settings.texts(key, flags: flags, variable: nil).values.flatMap(SSHHost.list)
        }
        let members: [SSHHost] = try list("hosts", hosts)
        let workers: [SSHHost] = try list("workers", self.workers)
        let all: [SSHHost] = members + workers
        func choice(_ key: String, flag: Bool) -> Bool? {
            flag
                ? true
                : unset.contains(key) ? false : settings.text(key, flag: nil, variable: nil).map { $0.value == "true" }
        }
        let loginEnvironment: Bool? = choice("login-env", flag: loginEnv)
        let isLikeSSH: Bool? = choice("like-ssh", flag: likeSsh)
        let isThroughSSH: Bool? = choice("through-ssh", flag: throughSsh)
        let isLocal: Bool = wish.nodes != nil || ClusterRegistry.read().contains { $0.name == wish.name }
        let isHosted: Bool = !isLocal && wish.name.flatMap(HostedCluster.named) != nil
        guard !all.isEmpty || HostsRecord.names.contains(wish.name ?? "") || isHosted else {
            guard autostart == nil, loginEnvironment == nil, isLikeSSH == nil, isThroughSSH == nil, unset.isEmpty,
                lost.isEmpty
            else {
                throw CoterieError(
                    .badInput,
                    "--autostart, --like-ssh, --login-env, --through-ssh, --unset and --lost are for a cluster on hosts",
                    hint: "name it with --name, or one of its hosts with --hosts")
            }
            return nil
        }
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
            name: name, hosts: members, workers: workers, lost: try lost.flatMap(SSHHost.list), data: wish.data,
            flags: try AgentFlags(setting: wish.flags, unsetting: unset), autostart: autostart,
            loginEnvironment: loginEnvironment, isLikeSSH: isLikeSSH, isThroughSSH: isThroughSSH, detach: detach)
    }
}
