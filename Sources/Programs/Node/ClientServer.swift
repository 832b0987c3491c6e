// Accepts connections from clients and other nodes, on three kinds of sockets:
//
// - the stream port: TLS with the cluster's key for nodes and operators, or with a credential for other clients;
// - `agent.sock`: for the owner of the node, without a key;
// - each pod's socket: for the processes in that pod, with the pod's permissions.
//
// Every connection begins with a hello. The socket and the key give the connection its authority; `AccessTable` in
// `NodeCore` says what an authority may do.
import EventLoop
import Model
import NodeCore
import NodeFiles
import Protocol
import Security
import Transport
import Wire

/// Accepts connections, enforces limits, and passes requests to the core.
final class ClientServer {
    /// A connection must complete its handshake and hello within this time.
    static let helloTimeout = TimeSpan.seconds(10)
    static let helloBytes = 4_096
    static let connectionLimit = 10_000
    /// Additional connections for `agent.sock`, so that the owner gets in even when the node is full.
    static let localReserve = 256
    /// Maximum number of connections to the stream port that have not sent a hello yet. A further one replaces the
    /// oldest. So unauthenticated peers, which can only connect and wait, cannot block clients that have the key.
    var unauthenticatedLimit = 512
    /// While this is set, few such connections are kept, so that the last descriptors stay free.
    var isShortOfDescriptors: Bool = false
    private static let unauthenticatedInShortage: Int = 8
    /// Why a client from the network cannot have a descriptor now; nil if it can.
    var descriptorRefusal: () -> CoterieError? = { nil }
    /// Maximum number of unanswered requests, both for one connection and for all connections of one pod.
    static let requestLimit = 8_192
    /// Maximum number of streams of one pod, for requests, queues and services together.
    var podStreamLimit = 2_048
    /// Maximum number of connections of one pod that may send large frames. The pod's further connections are limited
    /// to frames of ``smallFrameBytes``; they are meant for streams to services.
    static let podLargeLimit = 64
    static let smallFrameBytes = 64 << 10
    /// Maximum size of the answers queued for a peer that does not read them. While answers are queued, the node reads
    /// no further requests from that peer; above this limit it closes the connection.
    static let answerLimit = 64 << 20
    /// While requests arrive over the network, the node confirms them after this many bytes and this much time. That is
    /// sooner than a client suspects a frozen node.
    private static let confirmationStep: (bytes: Int, time: TimeSpan) = (2 << 10, .milliseconds(200))

    private let loop: EventLoop
    private var key: any AccessKey
    private let welcome: Welcome
    private let clusterName: String
    private let peers: PeerNetwork
    private var connections: [UInt64: Connection] = [:]
    private var nextConnection: UInt64 = 1
    /// Number of refused connections since the last report. Counted instead of logged, because an outsider must not be
    /// able to fill the log.
    private(set) var refused: UInt64 = 0
    /// Counts the payload bytes of requests and answers, without the overhead of encryption.
    private(set) var traffic = Traffic()
    private var listeners: [Listener] = []
    private var unauthenticated: Set<UInt64> = []
    private var pods: [String: PodUse] = [:]
    /// The open streams of clients that have a credential, including streams that were handed over to the queue server
    /// or to a service.
    private var credentialStreams: [UInt64: (credential: CredentialID, stream: WeakStream)] = [:]
    /// The number of streams in `credentialStreams` for each credential.
    private var credentialShares: SharedLimit<CredentialID> = SharedLimit(capacity: ClientServer.connectionLimit)
    /// Reports a credential that was refused for exceeding its share of the connections. Called at most once a minute.
    var onShareExceeded: ((CredentialID) -> Void)?
    private var nextShareReport: MonotonicTime = .zero
    /// Why this node has withdrawn from its cluster (see ``withdraw(_:)``); nil while it takes part.
    private var withdrawal: CoterieError?

    /// The resources in use by one pod.
    private struct PodUse {
        var streams = 0
        var requests = 0
        var large = 0
    }

