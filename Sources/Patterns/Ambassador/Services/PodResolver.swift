// The name server of one pod. It answers for the cluster's names, and passes other queries on to the host's name servers.
import EventLoop
import Model

final class PodResolver {
    private static let aliasLimit = 8
    /// The most queries that wait for the host's name servers, and the most TCP connections.
    private static let openLimit = 256
    private static let idleTime = TimeSpan.seconds(10)

    private let loop: EventLoop
    private let socket: UDPSocket
    private let hasEgress: Bool
    private var zone: (() -> ClusterZone?)?
    private var forwarded = 0
    /// TCP connections that were accepted before ``start(zone:)`` and are served after it.
    private var waiting: [ByteStream] = []
    private var connections: [ObjectIdentifier: DNSStream] = [:]

    /// Takes ownership of the pod's DNS socket. A pod without egress learns nothing about names outside the cluster.
    init(loop: EventLoop, socket: Int32, hasEgress: Bool) throws(UVError) {
        self.loop = loop
        self.socket = try UDPSocket(loop: loop, adopting: socket)
        self.hasEgress = hasEgress
    }

    var descriptor: Int32? { socket.descriptor }

    /// Starts answering queries. Until the first call, UDP queries wait in the socket's buffer.
    func start(zone: @escaping () -> ClusterZone?) {
        guard self.zone == nil else { return }
        self.zone = zone
        socket.onDatagram = { [weak self] bytes, client in
            self?.answer(Array(bytes), overTCP: false) { [weak self] in self?.socket.send($0, to: client) }
        }
        socket.start()
        let streams = waiting
        waiting = []
        for stream in streams { serve(stream) }
    }

    func serve(_ stream: ByteStream) {
        guard connections.count + waiting.count < Self.openLimit else { return stream.close() }
        guard zone != nil else { return waiting.append(stream) }
        let id = ObjectIdentifier(stream)
        let connection = DNSStream(loop: loop, stream, idleTime: Self.idleTime)
        connections[id] = connection
        connection.onClose = { [weak self] in self?.connections[id] = nil }
        connection.onMessage = { [weak self, weak connection] query in
            self?.answer(query, overTCP: true) { [weak connection] in connection?.send($0) }
        }
    }

    func close() {
        socket.close()
        for stream in waiting { stream.close() }
        for connection in connections.values { connection.close() }
    }

    private func answer(_ bytes: [UInt8], overTCP: Bool, send: @escaping ([UInt8]) -> Void) {
        guard let query = DNSMessage(bytes), query.isQuery, let zone = zone?() else { return }
        guard query.extensionVersion ?? 0 == 0 else { return send(query.reply(.badVersion)) }
        let limit = overTCP ? Int(UInt16.max) : query.datagramBytes
        var (name, answers) = (query.name, [DNSMessage.Answer]())
        while let records = zone[name] {
            let wanted = records.filter { $0.type == query.type || query.type == DNSMessage.anyType }
            guard wanted.isEmpty, case .alias(let target)? = records.first else {
                answers += wanted.shuffled().map { (name, $0) }
                return send(query.reply(records.isEmpty ? .noSuchName : .success, answers, limit: limit))
            }
            guard answers.count < Self.aliasLimit else { return send(query.reply(.serverFailure)) }
            answers.append((name, .alias(target)))
            name = target
        }
        guard hasEgress else { return send(query.reply(.refused)) }
        guard forwarded < Self.openLimit else { return send(query.reply(.serverFailure)) }
        forwarded += 1
        let finish = { [weak self] (reply: [UInt8]?) in
            self?.forwarded -= 1
            send(reply ?? query.reply(.serverFailure))
        }
        guard !answers.isEmpty else {
            return HostResolvers(loop: loop, query: bytes, overTCP: overTCP).ask { reply in
                // The pod would silently truncate a datagram above its limit. Reply with the truncation flag instead,
                // which makes the pod ask again over TCP.
                finish(reply.map { $0.count <= limit ? $0 : query.reply(.success, isPartial: true) })
            }
        }
        // The alias leads outside the cluster. Resolve its target here, because applications' resolvers do not follow
        // aliases.
        HostResolvers.resolve(name, like: query, on: loop) { [name, answers] reply in
            guard let reply else { return finish(nil) }
            let (found, isPartial): (DNSMessage?, Bool) = (DNSMessage(reply), DNSMessage.isTruncated(reply))
            // A truncated reply is a failure over TCP, because the pod has no other way to get the missing records.
            guard let found, let code = found.code, !(isPartial && overTCP) else { return finish(nil) }
            finish(query.reply(code, answers + found.addresses.map { (name, $0) }, limit: limit, isPartial: isPartial))
        }
    }
}
