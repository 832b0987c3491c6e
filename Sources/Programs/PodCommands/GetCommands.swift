// `coterie get` and `coterie describe`: show pods, the objects that own pods, and nodes.
import ArgumentParser
import Client
import ClusterCommands
import CommandKit
import EventLoop
import Manifests
import Model
import Protocol
import Wire

package struct GetCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "get", abstract: "List objects, or show one.",
        discussion: """
            Kinds: pods, deployments, statefulsets, daemonsets, jobs, cronjobs, leaderelections, workqueues, scattergathers, \
            gathers, nodes, services (svc), persistentvolumeclaims (pvc), configmaps (cm), secrets.

            coterie get pods
            coterie get pod shop -o yaml
            coterie get pods -l app=web --watch
            """)
    @Argument(help: "The kind, or KIND/NAME.", completion: .list(KindName.words)) var kind: String
    @Argument(help: "One object's name.") var name: String?
    @Option(name: [.short, .customLong("output")], help: "wide, name, yaml or json.") var output: String?
    @Option(name: [.customShort("l"), .long], help: "Only objects with these labels, such as app=web,tier!=test.")
    var selector: String?
    @Option(name: Namespace.flag, help: Namespace.help, transform: Namespace.init) var namespace: Namespace?
    @Flag(name: [.customShort("A"), .long], help: "List the objects of all namespaces, as without -n.")
    var allNamespaces = false
    @Flag(name: [.short, .long], help: "Go on with each change, until Ctrl-C.") var watch = false
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let form = try OutputForm.parse(output)
        let namespace: Namespace? = allNamespaces ? nil : self.namespace
        let watch: Bool = self.watch
        let words: [String] = self.kind.split(separator: "/", maxSplits: self.name == nil ? 1 : 0).map(String.init)
        let kind = try KindName.parse(words.first ?? "", among: KindName.all)
        let given: String? = self.name ?? words.dropFirst().first
        let name: String? = given.map { namespace.qualified($0, kind: kind) }
        let selector = try selector.map { text throws(CoterieError) in try LabelSelector(text) }
        guard selector == nil || name == nil && (kind == "Pod" || KindName.workloads.contains(kind)) else {
            throw CoterieError(.badInput, "get -l: labels select from a list of pods, deployments and the like")
        }
        try Invocation.withClientAndLoop { client, loop in
            let query: Query = .objects(kind: kind, name: name)
            func pick(_ document: JSONValue) throws(CoterieError) -> JSONValue {
                var document = document
                if let namespace, case .object(let members) = document {
                    let items = document.list("items").filter { namespace.contains($0, kind: kind) }
                    document = .object(members.map { $0.key == "items" ? .init("items", .array(items)) : $0 })
                }
                switch kind {
                case "Pod",
                    _ where KindName.workloads.contains(kind):
                    guard let selector, case .object(let members) = document else { return document }
                    let items = document.list("items").filter { selector.selects(GetCommand.labels($0)) }
                    return .object(members.map { $0.key == "items" ? .init("items", .array(items)) : $0 })
                case "Gather", "ScatterGather", KindName.service, KindName.volumeClaim,
                    _ where KindName.configs.contains(kind):
                    return document
                case "Node":
                    guard let name else { return document }
                    guard
                        let member = document.list("members").first(where: {
                            $0["name"]?.stringValue == name || $0["id"]?.stringValue == name
                        })
                    else { throw CoterieError(.notFound, "there is no node \(name)") }
                    return member
                default:
                    let pods = document.list("items").filter { pod in
                        PodRow(document: pod).owner.map { $0.kind == kind && (name == nil || $0.name == name) } ?? false
                    }
                    if let name, pods.isEmpty {
                        throw CoterieError(.notFound, "there is no \(kind.lowercased()) \(name)")
                    }
                    return ["apiVersion": "v1", "kind": "PodList", "items": .array(pods)]
                }
            }
            guard watch else { return form.show(try pick(try await client.query(query)), kind: kind) }
            // Query once first, so that errors in the request are reported at once.
            _ = try pick(try await client.query(query))
            var last = JSONValue.null
            while true {
                do {
                    try await client.watch(query, onMissed: writeWarning) { document in
                        guard let document = try? pick(document), document != last else { return }
                        let earlier = last
                        last = document
                        form.showChange(document, earlier: earlier, kind: kind)
                    }
                    return
                } catch let error as CoterieError where error.code == .unavailable {
                    await loop.sleep(.milliseconds(200))
                }
            }
        }
    }
}

