// `coterie host-relay`: the end of the ssh relay on a host. It connects streams to the node and console ports of the
// members that this host's node knows, and to nothing else. It ends with that node, so that the relay moves on.
import ArgumentParser
import Client
import CommandKit
import EventLoop
import Glibc
import Model
import Wire

package struct HostRelayCommand: ParsableCommand {
    package static let configuration: CommandConfiguration = CommandConfiguration(
        commandName: "host-relay", abstract: "Connect the streams of `ssh-relay`, which starts this through ssh.",
        shouldDisplay: false)

    @Argument(help: "The cluster's directory.") var directory: String
    @Argument(help: "The id that its cluster must have.") var cluster: String

    package init() {}

    package func run() throws {
        try Invocation.runLoop { [directory, cluster] loop in
            do { try await HostRelay(data: directory + "/data", loop: loop).serve(cluster: cluster) } catch {
                writeOut("\n\(HostBootstrap.prefix)fails \((error as? CoterieError)?.message ?? "\(error)")\n")
            }
        }
    }
}

/// Confined to the event loop.
private final class HostRelay {
    /// Seconds without a byte from the client, after which this process ends.
    private static let silenceLimit: Int = 60
    private static let refreshInterval: TimeSpan = .seconds(5)

    private let data: String
    private let loop: EventLoop
    private let client: ClusterClient
    private var nodes: Set<SocketAddress> = []
    private var consoles: Set<SocketAddress> = []

    init(data: String, loop: EventLoop) {
        self.data = data
        self.loop = loop
        client = ClusterClient(
            loop: loop, endpoints: [SocketAddress(host: .unix(path: data + "/agent.sock"), port: 0)], key: nil,
            origin: data, timeout: .seconds(10))
        client.stayWithGivenNodes()
    }

    func serve(cluster: String) async throws {
        guard let agent = NodeProcess.running(in: data) else { throw CoterieError(.noCluster, "its node does not run") }
        guard try await client.query(.status)["cluster"]?.string("id") == cluster else {
            throw CoterieError(.conflict, "its node is not a member of this cluster")
        }
        try await learnPorts()
        writeOut("\n\(HostBootstrap.prefix)ready\n")
        let streams = StreamMultiplexer(
            input: try ByteStream.adopt(loop: loop, descriptor: dup(0)),
            output: try ByteStream.adopt(loop: loop, descriptor: dup(1)), silenceLimit: HostRelay.silenceLimit,
            loop: loop)
        streams.onLoss = { Invocation.end(0) }
        streams.onOpen = { [self] text, then in loop.spawn { await self.connect(to: text, then: then) } }
        LoopTimer(loop: loop).start(every: .milliseconds(250)) { if kill(agent, 0) != 0 { Invocation.end(0) } }
        repeat { await loop.sleep(HostRelay.refreshInterval) } while (try? await learnPorts()) != nil
    }

    private func learnPorts() async throws(CoterieError) {
        let members: [JSONValue] = try await client.query(.members).list("members")
        nodes = []
        consoles = []
        for member in members where member["state"] != "left" {
            guard let address = SocketAddress(text: member.string("address")), address.port > 0 else { continue }
            nodes.insert(address)
            guard let port = member["httpPort"]?.intValue else { continue }
            consoles.insert(SocketAddress(host: address.host, port: UInt16(clamping: port)))
        }
    }

    private func connect(to text: String, then: @escaping (Result<ByteStream, UVError>) -> Void) async {
        let foreign = UVError(errno: RelayRoute.foreignPort)
        guard let address = SocketAddress(text: text) else { return then(.failure(foreign)) }
        // The address may be that of a member which has just joined.
        if !nodes.contains(address), !consoles.contains(address) { try? await learnPorts() }
        guard nodes.contains(address) || consoles.contains(address) else { return then(.failure(foreign)) }
        guard consoles.contains(address), SocketAddress.Host.ofInterfaces().contains(address.host) else {
            return NodeDialer.connectDirectly(to: address, loop: loop, then: then)
        }
        // This host's console admits its own user without a token, except from a loopback source address.
        let source = SocketAddress(host: address.host.isIPv6 ? .v6(high: 0, low: 1) : .v4(0x7F00_0001), port: 0)
        var socket: TCPSocket?
        do {
            socket = try TCPSocket(for: address.host)
            try socket?.bind(to: source)
        } catch {
            socket?.close()
            return then(.failure(error))
        }
        ByteStream.connect(loop: loop, to: address, from: socket?.descriptor, timeout: .seconds(2), then: then)
    }
}
