// Sending and receiving datagrams. The body of a datagram comes first; the remaining bytes carry records, which are
// statements about members. A suspect or dead receiver always gets the accusation against itself, so that it can refute
// (Lifeguard's buddy system). Queued records that still have to spread (news) fill the rest.
import Model
import Wire

extension Membership {
    /// How often each statement is sent. After ⌈ln n⌉ + 5 transmissions, the probability that any of n members missed
    /// it is about e^-5.
    var retransmitLimit: Int { Membership.naturalLogarithmCeiling(max(1, presentCount)) + 5 }

    /// ⌈ln n⌉ for n ≥ 1, without the mathematics library.
    static func naturalLogarithmCeiling(_ n: Int) -> Int {
        var power = 1.0
        var exponent = 0
        while power < Double(n) {
            power *= 2.718281828459045
            exponent += 1
        }
        return exponent
    }

    /// Sends one datagram. `records` come first and must fit. The remaining space carries queued news, unless
    /// `news` is false.
    mutating func send(
        _ body: Datagram.Body, to short: UInt64, at address: SocketAddress, records: [Record] = [], news: Bool = true
    ) {
        var writer = ByteWriter(capacity: 256)
        Codec.encodeHead(
            Datagram(
                cluster: cluster, from: me.id.short, to: short, digest: digest, health: UInt8(clamping: healthScore),
                body: body,
                records: []), into: &writer)
        var count = 0
        var introduced = false
        if let peer = peer(short) {
            switch peer.member.state {
            case .suspect:
                append(
                    .suspect(
                        subject: short, incarnation: peer.member.incarnation, accuser: me.id.short, evidence: .silence))
            case .dead:
                append(
                    .dead(
                        subject: short, incarnation: peer.member.incarnation, accuser: me.id.short, evidence: .silence))
                introduced = true
            case .left: introduced = true
            case .alive: break
            }
        } else {
            introduced = true
        }
        // A receiver that is unknown, dead or gone may not list this node either: introduce this node.
        if introduced && isActive && !records.contains(where: { $0.subject == me.id.short }) {
            append(.alive(AliveRecord(me)))
        }
        for record in records { append(record) }
        let bare = writer.count
        if news {
            broadcasts.fill(
                options.datagramBytes - writer.count, limit: retransmitLimit, records: Codec.recordsPerDatagram - count,
                to: short
            ) { writer.raw($0) }
        }
        if case .gossip = body, count == 0, writer.count == bare { return }
        deliver(writer.bytes, to: short, at: address)

        func append(_ record: Record) {
            writer.raw(Codec.encode(record))
            count += 1
        }
    }

    /// Queues a statement for the next rounds of gossip, and schedules a round soon.
    mutating func broadcast(_ record: Record, now: MonotonicTime) {
        let mine = record.subject == me.id.short
        switch record {
        case .alive(let alive):
            broadcasts.add(
                subject: alive.id.short, incarnation: alive.incarnation, rank: 0, accuser: 0, priority: mine ? 0 : 2,
                record: record)
        case .suspect(let subject, let incarnation, let accuser, _):
            broadcasts.add(
                subject: subject, incarnation: incarnation, rank: 1, accuser: accuser, priority: 1, record: record)
        case .dead(let subject, let incarnation, _, _):
            broadcasts.add(subject: subject, incarnation: incarnation, rank: 2, accuser: 0, priority: 1, record: record)
        case .left(let subject, let incarnation):
            broadcasts.add(
                subject: subject, incarnation: incarnation, rank: 3, accuser: 0, priority: mine ? 0 : 1, record: record)
        case .want: return
        }
        // Fresh news does not wait for the next regular round. The short interval collects news that arrives together.
        nextGossip = min(nextGossip, max(now, lastGossip + options.urgentGossipInterval))
    }

    mutating func announceMyself(now: MonotonicTime) { broadcast(.alive(AliveRecord(me)), now: now) }

    /// Runs one round of gossip: sends queued news to a few random members.
    mutating func gossip(now: MonotonicTime) {
        lastGossip = now
        // Include members that were declared dead recently: if they are alive, this is how they learn of
        // the accusation.
        let recently = now - options.suspicionCeiling
        let targets = randomPeers(options.gossipFanout) {
            $0.member.state.isPresent || ($0.member.state == .dead && $0.changed > recently)
        }
        if targets.isEmpty {
            // There is no receiver. Members that join later learn the queued news by synchronisation.
            nextGossip = .distantFuture
            return
        }
        for target in targets where !broadcasts.isEmpty { send(.gossip, to: target.short, at: target.member.address) }
        if broadcasts.isEmpty {
            nextGossip = .distantFuture
        } else {
            nextGossip = now + (broadcasts.hasFresh ? options.urgentGossipInterval : options.gossipInterval)
        }
    }

    // MARK: Receiving

    mutating func receive(_ bytes: ArraySlice<UInt8>, from source: SocketAddress, now: MonotonicTime) {
        guard isTalking else { return }
        let datagram: Datagram
        do {
            guard try Codec.cluster(of: bytes) == cluster else {
                counters.otherCluster += 1
                return
            }
            datagram = try Codec.decode(bytes)
        } catch {
            counters.malformed += 1
            return
        }
        // Ignore this node's own datagrams. One arrives if a seed address is this node's own address under another
        // name. It also arrives if some program at a seed address echoes datagrams, which it can do without the key.
        // Such an echo must not end the search for the cluster, so in both cases the seed address counts as not
        // answering.
        guard datagram.from != me.id.short, datagram.from != 0 else { return }
        if datagram.to != me.id.short {
            guard case .ping(let sequence) = datagram.body else {
                return
            }
            if datagram.to != 0 {
                let body = Datagram.Body.otherProcess(sequence: sequence, asked: datagram.to)
                send(body, to: datagram.from, at: source, records: [.alive(AliveRecord(me))], news: false)
                return
            }
        }
        if let index = index(of: datagram.from) { peers[index].heard = now }
        let how: Learned = if case .delta = datagram.body { .sync } else { .gossip }
        for record in datagram.records { apply(record, from: datagram.from, at: source, how: how, now: now) }
        switch datagram.body {
        case .ping(let sequence): send(.ack(sequence: sequence), to: datagram.from, at: source)
        case .ack(let sequence):
            noteWay(to: datagram.from)
            acknowledged(sequence, by: datagram.from, source: source, now: now)
        case .indirectPing(let sequence, let target, let address):
            relayPing(
                sequence, target: target, address: address, requester: datagram.from, requesterAddress: source, now: now
            )
        case .relayedAck(let sequence, let target): relayedAck(sequence, target: target, now: now)
        case .nack(let sequence, let target): nacked(sequence, target: target, by: datagram.from)
        case .refusal(let sequence, let target): refusalReported(sequence, target: target, by: datagram.from, now: now)
        case .otherProcess(let sequence, let asked): otherProcessAnswered(sequence, asked: asked, now: now)
        case .gossip, .delta: break
        case .summary(let entries): answer(summary: entries, from: datagram.from, source: source)
        }
        compareDigest(datagram, source: source, now: now)
    }
}
