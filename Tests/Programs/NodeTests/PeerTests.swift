import Consensus
import EventLoop
import Model
import Protocol
import Security
import Testing
import Wire

@testable import Node

@Suite struct PeerTests {
    /// A process that hangs still accepts connections: its kernel does.
    @Test func aPeerThatSaysNothingIsGivenUpAndTriedAgain() throws {
        try onLoop { loop in
            let listener = try Listener(loop: loop, bind: .loopback(port: 0))
            let address = try #require(listener.localAddress)
            var accepted: [ByteStream] = []
            var closed = 0
            listener.onConnection = { stream in
                accepted.append(stream)
                stream.onEnd = { closed += 1 }
                stream.resumeReading()
            }
            let id = NodeID(high: 1, low: 2)
            let peers = PeerNetwork(
                loop: loop, keys: [try ClusterKey.random()],
                hello: Hello(role: .node(id, incarnation: 1, cluster: "c", process: .named("n")))
            )
            defer {
                peers.stop()
                listener.close()
                for stream in accepted { stream.close() }
            }
            peers.welcomeTimeout = .milliseconds(50)
            let other = NodeID(high: 3, low: 4)
            let frame = Frame(kind: FrameKind.raft.rawValue, channel: 0, payload: [1])
            peers.send(frame, to: other, at: address)
            await until(loop, "the silent stream is kept") { closed == 1 }
            #expect(accepted.count == 1)
            await until(loop, "it is not dialled again") {
                peers.send(frame, to: other, at: address)
                return accepted.count == 2
            }
        }
    }
}

/// Nodes of successive versions: what their first frames say decides whether they understand each other.
@Suite struct VersionTests {
    private static let other = NodeID(high: 3, low: 4)

    /// A node's stream port, and a peer with this hello that sends it one frame.
    private func meet(
        _ minimum: UInt8, _ maximum: UInt8, _ check: @escaping @Sendable (EventLoop, Meeting) async throws -> Void
    ) throws {
        try onLoop { loop in
            let meeting = try Meeting(loop, minimum, maximum, server: VersionTests.other)
            defer { meeting.stop() }
            try await check(loop, meeting)
        }
    }

    @Test func aSuccessorThatAlsoSpeaksThisVersionIsHeard() throws {
        try meet(Hello.minimumProtocol, Hello.maximumProtocol + 1) { loop, meeting in
            await until(loop, "the frame does not arrive") {
                meeting.send()
                return !meeting.heard.isEmpty
            }
            #expect(meeting.heard.first?.payload == [1])
            #expect(meeting.refusals.isEmpty)
        }
    }

    @Test func aNodeWithoutACommonVersionIsRefusedAndSaysSoOnce() throws {
        try meet(Hello.maximumProtocol + 1, Hello.maximumProtocol + 2) { loop, meeting in
            await until(loop, "the refusal does not arrive") {
                meeting.send()
                return !meeting.refusals.isEmpty
            }
            // Tried again every second, for the other node may be upgraded meanwhile.
            await until(loop, "the peer is not tried again") {
                meeting.send()
                return meeting.server.refused >= 2
            }
            await loop.sleep(.milliseconds(20))
            #expect(meeting.refusals.count == 1)
            #expect(meeting.refusals.first?.message.contains("protocol 2 to 3 is not spoken here (1 to 1)") ?? false)
            #expect(meeting.heard.isEmpty)
        }
    }

    /// The protocol's version is the only one that two nodes compare. If this fails because a format changed: raise
    /// `Hello.maximumProtocol`, keep writing the old format for peers that agreed on less, and add a line here.
    @Test func theProtocolVersionStandsForTheFormatsOnStreams() {
        #expect(Hello.maximumProtocol == 1)
        #expect(RaftEnvelope.version == 2)
    }
}

/// Two ends on one loop: a node's stream port, and the network of a peer that dials it.
private final class Meeting {
    let server: ClientServer
    private(set) var heard: [Frame] = []
    private(set) var refusals: [CoterieError] = []
    private let accepting: PeerNetwork
    private let dialling: PeerNetwork
    private let listener: Listener
    private let id: NodeID

    init(_ loop: EventLoop, _ minimum: UInt8, _ maximum: UInt8, server id: NodeID) throws {
        self.id = id
        let key = try ClusterKey.random()
        accepting = PeerNetwork(
            loop: loop, keys: [key], hello: Hello(role: .node(id, incarnation: 1, cluster: "c", process: .named("n"))))
        server = ClientServer(
            loop: loop, key: key,
            welcome: Welcome(agreedProtocol: Hello.maximumProtocol, node: id, name: "n", process: .named("n")),
            clusterName: "c", peers: accepting)
        listener = try Listener(loop: loop, bind: .loopback(port: 0))
        server.serve(streams: listener)
        let role = Hello.Role.node(NodeID(high: 1, low: 2), incarnation: 1, cluster: "c", process: .named("dialling"))
        dialling = PeerNetwork(loop: loop, keys: [key], hello: Hello(minimum: minimum, maximum: maximum, role: role))
        accepting.onFrame = { [weak self] _, frame in self?.heard.append(frame) }
        dialling.onRefused = { [weak self] _, reason in self?.refusals.append(reason) }
    }

    func send() {
        guard let address = listener.localAddress else { return }
        dialling.send(Frame(kind: FrameKind.raft.rawValue, channel: 0, payload: [1]), to: id, at: address)
    }

    func stop() {
        dialling.stop()
        accepting.stop()
        server.stop()
    }
}