    /// Decides whether a client with this credential may connect. `issuer` names the key from which the credential's
    /// key was derived. Calls back with nil, or with the reason for the refusal.
    var admit: ((CredentialID, _ issuer: String, @escaping (CoterieError?) -> Void) -> Void)?
    /// Returns the answer to the query `version`. The node includes it in its reply to the hello of a client.
    var versionDocument: (() -> String?)?
    /// Given the highest feature level that a connecting node supports, returns why it cannot take part; nil if it can.
    var levelRefusal: (Int) -> CoterieError? = { _ in nil }
    /// The process id of the console that this agent runs.
    var consoleProcess: (() -> Int32?)?
    var onRequest: ((RequestID, ClientRequest, Authority) -> Void)?
    var onCancel: ((RequestID) -> Void)?
    var onConnectionClosed: ((UInt64) -> Void)?
    /// A connection that was congested takes data again.
    var onDrain: ((UInt64) -> Void)?
    /// Receives the descriptor of a tunnel connection from another node's Service proxy, and the bytes already read
    /// from it. The descriptor stays open only during the call.
    var onPodTunnel: ((Int32, [UInt8]) -> Void)?
    /// The same for a connection of ``DatagramStreams``, with the bytes that follow its preamble.
    var onDatagramStream: ((Int32, [UInt8]) -> Void)?
    /// A connection asks to dial, offer or accept a stream to a service. The receiver owns the link from then on.
    var onStreamFrame: ((FrameLink, FrameKind, Frame, Authority) -> Void)?

    final class Connection {
        let number: UInt64
        let link: FrameLink
        fileprivate(set) var authority: Authority
        /// The client's address, for the audit log.
        let address: String
        var open = false
        /// The hello has arrived, and the credential is being looked up.
        var isAdmitting = false
        /// A node's hello has arrived, and `PeerNetwork` is checking that no other running process has its id or name.
        var isExamined = false
        /// Whether this is one of the pod's connections for large frames.
        var isLarge = false
        var channels: Set<UInt32> = []
        fileprivate var confirmed: (bytes: Int, at: MonotonicTime) = (0, .zero)
        init(number: UInt64, link: FrameLink, authority: Authority) {
            self.number = number
            self.link = link
            self.authority = authority
            address = link.stream.stream.peerText
        }
    }

    private struct WeakStream { weak var stream: SecureStream? }

    init(loop: EventLoop, key: any AccessKey, welcome: Welcome, clusterName: String, peers: PeerNetwork) {
        self.loop = loop
        self.key = key
        self.welcome = welcome
        self.clusterName = clusterName
        self.peers = peers
    }

    /// Serves the stream port, for nodes and for clients with the key.
    func serve(streams listener: Listener) {
        listeners.append(listener)
        listener.onConnection = { [weak self] stream in
            guard let self else { return stream.close() }
            do {
                // The peer's host may disappear without closing the connection.
                stream.probeSilence()
                let tls = try TLSSession(role: .server, key: self.key)
                self.accept(
                    SecureStream(loop: self.loop, stream: stream, tls: tls), authority: .operator, mayBeNode: true)
            } catch {
                stream.close()
            }
        }
    }

    /// Serves `agent.sock`. The file's mode keeps other users out; the peer's uid, as reported by the kernel, is
    /// checked too.
    func serve(local listener: Listener, owner: UInt32) {
        listeners.append(listener)
        listener.onConnection = { [weak self] stream in
            guard let self else { return stream.close() }
            guard let uid = stream.peerUID, uid == 0 || uid == owner && !PodSecrets.isPod(stream) else {
                self.refused += 1
                return stream.close()
            }
            let isConsole = stream.peerProcess.map { $0 != 0 && $0 == self.consoleProcess?() } ?? false
            let stream = SecureStream(loop: self.loop, stream: stream, tls: nil)
            self.accept(
                stream, authority: isConsole ? .console : .operator, mayBeNode: false,
                reserve: ClientServer.localReserve)
        }
    }

    /// Serves one connection on a pod's socket.
    func serve(pod id: String, stream: ByteStream) {
        guard pods[id]?.streams ?? 0 < podStreamLimit else {
            refused += 1
            return stream.close()
        }
        pods[id, default: PodUse()].streams += 1
        let secure = SecureStream(loop: loop, stream: stream, tls: nil)
        // The stream counts for the pod until it is closed, even after it was handed to another component.
        secure.whileOpen = EndNotice { [weak self] in
            self?.pods[id]?.streams -= 1
            self?.forgetIfUnused(id)
        }
        accept(secure, authority: .pod(id), mayBeNode: false)
    }

    private var isFull: Bool { connections.count - unauthenticated.count >= ClientServer.connectionLimit }

