// What `coterie up --hosts` prints when the cluster runs.
import Client
import ClusterCommands
import CommandKit
import Model
import Wire

struct HostsReport {
    let hosts: [ClusterHost]
    let status: JSONValue
    let login: SavedLogin
    let hasLoginEnvironment: Bool
    let isLikeSSH: Bool
    let isThroughSSH: Bool

    private var tunnelText: String {
        guard isThroughSSH else { return "" }
        let admitting: [ClusterHost] = hosts.sound.filter { $0.tunnel?.obstacle.isEmpty == true }
        return "Nodes use ssh where they cannot connect directly."
            + (admitting.isEmpty
                ? "\n"
                : " For that, ~/.ssh/authorized_keys on \(admitting.names) has a key of the cluster, which reaches only the node's port.\n")
    }

    private var environmentText: String {
        guard isLikeSSH else {
            return hasLoginEnvironment ? "Your jobs have the PATH and the home of your ssh login.\n" : ""
        }
        let asRoot: [ClusterHost] = hosts.sound.filter { $0.facts?.isRoot == true }
        return
            "Your jobs run as under ssh, without a sandbox\(asRoot.isEmpty ? "" : ", and as root on \(asRoot.names)").\n"
    }

    private var autostartText: String {
        let means: [String] = Autostart.Means.allCases.filter { means in
            hosts.contains { $0.autostart == means.rawValue }
        }
        .map { $0 == .cron ? "a line in your crontab" : "a systemd user unit" }
        guard !means.isEmpty else { return "" }
        return
            "Nodes start again with their hosts, by \(means.joined(separator: " or ")). --no-autostart turns that off.\n"
    }

    /// Hosts with the same programs share a line.
    private func warnOfOtherPrograms() {
        let groups: [[String]: [ClusterHost]] = Dictionary(grouping: hosts.sound) { $0.facts?.otherPrograms ?? [] }
        for (programs, hosts) in groups.sorted(by: { $0.value.names < $1.value.names }) where !programs.isEmpty {
            writeWarning(
                "\(hosts.names): jobs find these programs in the system's directories, not where ssh does: "
                    + "\(programs.joined(separator: " ")) (for your own, run: \(HostsRecord.upCommand(login.name)) --like-ssh)"
            )
        }
    }

    func show(isAttached: Bool) {
        warnOfOtherPrograms()
        let items: [JSONValue] = hosts.map { host in
            let state: String =
                host.failure != nil ? "failed" : !host.hasNode ? "new" : host.wasRunning ? "running" : "restarted"
            return [
                "host": .string(host.name), "state": .string(state), "node": JSONValue(host.node?.name),
                "address": JSONValue(host.address), "worker": .bool(host.isWorker),
                "data": JSONValue(host.identity?.directory), "copiedBytes": JSONValue(host.link.copiedBytes),
                "root": .bool(host.facts?.isRoot == true),
                "autostart": JSONValue(host.autostart), "error": host.failure.map(Invocation.document) ?? .null,
            ]
        }
        let document: JSONValue = [
            "cluster": "ready", "name": .string(login.name), "leader": status["leader"] ?? .null,
            "hosts": .array(items), "login": login.document(isCurrent: true), "loginEnv": .bool(hasLoginEnvironment),
            "likeSsh": .bool(isLikeSSH), "throughSsh": .bool(isThroughSSH),
        ]
        Invocation.show(document) { _ in
            var table = Table("HOST", "STATE", "ADDRESS", "DATA", "AUTOSTART", "")
            for item in items {
                table.add(
                    item.cell("host"), item.cell("state"), item.cell("address"), item.cell("data"),
                    item.cell("autostart"),
                    item["worker"] == true ? "worker" : "")
            }
            let count: Int = hosts.count { $0.failure == nil }
            return """
                The cluster \(login.name) runs on \(count) host\(count == 1 ? "" : "s"), and \(StatusCommand.tolerance(status)).

                \(table.text())
                \(autostartText)\(tunnelText)\(environmentText)Commands and Python reach it from here.
                \(isAttached ? "Ctrl-C stops it." : "Stop it with: coterie down \(login.name)")

                """
        }
    }
}
