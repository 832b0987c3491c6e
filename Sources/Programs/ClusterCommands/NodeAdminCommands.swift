// Commands that change the membership: leaving and removing nodes, choosing the leader, cordoning and draining nodes.
// Also creates keys.
import API
import ArgumentParser
import Client
import CommandKit
import EventLoop
import Glibc
import Manifests
import Model
import NodeFiles
import Scheduling
import Security
import Transport
import Wire

package struct LeaveCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "leave", abstract: "Take a node out of the cluster for good and stop it.",
        discussion:
            "The node that is asked is the one that leaves: name it. It first gives other nodes its job data, logs and images. It can only come back as a new node, after coterie reset. On its own host, its systemd service is disabled. Claims whose data are on it become Lost.\n\ncoterie leave --address unix:/var/lib/coterie/agent.sock"
    )

    @Flag(help: "Leave at once, even if data is lost that no other node has.") var force: Bool = false
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let force: Bool = force
        let addresses = try Invocation.endpoints().addresses
        guard addresses.count == 1 else {
            throw CoterieError(
                .badInput, "leave: which node? there are \(addresses.count) addresses",
                hint: "name the one that leaves with --address")
        }
        try Invocation.withClientAndLoop { client, loop in
            let node: JSONValue = try await client.query(.status)["node"] ?? .null
            let name: String = node.string("name")
            let lost: [String] = await claims(on: name, client)
            try await remove(
                node.string("id"), by: ["verb": "leave", "force": .bool(force)], force: force, client, loop)
            warnOfLoss(lost, on: name)
            _ = try await client.admin(["verb": "stop", "left": true])
            let service: AgentService? = await LeaveCommand.service(of: node.string("id"), loop: loop)
            var isDisabled = false
            do throws(CoterieError) {
                try await service?.disable()
                isDisabled = service != nil
            } catch {
                writeError("coterie: \(error.message) (run: sudo systemctl disable coterie)")
            }
            let document: JSONValue = [
                "left": .string(name), "lostClaims": .strings(lost),
                "serviceDisabled": .bool(isDisabled),
            ]
            Invocation.show(document) { [isDisabled] _ in
                "\(name) has left\n" + (isDisabled ? "coterie.service is disabled\n" : "")
            }
        }
    }

    /// This host's service, if it runs the node with this id.
    private static func service(of id: String, loop: EventLoop) async -> AgentService? {
        guard let host = HostConfiguration.find(), DataDirectory.nodeID(in: host.data)?.description == id else {
            return nil
        }
        return await AgentService.find(config: absolutePath(host.path), loop: loop)
    }
}

private func remove(_ node: String, by order: JSONValue, force: Bool, _ client: ClusterClient, _ loop: EventLoop)
    async throws(CoterieError)
{
    let departure = try await Departure(of: node, client, loop)
    // `--prune` skips moving the data: it is only for a node that has stopped, and is refused otherwise. It is sent
    // once, because a repeat would not find the forgotten node.
    guard order["prune"] != true else {
        return try await departure.remove(force: true) { () async throws(CoterieError) in
            _ = try await client.admin(order)
        }
    }
    // A repeat must not hit another member of the same name.
    let byID: JSONValue = ["verb": "remove", "node": .string(departure.id.description), "force": .bool(force)]
    try await departure.remove(force: force) { () async throws(CoterieError) in
        try await client.removeNode(order["verb"] == "leave" ? order : byID, within: .seconds(60))
    }
}

/// The names of the volume claims whose data is on the node with this name. Empty if the caller may not list volume
/// claims.
private func claims(on node: String, _ client: ClusterClient) async -> [String] {
    let all: [JSONValue] = (try? await client.query(.volumeClaims, deadline: .seconds(5)))?.list("items") ?? []
    return all.filter { $0["status"]?["phase"] == "Bound" && $0["status"]?.string("nodeName") == node }
        .compactMap { $0["metadata"]?.string("name") }
}

private func warnOfLoss(_ claims: [String], on node: String) {
    guard !claims.isEmpty else { return }
    writeError(
        "coterie: warning: these claims are Lost, because their data are on \(node): \(claims.joined(separator: ", ")) "
            + "(the data stay on its disk; to get them back, run coterie reset there and join again)")
}

