// The network between nodes. Datagrams get lost, duplicated and reordered. Streams keep their order until they break,
// as with `Node/PeerNetwork` over TCP.
import Consensus
import Model
import NodeCore
import Protocol
import Wire

/// The stream that one node has opened to another.
struct Link {
    /// Counts the breaks. Events of an earlier epoch belong to a broken connection and are dropped.
    var epoch = 0
    var isOpen = false
    var isDialling = false
    var hasSmallSegments: Bool = false
    /// The start count of the peer's process when it accepted the stream. A later count means that the peer has
    /// restarted.
    var peerLife = 0
    var waiting: [(FrameKind, [UInt8])] = []
    /// Frames sent into a network split. Delivered when it heals, unless the stream breaks first.
    var held: [(FrameKind, [UInt8])] = []
    var lastArrival = MonotonicTime.zero
    var retryAfter = MonotonicTime.zero
}

extension World {
    func link(_ from: Int, _ to: Int) -> Int { from * hosts.count + to }

    func reaches(_ from: Int, _ to: Int) -> Bool { sides[from] == sides[to] && !deaf.contains(link(from, to)) }

    private func latency() -> TimeSpan {
        var delay = 40 + Int64(traffic.next() % 300)
        if !isPeaceful, traffic.chance(0.02) { delay += Int64(traffic.next() % 100_000) }
        return .microseconds(delay)
    }

    // MARK: - Datagrams

    func sendDatagram(_ bytes: [UInt8], from: Int, to address: SocketAddress) throws {
        guard bytes.count <= 1_372 else { throw Violation("node \(from) sends a datagram of \(bytes.count) bytes") }
        guard let to = hosts.firstIndex(where: { $0.address == address }) else {
            if address == World.mirror { reflect(bytes, to: from, from: address) }
            return
        }
        if !isPeaceful, settings.reflections > 0, traffic.chance(settings.reflections) {
            reflect(bytes, to: from, from: address)
        }
        if !isPeaceful, traffic.chance(settings.loss) { return }
        let limits: LinkLimits = limits(from, to)
        guard limits.carries(datagram: bytes.count), limits.loss == 0 || !traffic.chance(limits.loss) else { return }
        let copies = !isPeaceful && traffic.chance(settings.duplication) ? 2 : 1
        for _ in 0..<copies { schedule(after: latency(), .datagram(from: from, to: to, bytes)) }
        repeatLater(bytes, from: from, to: to)
    }

    /// The peer's process is gone, but its machine answers: the sender gets an ICMP error.
    func refuseDatagram(from: Int, to: Int) {
        guard hosts[to].isPowered, hosts[from].isUp, reaches(to, from), traffic.chance(0.7) else { return }
        schedule(after: latency(), .refused(from, life: hosts[from].life, by: to))
    }

    // MARK: - Streams

    func sendFrame(_ kind: FrameKind, _ payload: [UInt8], from: Int, to id: NodeID, at address: SocketAddress) throws {
        // The peer has lost its data and returned under a new id, so nobody listens for the old one.
        if retired.contains(where: { $0.id == id }) { return }
        guard let named = hosts.firstIndex(where: { $0.id == id && $0.address == address }) else {
            // The addressee was a copied node, and its machine has since been given a copy of another node. Drop the
            // frame.
            if hosts.contains(where: { $0.isCopy && $0.address == address }) { return }
            throw Violation("node \(from) sends to an unknown peer")
        }
        let to = receiver(of: from, named: named)
        guard to != from else { throw Violation("node \(from) sends \(kind) to itself") }
        guard payload.count <= Limits.frameBytes else {
            throw Violation("node \(from) sends a frame of \(payload.count) bytes")
        }
        let at = link(from, to)
        if links[at].isOpen { return transmit(kind, payload, from: from, to: to) }
        dial(from: from, to: to)
        if links[at].isDialling { links[at].waiting.append((kind, payload)) }
    }

    /// Begins to open a stream, unless it is open or was refused a moment ago.
    func dial(from: Int, to: Int) {
        let at = link(from, to)
        guard !links[at].isOpen, !links[at].isDialling, now >= links[at].retryAfter else { return }
        links[at].isDialling = true
        if hosts[from].usesSmallSegments { links[at].hasSmallSegments = true }
        schedule(after: latency() + latency(), .dialled(from: from, to: to, epoch: links[at].epoch, attempt: 0))
    }

    private func transmit(_ kind: FrameKind, _ payload: [UInt8], from: Int, to: Int) {
        let at = link(from, to)
        // Streams keep their order.
        let arrival =
            max(now + latency(), links[at].lastArrival + .microseconds(1))
            + limits(from, to).sendingTime(of: payload.count)
        links[at].lastArrival = arrival
        schedule(at: arrival, .frame(from: from, to: to, epoch: links[at].epoch, kind, payload))
        guard kind == .raft, !isPeaceful, settings.lateFrames > 0, traffic.chance(settings.lateFrames) else {
            return
        }
        let delay = TimeSpan.microseconds(
            Int64(500 + traffic.next() % (traffic.chance(0.5) ? 5_000 : 1_500_000)))
        schedule(at: arrival + delay, .lateFrame(from: hosts[from].id, to: to, life: hosts[to].life, payload))
    }

