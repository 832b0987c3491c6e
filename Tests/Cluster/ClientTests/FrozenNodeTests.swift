import EventLoop
import Model
import Protocol
import Queues
import Testing
import Wire

@testable import Client

@Suite struct FrozenNodeTests {
    private static let kick = StateCommand.queue(.kick(tube: "t", count: 1))
    private static let kicked = StateResult.queue(.kicked(1))

    private static func client(_ loop: EventLoop, _ nodes: [FakeNode], timeout: TimeSpan) -> ClusterClient {
        ClusterClient(loop: loop, endpoints: nodes.map(\.address), key: nil, origin: "a test", timeout: timeout)
    }

    @Test func aWaitingCommandLeavesAFrozenNodeButNotAQuietOne() throws {
        try onLoop { loop in
            let (first, second) = (try FakeNode(loop), try FakeNode(loop))
            defer { for node in [first, second] { node.stop() } }
            var seen: [ClientCommand] = []
            first.onRequest = { request, _, _ in seen += request.command.map { [$0] } ?? [] }
            second.onRequest = { request, channel, connection in
                seen += request.command.map { [$0] } ?? []
                connection.succeed(channel, Self.kicked.encoded)
            }
            let client = Self.client(loop, [first, second], timeout: .seconds(1))
            defer { client.close() }
            var result: Result<StateResult, CoterieError>?
            client.command(Self.kick, wait: .seconds(30)) { result = $0 }
            while first.pings < 2, result == nil { await loop.sleep(.milliseconds(5)) }
            #expect(result == nil, "a node that answers pings keeps the command")
            first.isFrozen = true
            while result == nil { await loop.sleep(.milliseconds(5)) }
            #expect(try result?.get().encoded == Self.kicked.encoded)
            #expect(seen.count == 2 && seen.first?.session == seen.last?.session)
            #expect(seen.last?.wait ?? .zero > .zero, "it moved before its wait was over")
        }
    }

    @Test func aClientStaysIfNoOtherNodeAnswers() throws {
        try onLoop { loop in
            let (first, second) = (try FakeNode(loop), try FakeNode(loop))
            defer { for node in [first, second] { node.stop() } }
            var answer: (() -> Void)?
            first.onRequest = { [unowned first] _, channel, connection in
                (first.isFrozen, second.isFrozen) = (true, true)
                answer = { connection.succeed(channel, Self.kicked.encoded) }
            }
            let client = Self.client(loop, [first, second], timeout: .seconds(1))
            defer { client.close() }
            var result: Result<StateResult, CoterieError>?
            client.command(Self.kick, wait: .seconds(30)) { result = $0 }
            while second.connectionCount == 0 || answer == nil, result == nil { await loop.sleep(.milliseconds(5)) }
            answer?()
            while result == nil { await loop.sleep(.milliseconds(5)) }
            #expect(try result?.get().encoded == Self.kicked.encoded)
            #expect(first.connectionCount == 1)
        }
    }

    /// One after another, the attempts would take longer than the timeout.
    @Test func frozenNodesDoNotHoldUpANewClient() throws {
        try onLoop { loop in
            let nodes = try (0..<4).map { _ in try FakeNode(loop) }
            defer { for node in nodes { node.stop() } }
            for node in nodes.dropLast() { node.isFrozen = true }
            nodes[3].onRequest = { _, channel, connection in connection.succeed(channel, Self.kicked.encoded) }
            let client = Self.client(loop, nodes, timeout: OpeningConnection.welcomeTimeout * 3)
            defer { client.close() }
            #expect(try await client.command(Self.kick).encoded == Self.kicked.encoded)
        }
    }
}
