// One run of the program: its global options, its output for people and programs, and its connection to the cluster.
import API
import Client
import EventLoop
import Glibc
import Manifests
import Model
import NodeFiles
import Security
import PatternKit
import Transport
import Wire

package enum Invocation {
    /// Set once by ``begin(_:)`` before any command runs, and only read afterwards.
    nonisolated(unsafe) package private(set) static var options = GlobalOptions.none

    /// Whether a write to standard output has failed. It needs no lock, because it only ever becomes true.
    nonisolated(unsafe) fileprivate static var hasLostOutput: Bool = false

    /// Removes the global options from the arguments and returns the rest.
    package static func begin(_ arguments: [String]) throws(CoterieError) -> [String] {
        options = try GlobalOptions(arguments: arguments)
        return options.rest
    }

    /// Thrown to end the process with this exit code, without a further message.
    package struct Exit: Error {
        package let code: Int32

        package init(code: Int32) {
            self.code = code
        }
    }

    /// Ends the process at once. `exit` would wait for the threads of libuv's pool, one of which may be reading an
    /// input that never ends.
    package static func end(_ code: Int32) -> Never {
        fflush(nil)
        _exit(code == 0 && hasLostOutput ? 1 : code)
    }

    /// Prints an error, with `--json` also as a document, and ends the process.
    package static func fail(_ error: CoterieError, code: Int32? = nil) -> Never {
        let error: CoterieError = ClusterHints.advising(HostConfiguration.advising(error))
        let line = "\(error)".split(separator: "\n").joined(separator: " ")
        writeError("coterie: \(line)")
        if options.json {
            writeOut((["error": document(of: error)] as JSONValue).text() + "\n")
        }
        end(code ?? error.exitCode.rawValue)
    }

    /// An error as `{"code","message","hint"}`.
    package static func document(of error: CoterieError) -> JSONValue {
        ["code": .string(error.code.rawValue), "message": .string(error.message), "hint": JSONValue(error.hint)]
    }

    /// Prints all errors of a file, one per line, and ends the process.
    package static func fail(_ failure: ManifestFailure) -> Never {
        for error in failure.errors { writeError("coterie: \(error)") }
        if options.json, let first = failure.errors.first {
            let all = failure.errors.map { error -> JSONValue in
                [
                    "file": .string(error.file), "line": JSONValue(error.line), "column": JSONValue(error.column),
                    "path": .string(error.path), "message": .string(error.message), "hint": JSONValue(error.hint),
                ]
            }
            writeOut(
                ([
                    "error": [
                        "code": .string(CoterieError.Code.badInput.rawValue), "message": .string(first.description),
                        "hint": JSONValue(first.hint), "errors": .array(all),
                    ]
                ] as JSONValue).text() + "\n")
        }
        end(Model.ExitCode.badInput.rawValue)
    }

    package static func print(_ document: JSONValue) { writeOut(document.text(pretty: isTerminal(1)) + "\n") }

    /// The addresses of the nodes to try, in order, and where these addresses came from. If `mayBeUnknown` is true, a
    /// failed lookup of a host name gives an empty list instead of an error.
    package static func endpoints(mayBeUnknown: Bool = false) throws(CoterieError) -> ClusterPlace {
        let place: ClusterPlace = try findPlace(mayBeUnknown: mayBeUnknown)
        if NodeDialer.route == nil, let route = RelayRoute(place.login) { NodeDialer.route = route }
        if let own = place.login.flatMap({ HostedCluster.named($0.cluster) }) { own.useTunnels() }
        return place
    }

    private static func findPlace(mayBeUnknown: Bool) throws(CoterieError) -> ClusterPlace {
        guard let given = options.given else {
            if let hosted = try HostedCluster.current() { return try hosted.place() }
            return try ClusterPlace.usual(member: HostConfiguration.find()?.place(hasKey: options.keyFile != nil))
        }
        var addresses: [SocketAddress] = []
        do { addresses = try given.lookUp() } catch { if !mayBeUnknown { throw error } }
        return try ClusterPlace(addresses: addresses, origin: given.origin).restrictedToNamedCluster()
    }

    /// The default data directory, for commands that change it. Throws if the user has selected another cluster or
    /// node, which the command would ignore.
    package static func defaultDataDirectory() throws(CoterieError) -> String {
        let namesLocalCluster = ClusterRegistry.read().contains { $0.name == environment("COTERIE_CLUSTER") }
        guard namesLocalCluster || options.hasAddressFlag else { return HostConfiguration.dataDirectory }
        throw CoterieError(
            .badInput,
            "this command changes a data directory, which \(namesLocalCluster ? "COTERIE_CLUSTER" : "--address") does not choose",
            hint: "name it with --data")
    }

    /// The command line that releases this process's queue jobs and leases. A separate guard process runs it if this
    /// process is killed. It connects to the same cluster, with the same key.
    package static func returnCommand() throws(CoterieError) -> ReturnCommand {
        let addresses = try endpoints().addresses.map(\.description).joined(separator: ",")
        var environment: [String: String] = [:]
        environment["COTERIE_KEY_FILE"] = keyFile.map(absolutePath)
        environment["COTERIE_CLUSTER"] = RelayRoute(try endpoints().login)?.login.name
        return ReturnCommand([AgentOptions.Programs.ownProgram, "--address", addresses], environment: environment)
    }

    /// A hint for users whose cluster does not answer. The cluster may have been killed while its data still exist.
    private static var startHint: String {
        guard let ended = ClusterRegistry.read().last else {
            return "start a cluster with: coterie up, or name a node with --address"
        }
        return
            "the nodes of \(ended.name) have ended; start them again with: coterie up --name \(shellQuoted(ended.name))"
    }

    /// Connects to the cluster and runs `body` on a new event loop. The loop ends when `body` returns.
    package static func withClient(_ body: @escaping @Sendable (ClusterClient) async throws -> Void) throws {
        try withClientAndLoop { client, _ in try await body(client) }
    }

    /// Like ``withClient(_:)``, but also passes the event loop. If `givesUpOnNobody` is false, the client keeps trying
    /// while no node answers. Containers need that, because they may start before their node. With `waitsForNetwork`, all
    /// requests follow ``NetworkWait``, and not only those about a job's record.
    package static func withClientAndLoop(
        givesUpOnNobody: Bool = true, waitsForNetwork: Bool = false,
        _ body: @escaping @Sendable (ClusterClient, EventLoop) async throws -> Void
    ) throws {
        let place = try endpoints(mayBeUnknown: !givesUpOnNobody)
        let addresses = place.addresses
        let origin = place.origin
        let key = try clientKey()
        // Without a key, the client would report the missing key and never try a network address. "No node answers" is
        // the more important error, so check for that first.
        if key == nil, givesUpOnNobody, !addresses.contains(where: { PortProbe.answers($0) }) {
            throw CoterieError(
                .noCluster, "no node answers at \(addresses.map(\.description).joined(separator: ", ")) (\(origin))",
                hint: options.given == nil ? startHint : "start a cluster with: coterie up, or name another node"
            ).caused(by: .noNodeAnswers)
        }
        try runLoop { loop in
            // Log in with ssh before the first request, whose timeout leaves no time for prompts.
            let sshFailure: CoterieError? = await RelayRoute(place.login)?.prepare(loop: loop)
            if let sshFailure, sshFailure.code == .notAllowed {
                throw CoterieError(.noCluster, sshFailure.message, hint: "check that ssh can log in to these hosts")
            }
            let client = ClusterClient(
                loop: loop, endpoints: addresses, names: options.given ?? place.names, key: key, origin: origin,
                timeout: options.timeout,
                givesUpOnNobody: givesUpOnNobody)
            client.expectCluster(named: place.cluster)
            if let name = renewableLogin(at: place) {
                client.renewKey(with: KeyRenewal(loop: loop) { await RelayRoute.renew(name, loop: loop) })
            }
            place.keepCurrent(through: client)
            if waitsForNetwork || givesUpOnNobody {
                let wait: NetworkWait = options.timeoutGiven ? NetworkWait(limit: options.timeout) : NetworkWait()
                client.waitForNetwork(wait, coversAll: waitsForNetwork) { writeError("coterie: " + $0) }
            }
            // Containers get no notice about a missing leader: they may wait long for their node, and nobody reads
            // their output.
            let notice = givesUpOnNobody ? LeaderNotice(client, loop: loop) : nil
            defer {
                notice?.close()
                client.close()
            }
            let trace = options.trace ? try await CommandTrace(client, loop) : nil
            do { try await body(client, loop) } catch {
                await trace?.report()
                if let login = place.login, var failure = error as? CoterieError, failure.code == .noCluster {
                    if let ssh = RelayRoute.lastFailure { failure.message += "; " + ssh.message }
                    failure.hint = ClusterHints.unanswered(login)
                    throw failure
                }
                throw error
            }
            await trace?.report()
            await client.endSession()
        }
    }

    /// Runs `ask` with a client of the node that has this name or id; `client` may be connected to another node.
    /// `reason` completes the error message "only NODE …", for the case that the node cannot be reached.
    package static func withNode<Value>(
        _ name: String, _ client: ClusterClient, _ loop: EventLoop, for reason: String,
        _ ask: (ClusterClient) async throws -> Value
    ) async throws -> Value {
        let here = try await client.query(.status)["node"]
        if here?["name"]?.stringValue == name || here?["id"]?.stringValue == name { return try await ask(client) }
        let member: JSONValue = try await client.member(name)
        // A node of a local cluster (`coterie up`) is reached through its Unix socket. Other nodes are reached over the
        // network, which needs a key.
        var endpoints = try endpoints().addresses.filter {
            if case .unix(let path) = $0.host { path.contains("/\(member.string("name"))/") } else { false }
        }
        if let address = member["address"]?.stringValue.flatMap({ SocketAddress(text: $0) }), keyFile != nil {
            endpoints.append(address)
        }
        guard !endpoints.isEmpty else {
            throw CoterieError(
                .badInput, "only \(name) \(reason)", hint: "ask it: --address its own address, and --key")
        }
        let other = ClusterClient(
            loop: loop, endpoints: endpoints, key: try clientKey(), origin: name, timeout: options.timeout)
        other.expectCluster(named: try Invocation.endpoints().cluster)
        defer { other.close() }
        return try await ask(other)
    }

    /// The name of the cluster, if this command uses the login that `up --hosts` has made for it.
    private static func renewableLogin(at place: ClusterPlace) -> String? {
        if let login = RelayRoute(place.login)?.login { return keyFile == login.keyFile ? login.name : nil }
        return (try? HostedCluster.current()).flatMap { $0.keyFile == keyFile ? $0.name : nil }
    }

    /// The key file from the options, or else that of the saved login which commands currently use.
    private static var keyFile: String? {
        if let given = options.keyFile { return given }
        guard options.given == nil || environment("COTERIE_CLUSTER") != nil else { return nil }
        return (try? ClusterPlace.chosenLogin())?.keyFile ?? (try? HostedCluster.current())?.keyFile
    }

    /// The cluster's key or a credential; nil if there is none.
    package static func clientKey() throws(CoterieError) -> (any AccessKey)? {
        guard let path = keyFile else { return nil }
        return try KeyFile.readAccess(path)
    }

    /// Runs asynchronous work on the calling thread, which becomes the thread of the event loop.
    package static func runLoop(_ body: @escaping @Sendable (EventLoop) async throws -> Void) throws {
        let outcome = Outcome()
        let loop: EventLoop
        do { loop = try EventLoop() } catch { throw CoterieError(.failed, "cannot start the event loop: \(error)") }
        let box = UnsafeTransfer(loop)
        Task(executorPreference: loop.taskExecutor) {
            let loop = box.value
            do { try await body(loop) } catch { outcome.error = error }
            loop.stop()
        }
        loop.run()
        if let error = outcome.error { throw error }
    }
}

