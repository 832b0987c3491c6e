// Connects byte streams between named services. A container listens as `POD/SERVICE`, and any client can dial that name
// at any node. The broker on the pod's node joins the two streams; a broker on another node dials on to that node.
//
//     client ──dial web/http──▶ broker of node A ──dial──▶ broker of node B ◀──listen http── pod web on B
import EventLoop
import Model
import NodeCore
import Protocol
import Security
import Transport
import Wire

final class StreamBroker {
    enum Location: Hashable { case here, node(SocketAddress) }

    static let dialLimit = 4_096
    /// Maximum number of streams that one pod or credential may be dialling at the same time.
    static let podDialLimit = 256
    /// Maximum number of services of one pod.
    static let podListenerLimit = 64
    /// Maximum number of logs that this node streams. Further clients use watches, of which each has its own share.
    private static let logLimit: Int = 128
    private static let retryInterval = TimeSpan.milliseconds(100)

    private let loop: EventLoop
    /// A key that all other nodes accept.
    var key: ClusterKey
    private let id: NodeID

    /// The node on which a pod runs; nil if it runs nowhere.
    var locate: ((String) -> Location?)?
    var relayRefusal: ((_ pod: String) -> CoterieError?)?
    /// Whether the node at this address is down or given up.
    var isLost: ((SocketAddress) -> Bool)?
    /// While this node cannot follow the log: when its grace period ends. The cluster then gives up its leaves, which
    /// cannot learn of that, and would keep their shards for as long as they reach their roots.
    var relaysEnd: MonotonicTime = .distantFuture
    /// Why the client may not do this; nil if it may.
    var refusal: ((AccessRequest, Authority, FrameLink) -> CoterieError?)?
    /// Checks the permission of a waiting dial again, each time that the dial looks for its pod. Returns the reason for
    /// a refusal.
    var laterRefusal: ((AccessRequest, Authority) -> CoterieError?)?
    /// Receives the streams of clients that run a command in a pod of this node, with their ``Authority/submitter``.
    var onExec: ((_ pod: String, _ submitter: String?, SecureStream, [UInt8]) -> Void)?
    /// Receives the streams of clients that read the log of a pod of this node.
    var onLog: ((_ pod: String, SecureStream, [UInt8]) -> Void)?
    /// Connects to a port on the localhost of a pod of this node.
    var connect:
        ((_ pod: String, UInt16, @escaping (Result<ByteStream, CoterieError>) -> Void) throws(CoterieError) -> Void)?
    /// Receives streams that upload or download the blobs of images: see ``ImageMessage``.
    var onImageStream: ((SecureStream, [UInt8]) -> Void)?
    /// Called for each stream to a service. Returns true if the receiver takes the stream. It takes those for job data,
    /// stored logs and slots (turns on the node's cores).
    var onScatterStream: ((String, FrameLink, Authority) throws(CoterieError) -> Bool)?
    /// Receives streams that speak the queue protocol, from pods and clients.
    var onQueueStream: ((SecureStream, [UInt8], Authority) -> Void)?
    /// Receives a stream of ``QueueLinkMessage``s, with the name of its pod.
    var onQueueLink: ((SecureStream, String) -> Void)?

    /// Listeners by `POD/SERVICE`.
    private var listeners: [String: FrameLink] = [:]
    private var dials: [UInt64: Dial] = [:]
    private var offers: [UInt64: UInt64] = [:]
    private var next: UInt64 = 1
    private var logCount: Int = 0

    private final class Dial {
        let link: FrameLink
        let service: String
        /// Set if the service is one that the node provides for the pod (such as exec), rather than the pod
        /// itself.
        let ofNode: PodService?
        let deadline: MonotonicTime
        let timer: LoopTimer
        let authority: Authority
        /// Another node forwarded this dial. Do not forward it again: two nodes that disagree about the pod's place
        /// would send it in a circle.
        let isSentOn: Bool
        /// The connection to the pod's node, while it is being made.
        var onward: FrameLink?
        var token: UInt64?
        var request: AccessRequest = .listen
        /// The ``Authority/submitter`` of the client that has dialled. It is preserved when another node forwards the
        /// dial.
        var submitter: String?

        init(
            link: FrameLink, service: String, deadline: MonotonicTime, timer: LoopTimer, authority: Authority,
            isSentOn: Bool
        ) {
            self.authority = authority
            self.isSentOn = isSentOn
            self.link = link
            self.service = service
            ofNode = PodService(String(service.drop { $0 != "/" }.dropFirst()))
            self.deadline = deadline
            self.timer = timer
        }
    }

