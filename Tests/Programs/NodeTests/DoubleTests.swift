import EventLoop
import Model
import Protocol
import Security
import Testing
import Transport
import Wire

@testable import Node

/// Two processes with one id or one name. A third node decides who stays.
@Suite struct DoubleTests {
    private static let id = NodeID(high: 3, low: 4)

    private func withListener(_ body: @escaping @Sendable (EventLoop, TestServer) async throws -> Void) throws {
        try onLoop { loop in
            let testServer = try TestServer(loop)
            defer { testServer.stop() }
            try await body(loop, testServer)
        }
    }

    @Test func aCopyIsRefusedWhileTheOriginalRuns() throws {
        try withListener { loop, testServer in
            let original = testServer.process(DoubleTests.id, run: 1, name: "n1", port: 11)
            await original.untilHeard(loop)
            let copy = testServer.process(DoubleTests.id, run: 2, name: "n1", port: 12)
            await until(loop, "the copy is not refused") {
                copy.send()
                return !copy.refusals.isEmpty
            }
            let refusal = copy.refusals[0]
            #expect(refusal.code == .conflict && refusal.message.contains("n1 already runs at 127.0.0.1:11"))
            #expect(refusal.hint?.contains("empty data directory") == true)
            #expect(!testServer.heard.contains(2))
            testServer.heard = []
            await original.untilHeard(loop)
            #expect(original.refusals.isEmpty)
        }
    }

    @Test func theLeaderDisplacesACopyThatCameFirst() throws {
        try withListener { loop, testServer in
            testServer.peers.isLeader = { id, address in id == DoubleTests.id && address == .loopback(port: 11) }
            let copy = testServer.process(DoubleTests.id, run: 2, name: "n1", port: 12)
            await copy.untilHeard(loop)
            let leader = testServer.process(DoubleTests.id, run: 1, name: "n1", port: 11)
            await leader.untilHeard(loop)
            await until(loop, "the copy is not refused") { !copy.refusals.isEmpty }
            #expect(copy.refusals.first?.message.contains("n1 already runs at 127.0.0.1:11") == true)
            #expect(leader.refusals.isEmpty)
        }
    }

    @Test func anotherNodeOfTheSameNameIsRefused() throws {
        try withListener { loop, testServer in
            await testServer.process(DoubleTests.id, run: 1, name: "n1", port: 11).untilHeard(loop)
            let second = testServer.process(NodeID(high: 5, low: 6), run: 2, name: "n1", port: 12)
            await until(loop, "the second one is not refused") {
                second.send()
                return !second.refusals.isEmpty
            }
            #expect(second.refusals[0].message == "another node at 127.0.0.1:11 is already called n1")
            #expect(second.refusals[0].hint?.contains("--name") == true)
            // The same for the name of the node that is asked, once it belongs to a cluster.
            let third = testServer.process(NodeID(high: 7, low: 8), run: 3, name: "door", port: 13)
            await third.untilHeard(loop)
            testServer.peers.isMember = { true }
            let fourth = testServer.process(NodeID(high: 9, low: 8), run: 4, name: "door", port: 14)
            await until(loop, "the fourth one is not refused") {
                fourth.send()
                return !fourth.refusals.isEmpty
            }
        }
    }

    /// The streams of a process end with it, so that nobody waits for it.
    @Test func aRestartedNodeIsHeardAtOnce() throws {
        try withListener { loop, testServer in
            for run in 1...UInt64(5) {
                let process = testServer.process(DoubleTests.id, run: run, name: "n1", port: UInt16(run))
                let isHeard = await happens(on: loop, beforeSleeping: PresenceRequests.timeout / 2) {
                    process.send()
                    return testServer.heard.contains(UInt8(run))
                }
                #expect(isHeard, "run \(run) waits for the one before")
                #expect(process.refusals.isEmpty)
                process.peers.stop()
            }
        }
    }

