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

    private var autostartText: String {
        let means: [String] = Autostart.Means.allCases.filter { means in
            hosts.contains { $0.autostart == means.rawValue }
        }
        .map { $0 == .cron ? "a line in your crontab" : "a systemd user unit" }
        guard !means.isEmpty else { return "" }
        return
            "Nodes start again with their hosts, by \(means.joined(separator: " or ")). --no-autostart turns that off.\n"
    }

    func show(isAttached: Bool) {
        let items: [JSONValue] = hosts.map { host in
            let state: String =
                host.failure != nil ? "failed" : host.isNew ? "new" : host.wasRunning ? "running" : "restarted"
            return [
                "host": .string(host.name), "state": .string(state), "node": host.node["name"] ?? .null,
                "address": JSONValue(host.address), "worker": .bool(host.isWorker),
                "data": host.identity["directory"] ?? .null, "copiedBytes": JSONValue(host.link.copiedBytes),
                "autostart": JSONValue(host.autostart), "error": host.failure.map(Invocation.document) ?? .null,
            ]
        }
        let document: JSONValue = [
            "cluster": "ready", "name": .string(login.name), "leader": status["leader"] ?? .null,
            "hosts": .array(items), "login": login.document(isCurrent: true),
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
                \(autostartText)Commands and Python reach it from here until \(login.expires). Running this again renews that.
                \(isAttached ? "Ctrl-C stops it." : "Stop it with: coterie down")

                """
        }
    }
}
