// A node that says what a test wants: the server's side of the stream protocol over a real socket, without a cluster.
import EventLoop
import Glibc
import Model
import Protocol
import Security
import Testing
import Transport
import Wire

/// Runs a test's body on a loop of its own, whose thread the caller's becomes until the body returns.
func onLoop(_ body: @escaping @Sendable (EventLoop) async throws -> Void) throws {
    let outcome = Outcome()
    let loop = try EventLoop()
    let box = Transfer(loop)
    Task(executorPreference: loop.taskExecutor) {
        let loop = box.value
        do { try await body(loop) } catch { outcome.error = error }
        loop.stop()
    }
    loop.run()
    loop.close()
    if let error = outcome.error { throw error }
}

/// Used on the loop's thread only, which is the one that made it.
struct Transfer<Value>: @unchecked Sendable {
    let value: Value
    init(_ value: Value) { self.value = value }
}

private final class Outcome: @unchecked Sendable {
    var error: (any Error)?
}

final class FakeNode {
    /// One accepted connection.
    final class Connection {
        let link: FrameLink
        var isWelcome = false
        init(_ link: FrameLink) { self.link = link }

        func succeed(_ channel: UInt32, _ bytes: [UInt8]) {
            link.send(
                kind: FrameKind.response.rawValue, channel: channel, payload: ClientResponse.success(bytes).encoded)
        }
        func fail(_ channel: UInt32, _ error: CoterieError) {
            link.send(
                kind: FrameKind.response.rawValue, channel: channel, payload: ClientResponse.failure(error).encoded)
        }
    }

    private let loop: EventLoop
    private let key: (any AccessKey)?
    private let listener: Listener
    private(set) var connections: [Connection] = []
    private(set) var connectionCount = 0
    /// A frozen node accepts connections, as its kernel would, and answers nothing.
    var isFrozen = false
    var release = FeatureLevel.oldestRelease
    /// Whether the welcome names the release, which that of 0.7.0 does not on a local socket.
    var tellsVersion = true
    private var version: JSONValue { ["version": .string(release)] }
    private(set) var pings = 0
    var onRequest: ((ClientRequest, UInt32, Connection) -> Void)?
    var onFrame: ((FrameKind, Frame, Connection) -> Void)?

    /// On a Unix socket without a key, else on a free port of the loopback interface.
    init(_ loop: EventLoop, key: (any AccessKey)? = nil) throws {
        self.loop = loop
        self.key = key
        let address = key == nil ? FakeNode.freshSocket() : .loopback(port: 0)
        listener = try Listener(loop: loop, bind: address)
        self.address = listener.localAddress ?? address
        listener.onConnection = { [weak self] stream in self?.accept(stream) }
    }

    let address: SocketAddress

    static func freshSocket() -> SocketAddress {
        var system = SystemRandomNumberGenerator()
        return SocketAddress(
            host: .unix(path: "/tmp/coterie-test-\(getpid())-\(hexadecimal(system.next())).sock"), port: 0)
    }

    /// Stops listening and cuts everything.
    func stop() {
        listener.close()
        cut()
        if case .unix(let path) = address.host { unlink(path) }
    }

    func cut() {
        for connection in connections { connection.link.close() }
        connections = []
    }

    private func accept(_ stream: ByteStream) {
        do {
            let tls = try key.map { try TLSSession(role: .server, key: $0) }
            let connection = Connection(FrameLink(SecureStream(loop: loop, stream: stream, tls: tls)))
            connections.append(connection)
            connectionCount += 1
            connection.link.onFrame = { [weak self, weak connection] frame in
                if let connection { self?.received(frame, connection) }
            }
            connection.link.start()
        } catch { stream.close() }
    }

    private func received(_ frame: Frame, _ connection: Connection) {
        guard let kind = FrameKind(rawValue: frame.kind), !isFrozen else { return }
        switch kind {
        case .hello:
            #expect((try? Hello(decoding: frame.payload))?.role == .client)
            connection.isWelcome = true
            let process = ProcessIdentity(run: RunID(rawValue: 1), name: "fake", address: .loopback(port: 1))
            var welcome = Welcome(agreedProtocol: 1, node: NodeID(high: 1, low: 2), name: "fake", process: process)
            welcome.cluster = "shop"
            welcome.version = tellsVersion ? version.text() : nil
            connection.link.send(kind: FrameKind.welcome.rawValue, payload: welcome.encoded)
        case .request:
            #expect(connection.isWelcome)
            guard let request = try? ClientRequest(decoding: frame.payload) else {
                Issue.record("malformed request")
                return
            }
            if case .query("version") = request, frame.channel == .max {
                pings += 1
                return connection.succeed(frame.channel, version.utf8)
            }
            onRequest?(request, frame.channel, connection)
        default: onFrame?(kind, frame, connection)
        }
    }
}

extension ClientRequest {
    var command: ClientCommand? { if case .command(let command) = self { command } else { nil } }
}

/// The error that `body` throws; nil also for one that is not ours.
nonisolated(nonsending) func failure<T>(_ body: nonisolated(nonsending) () async throws -> T) async -> CoterieError? {
    do {
        _ = try await body()
        return nil
    } catch { return error as? CoterieError }
}
