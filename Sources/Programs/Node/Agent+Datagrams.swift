// Seals, sends and opens the node's datagrams: by UDP, or with `up --through-ssh` over ``DatagramStreams``.
import EventLoop
import Glibc
import Model
import NodeCore
import NodeFiles
import Transport

extension Agent {
    /// A firewall refuses packets as a host without the agent does. Where nodes are meant to work behind firewalls, a
    /// refusal therefore proves nothing.
    var trustsRefusals: Bool { tunnels == nil }

    func wireDatagrams() {
        socket.onDatagram = { [weak self] bytes, from in
            guard let self, bytes.count <= Limits.datagramBytes,
                let plain = open(Array(bytes), from: from, answer: { socket.send($0, to: from) })
            else { return }
            if plain.first == DatagramPath.probeMark { return probed(plain, from: from) }
            input(.datagram(plain[...], from: from))
        }
        socket.onRefused = { [weak self] in if self?.trustsRefusals == true { self?.input(.refusedDatagram($0)) } }
        datagramStreams.onDatagram = { [weak self] sealed, from, answer in
            guard let self, let plain = open(sealed, from: from, answer: answer) else { return false }
            if plain.first != DatagramPath.probeMark { input(.datagram(plain[...], from: from)) }
            return true
        }
        clients.onDatagramStream = { [weak self] descriptor, pending in
            guard let self, tunnels != nil,
                let stream = try? ByteStream.adopt(loop: loop, descriptor: fcntl(descriptor, F_DUPFD_CLOEXEC, 3))
            else { return }
            datagramStreams.accept(stream, pending: pending)
        }
    }

    func send(datagram plain: [UInt8], to address: SocketAddress, mayUseStream: Bool = true) {
        for sealed in (try? datagrams.seal(plain, to: address)) ?? [] {
            gossipTraffic.sent += UInt64(sealed.count)
            if mayUseStream, tunnels != nil, datagramStreams.send(sealed, to: address) { continue }
            socket.send(sealed, to: address)
        }
    }

    /// Applies what `up --through-ssh` and the tunnels' process have written. Called twice a second.
    func followTunnels() {
        guard hostedDirectory != nil, access(NodeTunnels.directory(in: directory.path), F_OK) == 0 else {
            if tunnels.take() != nil { datagramStreams.close() }
            return
        }
        if tunnels == nil { NodeTunnels.use(of: directory.path) }
        tunnels = TunnelReport(in: directory.path) ?? (descriptors.shortage == nil ? nil : tunnels) ?? TunnelReport()
        peers.closeNeedlessTunnels()
        let probe: [UInt8] = [DatagramPath.probeMark] + ready.address.description.utf8
        for address in datagramStreams.review() { send(datagram: probe, to: address, mayUseStream: false) }
    }

    /// Whether the other nodes should ask for this one's faults. Each of them knows by itself why a dead node is silent.
    var hasTunnelTrouble: Bool {
        tunnels?.faults.contains { fault in
            fault.isRefusal || core.membership.members.contains { $0.name == fault.to && $0.state.isPresent }
        } ?? false
    }

    /// A probe from another address than its sender's has passed address translation, so nothing could be sent first.
    private func probed(_ plain: [UInt8], from address: SocketAddress) {
        guard plain.count > 1 else { return datagramStreams.udpWorks(to: address) }
        guard plain.dropFirst().elementsEqual(address.description.utf8) else { return }
        send(datagram: [DatagramPath.probeMark], to: address, mayUseStream: false)
    }

    /// The plain text of a fresh and authentic datagram.
    private func open(_ sealed: [UInt8], from address: SocketAddress, answer: ([UInt8]) -> Void) -> [UInt8]? {
        gossipTraffic.received += UInt64(sealed.count)
        guard let arrival = try? datagrams.open(sealed[...], from: address) else {
            refusedDatagrams += 1
            return nil
        }
        arrival.answers.forEach(answer)
        return arrival.gossip
    }
}
