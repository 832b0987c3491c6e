// The process that keeps the ssh tunnels of one node: a ``TunnelPeer`` for each other host. It runs while the node does,
// or while `up` needs it. It is not part of the ``HostKeeper`` or the agent, so that a new node can join through it, and
// no slow disk holds it up. Confined to the event loop.
import Client
import CommandKit
import EventLoop
import Glibc
import Model
import NodeCore
import NodeFiles
import Transport
import Wire

final class TunnelService {
    static let ticksPerSecond: Int = 5
    private static let tick: TimeSpan = .milliseconds(1_000 / Int64(ticksPerSecond))
    private static let membersInterval: TimeSpan = .seconds(2)
    /// How long the streams of a host that is not listed are kept without a session.
    private static let strangerTime: TimeSpan = .seconds(120)
    private static let sessionLimit: Int = 4_096

    private let tunnels: HostedTunnels
    private let loop: EventLoop
    private let ownID: String
    private var peers: [String: TunnelPeer] = [:]
    private var routes: [SocketAddress: Listener] = [:]
    private var strangers: [String: MonotonicTime] = [:]
    private var sessions: [TunnelSession] = []
    private var sources: LoginSources = LoginSources()
    /// What the file has, by the other host's id.
    private var stored: [String: Neighbours] = [:]
    private var trial: String = ""
    private var ownName: String = ""
    private var ownAddress: SocketAddress?
    /// By node id.
    private var gossiped: [String: SocketAddress] = [:]

    private var data: String { tunnels.node.data }

    init(_ tunnels: HostedTunnels, loop: EventLoop) throws(CoterieError) {
        guard let id = tunnels.identity?.id else { throw CoterieError(.notFound, "the node has no tunnels") }
        self.tunnels = tunnels
        self.loop = loop
        ownID = id
    }

    func run() async throws {
        guard try HostedNode.lockForThisProcess(tunnels.lock) else { return }
        raiseDescriptorLimit()
        tunnels.removeLeftovers()
        stored = tunnels.storedNeighbours
        let entrance = try Listener(loop: loop, adopting: try UnixSocket.listen(at: tunnels.entrance))
        entrance.onConnection = { [self] in accept($0) }
        let timer = LoopTimer(loop: loop)
        timer.start(every: TunnelService.tick) { [self] in tick() }
        loop.spawn { [self] in await followAgent() }
        var written: TunnelReport?
        var stamp: [Int] = []
        while let orders = await loop.blocking({ [tunnels, ownID, stamp] in tunnels.orders(for: ownID, unless: stamp) })
        {
            if orders.stamp != stamp { follow(orders) }
            stamp = orders.stamp
            if case let report = report, report != written {
                let news: [TunnelFault] = report.faults.filter { written?.faults.contains($0) != true }
                let isWritten: Bool = await loop.blocking { [tunnels] in
                    guard tunnels.write(report) else { return false }
                    let format: AgentLog.Format =
                        tunnels.node.flags.value(of: "--log-format").flatMap(AgentLog.Format.init) ?? .text
                    for fault in news {
                        AgentLog(node: fault.from, format: format, level: .warning)
                            .write(.warning, "no ssh tunnel to \(fault.to): \(fault.reason)")
                    }
                    return true
                }
                if isWritten { written = report }
            }
            await storeNeighbours()
            await loop.sleep(TunnelService.tick)
        }
        timer.close()
        for peer in peers.values { peer.close() }
        tunnels.removeLeftovers()
    }

    /// A failed write, as on a full disk, is repeated with the next change. Until then it only costs time after a restart.
    private func storeNeighbours() async {
        let current: [String: Neighbours] = peers.filter { $1.listing != nil }.mapValues(\.neighbours)
        guard exchange(&stored, with: current) != current else { return }
        await loop.blocking { [tunnels] in try? tunnels.store(current) }
    }

    private var report: TunnelReport {
        var report: TunnelReport = TunnelReport()
        report.trial = trial
        for (id, peer) in peers.sorted(by: { $0.key < $1.key }) {
            if [.oneWay, .mutual].contains(peer.plan.reach) { report.direct.append(id) }
            if peer.link.isOpen { report.open.append(id) }
            if peer.mayBeLimited { report.limited.append(id) }
            if let fault = peer.fault(from: ownName) { report.faults.append(fault) }
        }
        return report
    }

    private func follow(_ orders: HostedTunnels.Orders) {
        ownName = orders.listings.first { $0.host.id == ownID }?.name ?? ownName
        for peer in peers.values { peer.listing = nil }
        let ids: [String] = orders.listings.map(\.host.id)
        for listing in orders.listings where listing.host.id != ownID {
            peer(listing.host.id).follow(listing, among: ids, stored: stored[listing.host.id])
        }
        for peer in peers.values { peer.setInTrial(orders.trial != nil) }
        guard let run = orders.trial, exchange(&trial, with: run) != run else { return }
        for peer in peers.values { peer.retryNow() }
    }

