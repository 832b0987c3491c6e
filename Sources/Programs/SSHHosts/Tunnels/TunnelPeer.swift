// Carries out the ``TunnelPlan`` for one other host: probes, and logins for its ``TunnelLink``.
// Confined to the event loop.
import Client
import CommandKit
import EventLoop
import Glibc
import Model
import NodeCore
import NodeFiles
import Security
import Transport
import Wire

final class TunnelPeer {
    private static let probeTimeout: TimeSpan = .seconds(2)

    let link: TunnelLink
    /// Nil for a host that has logged in here, and is not in this host's list: a new one, or a removed one.
    var listing: TunnelListing?
    private(set) var plan: TunnelPlan = TunnelPlan(seed: .random(in: 0 ... .max))
    private(set) var neighbours: Neighbours = Neighbours()
    /// The ids of the listed hosts but this peer.
    private var others: [String] = []
    private var isBehindRouter: Bool = false
    private var address: SocketAddress?
    private let ownID: String
    private let data: String
    private let loop: EventLoop
    private var announced: SocketAddress?
    /// Counts the changes of `address`, which outdate the probe under way.
    private var generation: Int = 0
    private var login: TunnelLogin?

    init(id: String, ownID: String, data: String, loop: EventLoop) {
        link = TunnelLink(own: ownID, peer: id, loop: loop)
        self.ownID = ownID
        self.data = data
        self.loop = loop
        link.onNews = { [unowned self] in
            neighbours.learn($0)
            updateShare()
        }
    }

    /// Takes over a new list of the hosts, and what an earlier process has stored.
    func follow(_ listing: TunnelListing, among ids: [String], stored: Neighbours?) {
        self.listing = listing
        others = ids.filter { $0 != listing.host.id }
        if let stored, neighbours == Neighbours() {
            neighbours = stored
            if let index = endpoints.firstIndex(where: { $0.host == stored.endpoint }) {
                plan.remember(endpoint: index)
            }
        }
        updateShare()
    }

    private func updateShare() {
        let own: [InterfaceAddress] = InterfaceAddress.all()
        let addresses: [SocketAddress] = endpoints.compactMap { SocketAddress(text: NodeAddresses.withPort($0.host)) }
        let isNear: Bool =
            !addresses.isEmpty && addresses.allSatisfy { place in own.contains { $0.isInSubnet(place.host) } }
        isBehindRouter = !isNear
        plan.share = neighbours.share(of: ownID, among: others, isOnSameNetwork: isNear)
    }

    /// Whether the last login may have met a rate limit that other machines at this host's address have set off.
    var mayBeLimited: Bool {
        plan.wantsSession && !link.isOpen && plan.failure?.mayBeRateLimit == true && isBehindRouter
    }

    /// Its sshd's endpoints. An address that this host has too would lead here, as with containers on different machines.
    private var endpoints: [TunnelHost.Endpoint] {
        let own: [String] = InterfaceAddress.all().map(\.text)
        return listing?.host.endpoints.filter { !own.contains($0.host) } ?? []
    }

    /// Why there is no session, although one is needed.
    func fault(from name: String) -> TunnelFault? {
        guard let listing, plan.wantsSession, !link.isOpen else { return nil }
        if let failure = plan.failure {
            let reason: String = failure.reason + (failure.kind == .rejected ? " (\(LoginLimit.possibleCause))" : "")
            return TunnelFault(from: name, to: listing.name, reason: reason, isRefusal: failure.kind == .denied)
        }
        guard endpoints.isEmpty else { return nil }
        let obstacle: String = listing.host.obstacle.isEmpty ? "its sshd has no other address" : listing.host.obstacle
        return TunnelFault(from: name, to: listing.name, reason: "on \(listing.name): \(obstacle)", isRefusal: false)
    }

    /// The address to which streams are to go through the link.
    var tunnelledAddress: SocketAddress? { plan.usesTunnel && address == announced ? address : nil }
    /// Decides between hosts that name the same address, as a replaced node and its successor do.
    var rank: Int { (listing == nil ? 0 : 2) + (link.isOpen ? 1 : 0) }

    func retryNow() { plan.retryNow() }
    func setInTrial(_ isInTrial: Bool) { plan.isInTrial = isInTrial && isBehindRouter }

    /// `gossiped` is the node's address according to this host's agent.
    func tick(gossiped: SocketAddress?, onSession: @escaping (TunnelSession) -> Void) {
        link.tick()
        plan.follow(isOpen: link.isOpen, now: loop.now)
        let current: SocketAddress? = link.isOpen ? link.announced ?? gossiped : gossiped ?? link.announced
        if current != address || link.announced != announced {
            (address, announced) = (current, link.announced)
            generation += 1
            plan.forgetReach()
        }
        if let address, plan.takeProbe(now: loop.now) { probe(address) }
        if plan.closesSession(now: loop.now), link.isIdle { link.closeSessions() }
        guard login == nil, !link.isOpen, plan.wantsSession, let listing, case let endpoints = endpoints,
            let index = plan.takeLogin(among: endpoints.count, now: loop.now, clock: timeOfDay())
        else { return }
        let attempt = TunnelLogin(to: listing, at: endpoints[index], data: data, loop: loop)
        login = attempt
        loop.spawn { [self] in
            switch await attempt.open() {
            case .success(let session):
                plan.loggedIn(at: index, now: loop.now)
                neighbours.endpoint = endpoints[index].host
                onSession(session)
                // The other end may yet stay silent.
                while !session.isClosed, !link.isOpen { await loop.sleep(.milliseconds(20)) }
                plan.follow(isOpen: true, now: loop.now)
            case .failure(let failure): plan.loginFailed(at: index, failure, now: loop.now)
            }
            login = nil
        }
    }

    func close() {
        listing = nil
        login?.cancel()
        link.reset()
    }

    private func probe(_ address: SocketAddress) {
        let finish: (TunnelPlan.Reach) -> Void = { [self, generation] in
            if generation == self.generation { plan.probed($0, now: loop.now) }
        }
        // Behind address translation, another machine may have this address. Only the cluster's key can tell, and a new
        // host gets it when it joins.
        guard let key = try? KeyFile.read(data + "/keys/cluster.key") else {
            return ByteStream.connect(loop: loop, to: address, timeout: TunnelPeer.probeTimeout) { result in
                let stream: ByteStream? = try? result.get()
                stream?.close()
                finish(stream == nil ? .none : .oneWay)
            }
        }
        // This process does not use ``NodeTunnels``, so its clients connect directly.
        let client = ClusterClient(
            loop: loop, endpoints: [address], key: key, origin: "a peer", timeout: TunnelPeer.probeTimeout)
        client.stayWithGivenNodes()
        loop.spawn { [ownID] in
            let answer: JSONValue? = try? await client.query(.flows(.troubled), deadline: TunnelPeer.probeTimeout)
            client.close()
            guard let answer else { return finish(.none) }
            finish(TunnelReport(answer["tunnels"] ?? .null).direct.contains(ownID) ? .mutual : .oneWay)
        }
    }
}
