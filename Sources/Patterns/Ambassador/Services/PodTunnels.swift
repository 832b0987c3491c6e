// Tunnels to pods of other nodes. Each node runs a Service proxy, called its ambassador. A tunnel leads from the
// ambassador of the client's node to the ambassador of the target pod's node. See ``Protocol/PodTunnel``.
import EventLoop
import Glibc
import Model
import Protocol
import Security
import Transport

/// Opens connections to pods of other nodes.
struct PodTunnels {
    let loop: EventLoop
    /// A key that all other nodes accept.
    let key: ClusterKey

    /// Connects to a port of a pod that runs on the node with this address. `done` is called once, and never during this call.
    func open(
        to pod: String, _ port: UInt16, from client: CIDR?, at address: SocketAddress, timeout: TimeSpan,
        done: @escaping (Result<ServiceConnection, CoterieError>) -> Void
    ) {
        let (loop, key, deadline) = (loop, key, loop.now + timeout)
        ByteStream.connect(loop: loop, toNode: address, timeout: timeout) { result in
            switch result {
            case .failure(let error):
                done(.failure(CoterieError(.unavailable, "the node \(address) does not answer: \(error)")))
            case .success(let stream):
                guard let tls = try? TLSSession(role: .client, key: key) else {
                    stream.close()
                    return done(.failure(CoterieError(.failed, "no TLS session can be made")))
                }
                stream.write(PodTunnel.preamble)
                let secure = SecureStream(loop: loop, stream: stream, tls: tls)
                LineReader.start(secure, loop: loop, timeout: deadline - loop.now) { result in
                    switch result {
                    case .success(("", let rest)): done(.success((secure, rest)))
                    case .success((let reason, _)):
                        secure.close()
                        done(.failure(CoterieError(.unavailable, reason)))
                    case .failure(let error): done(.failure(error))
                    }
                }
                secure.write(PodTunnel.request(pod: pod, port: port, client: client))
            }
        }
    }
}

/// Serves a tunnel from another node. `connect` opens the connection to the local pod. `done` is called when both
/// connections have ended. Both are reset once `isGivenUp` returns true for the client's pod and the tunnel's source.
func serveTunnel(
    _ descriptor: Int32, firstBytes: [UInt8], loop: EventLoop, keys: Keyring,
    isGivenUp: @escaping (_ client: CIDR, SocketAddress.Host) -> Bool,
    connect:
        @escaping (_ pod: String, UInt16, _ client: CIDR?, @escaping (Result<SecureStream, CoterieError>) -> Void) ->
        Void,
    done: @escaping () -> Void
) {
    guard let stream = try? ByteStream.adopt(loop: loop, descriptor: descriptor) else { return done() }
    guard firstBytes.starts(with: PodTunnel.preamble), let tls = try? TLSSession(role: .server, key: keys) else {
        stream.close()
        return done()
    }
    firstBytes[PodTunnel.preamble.count...].withUnsafeBytes { tls.feed($0) }
    let secure = SecureStream(loop: loop, stream: stream, tls: tls)
    LineReader.start(secure, loop: loop, timeout: .seconds(5)) { result in
        // Require the cluster key, which grants full access. A peer that shows a credential (a key with limited
        // permissions) is refused, because a credential may not grant access to every pod.
        guard case .success((let line, let pending)) = result, secure.shownKey?.credential == nil,
            let target = PodTunnel.target(line)
        else {
            secure.close()
            return done()
        }
        connect(target.pod, target.port, target.client) { result in
            switch result {
            case .success(let pod):
                secure.write([10])
                // A client that seems given up already is alive, and only uses the address of a node that is down.
                if let client = target.client, let source = stream.peerAddress, !source.isLoopback,
                    !isGivenUp(client, source.host)
                {
                    secure.watchPeer { isGivenUp(client, source.host) }
                } else {
                    secure.watchPeer()
                }
                _ = Relay(secure, pendingA: pending, pod, sharesTurns: false, passesResets: true, done: done)
            case .failure(let error):
                secure.write(Array(error.message.prefix(PodTunnel.lineBytes / 4).utf8) + [10])
                secure.shutdown()
                secure.onEnd = { [weak secure] in secure?.close() }
                done()
            }
        }
    }
}

/// Starts a stream and reads its first line.
private final class LineReader {
    private let stream: SecureStream
    private let timer: LoopTimer
    private var bytes: [UInt8] = []
    private var done: ((Result<(line: String, rest: [UInt8]), CoterieError>) -> Void)?

    /// `done` is called once. After a failure, the stream is closed. After a success, reading is paused and the
    /// stream's callbacks are cleared, so that the caller can set its own.
    static func start(
        _ stream: SecureStream, loop: EventLoop, timeout: TimeSpan,
        done: @escaping (Result<(line: String, rest: [UInt8]), CoterieError>) -> Void
    ) {
        let reader = LineReader(stream, loop, done)
        reader.timer.start(after: max(timeout, .milliseconds(1))) {
            reader.finish(.failure(CoterieError(.deadline, "the other node does not answer")))
        }
        stream.onBytes = { reader.received($0) }
        stream.onEnd = { reader.finish(.failure(CoterieError(.unavailable, "the other node closed the connection"))) }
        stream.onClose = { error in
            reader.finish(.failure(error ?? CoterieError(.unavailable, "the other node closed the connection")))
        }
        stream.start()
    }

    private init(
        _ stream: SecureStream, _ loop: EventLoop,
        _ done: @escaping (Result<(line: String, rest: [UInt8]), CoterieError>) -> Void
    ) {
        self.stream = stream
        self.done = done
        timer = LoopTimer(loop: loop)
    }

    private func received(_ more: ArraySlice<UInt8>) {
        bytes += more
        if let end = bytes.firstIndex(of: 10) {
            let line = String(decoding: bytes[..<end], as: UTF8.self)
            finish(.success((line, Array(bytes[(end + 1)...]))))
        } else if bytes.count > PodTunnel.lineBytes {
            finish(.failure(CoterieError(.badInput, "the other node sends something else than a line")))
        }
    }

    private func finish(_ result: Result<(line: String, rest: [UInt8]), CoterieError>) {
        guard let done else { return }
        self.done = nil
        timer.close()
        stream.onBytes = nil
        stream.onEnd = nil
        stream.onClose = nil
        switch result {
        case .success: stream.pauseReading()
        case .failure: stream.close()
        }
        done(result)
    }
}
