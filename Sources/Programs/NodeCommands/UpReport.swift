// The output of `coterie up`. Programs get the "ready lines" that each node prints when it listens, as documented in
// docs/reference/cli.md. A person at a terminal sees which nodes run, where to look, and what to try next.
import CommandKit
import EventLoop
import Model
import Wire

final class UpReport {
    private let plan: UpPlan
    private let isForPeople = isTerminal(1) && !Invocation.options.json
    private let progress = ProgressLine()
    /// The ready lines, by name of the node.
    private var ready: [String: JSONValue] = [:]

    init(_ plan: UpPlan) {
        self.plan = plan
        showProgress()
    }

    /// Called when a node has printed its ready line.
    func listens(_ line: [UInt8]) {
        if !isForPeople { print(line) }
        if let document = try? JSONValue(parsing: line) { ready[document.string("name")] = document }
        showProgress()
    }

    /// Repeats the ready line of a node that an earlier `coterie up` started.
    func runsAlready(_ node: LocalNode, id: JSONValue) {
        func address(_ port: UInt16, _ isOn: Bool) -> JSONValue { isOn ? .string("127.0.0.1:\(port)") : .null }
        let document: JSONValue = [
            "ready": true, "id": id, "name": .string(node.name), "address": .string(node.address),
            "http": address(node.http, plan.cluster.hasHTTP), "queue": address(node.queue, plan.cluster.hasQueue),
        ]
        listens(Array((document.text() + "\n").utf8))
    }

    func clear() { progress.clear() }

    func agreed(_ leader: JSONValue) {
        progress.clear()
        if isForPeople { return writeOut(welcome(leader)) }
        let document: JSONValue = [
            "cluster": "ready", "name": .string(plan.name), "data": .string(plan.cluster.data), "leader": leader,
        ]
        print(Array((document.text() + "\n").utf8))
        if !plan.others.isEmpty { writeError("coterie: " + neighbours) }
        if !plan.detach {
            writeError("coterie: \(plan.cluster.nodes.count) nodes run in \(plan.cluster.data); Ctrl-C stops them")
        }
    }

    /// Ignores a closed pipe, as after `| head -1`. To exit here would leave some of the nodes running.
    private func print(_ line: [UInt8]) {
        ProgressLine.makeRoom()
        _ = writeAll(1, line)
    }

    private func showProgress() {
        let all = plan.cluster.nodes.count
        let listening = ready.count + plan.running.count
        progress.show(
            listening < all
                ? "starting \(plan.name): \(listening) of \(all) nodes listen"
                : "starting \(plan.name): the nodes choose a leader")
    }

    private var neighbours: String {
        "this cluster is called \(plan.name), since others run as well: \(plan.others.joined(separator: ", ")) "
            + "(see: coterie clusters)"
    }

    private func welcome(_ leader: JSONValue) -> String {
        let nodes = plan.cluster.nodes
        var table = Table("NODE", "ADDRESS", "CONSOLE", "QUEUE PORT", "")
        for node in nodes {
            let document = ready[node.name] ?? .null
            table.add(
                node.name, document.cell("address"),
                document["http"]?.stringValue.map { "http://\($0)/" } ?? "-", document.cell("queue"),
                node.name == leader.string("name") ? Invocation.colored("leader", .green) : "")
        }
        let count = nodes.count == 1 ? "1 node" : "\(nodes.count) nodes"
        var text = "The cluster \(plan.name) runs: \(count), \(leader.cell("name")) leads.\n\n" + table.text() + "\n"
        if let console = nodes.compactMap({ ready[$0.name]?["http"]?.stringValue }).first {
            text += "Watch it in a browser: http://\(console)/\n"
        }
        text += """
            Try:
              coterie scatter --index 6 --leaf 'echo "shard $COTERIE_SHARD ran on $COTERIE_NODE"'
              echo hello | coterie queue put greetings
              coterie top

            """
        if !plan.others.isEmpty {
            text +=
                "Commands reach this cluster now. Others that run: \(plan.others.joined(separator: ", ")) "
                + "(see: coterie clusters)\n"
        }
        text += plan.detach ? "Stop it with: coterie down\n" : "Ctrl-C stops it.\n"
        return text
    }
}
