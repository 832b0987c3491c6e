// `coterie host-session`: the end of a ``HostLink`` on the host. A new node lasts only if the session is told to keep it, so a
// failed or interrupted `up` leaves nothing behind, even if its connection breaks.
import ArgumentParser
import Client
import ClusterCommands
import CommandKit
import EventLoop
import Glibc
import Model
import NodeCommands
import NodeFiles
import Pods
import Security
import Transport
import Wire

package struct HostSessionCommand: ParsableCommand {
    package static let configuration: CommandConfiguration = CommandConfiguration(
        commandName: "host-session", abstract: "Carry out the orders of `up --hosts`, which starts this through ssh.",
        shouldDisplay: false)

    @Argument(help: "The cluster's directory.") package var directory: String
    @Argument(help: "The link to it, or nothing.") var link: String

    package init() {}

    package func run() throws {
        try Invocation.runLoop { [directory, link] loop in
            do { try await HostSession(HostedNode(directory: directory, link: link), loop: loop).serve() } catch {
                HostSession.say(failure: error)
            }
        }
    }
}

/// Handles the requests of one ssh connection from `up --hosts`. Confined to the event loop.
package final class HostSession {
    package enum Verb: String {
        case claim, identify, look, listen, start, awaitMembership, probe, joinToken, logIn, remove, keep, status,
            settle
        case stop, runningPeers, endOfLog, storeList, reset, recover
    }

    private static let tokenLifetime: TimeSpan = .seconds(600)
    static let shortTimeout: TimeSpan = .seconds(5)

    private let node: HostedNode
    private let loop: EventLoop
    private let client: ClusterClient
    /// The descriptor of `made-by-up`, whose lock admits one session at a time to the directory.
    private let lock: Int32
    private let isLocked: Bool
    private var trial: AddressTrial?
    /// Whether the node's directory is deleted when this session ends, because it holds nothing worth keeping.
    private var isDisposable: Bool
    /// Whether this session has started a new node that it was not yet told to keep. Such a node is stopped when the
    /// session ends.
    private var isOnTrial: Bool = false
    private var leavesAfterTrial: Bool = false

    init(_ node: HostedNode, loop: EventLoop) throws {
        self.node = node
        self.loop = loop
        client = try node.setup().client(loop)
        lock = open(node.directory + "/made-by-up", O_RDWR | O_CLOEXEC)
        guard lock >= 0 else { throw CoterieError(.failed, "\(node.directory) was not made by coterie up") }
        isLocked = flock(lock, LOCK_EX | LOCK_NB) == 0
        isDisposable = isLocked && node.isEmpty
    }

    func serve() async throws {
        HostSession.say([:])
        while let line = await loop.blocking({ readLine() }) {
            do { HostSession.say(try await carryOut(try JSONValue(parsing: Array(line.utf8)))) } catch {
                HostSession.say(failure: error)
            }
        }
        if isOnTrial, leavesAfterTrial {
            try? await client.removeNode(["verb": "leave", "force": true], within: HostSession.shortTimeout)
        }
        client.close()
        if isOnTrial { _ = try await node.stop(loop: loop) }
        if isDisposable { try await node.delete(loop: loop) }
    }

    /// Writes one answer line. A failed write is ignored: it means that the client is gone, which the next read
    /// notices.
    private static func say(_ answer: JSONValue) {
        _ = writeAll(1, ("\n" + HostBootstrap.prefix + answer.text() + "\n").utf8)
    }

    static func say(failure: any Error) {
        say(["error": Invocation.document(of: failure as? CoterieError ?? CoterieError(.failed, "\(failure)"))])
    }

    private func carryOut(_ order: JSONValue) async throws -> JSONValue {
        guard let verb = Verb(rawValue: order.string("verb")) else { throw CoterieError(.badInput, "unknown order") }
        guard isLocked || verb == .claim else { throw busy }
        switch verb {
        case .claim: return try await claim(run: order.string("run"), host: order.string("host"))
        case .identify: return try await node.identity(client)
        case .listen:
            trial = AddressTrial(preferring: try node.address(seeds: []))
            return ["addresses": .strings(trial?.addresses.map(\.description) ?? [])]
        case .runningPeers: return ["peers": .array(await node.runningPeers(loop: loop))]
        case .endOfLog: return try RecoverCommand.endOfLog(in: node.data)
        case .storeList:
            try node.merge(try HostList(order["list"] ?? .null))
            return [:]
        case .recover: return try await node.recover(loop: loop)
        case .look: return try await look(order)
        case .start:
            isOnTrial = try !node.setup().hasNode
            leavesAfterTrial = order["founding"] != true
            return try await start(order)
        case .awaitMembership:
            let setup: HostSetup = try node.setup()
            do { return try await setup.untilMember(client, loop, isOnTrial: isOnTrial) } catch {
                throw setup.isRunning ? error : node.endOfAgent
            }
        case .reset:
            _ = try await stop()
            return ["previous": .string(try NodeReset.run(in: try node.setup().data))]
        case .probe:
            return ["silent": .array(await HostSession.silent(order.texts("addresses"), loop).map { .string($0) })]
        case .joinToken:
            let seconds: Int64? = order["seconds"]?.intValue
            let lifetime: TimeSpan = seconds.map { .seconds($0) } ?? HostSession.tokenLifetime
            return try await TokenRequest(kind: .join, lifetime: lifetime).send(client, loop)
        case .logIn: return try await OwnerLogin.grant(order, node: node, client: client, loop: loop)
        case .remove: return try await client.admin(["verb": "remove", "node": order["node"] ?? .null, "force": true])
        case .keep:
            isOnTrial = false
            isDisposable = false
            return try await keep(order)
        case .status: return try await client.query(.status)
        case .settle:
            let status: JSONValue = try await client.query(.status)
            return try await JoinCommand.settled(status, hosts: Int(clamping: order.int("members")), client, loop)
        case .stop:
            let answer: JSONValue = try await stop()
            if order["delete"] == true {
                try await node.delete(loop: loop)
                isDisposable = false
            }
            return answer
        }
    }

    private var busy: CoterieError {
        CoterieError(.busy, "another coterie up or down is using \(node.directory)", hint: "wait for it")
    }

    /// Recognizes a host that one command reaches under two names. The session that holds the lock writes the command's
    /// random token (`run`) and its name for the host into the locked file. The other session answers with that name.
    private func claim(run: String, host: String) async throws(CoterieError) -> JSONValue {
        guard !isLocked else {
            // A failed write, as on a full disk, must not prevent `down`. A second session then reports `busy`.
            ftruncate(lock, 0)
            _ = writeAll(lock, "\(run) \(host) end".utf8)
            return [:]
        }
        let deadline: MonotonicTime = loop.now + HostSession.shortTimeout
        while loop.now < deadline {
            let words: [Substring] = (textFile(node.directory + "/made-by-up") ?? "").split(separator: " ")
            if words.count == 3, words[0] == run { return ["sameAs": .string(String(words[1]))] }
            await loop.sleep(.milliseconds(50))
        }
        throw busy
    }

    /// Stores what a node needs without `up`: the list of hosts, the owner's login, and its start at boot.
    private func keep(_ order: JSONValue) async throws -> JSONValue {
        try node.merge(try HostList(order["list"] ?? .null))
        if let login = order["login"], !login.isNull { try OwnerLogin.store(login, in: node) }
        try writeFileDurably(node.directory + "/session-path", Array((environment("PATH") ?? "").utf8), mode: 0o600)
        _ = try await node.exchangeList(client)
        let autostart: Autostart = Autostart(node: node, loop: loop)
        do {
            guard order["autostart"] == true else {
                try await autostart.remove()
                return ["autostart": "off"]
            }
            return ["autostart": .string(try await autostart.install().rawValue)]
        } catch { return ["autostart": "none", "note": .string("\(error)")] }
    }

    /// Stops the node, so that it also stays stopped after a reboot.
    private func stop() async throws(CoterieError) -> JSONValue {
        var note: String?
        do { try await Autostart(node: node, loop: loop).remove() } catch {
            guard Autostart.installed(in: node) == nil else { throw error }
            note = "\(error)"
        }
        return ["stopped": .bool(try await node.stop(loop: loop)), "note": JSONValue(note)]
    }

    /// Answers the request `look`: describes the host and its node, if any, and checks whether a node can start here.
    /// Changes nothing.
    private func look(_ order: JSONValue) async throws -> JSONValue {
        let setup: HostSetup = try node.setup()
        let flags: [String] = order.texts("flags")
        var notes: [String] = await HostConditions.logoutNote(loop: loop).map { [$0] } ?? []
        if let disk = HostConditions.unfitDisk(node.directory) {
            guard setup.hasNode || !node.isInUsualPlace else {
                throw CoterieError(.failed, disk, hint: "choose a directory on a local disk with --data")
            }
            notes.append(disk)
        }
        if !setup.hasNode, let note = HostConditions.cleaningNote(node.directory) { notes.append(note) }
        if setup.isRunning {
            if AgentFlags.sorted(flags) != AgentFlags.sorted(node.flags) || !node.runsThisProgram
                || order["worker"] == true && !setup.isWorker
            {
                notes.append("its node keeps its programs and settings while it runs (first run: coterie down)")
            } else if node.keeper == nil {
                notes.append("nothing keeps its files from a cleaner any more (first run: coterie down)")
            }
        } else if let blocker = try await HostConditions.podBlocker(flags: flags, loop: loop) {
            // For an existing node this is only a warning, because the cluster may need that node's vote.
            guard setup.hasNode else { throw blocker }
            notes.append("\(blocker)")
        }
        return [
            "left": JSONValue(LeftFile.refusal(in: setup.data)?.description),
            "address": JSONValue(setup.hasNode ? try node.address(seeds: []).description : nil),
            "notes": .array(notes.map { .string($0) }),
        ]
    }

    /// Configures the node and starts its agent. Returns the node's status as soon as the agent answers.
    private func start(_ order: JSONValue) async throws -> JSONValue {
        trial = nil
        let before: HostSetup = try node.setup()
        var seeds: [String] = order.texts("seeds")
        if let text = order["token"]?.stringValue {
            let grant: JSONValue
            do { grant = try await AccessToken(text, kind: .join).redeem(loop: loop).grant } catch {
                throw CoterieError(
                    error.code, "it cannot reach its peers: \(error.message)",
                    hint:
                        "open that port between the hosts; or run coterie down first, so that they choose their networks again"
                )
            }
            try before.store(try ClusterKey(granted: grant))
            seeds = grant.texts("addresses")
        } else if !before.hasNode {
            try before.store(try ClusterKey.random())
        }
        try node.configure(
            name: before.hasNode ? before.name : order.string("name"), cluster: order.string("cluster"), seeds: seeds,
            chosen: SocketAddress(text: order.string("address"))?.host,
            isWorker: before.isWorker || order["worker"] == true)
        try node.remember(mark: order.string("mark"), flags: order.texts("flags"))
        return try await node.start(answering: client, loop: loop)
    }

    /// Returns the addresses in the list at which nothing accepts a TCP connection.
    static func silent(_ addresses: [String], _ loop: EventLoop) async -> [String] {
        let attempts: Int = 3
        return await loop.blocking {
            addresses.filter { text in
                !(0..<attempts).contains { _ in SocketAddress(text: text).map(PortProbe.answers) ?? false }
            }
        }
    }
}