    init(loop: EventLoop, key: ClusterKey, self id: NodeID) {
        self.loop = loop
        self.key = key
        self.id = id
    }

    func handle(_ link: FrameLink, _ kind: FrameKind, _ frame: Frame, _ authority: Authority) {
        var reader = ByteReader(frame.payload)
        do throws(WireError) {
            switch kind {
            case .dial:
                let service = try reader.string(max: 2 * Limits.nameBytes + 1)
                let timeout = TimeSpan(nanoseconds: try reader.i64())
                // Only a node that passes the request on sends this field.
                let isSentOn = reader.isAtEnd ? false : try reader.bool()
                let named: String? = reader.isAtEnd ? nil : try reader.string(max: Limits.nameBytes)
                let submitter: String? = isSentOn && authority == .operator ? named : authority.submitter
                dial(link, service, timeout: timeout, authority, isSentOn: isSentOn, submitter: submitter)
            case .listen: listen(link, try reader.string(max: Limits.nameBytes), authority)
            case .accept: accept(link, token: try reader.u64(), authority)
            default: link.close()
            }
        } catch {
            refuse(link, CoterieError(.badInput, "malformed \(kind): \(error)"))
        }
    }

    private func refusal(_ request: AccessRequest, _ authority: Authority, _ link: FrameLink) -> CoterieError? {
        guard let refusal else { return CoterieError(.unavailable, "the node is stopping") }
        return refusal(request, authority, link)
    }

    private func refuse(_ link: FrameLink, _ error: CoterieError) {
        link.send(kind: FrameKind.refused.rawValue, payload: error.encoded)
        link.close()
    }

    // MARK: - Listening

    private func listen(_ link: FrameLink, _ service: String, _ authority: Authority) {
        if let error = refusal(.listen, authority, link) { return refuse(link, error) }
        guard case .pod(let pod) = authority else { return link.close() }
        guard !service.hasPrefix(PodService.mark) else {
            return refuse(link, CoterieError(.badInput, "no pod can offer the service \(service)"))
        }
        let name = pod + "/" + service
        guard
            listeners[name] != nil
                || listeners.keys.count(where: { $0.hasPrefix(pod + "/") }) < StreamBroker.podListenerLimit
        else {
            return refuse(link, CoterieError(.busy, "a pod has at most \(StreamBroker.podListenerLimit) services"))
        }
        // A restarted container replaces its predecessor.
        listeners.removeValue(forKey: name)?.close()
        listeners[name] = link
        link.onFrame = { [weak link] _ in link?.close() }
        link.onClose = { [weak self, weak link] _ in
            if let self, let link, self.listeners[name] === link { self.listeners[name] = nil }
        }
        link.send(kind: FrameKind.connected.rawValue)
        for (number, dial) in dials.sorted(by: { $0.key < $1.key }) where dial.service == name && dial.token == nil {
            advance(number)
        }
    }

    private func accept(_ link: FrameLink, token: UInt64, _ authority: Authority) {
        // The token of an offered stream is easy to guess, so also check that the accepting pod is the one that was
        // dialled.
        guard let number = offers[token], let dial = dials[number],
            authority == .pod(String(dial.service.prefix { $0 != "/" }))
        else {
            return refuse(link, CoterieError(.notFound, "the caller has disconnected"))
        }
        offers[token] = nil
        dials[number] = nil
        dial.timer.close()
        link.send(kind: FrameKind.connected.rawValue)
        dial.link.send(kind: FrameKind.connected.rawValue)
        join(dial.link, link)
    }

    private func join(_ a: FrameLink, _ b: FrameLink, passesResets: Bool = false) {
        let (first, pendingA) = a.becomeRaw()
        let (second, pendingB) = b.becomeRaw()
        _ = Relay(first, pendingA: pendingA, second, pendingB: pendingB, passesResets: passesResets)
    }

    /// Whether the cluster has taken the pod from the node at `address`, which is down.
    private func hasGivenUp(_ pod: String, at address: SocketAddress) -> Bool {
        loop.now >= relaysEnd || locate?(pod) != .node(address) && isLost?(address) == true
    }

    // MARK: - Dialling