extension Query {
    /// The query for all objects of a kind, or for the one with this name. For a kind that has no query of its own,
    /// returns the query for all pods.
    static func objects(kind: String, name: String? = nil) -> Query {
        if let config = ConfigReference.Kind(rawValue: kind) {
            return name.map { .config(ConfigReference(config, $0)) } ?? .configs(config)
        }
        return switch kind {
        case "Gather", "ScatterGather": name.map { .gather($0) } ?? .gathers
        case "Node": .members
        case KindName.service: name.map { .service($0) } ?? .services
        case KindName.volumeClaim: name.map { .volumeClaim($0) } ?? .volumeClaims
        case "Pod": name.map { .pod($0) } ?? .pods
        case _ where KindName.workloads.contains(kind):
            name.map { .workload(kind: kind, name: $0) } ?? .workloads(kind: kind)
        default: .pods
        }
    }
}

extension GetCommand {
    /// The labels of a pod, or of the pods that a workload makes.
    static func labels(_ object: JSONValue) -> JSONValue? {
        object["metadata"]?["labels"]
            ?? (object["spec"]?["jobTemplate"] ?? object)["spec"]?["template"]?["metadata"]?["labels"]
    }
}

enum OutputForm: Sendable {
    case table, wide, name, yaml, json

    static func parse(_ text: String?) throws(CoterieError) -> OutputForm {
        switch text {
        case nil: return Invocation.options.json ? .json : .table
        case "wide": return .wide
        case "name": return .name
        case "yaml": return .yaml
        case "json": return .json
        default: throw CoterieError(.badInput, "-o \(text ?? ""): unknown form", hint: "wide, name, yaml or json")
        }
    }

    func show(_ document: JSONValue, kind: String) {
        switch self {
        case .json: Invocation.print(document)
        case .yaml: writeOut(yamlText(document))
        case .table, .wide, .name: writeOut(text(document, kind))
        }
    }

    /// Prints a changed document. From a list, prints only the new and changed rows.
    func showChange(_ document: JSONValue, earlier: JSONValue, kind: String) {
        switch self {
        case .json: writeOut(document.text() + "\n")
        case .yaml: writeOut("---\n" + yamlText(document))
        case .table, .wide, .name:
            let known = Set(text(earlier, kind).split(separator: "\n"))
            for line in text(document, kind).split(separator: "\n") where !known.contains(line) {
                writeOut(line + "\n")
            }
        }
    }

    private func text(_ document: JSONValue, _ kind: String) -> String {
        if document.isNull { return "" }
        if case .name = self {
            let objects = (document["items"] ?? document["members"] ?? document["gathers"])?.arrayValue ?? [document]
            return objects.map { object in
                let name: JSONValue? = object["metadata"]?["name"] ?? object["name"] ?? object["id"]
                return "\(kind.lowercased())/\(name?.stringValue ?? "")\n"
            }.joined()
        }
        switch kind {
        case "Node": return MembersCommand.text(document["members"] == nil ? ["members": .array([document])] : document)
        case "Gather", "ScatterGather":
            return GatherText.table(document["gathers"]?.arrayValue ?? [document])
        case KindName.service: return ServiceRows.table(document["items"]?.arrayValue ?? [document])
        case KindName.volumeClaim: return VolumeClaimRows.table(document["items"]?.arrayValue ?? [document])
        case _ where KindName.configs.contains(kind):
            return ConfigRows.table(document["items"]?.arrayValue ?? [document])
        case _ where KindName.workloads.contains(kind):
            return WorkloadRow.table(document["items"]?.arrayValue ?? [document], kind: kind)
        default:
            let isWide = if case .wide = self { true } else { false }
            return PodRow.table(document["items"]?.arrayValue ?? [document], wide: isWide)
        }
    }
}