extension ClusterAPI {
    /// The API as this process calls it.
    package init(_ client: ClusterClient, _ loop: EventLoop) {
        self.init(client: client, loop: loop, caller: hostName()) { UInt64(max(0, time(nil))) }
    }
}

extension GlobalOptions {
    static let none: GlobalOptions = (try? GlobalOptions(arguments: [])) ?? GlobalOptions(unparsed: ())
    private init(unparsed: ()) {}
}

/// Passes a value to a task without a check by the compiler. Safe because only the loop's thread uses the value: it is
/// created there before the loop runs, and used by tasks that prefer the loop's executor.
package struct UnsafeTransfer<Value>: @unchecked Sendable {
    package let value: Value
    package init(_ value: Value) { self.value = value }
}

/// The result of the task. The task writes it on the loop's thread, and the same thread reads it after the loop has
/// ended.
private final class Outcome: @unchecked Sendable {
    var error: (any Error)?
}

// MARK: - Standard streams

package func isTerminal(_ descriptor: Int32) -> Bool { isatty(descriptor) == 1 }

/// Writes the whole text to standard output. A closed pipe ends the process silently, as with other filters.
/// On a terminal, control characters in the text are escaped.
package func writeOut(_ text: String) { writeOut(isTerminal(1) ? TerminalText.bytes(text) : Array(text.utf8)) }
package func writeOut(_ bytes: [UInt8]) {
    ProgressLine.makeRoom()
    // Whoever closes standard output does not want it.
    guard let code = writeAll(1, bytes), code != EBADF else { return }
    if code == EPIPE { Invocation.end(141) }
    // The command goes on, because it may be a node or be in the middle of a change. It fails at its end.
    if !Invocation.hasLostOutput { writeError("coterie: cannot write to standard output: \(errnoText(code))") }
    Invocation.hasLostOutput = true
}
package func writeError(_ line: String) {
    ProgressLine.makeRoom()
    writeErrorBytes(TerminalText.bytes(line + "\n"))
}
package func writeErrorBytes(_ bytes: [UInt8]) { _ = writeAll(2, bytes) }
