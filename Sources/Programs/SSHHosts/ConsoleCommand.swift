// `coterie console`: offers the console of an `up --hosts` cluster on a port of this machine, for a browser that
// cannot reach the nodes. TLS runs between the browser and the node.
import ArgumentParser
import Client
import CommandKit
import EventLoop
import Glibc
import Model
import Transport
import Wire

package struct ConsoleCommand: ParsableCommand {
    package static let configuration: CommandConfiguration = CommandConfiguration(
        commandName: "console", abstract: "Open the console of a cluster of `up --hosts`.",
        discussion: """
            Prints an address on this machine that only you can use, and serves it until Ctrl-C, through ssh if \
            necessary. The browser asks for a password, which is the text of the login's key file.

            coterie console --port 8443
            """)

    @Option(help: "The port on this machine (default: a free one).") var port: UInt16?
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        guard let route = RelayRoute(try Invocation.endpoints().login) else {
            throw CoterieError(
                .badInput, "the current cluster is not one of up --hosts",
                hint: "open its console directly; coterie members --json has each node's httpPort")
        }
        try Invocation.runLoop { [port] loop in
            if let failure = await route.startRelay(loop: loop) {
                throw CoterieError(.noCluster, failure.message, hint: "see: coterie status")
            }
            let listener: Listener
            do { listener = try Listener(loop: loop, bind: .loopback(port: port ?? 0)) } catch {
                throw CoterieError(
                    .failed, "cannot listen on port \(port ?? 0): \(error)", hint: "choose another --port")
            }
            let forwarder = ConsoleForwarder(route, loop: loop)
            listener.onConnection = { forwarder.accept($0) }
            let login: SavedLogin = route.login
            let url: String = "https://\(listener.localAddress?.description ?? "")/"
            let document: JSONValue = [
                "url": .string(url), "keyFile": .string(login.keyFile), "authorityFile": .string(login.authorityFile),
            ]
            Invocation.show(document) { _ in
                """
                The console of \(login.name) is at \(url) until Ctrl-C.
                Give any user name, and the text of \(login.keyFile) as the password.
                Its certificate is signed by \(login.authorityFile).

                """
            }
            await LoopCondition().wait()
        }
    }
}

/// Joins each connection to the console of a node that answers. Confined to the event loop.
private final class ConsoleForwarder {
    private let route: RelayRoute
    private let loop: EventLoop
    /// The console that answered last comes first.
    private var consoles: [SocketAddress]

    init(_ route: RelayRoute, loop: EventLoop) {
        self.route = route
        self.loop = loop
        consoles = route.login.consoles.compactMap { SocketAddress(text: $0) }
    }

    func accept(_ browser: ByteStream) {
        // Every user of this machine can connect to a loopback port.
        guard let user = browser.peerUID, user == geteuid() || user == 0 else { return browser.close() }
        join(browser, toOneOf: consoles[...])
    }

    private func join(_ browser: ByteStream, toOneOf candidates: ArraySlice<SocketAddress>) {
        guard let address = candidates.first else {
            writeWarning("no console of \(route.login.name) answers (see: coterie status)")
            return browser.close()
        }
        route.connect(to: address, loop: loop) { [self] result in
            guard case .success(let console) = result else { return join(browser, toOneOf: candidates.dropFirst()) }
            consoles = [address] + consoles.filter { $0 != address }
            _ = Relay(.plain(browser, loop: loop), .plain(console, loop: loop))
        }
    }
}
