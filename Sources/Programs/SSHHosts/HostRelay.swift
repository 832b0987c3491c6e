// `coterie host-relay`: the end of the ssh relay on a host. It connects streams to the node and console ports of the
// members that this host's node knows, and to nothing else. It ends with that node, or when the host is cut off
// from most voters, so that the relay moves on.
import ArgumentParser
import Client
import CommandKit
import EventLoop
import Glibc
import Model
import Transport
import Wire

package struct HostRelayCommand: ParsableCommand {
    package static let configuration: CommandConfiguration = CommandConfiguration(
        commandName: "host-relay", abstract: "Connect the streams of `ssh-relay`, which starts this through ssh.",
        shouldDisplay: false)

    /// A relay of 0.7.0 says ``cutOff`` only if its client sets this variable.
    static let choiceVariable: String = "COTERIE_RELAY_CHOOSES"
    /// Said in the place of `ready` if this host reaches too few voters. The client then tries other hosts.
    static let cutOff: String = "cut-off"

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
    private static let refreshInterval: TimeSpan = .seconds(2)
    /// After how many failed probes in a row this process ends. If the host was cut off from the start, the client has
    /// found no better one, and each search costs logins.
    private static let probeLimits: (usual: Int, lastResort: Int) = (2, 20)

    private let data: String
    private let loop: EventLoop
    private let client: ClusterClient
    private var nodes: Set<SocketAddress> = []
    /// The node that each console belongs to.
    private var consoleNodes: [SocketAddress: SocketAddress] = [:]
    private var voters: [String] = []
    private var knowsLeader: Bool = false
    private var hasFailedToConnect: Bool = false

    init(data: String, loop: EventLoop) {
        self.data = data
        self.loop = loop
        client = ClusterClient(
            loop: loop, endpoints: [SocketAddress(host: .unix(path: data + "/agent.sock"), port: 0)], key: nil,
            origin: data, timeout: .seconds(10))
        client.stayWithGivenNodes()
        NodeTunnels.use(of: data)
    }

    func serve(cluster: String) async throws {
        guard let agent = NodeProcess.running(in: data) else { throw CoterieError(.noCluster, "its node does not run") }
        guard try await client.query(.status)["cluster"]?.string("id") == cluster else {
            throw CoterieError(.conflict, "its node is not a member of this cluster")
        }
        try await learnPorts()
        let isLastResort: Bool = await isCutOff()
        writeOut("\n\(HostBootstrap.prefix)\(isLastResort ? HostRelayCommand.cutOff : "ready")\n")
        let streams = StreamMultiplexer(
            input: try ByteStream.adopt(loop: loop, descriptor: dup(0)),
            output: try ByteStream.adopt(loop: loop, descriptor: dup(1)), silenceLimit: HostRelay.silenceLimit,
            loop: loop)
        streams.onLoss = { Invocation.end(0) }
        streams.onOpen = { [self] text, then in loop.spawn { await self.connect(to: text, then: then) } }
        LoopTimer(loop: loop).start(every: .milliseconds(250)) { if kill(agent, 0) != 0 { Invocation.end(0) } }
        var limit: Int = isLastResort ? HostRelay.probeLimits.lastResort : HostRelay.probeLimits.usual
        var failedProbes: Int = isLastResort ? 1 : 0
        while failedProbes < limit {
            await loop.sleep(HostRelay.refreshInterval)
            guard (try? await learnPorts()) != nil else { return }
            guard !knowsLeader || hasFailedToConnect || failedProbes > 0 else { continue }
            hasFailedToConnect = false
            if await isCutOff() {
                failedProbes += 1
            } else {
                (failedProbes, limit) = (0, HostRelay.probeLimits.usual)
            }
        }
    }

    private func isCutOff() async -> Bool {
        guard let needed = try? await client.query(.status)["quorum"]?.int("needed") else { return false }
        return await !RelayRoute.anyAnswers(voters, atLeast: Int(needed), loop: loop)
    }

    private func learnPorts() async throws(CoterieError) {
        let members: [JSONValue] = try await client.query(.members).list("members")
        nodes = []
        consoleNodes = [:]
        voters = members.filter { $0["role"] == "voter" || $0["role"] == "leader" }.map { $0.string("address") }
        knowsLeader = members.contains { $0["role"] == "leader" }
        for member in members where member["state"] != "left" {
            guard let address = SocketAddress(text: member.string("address")), address.port > 0 else { continue }
            nodes.insert(address)
            guard let port = member["httpPort"]?.intValue else { continue }
            consoleNodes[SocketAddress(host: address.host, port: UInt16(clamping: port))] = address
        }
    }

    private func connect(to text: String, then: @escaping (Result<ByteStream, UVError>) -> Void) async {
        let foreign = UVError(errno: RelayRoute.foreignPort)
        guard let address = SocketAddress(text: text) else { return then(.failure(foreign)) }
        // The address may be that of a member which has just joined.
        if !nodes.contains(address), consoleNodes[address] == nil { try? await learnPorts() }
        let consoleNode: SocketAddress? = consoleNodes[address]
        guard nodes.contains(address) || consoleNode != nil else { return then(.failure(foreign)) }
        // No tunnel leads to a console. The client moves on to this host's own, without waiting for a firewall.
        if let consoleNode, NodeTunnels.socket(to: consoleNode) != nil {
            return then(.failure(UVError(errno: EHOSTUNREACH)))
        }
        guard consoleNode != nil, SocketAddress.Host.ofInterfaces().contains(address.host) else {
            return NodeDialer.connectDirectly(to: address, loop: loop) { [self] result in
                if case .failure = result { hasFailedToConnect = true }
                then(result)
            }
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