    private func accept(_ stream: SecureStream, authority: Authority, mayBeNode: Bool, reserve: Int = 0) {
        guard mayBeNode || connections.count - unauthenticated.count < ClientServer.connectionLimit + reserve else {
            refused += 1
            return stream.close()
        }
        let number = nextConnection
        nextConnection += 1
        // Only small frames are accepted before the hello.
        let link = FrameLink(stream, frameLimit: ClientServer.helloBytes)
        let connection = Connection(number: number, link: link, authority: authority)
        connections[number] = connection
        if mayBeNode {
            let limit: Int = isShortOfDescriptors ? ClientServer.unauthenticatedInShortage : unauthenticatedLimit
            if unauthenticated.count >= limit, let oldest = unauthenticated.min(), let connection = connections[oldest]
            {
                refused += 1
                drop(connection)
            }
            unauthenticated.insert(number)
            stream.onFirstBytes = { [weak self, weak connection] bytes in
                let isProbe: Bool = bytes.starts(with: LinkTest.greeting)
                let hasDatagrams: Bool = bytes.starts(with: DatagramStreams.preamble)
                guard isProbe || hasDatagrams || bytes.starts(with: PodTunnel.preamble) else { return false }
                if let self, let connection {
                    if hasDatagrams, let descriptor = connection.link.stream.stream.descriptor {
                        onDatagramStream?(descriptor, Array(bytes.dropFirst(DatagramStreams.preamble.count)))
                    } else if !isProbe, let descriptor = connection.link.stream.stream.descriptor {
                        onPodTunnel?(descriptor, Array(bytes))
                    }
                    drop(connection)
                }
                return true
            }
        }
        stream.onDrain = { [weak self, weak stream] in
            stream?.resumeReading()
            self?.onDrain?(number)
        }
        let timer = LoopTimer(loop: loop)
        timer.start(after: ClientServer.helloTimeout) { [weak self, weak connection] in
            timer.close()
            if let connection, !connection.open { self?.drop(connection) }
        }
        link.onFrame = { [weak self, weak connection] frame in
            guard let self, let connection else { return }
            if connection.open {
                self.received(frame, on: connection)
            } else {
                timer.close()
                self.opened(frame, connection, mayBeNode: mayBeNode)
            }
        }
        link.onClose = { [weak self, weak connection] error in
            timer.close()
            guard let self, let connection else { return }
            if !connection.open { self.refused += 1 }
            self.forget(connection)
        }
        link.start()
    }

    private func refuse(_ connection: Connection, _ error: CoterieError) {
        refused += 1
        connection.link.send(kind: FrameKind.refused.rawValue, payload: error.encoded)
        drop(connection)
    }

    private func opened(_ frame: Frame, _ connection: Connection, mayBeNode: Bool) {
        func refuse(_ error: CoterieError) { self.refuse(connection, error) }
        // After its hello, a peer must send nothing until this node has accepted it with a welcome frame.
        guard !connection.isAdmitting, !connection.isExamined else { return drop(connection) }
        guard frame.kind == FrameKind.hello.rawValue, let hello = try? Hello(decoding: frame.payload) else {
            return refuse(CoterieError(.badInput, "the connection did not begin with a hello"))
        }
        guard let agreed = hello.agreedProtocol else { return refuse(hello.incompatibility) }
        var answer = welcome
        answer.agreedProtocol = agreed
        switch hello.role {
        case .client:
            if let refusal = hello.refusalOfClient { return refuse(refusal) }
            answer.cluster = clusterName
            answer.version = versionDocument?()
            guard !mayBeNode || !isFull else {
                return refuse(CoterieError(.busy, "this node has too many clients", hint: "ask another node"))
            }
            if mayBeNode, let refusal = descriptorRefusal() { return refuse(refusal) }
            unauthenticated.remove(connection.number)
            guard let shown = connection.link.stream.shownKey, let credential = shown.credential else {
                return welcome(connection, answer)
            }
            connection.authority = .credential(credential)
            connection.isAdmitting = true
            admit?(credential, shown.name) { [weak self, weak connection] error in
                guard let self, let connection, connections[connection.number] === connection else { return }
                if let error { return self.refuse(connection, error) }
                guard credentialShares.admits(credential) else { return refuseOverShare(connection, credential) }
                keepTrack(of: connection, credential)
                welcome(connection, answer)
            }
        case .node(let id, _, let cluster, let process):
            guard connection.link.stream.shownKey?.credential == nil else {
                return refuse(CoterieError(.notAllowed, "a credential is for clients; a node needs the cluster's key"))
            }
            guard mayBeNode else {
                return refuse(CoterieError(.notAllowed, "nodes connect to the stream port"))
            }
            if let withdrawal { return refuse(withdrawal) }
            guard cluster == clusterName else {
                return refuse(CoterieError(.notAllowed, "this node belongs to cluster \(clusterName), not \(cluster)"))
            }
            if let refusal = levelRefusal(hello.level) { return refuse(refusal) }
            connection.isExamined = true
            peers.examine(id, process) { [weak self, weak connection] reason in
                guard let self, let connection, self.connections[connection.number] != nil else { return }
                if let reason { return self.refuse(connection, reason) }
                self.unauthenticated.remove(connection.number)
                self.connections[connection.number] = nil
                connection.link.raiseFrameLimit(to: Limits.frameBytes)
                connection.link.send(kind: FrameKind.welcome.rawValue, payload: answer.encoded)
                self.peers.adopt(connection.link, from: id, process)
            }
        }
    }

