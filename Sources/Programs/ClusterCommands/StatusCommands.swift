// Commands that show the cluster as one node sees it: status, members, leader, round-trip times, events, versions.
import ArgumentParser
import Client
import CommandKit
import EventLoop
import Glibc
import Model
import Protocol
import Wire

package struct StatusCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "status", abstract: "Show how the cluster is, as one node sees it.",
        discussion: "coterie status\ncoterie status --json --address unix:/var/lib/coterie/agent.sock")

    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        try Invocation.withClient { client in
            let status = try await client.query(.status)
            let isFenced: Bool = status["fenced"]?["reason"] != nil
            let problems: JSONValue = isFenced ? .null : await ProblemText.read(client)
            Invocation.show(status.adding("problems", problems), human: StatusCommand.text)
            if status["leader"]?.isNull == true, !isFenced, let record = try? HostsRecord.current() {
                writeError("coterie: there is no leader (\(record.leaderAdvice))")
            }
            if isFenced { throw Invocation.Exit(code: Model.ExitCode.failed.rawValue) }
        }
    }

    package static func text(_ status: JSONValue) -> String {
        let cluster = status["cluster"] ?? .null
        let node = status["node"] ?? .null
        var table = Table("cluster", "\(cluster.cell("name"))")
        table.add("node", "\(node.cell("name"))  \(node.cell("address"))  \(shownRole(of: node))")
        if let leader = status["leader"], !leader.isNull {
            table.add("leader", "\(leader.cell("name"))  \(leader.cell("address"))  term \(status.cell("term"))")
        } else {
            table.add("leader", Invocation.colored("none: \(LeaderNotice.reason(status))", .red))
        }
        if let hint = status["fenced"]?["hint"]?.stringValue { table.add("to do", hint) }
        if let joining = status["joining"], !joining.isNull {
            table.add("joining", Invocation.colored(joining.cell("reason"), .red))
            table.add("to do", joining.cell("hint"))
        }
        table.add("log", "applied \(status.cell("appliedIndex")) of \(status.cell("commitIndex"))")
        let quorum = status["quorum"] ?? .null
        let missing = quorum.int("voters") - quorum.int("alive")
        table.add(
            "voters",
            status.cell("voters")
                + (missing > 0
                    ? Invocation.colored("  \(missing) not alive, \(quorum.int("needed")) needed", .yellow) : "")
                + (quorum.int("voters") > 0 && missing * 2 < quorum.int("voters") ? "  " + tolerance(status) : ""))
        let workers: [JSONValue] = status.list("workers")
        let learners: [String] = status.list("learners").filter { !workers.contains($0) }.compactMap(\.stringValue)
        if !learners.isEmpty { table.add("learners", learners.joined(separator: ", ")) }
        if !workers.isEmpty { table.add("workers", status.cell("workers")) }
        func counts(_ key: String) -> String {
            (status[key]?.objectValue ?? []).map { "\($0.value.intValue ?? 0) \($0.key)" }.joined(separator: "  ")
        }
        table.add("members", counts("members"))
        if !status.list("cordoned").isEmpty {
            table.add("cordoned", Invocation.colored(status.cell("cordoned"), .yellow))
        }
        for node in status.list("unhealthy") {
            table.add("unhealthy", Invocation.colored("\(node.cell("name")): \(node.cell("reason"))", .red))
        }
        if let reason = status["claimsWaitFor"]?.stringValue {
            table.add("volumes", Invocation.colored(reason, .yellow))
        }
        table.add("queues", counts("queues"))
        if let memory = status["queueMemory"], memory["state"] != "ok", memory["state"] != nil {
            let isFull = memory["state"] == "full"
            let used = "\(memory.int("bytes") >> 20) of \(memory.int("limit") >> 20) MiB"
            table.add(
                "memory",
                Invocation.colored(
                    "jobs take \(used): puts \(isFull ? "are" : "will soon be") refused; delete or purge jobs, "
                        + "or raise --queue-memory", isFull ? .red : .yellow))
        }
        table.add("pods", counts("pods"))
        let problems: JSONValue = status["problems"] ?? .null
        // Without a list of problems, as in `top`, list the failing workloads instead.
        if problems.isNull, let workloads = status["workloads"], workloads.int("failing") > 0 {
            let noun: String = workloads.int("total") == 1 ? "workload" : "workloads"
            table.add(
                "failing", Invocation.colored("\(workloads.int("failing")) of \(workloads.int("total")) \(noun)", .red))
            for item in workloads.list("failures") {
                table.add("", "\(item.string("kind").lowercased())/\(item.cell("name"))  \(item.cell("reason"))")
            }
        }
        let level = status["featureLevel"] ?? .null
        let more = FeatureLevelText.more(level).map { Invocation.colored(": \($0)", .yellow) } ?? ""
        table.add("version", "\(status.cell("version"))  feature level \(level.cell("cluster"))\(more)")
        return table.text() + ProblemText.text(problems)
    }

    /// How many more voters may fail, such as `tolerates 1 failure`.
    package static func tolerance(_ status: JSONValue) -> String {
        let count: Int64 = status.int("toleratedFailures")
        return "tolerates " + (count <= 0 ? "no failure" : count == 1 ? "1 failure" : "\(count) failures")
    }
}