    func arrive(from: Int, to: Int, epoch: Int, _ kind: FrameKind, _ payload: [UInt8]) {
        let at = link(from, to)
        if !transferCuts.isEmpty, kind == .raft, payload.count > 1, payload[1] == 11, reaches(from, to),
            links[at].held.isEmpty, !isPeaceful, transferCuts.remove(at) != nil
        {
            // Kind byte 11 is TimeoutNow: see RaftEnvelope.
            return holdUp(payload, at: at)
        }
        let fits: Bool = streams(payload.count, from: from, to: to, inSmallSegments: links[at].hasSmallSegments)
        guard reaches(from, to), fits, links[at].held.isEmpty else {
            if links[at].held.isEmpty {
                schedule(after: latency(100_000..<1_500_000), .linkTimeout(from: from, to: to, epoch: epoch))
            }
            links[at].held.append((kind, payload))
            return
        }
        guard hosts[to].isUp, hosts[to].life == links[at].peerLife else {
            // A machine that is off stays silent; one that is on resets the stream.
            if hosts[to].isPowered, reaches(to, from) { breakLink(from: from, to: to, confirm: true) }
            return
        }
        note(
            9, UInt64(from), UInt64(to), UInt64(kind.rawValue), UInt64(payload.count),
            text: "frame \(from)>\(to) \(kind) \(World.checksum(payload))")
        feed(to, .peerFrame(kind, payload, from: hosts[from].id))
    }

    func dialled(from: Int, to: Int, epoch: Int, attempt: Int) {
        let at = link(from, to)
        guard connects(from, to), hosts[to].isPowered else {
            // The kernel retries the connection once, then gives up.
            if attempt == 0 {
                return schedule(after: .seconds(1), .dialled(from: from, to: to, epoch: epoch, attempt: 1))
            }
            reset(at, retry: .milliseconds(100))
            return feed(from, .streamFailed(hosts[to].id))
        }
        guard hosts[to].isUp else {
            reset(at, retry: .milliseconds(100))
            return feed(from, .peerLost(hosts[to].id, crashed: true))
        }
        if let why = hosts[to].core?.refusal(ofNodeAtLevel: hosts[from].level) {
            reset(at, retry: .milliseconds(500))
            return feed(from, .refusedAsDouble(why, by: hosts[to].id))
        }
        if refusesDouble(from: from, to: to) { return reset(at, retry: .milliseconds(500)) }
        // The kernel of a paused process accepts the connection, but the process does not answer.
        guard hosts[to].pausedUntil <= now else {
            return schedule(at: hosts[to].pausedUntil, .dialled(from: from, to: to, epoch: epoch, attempt: attempt))
        }
        links[at].isDialling = false
        links[at].isOpen = true
        links[at].peerLife = hosts[to].life
        links[at].lastArrival = now
        let waiting = links[at].waiting
        links[at].waiting = []
        for (kind, payload) in waiting { transmit(kind, payload, from: from, to: to) }
    }

    private func reset(_ at: Int, retry: TimeSpan) {
        let epoch = links[at].epoch + 1
        links[at] = Link()
        links[at].epoch = epoch
        links[at].retryAfter = now + retry
    }

    func breakLink(from: Int, to: Int, confirm: Bool) {
        reset(link(from, to), retry: .milliseconds(50))
        links[link(from, to)].hasSmallSegments = confirm
        guard confirm, hosts[from].isUp else { return }
        schedule(after: latency() + latency(), .confirmDeath(seenBy: from, life: hosts[from].life, of: to))
    }

    /// Finds out whether a peer has crashed. A broken stream may be the network's fault; a refused connection proves
    /// that the process is gone.
    func confirmDeath(of dead: Int, seenBy witness: Int) {
        let isRefused = connects(witness, dead) && hosts[dead].isPowered && !hosts[dead].isUp
        note(
            10, UInt64(dead), UInt64(witness), isRefused ? 1 : 0,
            text: "lost \(dead) seen by \(witness) crashed \(isRefused)")
        feed(witness, .peerLost(hosts[dead].id, crashed: isRefused))
    }

    /// Carries out a test connection, which the peer's kernel answers.
    func run(_ test: LinkTest, from: Int) {
        var outcome: LinkTest.Outcome = .notConnected
        if let to = hosts.firstIndex(where: { $0.address == test.address }), hosts[to].isUp, connects(from, to) {
            outcome =
                streams(LinkLimits.fullPacket, from: from, to: to, inSmallSegments: test.hasSmallSegments)
                ? .delivered : .stalled
        }
        onMachine(from, after: outcome == .delivered ? .milliseconds(1) : test.timeout) { [life = hosts[from].life] in
            if $0.hosts[from].life == life { $0.feed(from, .linkTested(test, outcome)) }
        }
    }

    /// Ends all streams of a process that is gone.
    func processGone(_ i: Int, orderly: Bool) {
        localCallsGone(with: i)
        for other in hosts.indices where other != i {
            let incoming = links[link(other, i)]
            reset(link(i, other), retry: .zero)
            // Without power, or across a split, the peers notice nothing.
            guard hosts[i].isPowered, reaches(i, other), hosts[other].isUp else { continue }
            if incoming.isOpen { breakLink(from: other, to: i, confirm: !orderly) }
        }
        for id in connections.keys.sorted() where connections[id]?.host == i {
            if hosts[i].isPowered, let client = connections[id]?.client, clientReaches(client, i) {
                schedule(after: latency(), .connectionBroken(connection: id))
            }
        }
    }

    /// Delivers the frames that were held back by a split that has healed.
    func networkChanged() {
        for from in hosts.indices {
            for to in hosts.indices where from != to && reaches(from, to) {
                let at = link(from, to)
                let held = links[at].held
                links[at].held = []
                for (kind, payload) in held { transmit(kind, payload, from: from, to: to) }
            }
        }
    }

    func clientReaches(_ client: Int, _ host: Int) -> Bool {
        if clients[client].role == .probe, !lasting.isSound(host) { return false }
        return clients[client].home.map { $0 == host } ?? (clientSides[client] == sides[host])
    }
}
