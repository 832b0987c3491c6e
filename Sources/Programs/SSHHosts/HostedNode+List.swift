// What a hosted node knows of its cluster: the list of hosts, the members, and its peers.
import Client
import CommandKit
import EventLoop
import Glibc
import Model
import NodeCommands
import NodeCore
import NodeFiles
import Security
import Transport
import Wire

extension HostedNode {
    private static let recoveryTimeout: TimeSpan = .seconds(110)

    private var membersFile: String { data + "/members.json" }
    private var peers: [(id: NodeID, address: SocketAddress)] { KnownPeers.read(data + "/peers").peers }

    /// Adds what another copy of the list knows to this node's copy, and returns the result.
    @discardableResult
    func merge(_ other: HostList, retired: [String] = []) throws(CoterieError) -> HostList {
        try withFilesLocked { () throws(CoterieError) in
            let stored: HostList? = try HostList.read(in: data)
            var list: HostList =
                stored.flatMap { $0.mark == mark ? $0 : nil } ?? HostList(cluster: other.cluster, mark: mark)
            list.merge(other)
            list.remove(retired)
            if list != stored { try list.write(in: data) }
            return list
        }
    }

    /// Excludes other writers of the list and the login: the keeper, or a session.
    func withFilesLocked<Value>(_ body: () throws(CoterieError) -> Value) throws(CoterieError) -> Value {
        let lock: Int32 = open(data + "/hosts.lock", O_RDWR | O_CREAT | O_CLOEXEC, 0o600)
        guard lock >= 0 else { throw CoterieError(.failed, "cannot open \(data)/hosts.lock: \(errnoMessage())") }
        defer { close(lock) }
        for _ in 0..<1_000 {
            if flock(lock, LOCK_EX | LOCK_NB) == 0 { return try body() }
            usleep(20_000)
        }
        throw CoterieError(.busy, "another process holds \(data)/hosts.lock", hint: "try again")
    }

    /// Merges this node's list with the replicated one, in both directions, and stores the members. Returns
    /// what the agent knows; nil if it does not answer. Without a leader, the replicated list
    /// gets its update from a later call.
    func exchangeList(_ client: ClusterClient) async throws(CoterieError) -> LiveView? {
        let timeout: TimeSpan = HostSession.shortTimeout
        guard NodeProcess.running(in: data) != nil, let status = try? await client.query(.status, deadline: timeout),
            let members = try? await client.query(.members, deadline: timeout)
        else { return nil }
        var live: LiveView = LiveView(
            status: try AgentStatus(json: status), members: try .init(json: members["members"] ?? .null))
        let hasLeader: Bool = live.status.leader != nil
        let answer: JSONValue? = try? await client.admin(["verb": .string(ReplicatedHostList.verb)], deadline: timeout)
        live.retired = try .init(json: answer?["retired"] ?? .null)
        let replicated: HostList? = answer?["list"].flatMap { try? HostList($0) }
        let own: HostList? = try HostList.read(in: data)
        if let other = replicated?.mark == mark ? replicated : own {
            let list: HostList = try merge(other, retired: live.retired ?? [])
            if hasLeader, list != replicated {
                _ = try? await client.command(
                    .scheduling(ReplicatedHostList.command(storing: list.document)), deadline: timeout)
            }
        }
        if hasLeader {
            let full: [MemberAnswer] = live.members.filter { $0.role != "none" && !$0.isWorker }
            try withFilesLocked { () throws(CoterieError) in
                try store(full.map { NodeName(id: $0.id, name: $0.name) }.json, at: membersFile)
                try OwnerLogin.follow(members, of: self)
            }
        }
        return live
    }

    /// Returns when the replicated list has this node's settings `--login-env` and `--like-ssh`, so that the next job
    /// follows them.
    func publishLoginEnvironment(_ client: ClusterClient, loop: EventLoop) async throws(CoterieError) {
        guard let own = try HostList.read(in: data), own.settingRevision + own.likeSSHRevision > 0 else { return }
        let deadline: MonotonicTime = loop.now + Invocation.options.timeout
        while loop.now < deadline {
            _ = try await exchangeList(client)
            let answer: JSONValue? = try? await client.admin(["verb": .string(ReplicatedHostList.verb)])
            if try HostList.read(in: data)?.document == answer?["list"] { return }
            await loop.sleep(.milliseconds(100))
        }
        throw CoterieError(
            .conflict,
            "the cluster runs, but \(own.isLikeSSH ? "--like-ssh" : "--login-env") is not in effect: it needs a leader",
            hint: "see: coterie status")
    }

    func document(at path: String) -> JSONValue? { try? JSONValue(parsing: try readFile(path, limit: 1 << 20)) }

    /// Writes the file unless it has this content.
    func store(_ content: JSONValue, at path: String) throws(CoterieError) {
        if document(at: path) != content { try writeFileDurably(path, content.utf8, mode: 0o600) }
    }

    func identity(_ client: ClusterClient) async throws -> NodeIdentity {
        let setup: HostSetup = try setup()
        var live: LiveView?
        var note: String?
        // A node that cannot write, as on a full disk, must still be stopped and deleted.
        do { live = try await exchangeList(client) } catch { note = "\(error)" }
        func isGone(_ address: SocketAddress?) -> Bool { address.map { !NodeAddresses.isOwn($0.host) } ?? false }
        return NodeIdentity(
            directory: directory, mark: mark.isEmpty ? nil : mark, id: setup.hasNode ? id : nil, hasNode: setup.hasNode,
            name: setup.name, isRunning: setup.isRunning, isWorker: setup.isWorker, flags: flags,
            list: try HostList.read(in: data),
            live: live, note: note, fullMembers: document(at: membersFile).flatMap { try? [NodeName](json: $0) },
            owner: OwnerLogin.credential(inFile: data + "/login.key"),
            peers: peers.map { NodeName(id: $0.id.description, name: "the node at \($0.address)") },
            hasMoved: isGone(setup.storedAddresses?.bind),
            hasStaleAddress: isGone(live.flatMap { SocketAddress(text: $0.status.node.address) }),
            isLikeSSH: savedLogin != nil, hasTunnels: tunnels.identity != nil)
    }

    // MARK: - Recovery

    /// The peers that answer at their last addresses.
    func runningPeers(loop: EventLoop) async throws(CoterieError) -> [RunningNode] {
        guard let key = try? KeyFile.read(data + "/keys/cluster.key") else { return [] }
        let futures: [LoopFuture<JSONValue>] = peers.map { peer in
            LoopFuture(on: loop) { () async throws(CoterieError) in
                let client: ClusterClient = ClusterClient(
                    loop: loop, endpoints: [peer.address], key: key, origin: "a peer", timeout: HostSession.shortTimeout
                )
                defer { client.close() }
                return try await client.query(.status)["node"] ?? .null
            }
        }
        return try await results(of: futures).compactMap { try? $0.get() }.map(RunningNode.init(json:))
    }

    /// Runs `coterie recover` on the stopped node.
    func recover(loop: EventLoop) async throws(CoterieError) -> JSONValue {
        let options: ChildProcess.Options = .init(
            capturing: AgentOptions.Programs.ownProgram, ["recover", "--force-new-cluster", "--json", "--data", data])
        let run: ProgramOutcome = await ProgramRun.outcome(of: options, timeout: HostedNode.recoveryTimeout, loop: loop)
        guard run.status == .exited(0), let outcome = try? JSONValue(parsing: run.output) else {
            throw CoterieError(.failed, "the recovery of \(data) has failed: \(run.lastErrorLine() ?? "\(run.end)")")
        }
        return outcome
    }
}
