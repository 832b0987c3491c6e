// What a hosted node with `--through-ssh` has in `data/tunnels`, and its line in `authorized_keys`:
//
//     own.json          this host's id and key pair. Its line admits that key, and the other hosts get it in the list
//     probe.key, .known during a ``ConfinementProbe``
//     trial.json        the hosts of a running `up`, which may not be in the list yet
//     neighbours.json   the ``Neighbours`` at each other host
//     report.json       the ``TunnelReport``
//     lock, entrance    of the ``TunnelService``
//     to-ADDRESS        see ``NodeTunnels``
//     ID.key, ID.known  for a ``TunnelLogin``
import Client
import CommandKit
import EventLoop
import Glibc
import Model
import NodeCommands
import NodeFiles
import Pods
import Transport
import Wire

/// A host that has tunnels, with its node's name and, once it has one, id.
struct TunnelListing: HostMessage, Sendable {
    var host: TunnelHost = TunnelHost()
    var name: String = ""
    var node: String?
    var directory: String = ""

    mutating func fields(_ field: inout MessageFields) {
        field("host", &host)
        field("name", &name)
        field("node", &node)
        field("directory", &directory, mayBeAbsent: true)
    }
}

struct HostedTunnels: Sendable {
    struct Identity: HostMessage {
        var id: String = ""
        var privateKey: String = ""
        var publicKey: String = ""
        /// The cluster's mark and the node's name, which name this host's bar of ``AuthorizedKeys``.
        var label: String = ""
        /// Whether the last ``ConfinementProbe`` with a result has found the key confined.
        var isProven: Bool = false
        /// The keys of this host's sshd, as that probe has seen them.
        var hostKeys: [String] = []

        mutating func fields(_ field: inout MessageFields) {
            field("id", &id)
            field("private", &privateKey)
            field("public", &publicKey)
            field("label", &label, mayBeAbsent: true)
            field("proven", &isProven, mayBeAbsent: true)
            field("hostKeys", &hostKeys, mayBeAbsent: true)
        }
    }

    /// What the service is to do. `listings` is empty if the files have not changed.
    struct Orders: Sendable {
        var stamp: [Int]
        var trial: String?
        var listings: [TunnelListing] = []
    }

    static let unconfinedText: String = "its sshd would give the cluster's key a shell, as under ForceCommand"
    private static let timeout: TimeSpan = .seconds(20)

    let node: HostedNode

    var directory: String { NodeTunnels.directory(in: node.data) }
    var identityFile: String { directory + "/own.json" }
    var trialFile: String { directory + "/trial.json" }
    var lock: String { directory + "/lock" }
    var entrance: String { directory + "/entrance" }
    var identity: Identity? { node.document(at: identityFile).flatMap { try? Identity(json: $0) } }
    private var service: Int32? { HostedNode.holder(of: lock, running: TunnelCommand.name) }

    /// Changes when the file is replaced.
    static func stamp(of path: String) -> [Int] {
        var info: stat = stat()
        return stat(path, &info) == 0
            ? [Int(truncatingIfNeeded: info.st_ino), info.st_mtim.tv_sec, info.st_mtim.tv_nsec] : []
    }

    // MARK: - The key

    /// Makes this host's key unless it has one.
    func makeIdentity(loop: EventLoop) async throws(CoterieError) -> Identity {
        if let identity { return identity }
        try makeDirectory(directory, mode: 0o700)
        let path: String = directory + "/new.key"
        defer { unlink(path) }
        do throws(CoterieError) {
            let publicKey: String = try await HostedTunnels.makeKey(at: path, loop: loop)
            let made = Identity(
                id: hexadecimal(UInt64.random(in: 0 ... .max)),
                privateKey: String(decoding: try readFile(path, limit: 1 << 20), as: UTF8.self), publicKey: publicKey)
            try node.store(made.json, at: identityFile)
            return made
        } catch {
            removeTree(directory)
            throw error
        }
    }

