// `coterie clusters` and `coterie down`: list and stop the clusters that this user started with `coterie up`.
import API
import ArgumentParser
import Client
import ClusterCommands
import CommandKit
import EventLoop
import Glibc
import Model
import NodeCommands
import Pods
import SSHHosts
import Transport
import Wire

struct ClustersCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "clusters", abstract: "List this user's local clusters and logins.",
        discussion: """
            Commands without --address reach the one marked *: the one that `use` or `login` chose, else the one started last that \
            still runs. COTERIE_CLUSTER=NAME chooses another. Stopped clusters whose data was kept are listed with their size.

            coterie clusters
            COTERIE_CLUSTER=shop coterie status
            """)

    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        let records = ClusterRegistry.read()
        // List the clusters even if COTERIE_CLUSTER names one that does not exist.
        var current = (try? ClusterPlace.chosenLogin())?.name ?? (try? ClusterRegistry.current())?.name
        if let given = Invocation.options.given {
            let addresses = (try? given.lookUp()) ?? []
            current = records.first { addresses.contains(where: $0.owns) }?.name
            if current == nil, !records.isEmpty {
                writeError("coterie: commands reach none of these, because \(given.origin) names other nodes")
            }
        }
        let items = records.map { record -> JSONValue in
            let cluster = LocalCluster.read(record.data)
            let running = record.runningNodes
            let first = cluster?.nodes.first { node in running.contains { $0.directory == node.directory } }
            return [
                "name": .string(record.name), "current": .bool(record.name == current),
                "alive": JSONValue(running.count),
                "nodes": JSONValue(max(cluster?.nodes.count ?? 0, running.count)), "address": JSONValue(first?.address),
                "console": JSONValue(
                    first.flatMap { cluster?.hasHTTP ?? false ? "http://127.0.0.1:\($0.http)/" : nil }),
                "data": .string(record.data), "temporary": .bool(cluster?.isTemporary ?? false),
            ]
        }
        let logins = try SavedLogin.names.compactMap(SavedLogin.named).map {
            $0.document(isCurrent: $0.name == current)
        }
        let kept: [JSONValue] = ClusterFolders.kept(beside: records).map { data in
            [
                "name": JSONValue(LocalCluster.read(data)?.name), "data": .string(data),
                "bytes": JSONValue(diskUsage(data)),
            ]
        }
        Invocation.show(["clusters": .array(items), "logins": .array(logins), "kept": .array(kept)]) { _ in
            guard !items.isEmpty || !logins.isEmpty || !kept.isEmpty else {
                writeError(
                    HostConfiguration.find().map {
                        "coterie: no local cluster and no login; commands reach the agent of \($0.path)"
                    }
                        ?? "coterie: no cluster runs (start one with: coterie up)")
                return ""
            }
            var table = Table("", "NAME", "NODES", "ADDRESS", "CONSOLE", "DATA")
            for item in items {
                let alive = item.int("alive")
                let nodes = item.int("nodes")
                table.add(
                    item["current"] == .bool(true) ? "*" : "", item.cell("name"),
                    Invocation.colored("\(alive) of \(nodes)", alive == nodes ? .green : alive == 0 ? .red : .yellow),
                    item.cell("address"), item.cell("console"), item.cell("data"))
            }
            for login in logins {
                table.add(
                    login["current"] == .bool(true) ? "*" : "", login.cell("name"), "remote",
                    login.list("addresses").first?.stringValue ?? "-", "-",
                    "\(login.cell("role")) until \(login.cell("expires"))")
            }
            for item in kept {
                let size: String = UsageText.bytes(Double(item.int("bytes")))
                table.add("", item.cell("name"), "kept, \(size)", "-", "-", item.cell("data"))
            }
            let commands: String = """

                Resume a kept cluster with: coterie up --detach --data DATA
                Delete it with: coterie down --delete-data --data DATA

                """
            return table.text() + (kept.isEmpty ? "" : commands)
        }
    }
}

