// Opens a connection to one address: connect, TLS (for TCP only), hello, welcome.
import EventLoop
import Model
import Protocol
import Security
import Transport
import Wire

/// A connection that a node has accepted. The receiver owns it and must set the link's call-backs at once.
struct OpenConnection {
    let link: FrameLink
    let welcome: Welcome
    let address: SocketAddress
}

/// Why one address did not work.
struct OpenFailure: Error {
    var error: CoterieError
    /// Whether the node refuses this client, so another attempt is useless.
    var isFinal = false
    /// Whether nothing listens at the address.
    var isNobody = false
    /// Whether this machine has forbidden the connection, as the firewall of a VPN does while that is down.
    var isBlocked: Bool = false
}

/// One attempt to connect to a node. Calls back once, and never after ``cancel()``.
final class OpeningConnection {
    static let connectTimeout = TimeSpan.seconds(2)
    static let welcomeTimeout = TimeSpan.seconds(3)

    private let loop: EventLoop
    private let address: SocketAddress
    private let key: (any AccessKey)?
    /// The name that the node's cluster must have, if any.
    private let cluster: String?
    private var link: FrameLink?
    private let timer: LoopTimer
    private var done: ((Result<OpenConnection, OpenFailure>) -> Void)?

    init(
        loop: EventLoop, address: SocketAddress, key: (any AccessKey)?, cluster: String? = nil,
        done: @escaping (Result<OpenConnection, OpenFailure>) -> Void
    ) {
        self.loop = loop
        self.address = address
        self.key = key
        self.cluster = cluster
        self.done = done
        timer = LoopTimer(loop: loop)
    }

    func start(usesRoute: Bool = true) {
        NodeDialer.connect(to: address, usesRoute: usesRoute, loop: loop) { [weak self] result in
            switch result {
            case .success(let stream):
                guard let self, done != nil else { return stream.close() }
                connected(stream)
            case .failure(let error):
                guard let self else { return }
                let denied = error.name == "EACCES" || error.name == "EPERM"
                finish(
                    .failure(
                        OpenFailure(
                            error: CoterieError(denied ? .notAllowed : .unavailable, "\(error)"), isFinal: denied,
                            isNobody: error.name == "ECONNREFUSED" || error.name == "ENOENT",
                            isBlocked: denied && !address.isUnix)))
            }
        }
    }

    func cancel() {
        done = nil
        timer.close()
        link?.close()
        link = nil
    }

    private func connected(_ stream: ByteStream) {
        // Check for a missing key only after connecting: if no node listens here, a key would not help.
        if !address.isUnix && key == nil {
            stream.close()
            return finish(.failure(OpenFailure(error: EndpointBook.missingKey(address), isFinal: true)))
        }
        let tls: TLSSession?
        do {
            tls =
                try address.isUnix
                ? nil : key.map { key throws(SecurityError) in try TLSSession(role: .client, key: key) }
        } catch {
            stream.close()
            return finish(.failure(OpenFailure(error: CoterieError(.failed, "\(error)"), isFinal: true)))
        }
        let link = FrameLink(SecureStream(loop: loop, stream: stream, tls: tls))
        self.link = link
        link.onEstablished = { [weak link] in
            link?.send(kind: FrameKind.hello.rawValue, payload: Hello(role: .client).encoded)
        }
        link.onFrame = { [weak self] frame in self?.received(frame) }
        link.onClose = { [weak self] error in
            let error = error ?? CoterieError(.unavailable, "the node closed the connection")
            self?.closed(error)
        }
        timer.start(after: OpeningConnection.welcomeTimeout) { [weak self] in
            self?.finish(
                .failure(
                    OpenFailure(
                        error: CoterieError(.unavailable, "no welcome within \(OpeningConnection.welcomeTimeout)"))))
        }
        link.start()
    }

    private func closed(_ error: CoterieError) {
        // Of all TLS failures, only a wrong key has the code `notAllowed`, and only that failure is final. An
        // interrupted handshake may succeed next time.
        finish(.failure(OpenFailure(error: error, isFinal: error.code == .notAllowed)))
    }

    private func received(_ frame: Frame) {
        guard let link else { return }
        switch FrameKind(rawValue: frame.kind) {
        case .welcome:
            guard let welcome = try? Welcome(decoding: frame.payload) else { break }
            return welcome.version == nil ? askForVersion(link, welcome) : accept(welcome)
        case .refused: return finish(.failure(OpenFailure(error: refusal(frame.payload), isFinal: true)))
        default: break
        }
        finish(
            .failure(
                OpenFailure(
                    error: CoterieError(.unavailable, "the peer does not speak coterie's protocol"), isFinal: true)))
    }

    /// Release 0.7.0 does not tell its version on a local socket until it is asked.
    private func askForVersion(_ link: FrameLink, _ welcome: Welcome) {
        link.onFrame = { [weak self] frame in
            var welcome = welcome
            switch try? ClientResponse(decoding: frame.payload) {
            case .success(let bytes): welcome.version = String(decoding: bytes, as: UTF8.self)
            case .failure(let error): return self?.finish(.failure(OpenFailure(error: error))) ?? ()
            case nil: break
            }
            self?.accept(welcome)
        }
        link.send(
            kind: FrameKind.request.rawValue, channel: .max,
            payload: ClientRequest.query(path: Query.version.path).encoded)
    }

    private func accept(_ welcome: Welcome) {
        guard let link else { return }
        if let refusal = welcome.refusalOfNode(at: address) {
            return finish(.failure(OpenFailure(error: refusal, isFinal: true)))
        }
        if let cluster, let found = welcome.cluster, found != cluster {
            let error = CoterieError(
                .conflict,
                "COTERIE_CLUSTER names \(cluster), but the node at \(address) belongs to the cluster \(found)",
                hint: "correct --address or COTERIE_ADDRESS, or unset COTERIE_CLUSTER")
            return finish(.failure(OpenFailure(error: error, isFinal: true)))
        }
        self.link = nil
        link.onEstablished = nil
        link.onFrame = nil
        link.onClose = nil
        finish(.success(OpenConnection(link: link, welcome: welcome, address: address)))
    }

    private func finish(_ result: Result<OpenConnection, OpenFailure>) {
        guard let done else { return }
        cancel()
        done(result)
    }
}

/// Decodes the error in a `refused` or `end` frame.
func refusal(_ payload: [UInt8]) -> CoterieError {
    var reader = ByteReader(payload)
    return (try? CoterieError(decoding: &reader))
        ?? CoterieError(.failed, "the node refused without a reason that could be read")
}

extension SocketAddress {
    var isUnix: Bool { if case .unix = host { true } else { false } }
}