    /// Writes a new private key to `path`, and returns its public key.
    static func makeKey(at path: String, loop: EventLoop) async throws(CoterieError) -> String {
        defer { unlink(path + ".pub") }
        var why: String = ""
        // A host in FIPS mode has no Ed25519.
        for type in ["ed25519", "ecdsa"] {
            for file in [path, path + ".pub"] { unlink(file) }
            let options = ChildProcess.Options(
                capturing: "ssh-keygen", ["-q", "-t", type, "-N", "", "-C", "", "-f", path])
            let run: ProgramOutcome = await ProgramRun.outcome(of: options, timeout: HostedTunnels.timeout, loop: loop)
            why = run.lastErrorLine() ?? "\(run.end)"
            guard run.status == .exited(0), let line = textFile(path + ".pub") else { continue }
            return line.split(whereSeparator: \.isWhitespace).prefix(2).joined(separator: " ")
        }
        throw CoterieError(.failed, "ssh-keygen makes no key: \(why)", hint: "install OpenSSH's client there")
    }

    /// Lets the key start a ``TunnelCommand``, and nothing else. With an `obstacle`, takes the line out and throws that.
    func authorize(_ own: Identity, unless obstacle: String, loop: EventLoop) async throws(CoterieError) {
        // The list may still have a key that this host has lost.
        let ids: [String] = [own.id, (try? HostList.read(in: node.data))?[node.id]?.tunnel?.id ?? own.id]
        guard obstacle.isEmpty else {
            do { try await HostedTunnels.changeKeys(removing: ids, loop: loop) } catch {
                throw CoterieError(
                    .failed, "\(obstacle); \(error.message) (\(HostedTunnels.advice(onLineOf: own.id)))")
            }
            throw CoterieError(.notAllowed, obstacle)
        }
        guard node.hasPlainPath else { throw CoterieError(.failed, "\(node.directory) has a special character") }
        let command: String =
            "\(node.ownerCheck) && exec '\(node.program)' \(TunnelCommand.name) '\(node.directory)' --accept \(own.id)"
            + " || echo \(HostBootstrap.prefix)fails this host does not have that node"
        let line: String = "restrict,command=\"\(command)\" \(own.publicKey) \(AuthorizedKeys.comment(of: own.id))"
        try await AuthorizedKeys.withOwn(loop: loop) { keys throws(CoterieError) in
            try keys.admit(line, replacing: ids)
        }
    }

    /// Another host's login was not confined. sshd may treat this host's own address differently, so a
    /// ``ConfinementProbe`` does not lift this bar.
    func withdraw(loop: EventLoop) async throws(CoterieError) {
        guard let label = identity?.label else { return }
        try await AuthorizedKeys.withOwn(loop: loop) { keys throws(CoterieError) in
            try keys.bar(as: label + "@others")
        }
    }

    /// For a cluster that has no tunnels any more. The bar of a removed host stays until then, because it still reads the file.
    static func liftBars(ofCluster mark: String, loop: EventLoop) async {
        try? await AuthorizedKeys.withOwn(loop: loop) { keys in keys.liftBars { $0.hasPrefix(mark + "-") } }
    }

    static func changeKeys(removing ids: [String], adding line: String? = nil, loop: EventLoop)
        async throws(CoterieError)
    {
        guard !ids.isEmpty else { return }
        try await AuthorizedKeys.withOwn(loop: loop) { keys throws(CoterieError) in
            try keys.change(removing: ids, adding: line)
        }
    }

    /// What to tell the user if a host's line may still be there.
    static func advice(onLineOf id: String) -> String {
        "delete the line that ends in \(AuthorizedKeys.comment(of: id)) from ~/.ssh/authorized_keys there"
    }

    /// Takes the setting away, with this host's line and those of removed nodes, which a shared home may have. Returns
    /// a warning if the line stays. It then leads nowhere.
    func end(loop: EventLoop) async -> String? {
        guard let id = identity?.id else { return nil }
        var note: String?
        let ended: [String] = (try? HostList.read(in: node.data))?.endedTunnels ?? []
        do { try await HostedTunnels.changeKeys(removing: [id] + ended, loop: loop) } catch {
            note = "\(error.message) (\(HostedTunnels.advice(onLineOf: id)))"
        }
        unlink(identityFile)
        await awaitEnd(loop: loop)
        removeTree(directory)
        return note
    }

    // MARK: - The service