package struct MembersCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "members", abstract: "List the members that gossip knows.",
        discussion: "coterie members\ncoterie members --json")

    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        try Invocation.withClient { client in
            Invocation.show(try await client.query(.members), human: MembersCommand.text)
        }
    }

    package static func text(_ document: JSONValue) -> String {
        var table = Table("NAME", "STATE", "ROLE", "ADDRESS", "RTT", "TAGS", "ID", "CONDITION")
        for member in document.list("members") {
            let rtt = member["rttMilliseconds"]?.doubleValue.map { "\($0)ms" } ?? "-"
            let isCordoned = member["cordoned"] == .bool(true)
            let state =
                Invocation.coloredState(member.cell("state"))
                + (isCordoned ? Invocation.colored(",cordoned", .yellow) : "")
            let tags = member["tags"]?.objectValue?.isEmpty ?? true ? "-" : member.cell("tags")
            table.add(
                member.cell("name"), state, shownRole(of: member), member.cell("address"), rtt, tags,
                String(member.cell("id").prefix(12)), Invocation.coloredState(member.cell("condition")))
        }
        return table.text()
    }
}

package struct LeaderCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "leader", abstract: "Show the leader; exit 3 if there is none.",
        discussion: "coterie leader --json")

    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        try Invocation.withClient { client in
            let leader = try await client.query(.leader)
            guard !leader.isNull else {
                throw CoterieError(.noLeader, "the cluster has no leader", hint: "see: coterie status")
            }
            Invocation.show(leader) { "\($0.cell("name"))  \($0.cell("address"))  term \($0.cell("term"))\n" }
        }
    }
}

package struct RttCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "rtt", abstract: "Show the round trip between two nodes.", discussion: "coterie rtt node0 node1")

    @Argument(help: "A node's name or id.") var a: String
    @Argument(help: "The other node's name or id.") var b: String
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let a = a
        let b = b
        try Invocation.withClientAndLoop { client, loop in
            let query: Query = .roundTrip(a, b)
            let answer: JSONValue
            do { answer = try await client.query(query) } catch let error as CoterieError where error.code == .badInput
            {
                // A node knows only its own round-trip times, so ask one of the two nodes.
                answer = try await Invocation.withNode(a, client, loop, for: "knows its round trips") {
                    try await $0.query(query)
                }
            }
            Invocation.show(answer) {
                "\($0.cell("a")) - \($0.cell("b"))  \($0["rttMilliseconds"]?.doubleValue.map { "\($0)ms" } ?? "not measured yet")\n"
            }
        }
    }
}

package struct VersionCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "version", abstract: "Show the version of this program.", discussion: "coterie version --json")

    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let document: JSONValue = [
            "version": .string(programVersion), "commit": JSONValue(programCommit),
            "protocol": ["min": JSONValue(Hello.minimumProtocol), "max": JSONValue(Hello.maximumProtocol)],
        ]
        Invocation.show(document) { _ in versionText + "\n" }
    }
}