package struct RemoveCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "remove", abstract: "Take a node out of the voters and learners.",
        discussion: """
            For a node that will not come back: it is never taken in again under its id, whoever leads. If it still runs, it first gives other \
            nodes its job data, logs and images, and then its agent ends. A learner that has kept up takes a voter's place in the same step. Refused where the voters that would be left \
            could decide nothing. Answered when it is done.

            coterie remove node3
            """)

    @Argument(help: "The node's name or id.") package var node: String?
    @Flag(help: "Also forget it as a member; only if it does not run.") var prune = false
    @Flag(help: "Instead of one node, give up those that have not returned since a restore or recovery.")
    var missing = false
    @Flag(help: "Remove a running node at once, even if data is lost that no other node has.") var force: Bool = false
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        guard missing == (node == nil), !(missing && prune) else {
            throw CoterieError(
                .badInput, "remove needs either a node or only --missing", hint: "see coterie remove --help")
        }
        guard let node else { return try giveUpMissingNodes() }
        let prune: Bool = prune
        let force: Bool = force
        try Invocation.withClientAndLoop { client, loop in
            var order: JSONMembers = .pairs(["verb": "remove", "node": .string(node)])
            order.flag("force", force)
            order.flag("prune", prune)
            let members: [JSONValue] =
                (try? await client.query(.members, deadline: .seconds(5)))?.list("members") ?? []
            let name: String = members.first { $0.string("id") == node }?.string("name") ?? node
            // A volume claim names its node only by name, so lost claims cannot be listed if two members share that
            // name.
            let isUnique: Bool = members.count { $0.string("name") == name } == 1
            let lost: [String] = isUnique ? await claims(on: name, client) : []
            try await remove(node, by: .object(order), force: force, client, loop)
            warnOfLoss(lost, on: name)
            Invocation.show(["removed": .string(node)]) { _ in "\(node) is removed\n" }
        }
    }

    private func giveUpMissingNodes() throws {
        try Invocation.withClient { client in
            let wasWaiting: Bool = try await client.schedule(.giveUpAwaitedNodes) != .unchanged
            Invocation.show(["givenUp": .bool(wasWaiting)]) { _ in
                wasWaiting
                    ? "the missing nodes are given up; claims without data start empty\n" : "no node is missing\n"
            }
        }
    }
}

package struct TransferCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "transfer", abstract: "Hand leadership to another node.",
        discussion: "coterie transfer\ncoterie transfer node2")

    @Argument(help: "The voter that shall lead (default: the one that is furthest).") var node: String?
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let node = node
        try Invocation.withClientAndLoop { client, loop in
            let before = try await client.query(.leader)
            var order: JSONMembers = .pairs(["verb": "transfer"])
            order.text("node", node)
            _ = try await client.admin(.object(order))
            let deadline = loop.now + Invocation.options.timeout
            while loop.now < deadline {
                let leader = try await client.query(.leader)
                let isThere =
                    if let node { leader.string("name") == node || leader.string("id") == node } else {
                        !leader.isNull && leader["id"] != before["id"]
                    }
                if isThere {
                    Invocation.show(leader) { "\($0.cell("name")) leads now, in term \($0.cell("term"))\n" }
                    return
                }
                await loop.sleep(.milliseconds(20))
            }
            throw CoterieError(.deadline, "leadership has not moved in time", hint: "see: coterie leader")
        }
    }
}

/// Finds the id of a member by its name or id.
private func memberID(_ name: String, _ client: ClusterClient) async throws(CoterieError) -> NodeID {
    guard let id = NodeID(text: try await client.member(name).string("id")) else {
        throw CoterieError(.failed, "an answer of the wrong kind")
    }
    return id
}

package struct CordonCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "cordon", abstract: "Give a node no further pods, shards or copies.",
        discussion: "coterie cordon node1")
    @Argument(help: "The node's name or id.") var node: String
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let node = node
        try Invocation.withClient { client in
            _ = try await client.schedule(.cordon(try await memberID(node, client), true))
            Invocation.show(["cordoned": .string(node)]) { _ in "\(node) is cordoned\n" }
        }
    }
}