private func writeOut(_ text: Substring) { writeOut(String(text)) }

package struct DescribeCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "describe", abstract: "Show all about one object, with every reason why it waits.",
        discussion: "coterie describe pod shop")
    @Argument(help: "The kind, or KIND/NAME.", completion: .list(KindName.words)) var kind: String
    @Argument(help: "The name.") var name: String?
    @Option(name: Namespace.flag, help: Namespace.help, transform: Namespace.init) var namespace: Namespace?
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let words: [String] = [self.kind] + (self.name.map { [$0] } ?? [])
        let (kind, given) = try KindName.object(words, among: KindName.all, for: "describe")
        let name: String = namespace.qualified(given, kind: kind)
        try Invocation.withClient { client in
            switch kind {
            case "Pod":
                let pod = try await client.query(.pod(name))
                let events = Invocation.options.json ? "" : try await DescribeCommand.events(name, client)
                let usage: JSONValue = await ClusterUsage.ask(client, about: [pod]).pod(PodRow(document: pod))
                let counted: JSONValue = await FlowRows.ask(client).adding(to: pod, kind: kind, name: name)
                Invocation.show(counted.adding("usage", usage)) { DescribeCommand.text($0) + events }
            case "Gather", "ScatterGather":
                let gather: JSONValue = await UsageText.adding(to: try await client.query(.gather(name)), client)
                Invocation.show(gather, human: UsageText.text(ofGather:))
            case KindName.service:
                let service: JSONValue = try await client.query(.service(name))
                Invocation.show(await FlowRows.ask(client).adding(to: service, kind: kind, name: name)) {
                    ServiceRows.text($0) + FlowRows.text(of: $0)
                }
            case KindName.volumeClaim:
                let claim = try await client.query(.volumeClaim(name))
                Invocation.show(claim, human: VolumeClaimRows.text)
            case _ where KindName.configs.contains(kind):
                Invocation.show(try await client.query(.objects(kind: kind, name: name)), human: ConfigRows.text)
            case "Node":
                let members = try await client.query(.members).list("members")
                guard
                    let member = members.first(where: {
                        $0["name"]?.stringValue == name || $0["id"]?.stringValue == name
                    })
                else {
                    throw CoterieError(.notFound, "there is no node \(name)")
                }
                let usage: ClusterUsage = await ClusterUsage.ask(client, node: member.string("name"))
                Invocation.show(member.adding("usage", usage.node(member.string("name")))) { _ in
                    yamlText(member) + UsageText.text(usage)
                }
            default:
                let owned = try await client.query(.pods).list("items").filter { pod in
                    PodRow(document: pod).owner.map { $0.kind == kind && $0.name == name } ?? false
                }
                let usage: ClusterUsage = await ClusterUsage.ask(client, about: owned)
                let flows: FlowRows = await FlowRows.ask(client)
                let pods: [JSONValue] = owned.map { pod in
                    let row = PodRow(document: pod)
                    return flows.adding(to: pod, kind: "Pod", name: row.name).adding("usage", usage.pod(row))
                }
                let object = try await client.query(.workloads(kind: kind)).list("items").first {
                    $0["metadata"]?["name"]?.stringValue == name
                }
                guard object != nil || !pods.isEmpty else {
                    throw CoterieError(.notFound, "there is no \(kind.lowercased()) \(name)")
                }
                Invocation.show(
                    [
                        "kind": .string(kind), "name": .string(name), "object": object ?? .null,
                        "pods": .array(pods),
                    ]
                ) { _ in
                    let head = object.map { WorkloadRow(document: $0).text } ?? "\(kind) \(name)\n"
                    return ([head] + pods.map(DescribeCommand.text)).joined(separator: "\n")
                }
            }
        }
    }

    /// The last events of the pod that the queried node has seen.
    private static func events(_ pod: String, _ client: ClusterClient) async throws -> String {
        let seen = Seen()
        try await client.watch(.events(after: 0, follows: false)) { item in
            if item["subject"]?["name"]?.stringValue == pod, item.string("kind").hasPrefix("pod.") {
                seen.items.append(item)
            }
        }
        guard !seen.items.isEmpty else { return "" }
        return "\nEVENTS\n" + seen.items.suffix(10).map(EventsCommand.text).joined()
    }

    private final class Seen { var items: [JSONValue] = [] }

    package static func text(_ pod: JSONValue) -> String {
        let row = PodRow(document: pod)
        let metadata = pod["metadata"] ?? .null
        var table = Table("name", row.name)
        table.add("status", row.state)
        table.add("phase", row.status.cell("phase"))
        if let message = row.status["message"]?.stringValue, !message.isEmpty {
            for (number, reason) in message.split(separator: ";").enumerated() {
                table.add(number == 0 ? "why" : "", String(reason).trimmingSpaces)
            }
        }
        table.add("age", row.age)
        table.add("node", row.node)
        table.add("address", row.status.cell("podIP"))
        table.add("sandbox", row.status.cell("sandbox"))
        if let owner = row.owner { table.add("owner", "\(owner.kind)/\(owner.name)") }
        for (key, label) in [("labels", "labels"), ("annotations", "annotations")] {
            if let map = metadata[key]?.objectValue, !map.isEmpty { table.add(label, metadata.cell(key)) }
        }
        var out = table.text() + "\n"
        var conditions = Table("CONDITION", "STATUS", "REASON")
        for condition in row.status.list("conditions") {
            conditions.add(condition.cell("type"), condition.cell("status"), condition.cell("reason"))
        }
        if !conditions.isEmpty { out += conditions.text() + "\n" }
        var containers = Table("CONTAINER", "STATE", "READY", "RESTARTS", "LAST EXIT", "IMAGE", "COMMAND")
        let spec = pod["spec"] ?? .null
        let statuses = row.status.list("initContainerStatuses") + row.containers
        for container in spec.list("initContainers") + spec.list("containers") {
            let status = statuses.first { $0.string("name") == container.string("name") } ?? .null
            let command = (container.list("command") + container.list("args")).compactMap(\.stringValue).joined(
                separator: " "
            ).split(whereSeparator: \.isNewline).joined(separator: " ")
            containers.add(
                container.cell("name"), stateText(status["state"] ?? .null), status.cell("ready"),
                "\(PodRow.restarts(of: status))", stateText(status["lastState"] ?? .null),
                container.cell("image"), command.isEmpty ? "-" : String(command.prefix(60)))
        }
        return out + containers.text() + UsageText.text(ofPod: pod["usage"] ?? .null) + FlowRows.text(of: pod)
    }

    private static func stateText(_ state: JSONValue) -> String {
        if let waiting = state["waiting"] { return "Waiting " + waiting.string("reason") }
        func since(_ time: JSONValue?, _ word: String) -> String {
            time?.stringValue.flatMap(ago).map { " \(word)\($0)" } ?? ""
        }
        if let running = state["running"] { return "Running" + since(running["startedAt"], "for ") }
        if let ended = state["terminated"] {
            return "Terminated \(ended.int("exitCode")) \(ended.string("reason"))" + since(ended["finishedAt"], "")
                + (ended["finishedAt"] == nil ? "" : " ago")
        }
        return "-"
    }
}
