// One run of the program: its global options, its output for people and programs, and its connection to the cluster.
import API
import Client
import EventLoop
import Glibc
import Manifests
import Model
import Node
import Security
import PatternKit
import Transport
import Wire

enum Invocation {
    /// Set once by ``begin(_:)`` before any command runs, and only read afterwards.
    nonisolated(unsafe) private(set) static var options = GlobalOptions.none

    /// Removes the global options from the arguments and returns the rest.
    static func begin(_ arguments: [String]) throws(CoterieError) -> [String] {
        options = try GlobalOptions(arguments: arguments)
        return options.rest
    }

    /// Thrown to end the process with this exit code, without a further message.
    struct Exit: Error { let code: Int32 }

    /// Ends the process at once. `exit` would wait for the threads of libuv's pool, one of which may be reading an
    /// input that never ends.
    static func end(_ code: Int32) -> Never {
        fflush(nil)
        _exit(code)
    }

    /// Prints an error, with `--json` also as a document, and ends the process.
    static func fail(_ error: CoterieError, code: Int32? = nil) -> Never {
        let error: CoterieError = HostConfiguration.advising(error)
        let line = "\(error)".split(separator: "\n").joined(separator: " ")
        writeError("coterie: \(line)")
        if options.json {
            writeOut(JSONValue.object([.init("error", document(of: error))]).text() + "\n")
        }
        end(code ?? error.exitCode.rawValue)
    }

    /// An error as `{"code","message","hint"}`.
    static func document(of error: CoterieError) -> JSONValue {
        ["code": .string(error.code.rawValue), "message": .string(error.message), "hint": JSONValue(error.hint)]
    }

    /// Prints all errors of a file, one per line, and ends the process.
    static func fail(_ failure: ManifestFailure) -> Never {
        for error in failure.errors { writeError("coterie: \(error)") }
        if options.json, let first = failure.errors.first {
            let all = failure.errors.map { error -> JSONValue in
                [
                    "file": .string(error.file), "line": JSONValue(error.line), "column": JSONValue(error.column),
                    "path": .string(error.path), "message": .string(error.message), "hint": JSONValue(error.hint),
                ]
            }
            writeOut(
                JSONValue.object([
                    .init(
                        "error",
                        [
                            "code": .string(CoterieError.Code.badInput.rawValue), "message": .string(first.description),
                            "hint": JSONValue(first.hint), "errors": .array(all),
                        ])
                ]).text() + "\n")
        }
        end(Model.ExitCode.badInput.rawValue)
    }

    static func print(_ document: JSONValue) { writeOut(document.text(pretty: isTerminal(1)) + "\n") }

    /// The addresses of the nodes to try, in order, and the source of these addresses.
    /// With `mayBeUnknown`, a name that cannot be looked up yet is no error.
    static func endpoints(mayBeUnknown: Bool = false) throws(CoterieError) -> ClusterPlace {
        guard let given = options.given else {
            return try ClusterPlace.usual(member: HostConfiguration.find()?.place(hasKey: options.keyFile != nil))
        }
        var addresses: [SocketAddress] = []
        do { addresses = try given.lookUp() } catch { if !mayBeUnknown { throw error } }
        return try ClusterPlace(addresses: addresses, origin: given.origin).restrictedToNamedCluster()
    }

    /// The default data directory, for commands that change it. Throws if the user has named another target.
    static func defaultDataDirectory() throws(CoterieError) -> String {
        let namesLocalCluster = ClusterRegistry.read().contains { $0.name == environment("COTERIE_CLUSTER") }
        guard namesLocalCluster || options.hasAddressFlag else { return HostConfiguration.dataDirectory }
        throw CoterieError(
            .badInput,
            "this command changes a data directory, which \(namesLocalCluster ? "COTERIE_CLUSTER" : "--address") does not choose",
            hint: "name it with --data")
    }