struct DownCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "down",
        abstract: "Stop a cluster that `up` started.",
        discussion: """
            Without a name the one that commands reach: started last, and still running. Nodes hand over and stop their pods; after 40 \
            seconds they are killed, or later if a job's template gives its shards more time.

            A directory that `up` chose itself is deleted, unless it has queue jobs, unfinished scatter jobs, unread results, checkpoints \
            or volume claims, or cannot be read. Then it is kept, and the commands that resume and delete it are printed.

            A cluster of `up --hosts` is stopped through ssh, and keeps its data unless --delete-data is given. Hosts that cannot be \
            reached are named, and the exit code is 1. On a machine that does not know the cluster, name one of its hosts with --hosts.

            coterie down
            coterie down --delete-data
            coterie down shop
            coterie down --all
            coterie down --data ./cluster
            """)

    @Argument(help: "The cluster's name; see `coterie clusters`.") var name: String?
    @Flag(help: "Stop all of them.") var all = false
    @Option(help: "The data directory of the cluster.") var data: String?
    @Flag(help: "Also delete all that `up` has made for the cluster, with its jobs and results.")
    var deleteData: Bool = false
    @Option(help: ArgumentHelp("For a cluster of `up --hosts`: one or more of its hosts.", valueName: "hosts"))
    var hosts: [String] = []
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        guard [name != nil, all, data != nil].count(where: { $0 }) <= 1 else {
            throw CoterieError(.badInput, "down: only one of NAME, --all and --data")
        }
        let records = ClusterRegistry.read()
        let named: [SSHHost] = try hosts.flatMap(SSHHost.list)
        if let record = try named.isEmpty ? clusterOnHosts(beside: records) : clusterOfNamedHosts() {
            return try Invocation.runLoop { [deleteData] loop in
                try await HostsDown(record, named: named, loop: loop).stopAndShow(deleting: deleteData)
                let others: [String] = HostsRecord.names.filter { $0 != record.name }
                guard !others.isEmpty else { return }
                writeError(
                    "coterie: other clusters may still run: \(others.joined(separator: ", ")) (reach one with: coterie use NAME)"
                )
            }
        }
        guard !deleteData || !all else {
            throw CoterieError(
                .badInput, "down: --delete-data is for one cluster",
                hint: "name it; see: coterie clusters")
        }
        if all { return try DownCommand.stopAll(records) }
        let record = try chosen(among: records)
        try Invocation.runLoop { [deleteData] loop in
            let (document, fate) = try await DownCommand.stop(record, deleting: deleteData, loop: loop)
            Invocation.show(document) { DownCommand.text($0) + (fate == .deleted ? "deleted its data\n" : "") }
            StoppedCluster(in: record.data).report(fate, name: record.name)
        }
        let others = records.filter { $0 != record && $0.isAlive }.map(\.name)
        if !others.isEmpty {
            writeError(
                "coterie: still running: \(others.joined(separator: ", ")) (stop them with: coterie down --all)")
        } else if let hint = ClusterHints.choice {
            writeError("coterie: " + hint)
        }
    }

    private static func stopAll(_ records: [ClusterRecord]) throws {
        try Invocation.runLoop { loop in
            var local: [JSONValue] = []
            for record in records {
                let (document, fate) = try await DownCommand.stop(record, deleting: false, loop: loop)
                StoppedCluster(in: record.data).report(fate, name: record.name)
                local.append(document)
            }
            var remote: [JSONValue] = []
            for record in try HostsRecord.names.compactMap(HostsRecord.named) {
                remote.append(try await HostsDown(record, loop: loop).stop(deleting: false))
            }
            let stopped: [JSONValue] = local + remote
            Invocation.show([
                "stopped": JSONValue(stopped.reduce(0) { $0 + $1.int("stopped") }),
                "pids": .array(local.flatMap { $0.list("pids") }), "clusters": .array(stopped),
            ]) { _ in
                stopped.isEmpty ? "nothing was running\n" : (local.map(text) + remote.map(HostsDown.text)).joined()
            }
            try HostsDown.requireAllReached(remote)
        }
    }

    private func clusterOfNamedHosts() throws(CoterieError) -> HostsRecord? {
        let name: String = name ?? "coterie"
        guard !all, data == nil, SSHHost.isPlain(name[...]) else {
            throw CoterieError(.badInput, "down: --hosts goes only with the name of a cluster of up --hosts")
        }
        return try HostsRecord.find(name) ?? HostsRecord(name: "", cluster: name, mark: "", entries: [])
    }

    private func clusterOnHosts(beside records: [ClusterRecord]) throws(CoterieError) -> HostsRecord? {
        guard !all, data == nil else { return nil }
        if let name {
            let local: ClusterRecord? = records.first { $0.name == name }
            guard local?.isAlive != true else { return nil }
            if let record = try HostsRecord.named(name) { return record }
            return local == nil ? try HostedCluster.named(name)?.record() : nil
        }
        guard !Invocation.options.hasAddressFlag else { return nil }
        if let login = try ClusterPlace.chosenLogin() { return try HostsRecord.named(login.name) }
        let names: [String] = HostsRecord.names
        guard !names.isEmpty else { return try HostedCluster.current()?.record() }
        guard !records.contains(where: \.isAlive) else { return nil }
        throw CoterieError(
            .noCluster, "down: no cluster is chosen, but these may run on hosts: \(names.joined(separator: ", "))",
            hint: "name one: coterie down NAME")
    }

    private func chosen(among records: [ClusterRecord]) throws(CoterieError) -> ClusterRecord {
        if let data {
            let directory = absolutePath(data)
            if let record = records.first(where: { $0.data == directory }) { return record }
            guard !NodeProcess.directories(of: directory).isEmpty || LocalCluster.read(directory) != nil else {
                throw CoterieError(.notFound, "there is no cluster in \(directory)", hint: "see: coterie clusters")
            }
            return ClusterRecord(name: LocalCluster.read(directory)?.name ?? directory, data: directory, starter: 0)
        }
        if let name {
            guard let record = records.first(where: { $0.name == name }) else {
                throw CoterieError(.notFound, "there is no cluster \(name)", hint: "see: coterie clusters")
            }
            return record
        }
        if Invocation.options.hasAddressFlag {
            let place = try Invocation.endpoints()
            guard place.cluster == nil, let record = records.first(where: { place.addresses.allSatisfy($0.owns) })
            else {
                throw CoterieError(
                    .conflict, "down: --address is no node of \(place.cluster ?? "a cluster that coterie up started")",
                    hint: "name the cluster instead; see: coterie clusters")
            }
            return record
        }
        if let login = try ClusterPlace.chosenLogin() {
            throw CoterieError(
                .conflict, "down: commands reach \(login.name), which is a remote cluster",
                hint: "name a local one; see: coterie clusters")
        }
        // If no cluster is running, choose the last registered cluster, so that `down` cleans up after it.
        guard let record = try ClusterRegistry.current() ?? records.last else {
            throw CoterieError(
                .noCluster, "no cluster that coterie up started runs",
                hint: "name its directory with --data; see: coterie clusters")
        }
        return record
    }

    /// Stops the nodes, keeps or deletes their data, and removes the cluster from the registry.
    private static func stop(_ record: ClusterRecord, deleting: Bool, loop: EventLoop) async throws -> (
        JSONValue, StoppedCluster.Fate
    ) {
        let running = record.runningNodes
        let work: RunningWork = await RunningWork(inDirectories: running.map(\.directory), loop: loop)
        work.announce()
        await work.saveCheckpoints(inDirectories: running.map(\.directory), loop: loop)
        try NodeProcess.stop(running, with: work)
        let stopped: StoppedCluster = StoppedCluster(in: record.data)
        if deleting { try stopped.delete() }
        let fate: StoppedCluster.Fate = deleting ? .deleted : stopped.settle()
        try ClusterRegistry.forget(record.data)
        let document: JSONValue = [
            "name": .string(record.name), "stopped": JSONValue(running.count), "data": .string(record.data),
            "pids": .array(running.map { JSONValue(Int($0.pid)) }), "stoppedShards": .int(work.shards),
            "kept": .bool(fate != .deleted),
        ]
        return (document, fate)
    }

    private static func text(_ stopped: JSONValue) -> String {
        let count = stopped.int("stopped")
        let place = "\(stopped.cell("name")) in \(stopped.cell("data"))"
        return count == 0
            ? "nothing was running of \(place)\n" : "stopped \(count) node\(count == 1 ? "" : "s") of \(place)\n"
    }
}
