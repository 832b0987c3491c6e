// Passes one DNS query to the name servers of the host, one after another.
import EventLoop
import Model
import Transport

struct HostResolvers {
    /// Short enough to try a second server before the pod's resolver gives up, which by default takes 5 s.
    private static let timeout = TimeSpan.seconds(2)
    /// The timeout for the last server. It can be longer, because no other server remains to be tried.
    private static let lastTimeout = TimeSpan.seconds(10)

    let loop: EventLoop
    let query: [UInt8]
    let overTCP: Bool

    private static func servers() -> [SocketAddress] {
        let text = String(decoding: (try? readFile("/etc/resolv.conf", limit: 1 << 16)) ?? [], as: UTF8.self)
        let servers = text.split(separator: "\n").compactMap { line -> SocketAddress? in
            let words = line.split(whereSeparator: \.isWhitespace)
            guard words.count > 1, words[0] == "nameserver" else { return nil }
            return SocketAddress(text: "\(words[1]):53") ?? SocketAddress(text: "[\(words[1])]:53")
        }
        return servers.isEmpty ? [.loopback(port: 53)] : servers
    }

    /// Sends a query like `query`, but for `name`. Asks again without EDNS if the server does not support EDNS, and
    /// over TCP if the reply does not fit into a datagram. The reply is truncated only if TCP fails.
    static func resolve(_ name: String, like query: DNSMessage, on loop: EventLoop, then: @escaping ([UInt8]?) -> Void)
    {
        func ask(usesEDNS: Bool, overTCP: Bool, then: @escaping ([UInt8]?) -> Void) {
            HostResolvers(loop: loop, query: query.query(for: name, usesEDNS: usesEDNS), overTCP: overTCP).ask(
                then: then)
        }
        func complete(_ reply: [UInt8]?) {
            guard let reply, DNSMessage.isTruncated(reply) else { return then(reply) }
            ask(usesEDNS: false, overTCP: true) { then($0 ?? reply) }
        }
        ask(usesEDNS: true, overTCP: false) { reply in
            guard let reply, DNSMessage.rejectsFormat(reply) else { return complete(reply) }
            ask(usesEDNS: false, overTCP: false, then: complete)
        }
    }

    /// `then` is called once: with the reply, or nil if no server gave one.
    func ask(then: @escaping ([UInt8]?) -> Void) { ask(Self.servers().prefix(3), then: then) }

    private func ask(_ servers: ArraySlice<SocketAddress>, then: @escaping ([UInt8]?) -> Void) {
        guard let server = servers.first else { return then(nil) }
        let timeout = servers.count > 1 ? Self.timeout : Self.lastTimeout
        let finish = { (reply: [UInt8]?) in
            let code = reply.flatMap { DNSMessage($0)?.code }
            guard reply == nil || code == .serverFailure || code == .refused else { return then(reply) }
            ask(servers.dropFirst()) { then($0 ?? reply) }
        }
        if overTCP { askByTCP(server, timeout, then: finish) } else { askByUDP(server, timeout, then: finish) }
    }

    private func askByUDP(_ server: SocketAddress, _ timeout: TimeSpan, then: @escaping ([UInt8]?) -> Void) {
        // Each query has a socket of its own, and so a port that others cannot guess.
        let any = HostNetwork.wildcard(port: 0, isIPv6: server.host.isIPv6)
        guard let socket = try? UDPSocket(loop: loop, bind: any) else { return then(nil) }
        let timer = LoopTimer(loop: loop)
        let finish = { (reply: [UInt8]?) in
            timer.close()
            socket.close()
            then(reply)
        }
        socket.onDatagram = { bytes, sender in
            if sender == server, bytes.starts(with: query.prefix(2)) { finish(Array(bytes)) }
        }
        socket.onRefused = { _ in finish(nil) }
        socket.start()
        socket.send(query, to: server)
        timer.start(after: socket.dropped == 0 ? timeout : .zero) { finish(nil) }
    }

    private func askByTCP(_ server: SocketAddress, _ timeout: TimeSpan, then: @escaping ([UInt8]?) -> Void) {
        ByteStream.connect(loop: loop, to: server, timeout: timeout) { result in
            guard let stream = try? result.get() else { return then(nil) }
            let connection = DNSStream(loop: loop, stream, idleTime: timeout)
            var reply: [UInt8]?
            // This closure holds a strong reference, which keeps `connection` alive until it is closed.
            connection.onMessage = {
                reply = $0
                connection.close()
            }
            connection.onClose = { then(reply) }
            connection.send(query)
        }
    }
}