    /// How a guard returns to the same cluster what a killed process of this program held.
    static func returnCommand() throws(CoterieError) -> ReturnCommand {
        let addresses = try endpoints().addresses.map(\.description).joined(separator: ",")
        var environment: [String: String] = [:]
        environment["COTERIE_KEY_FILE"] = keyFile.map(absolutePath)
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
    static func withClient(_ body: @escaping @Sendable (ClusterClient) async throws -> Void) throws {
        try withClientAndLoop { client, _ in try await body(client) }
    }

    /// Like ``withClient(_:)``, but also passes the event loop. With `givesUpOnNobody` false, for containers that may
    /// start before their node, the client keeps trying if no node answers.
    static func withClientAndLoop(
        givesUpOnNobody: Bool = true, _ body: @escaping @Sendable (ClusterClient, EventLoop) async throws -> Void
    ) throws {
        let place = try endpoints(mayBeUnknown: !givesUpOnNobody)
        let (addresses, origin) = (place.addresses, place.origin)
        let key = try clientKey()
        // Without a key, the client does not try network addresses at all. Check first whether a node is there, because
        // that is the more important error.
        if key == nil, givesUpOnNobody, !addresses.contains(where: { PortProbe.answers($0) }) {
            throw CoterieError(
                .noCluster, "no node answers at \(addresses.map(\.description).joined(separator: ", ")) (\(origin))",
                hint: options.given == nil ? startHint : "start a cluster with: coterie up, or name another node"
            ).caused(by: .noNodeAnswers)
        }
        try runLoop { loop in
            let client = ClusterClient(
                loop: loop, endpoints: addresses, names: options.given ?? place.names, key: key, origin: origin,
                timeout: options.timeout,
                givesUpOnNobody: givesUpOnNobody)
            client.expectCluster(named: place.cluster)
            place.keepCurrent(through: client)
            // A container may wait long for its node, and no person reads its output.
            let notice = givesUpOnNobody ? LeaderNotice(client, loop: loop) : nil
            defer {
                notice?.close()
                client.close()
            }
            let trace = options.trace ? try await CommandTrace(client, loop) : nil
            do { try await body(client, loop) } catch {
                await trace?.report()
                if let login = place.login, var failure = error as? CoterieError, failure.code == .noCluster {
                    failure.hint =
                        HostsRecord.names.contains(login.name)
                        ? "start its nodes with: coterie up --detach --name \(shellQuoted(login.name))"
                        : "check the network and the nodes of \(login.name), or switch with: coterie use NAME"
                    throw failure
                }
                throw error
            }
            await trace?.report()
            await client.endSession()
        }
    }

    /// Asks the node with this name or id, because only it `knows`, in words for the error. `client` may be connected to another one.
    static func withNode<Value>(
        _ name: String, _ client: ClusterClient, _ loop: EventLoop, for reason: String,
        _ ask: (ClusterClient) async throws -> Value
    ) async throws -> Value {
        let here = try await client.query(.status)["node"]
        if here?["name"]?.stringValue == name || here?["id"]?.stringValue == name { return try await ask(client) }
        let members = try await client.query(.members)
        let member = members.list("members").first { $0["name"]?.stringValue == name || $0["id"]?.stringValue == name }
        guard let member else {
            throw CoterieError(.notFound, "there is no member \(name)", hint: "see: coterie members")
        }
        // A node of the same `coterie up` is reached through its socket. Other nodes need the key.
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

    /// The file that was given, else that of the login which commands reach.
    private static var keyFile: String? {
        if let given = options.keyFile { return given }
        guard options.given == nil || environment("COTERIE_CLUSTER") != nil else { return nil }
        return (try? ClusterPlace.chosenLogin())?.keyFile
    }

    /// The cluster's key or a credential; nil if there is none.
    static func clientKey() throws(CoterieError) -> (any AccessKey)? {
        guard let path = keyFile else { return nil }
        return try KeyFile.readAccess(path)
    }

    /// Runs asynchronous work on the calling thread, which becomes the thread of the event loop.
    static func runLoop(_ body: @escaping @Sendable (EventLoop) async throws -> Void) throws {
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

extension GlobalOptions {
    static let none: GlobalOptions = (try? GlobalOptions(arguments: [])) ?? GlobalOptions(unparsed: ())
    private init(unparsed: ()) {}
}

/// Passes a value to a task without a check by the compiler. Safe because only the loop's thread uses the value: it is
/// created there before the loop runs, and used by tasks that prefer the loop's executor.
struct UnsafeTransfer<Value>: @unchecked Sendable {
    let value: Value
    init(_ value: Value) { self.value = value }
}

/// The result of the task. The task writes it on the loop's thread, and the same thread reads it after the loop has
/// ended.
private final class Outcome: @unchecked Sendable {
    var error: (any Error)?
}

// MARK: - Standard streams

func isTerminal(_ descriptor: Int32) -> Bool { isatty(descriptor) == 1 }

/// Writes the whole text to standard output. A closed pipe ends the process silently, as with other filters.
/// On a terminal, control characters in the text are escaped.
func writeOut(_ text: String) { writeOut(isTerminal(1) ? TerminalText.bytes(text) : Array(text.utf8)) }
func writeOut(_ bytes: [UInt8]) {
    ProgressLine.makeRoom()
    if writeAll(1, bytes) == EPIPE { Invocation.end(141) }
}
func writeError(_ line: String) {
    ProgressLine.makeRoom()
    writeErrorBytes(TerminalText.bytes(line + "\n"))
}
func writeErrorBytes(_ bytes: [UInt8]) { _ = writeAll(2, bytes) }
