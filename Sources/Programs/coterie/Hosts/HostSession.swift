// `coterie host-session`: the end of a ``HostLink`` on the host. A new node lasts only if the session is told to keep it, so a
// failed or interrupted `up` leaves nothing behind, even if its connection breaks.
import ArgumentParser
import Client
import Credentials
import EventLoop
import Glibc
import Model
import Node
import Pods
import Security
import Transport
import Wire

struct HostSessionCommand: ParsableCommand {
    static let configuration: CommandConfiguration = CommandConfiguration(
        commandName: "host-session", abstract: "Carry out the orders of `up --hosts`, which starts this through ssh.",
        shouldDisplay: false)

    @Argument(help: "The cluster's directory.") var directory: String
    @Argument(help: "The link to it, or nothing.") var link: String

    func run() throws {
        try Invocation.runLoop { [directory, link] loop in
            do { try await HostSession(try HostedNode(directory: directory, link: link), loop: loop).serve() } catch {
                HostSession.say(failure: error)
            }
        }
    }
}

/// Confined to the event loop.
final class HostSession {
    enum Verb: String {
        case look, start, awaitMembership, probe, joinToken, loginToken, renewLogin, remove, keep, status, settle, stop
        case reset
    }

    private static let tokenLifetime: TimeSpan = .seconds(600)
    private static let shortPatience: TimeSpan = .seconds(5)

    private let node: HostedNode
    private let loop: EventLoop
    private let client: ClusterClient
    /// The directory has no data that is worth keeping.
    private var isDisposable: Bool
    /// This session has started a new node, and was not told to keep it yet.
    private var isOnTrial: Bool = false
    private var leavesAfterTrial: Bool = false

    init(_ node: HostedNode, loop: EventLoop) throws {
        (self.node, self.loop) = (node, loop)
        client = try node.setup().client(loop)
        isDisposable = node.isEmpty
    }

    func serve() async throws {
        HostSession.say([:])
        while let line = await loop.blocking({ readLine() }) {
            do { HostSession.say(try await carryOut(try JSONValue(parsing: Array(line.utf8)))) } catch {
                HostSession.say(failure: error)
            }
        }
        if isOnTrial, leavesAfterTrial {
            _ = try? await client.admin(["verb": "leave", "force": true], deadline: HostSession.shortPatience)
        }
        client.close()
        if isOnTrial { _ = try node.stop() }
        if isDisposable { try await node.delete(loop: loop) }
    }

    /// A write may fail because the client is gone. The next read notices that.
    private static func say(_ answer: JSONValue) {
        _ = writeAll(1, ("\n" + HostBootstrap.prefix + answer.text() + "\n").utf8)
    }

    static func say(failure: any Error) {
        say(["error": Invocation.document(of: failure as? CoterieError ?? CoterieError(.failed, "\(failure)"))])
    }

    private func carryOut(_ order: JSONValue) async throws -> JSONValue {
        guard let verb = Verb(rawValue: order.string("verb")) else { throw CoterieError(.badInput, "unknown order") }
        switch verb {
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
            _ = try node.stop()
            return ["previous": .string(try NodeReset.run(in: try node.setup().data))]
        case .probe:
            return ["silent": .array(await HostSession.silent(order.texts("addresses"), loop).map { .string($0) })]
        case .joinToken:
            let seconds: Int64? = order["seconds"]?.intValue
            let lifetime: TimeSpan = seconds.map { .seconds($0) } ?? HostSession.tokenLifetime
            return try await TokenRequest(kind: .join, lifetime: lifetime).send(client, loop)
        case .loginToken:
            return try await TokenRequest(
                kind: .login, role: .admin, lifetime: HostSession.tokenLifetime, account: ownAccount
            ).send(client, loop)
        case .renewLogin: return try await renew(order.string("credential"))
        case .remove: return try await client.admin(["verb": "remove", "node": order["node"] ?? .null, "force": true])
        case .keep:
            (isOnTrial, isDisposable) = (false, false)
            return [:]
        case .status: return try await client.query(.status)
        case .settle:
            let status: JSONValue = try await client.query(.status)
            return try await JoinCommand.settled(status, hosts: Int(clamping: order.int("members")), client, loop)
        case .stop:
            let members: JSONValue? =
                try node.setup().isRunning
                ? try? await client.query(.members, deadline: HostSession.shortPatience) : nil
            let status: JSONValue? =
                members == nil ? nil : try? await client.query(.status, deadline: HostSession.shortPatience)
            let wasRunning: Bool = try node.stop()
            if order["delete"] == true {
                try await node.delete(loop: loop)
                isDisposable = false
            }
            return ["stopped": .bool(wasRunning), "members": members?["members"] ?? .null, "status": status ?? .null]
        }
    }