    private func dial(
        _ link: FrameLink, _ service: String, timeout: TimeSpan, _ authority: Authority, isSentOn: Bool,
        submitter: String?
    ) {
        do { if try onScatterStream?(service, link, authority) == true { return } } catch { return refuse(link, error) }
        if service == "queue" {
            link.send(kind: FrameKind.connected.rawValue)
            let (stream, pending) = link.becomeRaw()
            onQueueStream?(stream, pending, authority)
            return
        }
        if service == QueueLinkMessage.service, case .pod(let pod) = authority {
            link.send(kind: FrameKind.connected.rawValue)
            // An ambassador sends nothing before it is connected, so no bytes are pending.
            onQueueLink?(link.becomeRaw().stream, pod)
            return
        }
        if service == ImageMessage.service {
            if let error = refusal(.images, authority, link) { return refuse(link, error) }
            link.send(kind: FrameKind.connected.rawValue)
            let (stream, pending) = link.becomeRaw()
            onImageStream?(stream, pending)
            return
        }
        let parts = service.split(separator: "/", omittingEmptySubsequences: false)
        guard parts.count == 2, !parts[0].isEmpty, !parts[1].isEmpty else {
            return refuse(link, CoterieError(.badInput, "a service is called POD/SERVICE, not \(service)"))
        }
        let pod = String(parts[0])
        let request: AccessRequest =
            switch PodService(String(parts[1])) {
            case .exec: .exec(pod: pod)
            case .log: .query(.podLog(PodLogQuery(pod: pod)))
            case .port: .forward(pod: pod)
            case nil: .dial(pod: pod)
            }
        if let error = refusal(request, authority, link) { return refuse(link, error) }
        var isOver = dials.count >= StreamBroker.dialLimit
        if authority != .operator {
            isOver = isOver || dials.values.count { $0.authority == authority } >= StreamBroker.podDialLimit
        }
        guard !isOver else { return refuse(link, CoterieError(.busy, "too many connections are being made")) }
        let number = next
        next += 1
        let deadline = loop.now + max(.zero, min(timeout, .seconds(600)))
        let dial = Dial(
            link: link, service: service, deadline: deadline, timer: LoopTimer(loop: loop), authority: authority,
            isSentOn: isSentOn)
        (dial.request, dial.submitter) = (request, submitter)
        dials[number] = dial
        link.onFrame = nil
        link.onClose = { [weak self] _ in self?.forget(number) }
        advance(number)
    }

    private func forget(_ number: UInt64) {
        guard let dial = dials.removeValue(forKey: number) else { return }
        dial.timer.close()
        dial.onward?.close()
        if let token = dial.token { offers[token] = nil }
    }

    /// Takes the next step of a dial: offer it to a local listener, forward it to the pod's node, or try again in a
    /// moment.
    private func advance(_ number: UInt64) {
        guard let dial = dials[number], dial.token == nil, dial.onward == nil else { return }
        let pod = String(dial.service.prefix { $0 != "/" })
        if let error = laterRefusal?(dial.request, dial.authority) ?? relayRefusal?(pod) {
            forget(number)
            return refuse(dial.link, error)
        }
        if let listener = listeners[dial.service] {
            let token = next
            next += 1
            dial.token = token
            offers[token] = number
            var writer = ByteWriter()
            writer.u64(token)
            listener.send(kind: FrameKind.incoming.rawValue, payload: writer.bytes)
            dial.timer.start(at: dial.deadline) { [weak self] in self?.giveUp(number) }
            return
        }
        if let service = dial.ofNode, locate?(pod) == .here { return serve(service, of: pod, number, dial) }
        guard loop.now < dial.deadline else { return giveUp(number) }
        if !dial.isSentOn, loop.now < relaysEnd, case .node(let address) = locate?(pod) {
            return goOn(number, dial, to: address)
        }
        waitALittle(number, dial)
    }

    /// Serves a dial for exec, a log or port forwarding, which this node provides for its pods.
    private func serve(_ service: PodService, of pod: String, _ number: UInt64, _ dial: Dial) {
        guard service != .log || logCount < StreamBroker.logLimit else { return giveUp(number) }
        guard case .port(let port) = service else {
            forget(number)
            dial.link.send(kind: FrameKind.connected.rawValue)
            let (stream, pending) = dial.link.becomeRaw()
            if service == .log {
                serveLog(of: pod, stream, pending)
            } else {
                onExec?(pod, dial.submitter, stream, pending)
            }
            return
        }
        // The dial's timer is no longer needed, because the connection attempt has its own timeout.
        dial.timer.stop()
        let connected: (Result<ByteStream, CoterieError>) -> Void = { [weak self] result in
            guard let self, dials[number] != nil else {
                if case .success(let connection) = result { connection.close() }
                return
            }
            forget(number)
            switch result {
            case .success(let connection):
                dial.link.send(kind: FrameKind.connected.rawValue)
                let (stream, pending) = dial.link.becomeRaw()
                _ = Relay(stream, pendingA: pending, .plain(connection, loop: loop))
            case .failure(let error): refuse(dial.link, error)
            }
        }
        do throws(CoterieError) { try connect?(pod, port, connected) } catch { connected(.failure(error)) }
    }