package struct EventsCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "events", abstract: "Show what happened, as one node saw it.",
        discussion: "coterie events\ncoterie events --follow --json\ncoterie events --after 120")

    @Flag(name: [.short, .long], help: "Go on with what happens next, until Ctrl-C.") var follow = false
    @Option(help: "Only events with a larger index.") var after: UInt64 = 0
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let follow = follow
        let start = after
        try Invocation.withClientAndLoop { client, loop in
            let place = Place(index: start)
            while true {
                do {
                    try await client.watch(.events(after: place.index, follows: follow), onMissed: writeWarning) {
                        item in
                        place.note(item)
                        Invocation.showItem(item, human: EventsCommand.text)
                    }
                    return
                } catch let error as CoterieError where follow && error.code == .unavailable {
                    // The client has connected to another node. Event indexes are local to a node, so start from the
                    // beginning.
                    let status = try await client.query(.status)
                    if status["node"]?["name"]?.stringValue != place.node {
                        writeError(
                            "coterie: \(place.node ?? "the node") is gone; these are the events of \(status["node"]?.string("name") ?? "")"
                        )
                        place.index = 0
                    }
                    await loop.sleep(.milliseconds(100))
                }
            }
        }
    }

    /// How far a reader has come in a node's list of events.
    private final class Place {
        var index: UInt64
        var node: String?
        init(index: UInt64) { self.index = index }

        func note(_ item: JSONValue) {
            node = item["node"]?.stringValue
            index = UInt64(clamping: item.int("index"))
        }
    }

    package static func text(_ item: JSONValue) -> String {
        "\(item.cell("time"))  \(item.cell("node"))  \(item.cell("kind"))  \(change(item.string("kind"), item["subject"] ?? .null))\n"
    }

    /// A short description of the change.
    private static func change(_ kind: String, _ subject: JSONValue) -> String {
        switch kind {
        case "pod.change":
            let was = subject["was"]?.stringValue.map { $0 == subject.string("phase") ? "" : "\($0) -> " } ?? ""
            let place = subject["node"]?.stringValue.map { " on \($0)" } ?? ""
            let reason = subject.string("reason").isEmpty ? "" : " (\(subject.string("reason")))"
            let updates: Int64 = subject.int("updates")
            let unplanned: Int64 = subject.int("restarts") - updates
            let restarts =
                (unplanned > 0 ? ", restarts: \(unplanned)" : "") + (updates > 0 ? ", updates: \(updates)" : "")
            let why: String =
                subject["phase"] == "Failed" && !subject.string("message").isEmpty ? ": \(subject.cell("message"))" : ""
            return "\(subject.cell("name"))  \(was)\(subject.cell("phase"))\(place)\(reason)\(restarts)\(why)"
        case "pod.evict": return "\(subject.cell("name"))  ended on \(subject.cell("node")): \(subject.cell("message"))"
        case "workload.change":
            let what: String =
                subject["verdict"] == "progressing" && subject.string("reason").isEmpty
                ? subject.cell("summary")
                : subject.cell("verdict") + (subject.string("reason").isEmpty ? "" : ": " + subject.cell("reason"))
            return
                "\(subject.cell("kind").lowercased())/\(subject.cell("name"))  change \(subject.int("number")): \(what)"
        case "gather.change": return String(GatherText.line(subject).dropLast())
        case "leader.change":
            return subject["leader"]?.isNull ?? true
                ? "no leader in term \(subject.int("term"))"
                : "\(subject.cell("leader")) leads term \(subject.int("term"))"
        case "voter.change": return "voters: \(subject.cell("voters"))  learners: \(subject.cell("learners"))"
        case "member.join", "member.alive", "member.suspect", "member.dead", "member.leave", "member.update":
            return "\(subject.cell("name"))  \(subject.cell("address"))"
        default:
            return (subject.objectValue ?? []).map { "\($0.key)=\($0.value.stringValue ?? $0.value.text())" }
                .joined(separator: " ")
        }
    }
}

/// The role to display for a node. Raft and the JSON documents count a worker node as a learner, but tables show
/// `worker`.
private func shownRole(of node: JSONValue) -> String {
    node["worker"] == true && ["learner", "none"].contains(node.string("role")) ? "worker" : node.cell("role")
}
