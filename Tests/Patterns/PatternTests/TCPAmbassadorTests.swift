import EventLoop
import Model
import Testing

@testable import PatternKit
@testable import Ambassador

@Suite("TCP ambassador", .serialized)
struct TCPAmbassadorTests {
    private func start(
        _ test: TestLoop, _ route: any ServiceRoute, _ change: (inout TCPAmbassadorOptions) -> Void = { _ in }
    ) throws -> TCPAmbassador {
        var options = TCPAmbassadorOptions(listen: .loopback(port: 0))
        change(&options)
        let ambassador = TCPAmbassador(loop: test.loop, options: options, route: route, report: test.report)
        try ambassador.start()
        return ambassador
    }

    private func start(
        _ test: TestLoop, addresses: [SocketAddress], _ change: (inout TCPAmbassadorOptions) -> Void = { _ in }
    ) throws -> TCPAmbassador {
        try start(test, AddressRoute(loop: test.loop, addresses: addresses.map { Endpoint($0) }), change)
    }

    private func echo(_ test: TestLoop) throws -> ByteServer {
        let server = try ByteServer(test.loop)
        server.onBytes = { stream, bytes in stream.write(bytes) }
        return server
    }

    @Test func aTargetThatRefusesIsPassedOver() throws {
        let test = try TestLoop()
        let (down, up) = (try ByteServer(test.loop), try echo(test))
        down.down()
        let ambassador = try start(test, addresses: [down.address, up.address]) { $0.retryDelay = .milliseconds(10) }
        defer { ambassador.stop() }
        let address = try #require(ambassador.localAddress)
        let clients = (0..<6).map { TestClient(test.loop, address, say: "hello \($0)") }
        #expect(test.run { clients.enumerated().allSatisfy { $1.text == "hello \($0)" } })
        #expect(ambassador.connectionCount == 6)
        for client in clients { client.close() }
        #expect(test.run { ambassador.connectionCount == 0 })
    }

    @Test func connectionsGoRoundTheTargets() throws {
        let test = try TestLoop()
        let servers = [try echo(test), try echo(test)]
        let ambassador = try start(test, addresses: servers.map(\.address))
        defer { ambassador.stop() }
        let address = try #require(ambassador.localAddress)
        let clients = (0..<4).map { _ in TestClient(test.loop, address, say: "x") }
        #expect(test.run { clients.allSatisfy { $0.text == "x" } })
        #expect(servers.map(\.connections) == [2, 2])
    }

    @Test func whatComesUpMeanwhileIsReachedAndNothingSaidIsLost() throws {
        let test = try TestLoop()
        let server = try echo(test)
        server.down()
        let ambassador = try start(test, addresses: [server.address]) {
            $0.retryDelay = .milliseconds(30)
            $0.retries = 100
        }
        defer { ambassador.stop() }
        let client = TestClient(test.loop, try #require(ambassador.localAddress), say: "early words")
        test.run(for: .milliseconds(80))
        #expect(client.text.isEmpty)
        try server.up()
        #expect(test.run { client.text == "early words" })
    }

    @Test func afterItsRetriesTheConnectionIsClosedAndSaid() throws {
        let test = try TestLoop()
        let server = try echo(test)
        server.down()
        let ambassador = try start(test, addresses: [server.address]) {
            $0.retries = 2
            $0.retryDelay = .milliseconds(5)
        }
        defer { ambassador.stop() }
        let client = TestClient(test.loop, try #require(ambassador.localAddress), say: "")
        #expect(test.run { client.hasEnded })
        #expect(test.said.contains { $0.contains("after 3 attempts") })
    }

    @Test func aHalfClosedDirectionLeavesTheOtherOpen() throws {
        let test = try TestLoop()
        let server = try ByteServer(test.loop)
        let ambassador = try start(test, addresses: [server.address])
        defer { ambassador.stop() }
        let big = String(repeating: "0123456789abcdef", count: 1 << 16)
        let client = TestClient(test.loop, try #require(ambassador.localAddress), say: big)
        #expect(test.run { client.stream != nil })
        client.stream?.shutdown()
        #expect(test.run { server.received.count == big.utf8.count })
    }

    /// Leads to a server of the test as the cluster would: some attempts fail, and the first bytes come with the answer.
    private final class TestRoute: ServiceRoute {
        let addressCount = 1
        private let loop: EventLoop
        private let address: SocketAddress
        private var failures: Int
        private(set) var attempts = 0

        init(_ loop: EventLoop, _ address: SocketAddress, failures: Int) {
            self.loop = loop
            self.address = address
            self.failures = failures
        }

        func connect(timeout: TimeSpan, done: @escaping (Result<ServiceConnection, CoterieError>) -> Void) {
            attempts += 1
            if failures > 0 {
                failures -= 1
                return loop.beforeWaiting { done(.failure(CoterieError(.unavailable, "nobody listens"))) }
            }
            ByteStream.connect(loop: loop, to: address, timeout: timeout) { [loop] result in
                switch result {
                case .success(let stream): done(.success((.plain(stream, loop: loop), Array("greeting "))))
                case .failure(let error): done(.failure(CoterieError(.unavailable, "\(error)")))
                }
            }
        }
    }

    @Test func aServiceIsDialledUntilItAnswersAndBytesGoBothWays() throws {
        let test = try TestLoop()
        let server = try ByteServer(test.loop)
        server.onBytes = { stream, bytes in stream.write(Array("re: ") + bytes) }
        let route = TestRoute(test.loop, server.address, failures: 2)
        let ambassador = try start(test, route) { $0.retryDelay = .milliseconds(5) }
        defer { ambassador.stop() }
        let client = TestClient(test.loop, try #require(ambassador.localAddress), say: "stats\r\n")
        #expect(test.run { client.text == "greeting re: stats\r\n" }, "\(client.text) \(test.said)")
        #expect(route.attempts == 3)
        client.stream?.shutdown()
        #expect(test.run { client.hasEnded && ambassador.connectionCount == 0 })
    }

    @Test func aServiceThatIsNotThereClosesTheConnectionAndSaysSo() throws {
        let test = try TestLoop()
        let server = try ByteServer(test.loop)
        let ambassador = try start(test, TestRoute(test.loop, server.address, failures: 100)) {
            $0.retryDelay = .milliseconds(5)
            $0.retries = 1
        }
        defer { ambassador.stop() }
        let client = TestClient(test.loop, try #require(ambassador.localAddress), say: "x")
        #expect(test.run { client.hasEnded })
        #expect(test.said.contains { $0.contains("nobody listens") && $0.contains("after 2 attempts") })
    }

    @Test func aListenerHandedOverIsUsed() throws {
        let environment = InheritedListeners(listenFDs: "2", names: "6379:4040")
        #expect(environment.descriptor(forPort: 4_040) == 4)
        #expect(environment.descriptor(forPort: 80) == nil)
        #expect(InheritedListeners(listenFDs: "x", names: "1").entries.isEmpty)
    }
}
