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
    /// Whether this session has given the node tunnels that it was not yet told to keep.
    private var hasNewTunnels: Bool = false
    /// The mark of a cluster with tunnels that is being founded, and that this session was not yet told to keep.
    private var foundedMark: String?

    init(_ node: HostedNode, loop: EventLoop) throws {
        self.node = node
        self.loop = loop
        client = try node.setup().client(loop)
        lock = open(node.directory + "/made-by-up", O_RDWR | O_CLOEXEC)
        guard lock >= 0 else { throw CoterieError(.failed, "\(node.directory) was not made by coterie up") }
        isLocked = flock(lock, LOCK_EX | LOCK_NB) == 0
        isDisposable = isLocked && node.isEmpty
        NodeTunnels.use(of: node.data)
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
        if isLocked { node.tunnels.endTrial() }
        if hasNewTunnels, let note = await node.tunnels.end(loop: loop) { writeWarning(note) }
        if let foundedMark { await HostedTunnels.liftBars(ofCluster: foundedMark, loop: loop) }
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
        guard let verb = HostVerb(rawValue: order.string("verb")) else {
            throw CoterieError(.badInput, "unknown order")
        }
        guard isLocked || verb == .claim else { throw busy }
        func answer<Order: HostRequest>(_: Order.Type, with body: (Order) async throws -> Order.Answer) async throws
            -> JSONValue
        {
            try await body(try Order(json: order)).json
        }
        switch verb {
        case .claim: return try await answer(Request.Claim.self, with: claim)
        case .identify: return try await answer(Request.Identify.self) { _ in try await node.identity(client) }
        case .listen:
            trial = nil
            trial = AddressTrial(
                preferring: try node.address(seeds: []), always: try Request.Listen(json: order).always)
            return ListeningAddresses(addresses: trial?.addresses.map(\.description) ?? []).json
        case .examineTunnels:
            let examination: Request.ExamineTunnels = try Request.ExamineTunnels(json: order)
            if node.tunnels.identity == nil { hasNewTunnels = true }
            if examination.isFounding { foundedMark = examination.mark }
            return try await node.tunnels.examine(examination, loop: loop).json
        case .barTunnels:
            return try await HostedTunnels.bar(as: try Request.BarTunnels(json: order).label, loop: loop).json
        case .admitTunnels:
            return try await node.tunnels.admit(unless: try Request.AdmitTunnels(json: order).obstacle, loop: loop).json
        case .needTunnels:
            let addresses: [String] = try Request.NeedTunnels(json: order).addresses
            return SilentAddresses(silent: try await HostedTunnels.needed(for: addresses, client, loop: loop)).json
        case .openTunnels:
            return try await node.tunnels.open(to: try Request.OpenTunnels(json: order).hosts, loop: loop).document
        case .runningPeers: return PeerList(peers: try await node.runningPeers(loop: loop)).json
        case .endOfLog: return try RecoverCommand.endOfLog(in: node.data)
        case .storeList:
            try node.merge(try Request.StoreList(json: order).list)
            return Acknowledgement().json
        case .recover: return try await node.recover(loop: loop)
        case .look: return try await answer(Request.Look.self, with: look)
        case .start: return try await answer(Request.Start.self, with: start)
        case .awaitMembership:
            let setup: HostSetup = try node.setup()
            do { return try await setup.untilMember(client, loop, isOnTrial: isOnTrial) } catch {
                guard setup.isRunning else { throw node.endOfAgent }
                guard let fault = TunnelReport(in: node.data)?.faults.first else { throw error }
                throw CoterieError(
                    error.code, "\(error.message); to \(fault.to): \(fault.reason)", hint: HostsTunnels.sshdHint)
            }
        case .reset:
            _ = try await stop(Request.Stop(isRemoved: true))
            return ResetAnswer(previous: try NodeReset.run(in: try node.setup().data)).json
        case .probe:
            let probe: Request.Probe = try Request.Probe(json: order)
            guard probe.usesTunnels else {
                return SilentAddresses(silent: await HostSession.silent(probe.addresses, loop)).json
            }
            return SilentAddresses(silent: await HostedTunnels.unreached(probe.addresses, loop: loop)).json
        case .joinToken:
            let lifetime: TimeSpan = .seconds(try Request.JoinToken(json: order).seconds)
            return try await TokenRequest(kind: .join, lifetime: lifetime).send(client, loop)
        case .logIn:
            return try await answer(
                Request.LogIn.self, with: OwnerCredential(node: node, client: client, loop: loop).grant)
        case .renew:
            return try await answer(
                Request.Renew.self, with: OwnerCredential(node: node, client: client, loop: loop).renew)
        case .remove:
            _ = try await client.admin([
                "verb": "remove", "node": .string(try Request.Remove(json: order).node), "force": true,
            ])
            return Acknowledgement().json
        case .keep: return try await answer(Request.Keep.self, with: keep)
        case .status: return try await client.query(.status)
        case .settle:
            let count: Int = Int(clamping: try Request.Settle(json: order).members)
            let status: JSONValue = try await JoinCommand.settled(
                try await client.query(.status), hosts: count, client, loop)
            try await node.publishLoginEnvironment(client, loop: loop)
            return status
        case .awaitPlainNodes:
            return try await node.awaitPlainNodes(try Request.AwaitPlainNodes(json: order).nodes, client, loop: loop)
                .json
        case .work: return await RunningWork(inDirectories: [node.data], loop: loop).json
        case .saveCheckpoints:
            try await Request.SaveCheckpoints(json: order).work.saveCheckpoints(inDirectories: [node.data], loop: loop)
            return await RunningWork(inDirectories: [node.data], loop: loop).json
        case .stop: return try await answer(Request.Stop.self, with: stop)
        }
    }

    private var busy: CoterieError {
        CoterieError(.busy, "another coterie up or down is using \(node.directory)", hint: "wait for it")
    }

    /// The session that holds the lock writes the request into the locked file. The command's other session on this host
    /// answers with the name from there.
    private func claim(_ order: Request.Claim) async throws(CoterieError) -> ClaimAnswer {
        guard !isLocked else {
            // A failed write, as on a full disk, must not prevent `down`. A second session then reports `busy`.
            ftruncate(lock, 0)
            _ = writeAll(lock, "\(order.run) \(order.host) end".utf8)
            return ClaimAnswer()
        }
        let deadline: MonotonicTime = loop.now + HostSession.shortTimeout
        while loop.now < deadline {
            let words: [Substring] = (textFile(node.directory + "/made-by-up") ?? "").split(separator: " ")
            if words.count == 3, words[0] == order.run { return ClaimAnswer(sameAs: String(words[1])) }
            await loop.sleep(.milliseconds(50))
        }
        throw busy
    }

    private func keep(_ order: Request.Keep) async throws -> KeepAnswer {
        isOnTrial = false
        isDisposable = false
        hasNewTunnels = false
        foundedMark = nil
        try node.merge(order.list)
        if !order.hasTunnels, node.tunnels.identity != nil {
            await HostedTunnels.liftBars(ofCluster: order.list.mark, loop: loop)
        }
        let keyNote: String? = order.hasTunnels ? nil : await node.tunnels.end(loop: loop)
        if let login = order.login { try OwnerLogin.store(login, in: node) }
        try writeFileDurably(node.directory + "/session-path", Array((environment("PATH") ?? "").utf8), mode: 0o600)
        try writeFileDurably(
            node.directory + "/session-umask", Array((environment("COTERIE_SESSION_UMASK") ?? "").utf8), mode: 0o600)
        try await node.setLikeSSH(order.isLikeSSH, loop: loop)
        _ = try await node.exchangeList(client)
        let exposure: String? = await exposure()
        let autostart: Autostart = Autostart(node: node, loop: loop)
        do {
            guard order.startsAtBoot else {
                try await autostart.remove()
                return KeepAnswer(autostart: "off", exposure: exposure, keyNote: keyNote)
            }
            return KeepAnswer(
                autostart: try await autostart.install(cluster: order.name).rawValue, exposure: exposure,
                keyNote: keyNote)
        } catch { return KeepAnswer(autostart: "none", note: "\(error)", exposure: exposure, keyNote: keyNote) }
    }

    /// A warning if this node has no sandbox, and credentials without `admin` can run code on it.
    private func exposure() async -> String? {
        guard geteuid() != 0, node.flags.value(of: "--sandbox") == SandboxMode.none.rawValue,
            let answer = try? await client.query(.credentials, deadline: HostSession.shortTimeout),
            let records = try? [CredentialRecord](json: answer["credentials"] ?? .null)
        else { return nil }
        let names: [String] = records.filter { record in
            !record.allow.contains(Claim.admin.description)
                && [Claim.jobs, .pods].contains { record.allow.contains($0.description) }
        }.map { $0.name.isEmpty ? $0.id : $0.name.debugDescription }
        guard !names.isEmpty else { return nil }
        return
            "with --sandbox none, these credentials can read and change all your files there, including ~/.ssh and the "
            + "cluster's keys: \(names.joined(separator: ", ")) (after coterie down, use: --unset sandbox --like-ssh)"
    }

    private func stop(_ order: Request.Stop) async throws(CoterieError) -> StopAnswer {
        var note: String?
        do { try await Autostart(node: node, loop: loop).remove() } catch {
            guard Autostart.installed(in: node) == nil else { throw error }
            note = "\(error)"
        }
        let wasRunning: Bool = try await node.stop(with: order.work, loop: loop)
        if order.deletes || order.isRemoved, let keyNote = await node.tunnels.end(loop: loop) {
            note = note.map { "\($0); \(keyNote)" } ?? keyNote
        }
        if order.deletes {
            await HostedTunnels.liftBars(ofCluster: node.mark, loop: loop)
            try await node.delete(loop: loop)
            isDisposable = false
        }
        return StopAnswer(wasRunning: wasRunning, note: note)
    }

    private func look(_ order: Request.Look) async throws -> HostFacts {
        let setup: HostSetup = try node.setup()
        let flags: [String] = order.flags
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
                || order.isWorker && !setup.isWorker
            {
                notes.append(
                    "its node keeps its programs and settings while it runs (first run: coterie down \(order.name))")
            } else if node.keeper == nil {
                notes.append("nothing keeps its files from a cleaner any more (first run: coterie down \(order.name))")
            }
        }
        if !setup.isRunning || order.isLikeSSH != (node.savedLogin != nil) {
            do {
                notes += try await HostConditions.podNotes(
                    flags: setup.isRunning ? node.flags : flags, isLikeSSH: order.isLikeSSH, loop: loop)
            } catch {
                // For an existing node this is only a warning, because the cluster may need that node's vote.
                guard setup.hasNode else { throw error }
                notes.append("\(error)")
            }
        }
        if order.isLikeSSH {
            notes += try node.loginNotes(name: order.name)
        } else if order.hasLoginEnvironment, geteuid() == 0 {
            let refusal = CoterieError(
                .notAllowed, "with --login-env it runs none of your jobs, because sandboxed jobs never run as root",
                hint: "use --like-ssh instead, log in as an ordinary user, or pass --unset login-env")
            guard setup.hasNode else { throw refusal }
            notes.append("\(refusal)")
        }
        let path: String = environment("PATH") ?? ""
        return HostFacts(
            left: LeftFile.refusal(in: setup.data)?.description,
            address: setup.hasNode ? try node.address(seeds: []).description : nil,
            notes: notes, path: SSHLogin.checksum(ofPath: path),
            otherPrograms: order.hasLoginEnvironment || order.isLikeSSH
                ? [] : HostConditions.programs(in: path, hiddenBy: OwnerAccess.usualPath), isRoot: geteuid() == 0,
            hasChangedLogin: try order.isLikeSSH && !node.loginChanges().isEmpty)
    }

    private func start(_ order: Request.Start) async throws -> AgentStatus {
        trial = nil
        let before: HostSetup = try node.setup()
        isOnTrial = !before.hasNode
        leavesAfterTrial = !order.isFounding
        var seeds: [String] = order.seeds
        if let text = order.token {
            let token: AccessToken = try AccessToken(text, kind: .join)
            if node.tunnels.identity != nil {
                _ = await HostedTunnels.answers(token.addresses.map(\.description), since: loop.now, loop: loop)
            }
            let grant: JSONValue
            do { grant = try await token.redeem(loop: loop).grant } catch {
                throw CoterieError(
                    error.code, "it cannot reach its peers: \(error.message)",
                    hint:
                        "open that port between the hosts, or add --through-ssh; or stop the cluster first, so that they choose their networks again"
                )
            }
            try before.store(try ClusterKey(granted: grant))
            seeds = grant.texts("addresses")
        } else if !before.hasNode {
            guard order.isFounding else {
                throw CoterieError(.conflict, "its node has vanished", hint: "run this command again")
            }
            try before.store(try ClusterKey.random())
        }
        try node.configure(
            name: before.hasNode ? before.name : order.name, cluster: order.cluster, seeds: seeds,
            chosen: order.address.flatMap { SocketAddress(text: $0) }?.host, taken: order.taken,
            isWorker: before.isWorker || order.isWorker)
        try node.remember(mark: order.mark, flags: order.flags)
        // Only `keep` takes the setting away, because a host that was off may have an outdated list.
        if order.isLikeSSH { try await node.setLikeSSH(true, loop: loop) }
        return try AgentStatus(json: try await node.start(answering: client, loop: loop))
    }

    /// Returns the addresses in the list at which nothing accepts a direct TCP connection.
    static func silent(_ addresses: [String], _ loop: EventLoop) async -> [String] {
        let attempts: Int = 3
        var silent: Set<String> = Set(addresses)
        let probes: [LoopFuture<Void>] = addresses.map { text in
            LoopFuture(on: loop) {
                for _ in 0..<attempts where silent.contains(text) {
                    if await RelayRoute.anyAnswers([text], usesTunnels: false, loop: loop) { silent.remove(text) }
                }
            }
        }
        _ = await results(of: probes)
        return addresses.filter(silent.contains)
    }
}