    /// A host that lost its power leaves its streams open. TCP would notice it after seconds.
    @Test func aSilentProcessGivesWay() throws {
        try withListener { loop, testServer in
            let silent = try await testServer.silentStream(loop, DoubleTests.id, run: 1)
            defer { silent.close() }
            let next = testServer.process(DoubleTests.id, run: 2, name: "n1", port: 12)
            await next.untilHeard(loop)
            #expect(next.refusals.isEmpty)
        }
    }
}

/// A node's stream port, and processes that dial it.
private final class TestServer {
    let peers: PeerNetwork
    /// The runs whose frames have arrived.
    var heard: Set<UInt8> = []
    fileprivate let address: SocketAddress
    private let server: ClientServer
    private let listener: Listener
    private let loop: EventLoop
    private let key: ClusterKey
    private var processes: [Process] = []
    fileprivate static let id = NodeID(high: 1, low: 2)

    init(_ loop: EventLoop) throws {
        self.loop = loop
        key = try ClusterKey.random()
        let own = ProcessIdentity(run: RunID(rawValue: 100), name: "door", address: .loopback(port: 1))
        peers = PeerNetwork(
            loop: loop, keys: [key],
            hello: Hello(role: .node(TestServer.id, incarnation: 1, cluster: "c", process: own)))
        server = ClientServer(
            loop: loop, key: key,
            welcome: Welcome(agreedProtocol: Hello.maximumProtocol, node: TestServer.id, name: "door", process: own),
            clusterName: "c", peers: peers)
        listener = try Listener(loop: loop, bind: .loopback(port: 0))
        address = try #require(listener.localAddress)
        server.serve(streams: listener)
        peers.onFrame = { [weak self] _, frame in self?.heard.formUnion(frame.payload) }
    }

    func process(_ id: NodeID, run: UInt64, name: String, port: UInt16) -> Process {
        let own = ProcessIdentity(run: RunID(rawValue: run), name: name, address: .loopback(port: port))
        let hello = Hello(role: .node(id, incarnation: 1, cluster: "c", process: own))
        let process = Process(PeerNetwork(loop: loop, keys: [key], hello: hello), run: UInt8(run), testServer: self)
        processes.append(process)
        return process
    }

    /// A stream that was accepted, and whose other end never answers.
    func silentStream(_ loop: EventLoop, _ id: NodeID, run: UInt64) async throws -> FrameLink {
        let stream = try await withCheckedThrowingContinuation {
            (done: CheckedContinuation<Transfer<ByteStream>, any Error>) in
            ByteStream.connect(loop: loop, to: address, timeout: .seconds(5)) {
                done.resume(with: $0.map { Transfer($0) })
            }
        }.value
        let link = FrameLink(SecureStream(loop: loop, stream: stream, tls: try TLSSession(role: .client, key: key)))
        let own = ProcessIdentity(run: RunID(rawValue: run), name: "n1", address: .loopback(port: 11))
        var isAccepted = false
        link.onEstablished = { [weak link] in
            let hello = Hello(role: .node(id, incarnation: 1, cluster: "c", process: own))
            link?.send(kind: FrameKind.hello.rawValue, payload: hello.encoded)
        }
        link.onFrame = { if $0.kind == FrameKind.welcome.rawValue { isAccepted = true } }
        link.start()
        await until(loop, "the stream is not accepted") { isAccepted }
        return link
    }

    func stop() {
        for process in processes { process.peers.stop() }
        peers.stop()
        server.stop()
    }
}

/// A process that sends its run to the door.
private final class Process {
    let peers: PeerNetwork
    private(set) var refusals: [CoterieError] = []
    private let run: UInt8
    private unowned let testServer: TestServer

    init(_ peers: PeerNetwork, run: UInt8, testServer: TestServer) {
        self.peers = peers
        self.run = run
        self.testServer = testServer
        peers.onDouble = { [weak self] reason, _ in self?.refusals.append(reason) }
    }

    func send() {
        peers.send(
            Frame(kind: FrameKind.raft.rawValue, channel: 0, payload: [run]), to: TestServer.id, at: testServer.address)
    }

    func untilHeard(_ loop: EventLoop) async {
        await until(loop, "process \(run) is not heard") {
            send()
            return testServer.heard.contains(run)
        }
    }
}