    /// Starts the service, unless it runs or the node has no tunnels.
    func startService(loop: EventLoop) throws(CoterieError) {
        guard access(identityFile, F_OK) == 0, service == nil else { return }
        let log: Int32 = try node.openLog()
        defer { close(log) }
        var options = ChildProcess.Options(
            program: AgentOptions.Programs.ownProgram, arguments: [TunnelCommand.name, node.directory],
            environment: ["PATH=\(environment("PATH") ?? ""):/usr/bin:/bin", "LC_ALL=C"], directory: "/")
        (options.output, options.error, options.newSession) = (.descriptor(log), .descriptor(log), true)
        do { _ = try ChildProcess(loop: loop, options: options) { _ in } } catch {
            throw CoterieError(.failed, "cannot start the ssh tunnels: \(error)")
        }
    }

    /// Waits for a service that nothing needs any more, and kills one that does not end.
    func awaitEnd(loop: EventLoop) async {
        guard identity == nil || trial == nil else { return }
        let deadline: MonotonicTime = loop.now + HostSession.shortTimeout
        while service != nil, loop.now < deadline { await loop.sleep(.milliseconds(20)) }
        if let service { kill(service, SIGKILL) }
    }

    private var trial: JSONValue? {
        guard let stored = node.document(at: trialFile), let session = Int32(exactly: stored.int("pid")),
            NodeProcess.arguments(of: session).first == HostSessionCommand.configuration.commandName
        else { return nil }
        return stored
    }

    /// Nil once the service is to end.
    func orders(for id: String, unless known: [Int]) -> Orders? {
        // Without a free descriptor, the node would seem to have ended.
        let spare: Int32 = dup(2)
        guard spare >= 0 else { return Orders(stamp: known) }
        close(spare)
        let trial: JSONValue? = trial
        guard identity?.id == id, trial != nil || NodeProcess.running(in: node.data) != nil || node.keeper != nil else {
            return nil
        }
        let stamp: [Int] =
            [-1] + HostedTunnels.stamp(of: node.data + "/hosts.json")
            + (trial == nil ? [] : HostedTunnels.stamp(of: trialFile))
        guard stamp != known else { return Orders(stamp: stamp) }
        let entries: [HostList.Entry]
        // A list that cannot be read, as for lack of descriptors, changes nothing.
        do { entries = try HostList.read(in: node.data)?.entries ?? [] } catch {
            if !known.isEmpty { return Orders(stamp: known) }
            entries = []
        }
        let listed: [TunnelListing] = entries.filter { !$0.isRemoved }.compactMap { entry in
            entry.tunnel.map { TunnelListing(host: $0, name: entry.node, node: entry.id, directory: entry.directory) }
        }
        let tried: [TunnelListing] = trial?["hosts"].flatMap { try? [TunnelListing](json: $0) } ?? []
        // A node that `up` has reset is still listed with its earlier key, which its host now refuses.
        let others: [TunnelListing] = listed.filter { old in !tried.contains { $0.name == old.name } }
        return Orders(stamp: stamp, trial: trial?.string("run"), listings: others + tried)
    }

    /// Not durable, because each service writes its own.
    func write(_ report: TunnelReport) -> Bool {
        let path: String = TunnelReport.file(in: node.data)
        let descriptor: Int32 = Glibc.open(path + ".new", O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0o600)
        guard descriptor >= 0 else { return false }
        defer { close(descriptor) }
        return writeAll(descriptor, report.document.utf8) == nil && rename(path + ".new", path) == 0
    }

    private var neighboursFile: String { directory + "/neighbours.json" }

    /// By the other host's id.
    var storedNeighbours: [String: Neighbours] {
        var found: [String: Neighbours] = [:]
        for member in node.document(at: neighboursFile)?.objectValue ?? [] {
            found[member.key] = try? Neighbours(json: member.value)
        }
        return found
    }

    func store(_ neighbours: [String: Neighbours]) throws(CoterieError) {
        try node.store(.object(neighbours.map { .init($0.key, $0.value.json) }), at: neighboursFile)
    }

    func removeLeftovers() {
        for name in directoryEntries(directory) where name.hasPrefix("to-") { unlink(directory + "/" + name) }
        unlink(entrance)
        unlink(TunnelReport.file(in: node.data))
    }
}