    /// What the host has, and whether a node can start here. Changes nothing.
    private func look(_ order: JSONValue) async throws -> JSONValue {
        let setup: HostSetup = try node.setup()
        let flags: [String] = order["flags"]?.arrayValue?.compactMap(\.stringValue) ?? node.flags
        var notes: [String] = await HostConditions.logoutNote(loop: loop).map { [$0] } ?? []
        if let disk = HostConditions.unfitDisk(node.directory) {
            guard setup.hasNode || !node.isInUsualPlace else {
                throw CoterieError(.failed, disk, hint: "choose a directory on a local disk with --data")
            }
            notes.append(disk)
        }
        if node.isInUsualPlace, !setup.hasNode, let note = HostConditions.cleaningNote { notes.append(note) }
        if setup.isRunning {
            if flags != node.flags || !node.runsThisProgram || order["worker"] == true && !setup.isWorker {
                notes.append("its node keeps its programs and settings while it runs (first run: coterie down)")
            }
        } else if let obstacle = try await HostConditions.podObstacle(flags: flags, loop: loop) {
            // The cluster may need the vote of a node that exists.
            guard setup.hasNode else { throw obstacle }
            notes.append("\(obstacle)")
        }
        return [
            "directory": .string(node.directory), "mark": setup.hasNode ? .string(node.mark) : .null,
            "name": .string(setup.name), "running": .bool(setup.isRunning), "worker": .bool(setup.isWorker),
            "left": JSONValue(LeftFile.refusal(in: setup.data)?.description),
            "address": JSONValue(setup.hasNode ? try node.address(seeds: []).description : nil),
            "notes": .array(notes.map { .string($0) }),
        ]
    }

    /// Returns the node's status as soon as its agent answers.
    private func start(_ order: JSONValue) async throws -> JSONValue {
        let before: HostSetup = try node.setup()
        var seeds: [String] = order.texts("seeds")
        if let text = order["token"]?.stringValue {
            let grant: JSONValue
            do { grant = try await AccessToken(text, kind: .join).redeem(loop: loop).grant } catch {
                throw CoterieError(error.code, "it cannot reach its peers: \(error.message)", hint: error.hint)
            }
            try before.store(try ClusterKey(granted: grant))
            seeds = grant.texts("addresses")
        } else if !before.hasNode {
            try before.store(try ClusterKey.random())
        }
        try node.configure(
            name: before.hasNode ? before.name : order.string("name"), cluster: order.string("cluster"), seeds: seeds,
            isWorker: before.isWorker || order["worker"] == true)
        try node.remember(mark: order.string("mark"), flags: order["flags"]?.arrayValue?.compactMap(\.stringValue))
        return try await node.start(answering: client, loop: loop)
    }

    /// Extends a login under its old id, so that it keeps its jobs and its cache. A revoked one stays revoked.
    private func renew(_ id: String) async throws -> JSONValue {
        let listed: JSONValue? = try await client.query(.credentials).list("credentials").first {
            $0.string("id") == id
        }
        guard let listed, let id = CredentialID(text: id) else { throw CoterieError(.notFound, "the login is revoked") }
        let renewed: Credential = Credential(
            id: id, name: listed.string("name"), allow: listed.texts("allow"), created: 0,
            expires: AccessToken.loginSeconds)
        let expires: UInt64 = try await CredentialCreate.issue(renewed, client).expires
        return ["expires": .string(LogTime.seconds(milliseconds: expires * 1_000))]
    }

    /// Those of the addresses at which nothing accepts a connection.
    static func silent(_ addresses: [String], _ loop: EventLoop) async -> [String] {
        let attempts: Int = 3
        return await loop.blocking {
            addresses.filter { text in
                !(0..<attempts).contains { _ in SocketAddress(text: text).map(PortProbe.answers) ?? false }
            }
        }
    }
}

extension JSONValue {
    func texts(_ key: String) -> [String] { list(key).compactMap(\.stringValue) }
}