package struct UncordonCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "uncordon", abstract: "Place pods on a node again.", discussion: "coterie uncordon node1")
    @Argument(help: "The node's name or id.") var node: String
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let node = node
        try Invocation.withClient { client in
            _ = try await client.schedule(.cordon(try await memberID(node, client), false))
            Invocation.show(["uncordoned": .string(node)]) { _ in "\(node) takes pods again\n" }
        }
    }
}

package struct DrainCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "drain", abstract: "Cordon a node and move its pods and data elsewhere.",
        discussion: "coterie drain node1\ncoterie drain --finish node1")
    @Argument(help: "The node's name or id.") var node: String
    @Flag(help: "First let running shards, queue jobs and Jobs end, and return when the node is empty.") var finish:
        Bool = false
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let node: String = node
        let finish: Bool = finish
        try Invocation.withClientAndLoop { client, loop in
            let id: NodeID = try await memberID(node, client)
            guard finish else {
                let work: RunningWork = await RunningWork(on: id, asking: client)
                _ = try await client.schedule(.drain(id))
                work.announce()
                return Invocation.show(["draining": .string(node), "stoppedShards": .int(work.shards)]) { _ in
                    "\(node) is cordoned and its pods move\n"
                }
            }
            try await Departure(of: id.description, client, loop).finish()
            Invocation.show(["draining": .string(node), "empty": true]) { _ in "\(node) is cordoned and empty\n" }
        }
    }
}

package struct LogLevelCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "log-level", abstract: "Show or change how much a node writes into its log.",
        discussion: """
            The change holds until the agent ends; agent --log-level is for the next start.

            coterie log-level node1
            coterie log-level node1 debug
            """)
    @Argument(help: "The node's name or id.") var node: String
    @Argument(help: "debug, info, warning or error.") var level: String?
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let node = node
        let level = level
        try Invocation.withClientAndLoop { client, loop in
            let answer = try await Invocation.withNode(node, client, loop, for: "can change its log") {
                var order: JSONMembers = .pairs(["verb": "log-level"])
                order.text("level", level)
                return try await $0.admin(.object(order))
            }
            Invocation.show(answer) { "\($0.cell("node"))  \($0.cell("level"))\n" }
        }
    }
}

package struct KeygenCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "keygen", abstract: "Make a cluster key.",
        discussion: """
            32 random bytes in a file that only its owner can read. An existing file is never replaced.

            With --for kubernetes it prints a Secret with a new key, or with the key of a file that exists.

            coterie keygen cluster.key
            coterie keygen --for kubernetes | kubectl create -f -
            """)
    @Argument(help: "The file to make.", completion: .file()) var file: String?
    @Option(name: .customLong("for"), help: "Who will read the key: coterie (default) or kubernetes.")
    var platform = Platform.coterie
    @Option(help: ArgumentHelp("The name of the Secret (default coterie-key).", valueName: "name")) var secret: String?
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        guard platform == .kubernetes else {
            guard let file else {
                throw CoterieError(.badInput, "keygen: a file is needed", hint: "such as cluster.key")
            }
            if secret != nil { throw CoterieError(.badInput, "keygen: --secret needs --for kubernetes") }
            guard access(file, F_OK) != 0 else {
                throw CoterieError(
                    .conflict, "\(file) exists",
                    hint: "a key that is replaced locks its cluster out; remove it yourself")
            }
            try KeyFile.write(try KeygenCommand.newKey(), to: file)
            return Invocation.show(["file": .string(absolutePath(file))]) { _ in "wrote \(file)\n" }
        }
        let key = try file.map { path throws(CoterieError) in try KeyFile.read(path) } ?? KeygenCommand.newKey()
        let document = KubernetesObjects.secret(secret ?? "coterie-key", key: hexadecimal(key.bytes))
        Invocation.show(document) { YAMLWriter.text($0) }
    }

    private static func newKey() throws(CoterieError) -> ClusterKey {
        do { return try ClusterKey.random() } catch { throw CoterieError(.failed, "cannot make a key: \(error)") }
    }
}