    private func welcome(_ connection: Connection, _ answer: Welcome) {
        connection.open = true
        raiseFrameLimit(connection)
        connection.link.send(kind: FrameKind.welcome.rawValue, payload: answer.encoded)
        guard connection.link.stream.isEncrypted else { return }
        connection.link.onArrival = { [weak self, number = connection.number] in self?.confirmArrival(on: number) }
    }

    private func confirmArrival(on number: UInt64) {
        guard let connection = connections[number], !connection.link.stream.isCongested else { return }
        let received: Int = connection.link.receivedBytes
        guard received - connection.confirmed.bytes >= ClientServer.confirmationStep.bytes,
            loop.now - connection.confirmed.at >= ClientServer.confirmationStep.time
        else { return }
        connection.confirmed = (received, loop.now)
        connection.link.send(kind: FrameKind.present.rawValue, channel: Confirmations.channel(confirming: received))
    }

    private func refuseOverShare(_ connection: Connection, _ credential: CredentialID) {
        if loop.now >= nextShareReport {
            nextShareReport = loop.now + .seconds(60)
            onShareExceeded?(credential)
        }
        let reason: String = "this credential's share of the node's connections is in use"
        refuse(connection, CoterieError(.busy, reason, hint: "ask another node"))
    }

    private func keepTrack(of connection: Connection, _ credential: CredentialID) {
        let number = connection.number
        let stream = connection.link.stream
        credentialStreams[number] = (credential, WeakStream(stream: stream))
        credentialShares.take(credential)
        stream.whileOpen = EndNotice { [weak self] in
            self?.credentialStreams[number] = nil
            self?.credentialShares.release(credential)
        }
    }

    /// Ends all streams whose credential is no longer valid. Their clients reconnect and are then told the reason.
    func endStreams(_ refusal: (CredentialID) -> CoterieError?) {
        for (number, held) in credentialStreams.sorted(by: { $0.key < $1.key }) {
            guard let error = refusal(held.credential) else { continue }
            if let connection = connections[number] { drop(connection) } else { held.stream.stream?.cut(error) }
        }
    }

    /// From now on accepts the keys of this keyring. Ends the connections of clients whose cluster key is not among them.
    func use(_ keyring: Keyring) {
        key = keyring
        let names = keyring.keys.map(\.name)
        for connection in Array(connections.values) {
            guard let shown = connection.link.stream.shownKey, shown.credential == nil, !names.contains(shown.name)
            else { continue }
            drop(connection)
        }
    }

    private func raiseFrameLimit(_ connection: Connection) {
        guard case .pod(let pod) = connection.authority else {
            return connection.link.raiseFrameLimit(to: Limits.frameBytes)
        }
        guard pods[pod]?.large ?? 0 < ClientServer.podLargeLimit else {
            return connection.link.raiseFrameLimit(to: ClientServer.smallFrameBytes)
        }
        pods[pod]?.large += 1
        connection.isLarge = true
        connection.link.raiseFrameLimit(to: Limits.frameBytes)
    }

    /// Subtracts a connection from its pod's counts.
    private func settle(_ connection: Connection) {
        guard case .pod(let pod) = connection.authority else { return }
        pods[pod]?.requests -= connection.channels.count
        if connection.isLarge { pods[pod]?.large -= 1 }
        connection.isLarge = false
        forgetIfUnused(pod)
    }

    private func forgetIfUnused(_ pod: String) {
        if let use = pods[pod], use.streams <= 0, use.requests <= 0, use.large <= 0 { pods[pod] = nil }
    }

    /// Registers a request. Returns false if its channel is in use already.
    private func begin(_ channel: UInt32, on connection: Connection) -> Bool {
        guard connection.channels.insert(channel).inserted else { return false }
        if case .pod(let pod) = connection.authority { pods[pod]?.requests += 1 }
        return true
    }

    /// Unregisters a request. Returns false if the channel has none.
    private func end(_ channel: UInt32, on connection: Connection) -> Bool {
        guard connection.channels.remove(channel) != nil else { return false }
        if case .pod(let pod) = connection.authority { pods[pod]?.requests -= 1 }
        return true
    }