    private func peer(_ id: String) -> TunnelPeer {
        if let known = peers[id] { return known }
        let peer = TunnelPeer(id: id, ownID: ownID, data: data, loop: loop)
        peer.link.announce(ownAddress)
        peer.link.onOpen = { [unowned self] then in
            guard let ownAddress else { return then(.failure(UVError(errno: EHOSTUNREACH))) }
            ByteStream.connect(loop: loop, to: ownAddress, timeout: .seconds(2), then: then)
        }
        peers[id] = peer
        return peer
    }

    private func tick() {
        sessions.removeAll(where: \.isClosed)
        for session in sessions { session.tick() }
        for (id, peer) in peers {
            peer.tick(gossiped: peer.listing?.node.flatMap { gossiped[$0] }) { [self] session in
                sessions.append(session)
                peer.link.add(session, hello: nil)
            }
            strangers[id] = peer.listing != nil || peer.link.isOpen ? nil : strangers[id] ?? loop.now
            guard let since = strangers[id], loop.now - since >= TunnelService.strangerTime else { continue }
            strangers[id] = nil
            sources.forget(id)
            peers.removeValue(forKey: id)?.close()
        }
        followRoutes()
    }

    /// Listens for each node that needs its tunnel; see ``NodeTunnels``.
    private func followRoutes() {
        var wanted: [SocketAddress: TunnelPeer] = [:]
        for peer in peers.values {
            guard let address = peer.tunnelledAddress, wanted[address]?.rank ?? -1 < peer.rank else { continue }
            wanted[address] = peer
        }
        for address in routes.keys where wanted[address] == nil {
            unlink(NodeTunnels.socket(to: address, in: data))
            routes.removeValue(forKey: address)?.close()
        }
        for (address, peer) in wanted {
            let path: String = NodeTunnels.socket(to: address, in: data)
            // A failure is tried again at the next tick.
            if routes[address] == nil {
                routes[address] = try? Listener(loop: loop, adopting: try UnixSocket.listen(at: path))
            }
            routes[address]?.onConnection = { peer.link.connect($0) }
        }
    }

    /// Takes over the standard input and output of a ``TunnelCommand`` that sshd has started.
    private func accept(_ stream: ByteStream) {
        defer { stream.close() }
        guard sessions.count < TunnelService.sessionLimit, let socket = stream.descriptor,
            let holder = try? DescriptorLines(loop: loop, adopting: fcntl(socket, F_DUPFD_CLOEXEC, 3))
        else { return }
        holder.onLine = { [self] source, descriptors in
            let streams: [ByteStream] = descriptors.compactMap { try? ByteStream.adopt(loop: loop, descriptor: $0) }
            guard streams.count == 2 else {
                for stream in streams { stream.close() }
                return holder.close()
            }
            streams[1].write("\n\(HostBootstrap.prefix)ready\n".utf8)
            let session = TunnelSession(input: streams[0], output: streams[1], isOutgoing: false) { holder.close() }
            holder.onClose = { session.close() }
            session.onFrame = { [self] frame in
                guard let id = TunnelSession.hello(in: frame)?.id, id != ownID, id.utf8.count <= 32,
                    peers[id] != nil || peers.count < TunnelService.sessionLimit
                else { return session.close() }
                sources.record(id, from: source, now: loop.now)
                peer(id).link.add(session, hello: frame)
                for (id, peer) in peers { peer.link.announce(news: sources.news(for: id)) }
            }
            sessions.append(session)
        }
    }

    /// Learns the addresses of this node and the others. They stay in use while the agent does not answer.
    private func followAgent() async {
        let client = ClusterClient(
            loop: loop, endpoints: [SocketAddress(host: .unix(path: data + "/agent.sock"), port: 0)], key: nil,
            origin: data, timeout: HostSession.shortTimeout)
        client.stayWithGivenNodes()
        while true {
            guard let status = try? await client.query(.status, deadline: .seconds(1)) else {
                await loop.sleep(TunnelService.tick)
                continue
            }
            ownAddress = SocketAddress(text: status["node"]?.string("address") ?? "") ?? ownAddress
            for peer in peers.values { peer.link.announce(ownAddress) }
            if let members = try? await client.query(.members).list("members") {
                gossiped = [:]
                for member in members { gossiped[member.string("id")] = SocketAddress(text: member.string("address")) }
            }
            await loop.sleep(TunnelService.membersInterval)
        }
    }
}