    private func serveLog(of pod: String, _ stream: SecureStream, _ pending: [UInt8]) {
        logCount += 1
        stream.whileOpen = EndNotice { [weak self, entry = stream.whileOpen] in
            withExtendedLifetime(entry) { _ = self?.logCount -= 1 }
        }
        onLog?(pod, stream, pending)
    }

    private func waitALittle(_ number: UInt64, _ dial: Dial) {
        // A reader of logs does not wait for a pod: its watch then says why there are none.
        guard dial.ofNode != .log else { return giveUp(number) }
        let next = min(loop.now + StreamBroker.retryInterval, dial.deadline)
        dial.timer.start(at: next) { [weak self] in self?.advance(number) }
    }

    private func giveUp(_ number: UInt64) {
        guard let dial = dials[number] else { return }
        forget(number)
        let pod = String(dial.service.prefix { $0 != "/" })
        refuse(
            dial.link,
            dial.ofNode != nil
                ? CoterieError(.notFound, "no node runs the pod \(pod)", hint: "see: coterie get pods")
                : CoterieError(.deadline, "nothing listens at \(dial.service)"))
    }

    private func goOn(_ number: UInt64, _ dial: Dial, to address: SocketAddress) {
        dial.timer.start(at: dial.deadline) { [weak self] in self?.giveUp(number) }
        ByteStream.connect(loop: loop, toNode: address, timeout: .seconds(2)) { [weak self] result in
            guard let self, let dial = self.dials[number] else {
                if case .success(let stream) = result { stream.close() }
                return
            }
            guard case .success(let stream) = result, let tls = try? TLSSession(role: .client, key: self.key) else {
                return self.waitALittle(number, dial)
            }
            let onward = FrameLink(SecureStream(loop: self.loop, stream: stream, tls: tls))
            dial.onward = onward
            onward.onEstablished = { [weak onward] in
                onward?.send(kind: FrameKind.hello.rawValue, payload: Hello(role: .client).encoded)
            }
            onward.onFrame = { [weak self, weak onward] frame in
                guard let self, let onward, let dial = self.dials[number] else { return }
                switch FrameKind(rawValue: frame.kind) {
                case .welcome:
                    // The pod's node waits until the service listens. Limit that wait to a second, so that this node
                    // looks the pod up again in case it has moved.
                    var writer = ByteWriter()
                    writer.string(dial.service)
                    writer.i64(min(dial.deadline - self.loop.now, .seconds(1)).nanoseconds)
                    writer.bool(true)
                    if let submitter = dial.submitter { writer.string(submitter) }
                    onward.send(kind: FrameKind.dial.rawValue, payload: writer.bytes)
                case .connected:
                    self.dials[number] = nil
                    dial.timer.close()
                    dial.link.send(kind: FrameKind.connected.rawValue)
                    let pod = String(dial.service.prefix { $0 != "/" })
                    onward.stream.watchPeer { [weak self] in self?.hasGivenUp(pod, at: address) ?? false }
                    self.join(dial.link, onward, passesResets: true)
                case .refused where dial.ofNode != nil && StreamBroker.isFinal(frame):
                    self.forget(number)
                    dial.link.send(kind: frame.kind, payload: frame.payload)
                    dial.link.close()
                default:
                    onward.close()
                    dial.onward = nil
                    self.waitALittle(number, dial)
                }
            }
            onward.onClose = { [weak self] _ in
                guard let self, let dial = self.dials[number] else { return }
                dial.onward = nil
                self.waitALittle(number, dial)
            }
            onward.start()
        }
    }

    /// Whether a refusal means that the pod's node tried to connect and failed. After any other refusal the dial is
    /// retried, because the pod may be found on another node, or later.
    private static func isFinal(_ frame: Frame) -> Bool {
        var reader = ByteReader(frame.payload)
        return (try? CoterieError(decoding: &reader))?.code == .failed
    }

    func stop() {
        for number in dials.keys.sorted() { forget(number) }
        for listener in listeners.values { listener.close() }
        listeners = [:]
    }
}