    private func mayAsk(_ connection: Connection) -> Bool {
        var count = connection.channels.count
        if case .pod(let pod) = connection.authority { count = max(count, pods[pod]?.requests ?? 0) }
        return count < ClientServer.requestLimit
    }

    private func received(_ frame: Frame, on connection: Connection) {
        let id = RequestID(connection: connection.number, channel: frame.channel)
        traffic.received += UInt64(frame.payload.count)
        switch FrameKind(rawValue: frame.kind) {
        case .request:
            let request: ClientRequest
            do { request = try ClientRequest(decoding: frame.payload) } catch {
                return respond(id, .failure(error.refusal))
            }
            guard mayAsk(connection) else {
                return respond(
                    id,
                    .failure(
                        CoterieError(
                            .busy, "more than \(ClientServer.requestLimit) requests at once",
                            hint: "ask for less at once")))
            }
            guard begin(frame.channel, on: connection) else {
                return drop(connection)
            }
            if let withdrawal, case .watch = request { return end(id, withdrawal) }
            onRequest?(id, request, connection.authority)
        case .cancel:
            if end(frame.channel, on: connection) { onCancel?(id) }
        case .dial, .listen, .accept:
            guard let kind = FrameKind(rawValue: frame.kind) else { return }
            forget(connection)
            onStreamFrame?(connection.link, kind, frame, connection.authority)
        default: drop(connection)
        }
    }

    /// The error that replaces an answer which does not fit into a frame.
    static func refusal(ofAnswer bytes: [UInt8]) -> CoterieError? {
        guard bytes.count > Limits.frameBytes - 64 else { return nil }
        return CoterieError(
            .tooLarge, "the answer is larger than \(Limits.frameBytes >> 20) MiB", hint: "ask for less at once")
    }

    func respond(_ id: RequestID, _ response: ClientResponse) {
        guard let connection = connections[id.connection] else { return }
        _ = end(id.channel, on: connection)
        var response = response
        if case .success(let bytes) = response, let error = ClientServer.refusal(ofAnswer: bytes) {
            response = .failure(error)
        }
        let payload = response.encoded
        traffic.sent += UInt64(payload.count)
        connection.link.send(kind: FrameKind.response.rawValue, channel: id.channel, payload: payload)
        // Stop reading from a peer that sends requests but does not read the answers.
        guard connection.link.stream.isCongested else { return }
        if connection.link.stream.queuedBytes > ClientServer.answerLimit {
            drop(connection)
        } else {
            connection.link.stream.pauseReading()
        }
    }

    func isCongested(_ connection: UInt64) -> Bool { connections[connection]?.link.stream.isCongested ?? false }

    /// Sends one item of a watch. The caller stops while the connection is congested.
    func item(_ id: RequestID, _ bytes: [UInt8], as kind: FrameKind = .item) {
        guard let connection = connections[id.connection], connection.channels.contains(id.channel) else { return }
        guard connection.link.stream.queuedBytes < ClientServer.answerLimit else { return drop(connection) }
        traffic.sent += UInt64(bytes.count)
        connection.link.send(kind: kind.rawValue, channel: id.channel, payload: bytes)
    }

    func end(_ id: RequestID, _ error: CoterieError?) {
        guard let connection = connections[id.connection], end(id.channel, on: connection) else { return }
        connection.link.send(kind: FrameKind.end.rawValue, channel: id.channel, payload: error?.encoded ?? [])
    }

    var connectionCount: Int { connections.count }

    /// Where the client of a connection is, for the audit log.
    func address(of connection: UInt64) -> String { connections[connection]?.address ?? "" }

    private func drop(_ connection: Connection) {
        connection.link.close()
        forget(connection)
    }

    private func forget(_ connection: Connection) {
        guard connections.removeValue(forKey: connection.number) != nil else { return }
        unauthenticated.remove(connection.number)
        settle(connection)
        onConnectionClosed?(connection.number)
    }

    /// Takes this node out of service: ends all connections, and from now on refuses those of other nodes. Clients
    /// reconnect and repeat their requests, which then fail with the reason.
    func withdraw(_ why: CoterieError) {
        withdrawal = why
        peers.stop()
        for connection in Array(connections.values) { drop(connection) }
    }

    func stop() {
        for listener in listeners { listener.close() }
        listeners = []
        for connection in connections.values { connection.link.close() }
        connections = [:]
        unauthenticated = []
    }
}
