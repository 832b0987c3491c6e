// Anti-entropy: repairs differences that gossip leaves. Each datagram carries a digest of the sender's view. If two
// views differ for longer than gossip needs, one node sends a summary of its view, and the other answers with the
// records that differ (a delta). A view that is too large for datagrams travels over a stream as a push-pull.
import Model
import Wire

extension Membership {
    /// Maximum number of datagrams in the answer to a summary.
    static let deltaDatagrams = 8

    /// Compares the digest in a datagram with this node's own, and starts a synchronisation if the views differ
    /// for too long.
    mutating func compareDigest(_ datagram: Datagram, source: SocketAddress, now: MonotonicTime) {
        guard isActive else { return }
        guard let peer = peer(datagram.from) else {
            // The sender is unknown. Introduce this node and ask for the sender's record.
            if nextSync <= now {
                nextSync = now + options.gossipInterval
                send(
                    .delta, to: datagram.from, at: source,
                    records: [.alive(AliveRecord(me)), .want(subject: datagram.from)], news: false)
            }
            return
        }
        guard peer.member.state.isPresent else { return }
        guard datagram.digest != digest else {
            mismatchSince = nil
            return
        }
        let since = mismatchSince ?? now
        mismatchSince = since
        let age = now - since
        let timeout = options.mismatchTimeout
        let isQuiet = now - viewChanged >= timeout
        // If this node's view has not changed for a long time, no gossip is on its way that could explain the
        // difference, so synchronise at once. Waiting for the difference to last would not work if two groups of nodes
        // have different views: each datagram from this node's own group has a matching digest, and resets
        // `mismatchSince`.
        let isLongQuiet = now - viewChanged >= timeout * 4
        guard (age >= timeout && isQuiet) || isLongQuiet || age >= timeout * 4, nextSync <= now else { return }
        synchronise(with: peer, now: now)
    }

    mutating func synchronise(with peer: Peer, now: MonotonicTime) {
        nextSync = now + options.mismatchTimeout + random(below: options.mismatchTimeout)
        mismatchSince = nil
        let entries = summary()
        // Start with room for the header, and for records about the receiver.
        let bytes = entries.reduce(80) { $0 + 9 + Membership.varintBytes($1.incarnation) }
        if entries.count <= Codec.summaryEntries && bytes <= options.datagramBytes {
            send(.summary(entries), to: peer.short, at: peer.member.address, news: false)
        } else {
            pushPull(with: peer, isRequest: true)
        }
    }

    static func varintBytes(_ value: UInt64) -> Int {
        max(1, (UInt64.bitWidth - value.leadingZeroBitCount + 6) / 7)
    }

    /// Lists the members that are alive or suspect, which are the same members that the digest covers.
    private func summary() -> [SummaryEntry] {
        var entries = [SummaryEntry(subject: me.id.short, incarnation: me.incarnation, state: .alive)]
        for peer in peers where peer.member.state.isPresent {
            entries.append(
                SummaryEntry(subject: peer.short, incarnation: peer.member.incarnation, state: peer.member.state))
        }
        return entries
    }

    /// Answers a summary: sends records that are newer here, and asks for those that are newer there.
    mutating func answer(summary entries: [SummaryEntry], from sender: UInt64, source: SocketAddress) {
        guard isActive else { return }
        var records: [Record] = []
        var wants: [Record] = []
        let theirs = entries.sorted { $0.subject < $1.subject }
        var cursor = 0
        func entry(_ short: UInt64) -> SummaryEntry? {
            while cursor < theirs.count && theirs[cursor].subject < short { cursor += 1 }
            return cursor < theirs.count && theirs[cursor].subject == short ? theirs[cursor] : nil
        }
        for member in members {
            let short = member.id.short
            if let entry = entry(short) {
                if member.incarnation > entry.incarnation
                    || (member.incarnation == entry.incarnation && member.state.rank > entry.state.rank)
                {
                    records += statements(about: member)
                } else if entry.incarnation > member.incarnation && short != me.id.short {
                    wants.append(.want(subject: short))
                }
            } else if member.state.isPresent {
                records += statements(about: member)
            }
        }
        for entry in theirs where entry.subject != me.id.short && index(of: entry.subject) == nil {
            if (tombstones[entry.subject] ?? 0) < entry.incarnation { wants.append(.want(subject: entry.subject)) }
        }
        sendDelta(wants + records, to: sender, at: source)
    }

    mutating func answer(want short: UInt64, to sender: UInt64, at source: SocketAddress) {
        if short == me.id.short {
            if isActive { send(.delta, to: sender, at: source, records: [.alive(AliveRecord(me))], news: false) }
        } else if let peer = peer(short), short != sender {
            pendingAnswers(statements(about: peer.member), to: sender, at: source)
        }
    }

    /// Adds the records to the previous datagram if that is a delta to the same address and has room. So one datagram
    /// answers several `want` records.
    private mutating func pendingAnswers(_ records: [Record], to sender: UInt64, at source: SocketAddress) {
        if case .datagram(let bytes, let address)? = effects.last, address == source,
            bytes.count > Membership.kindOffset,
            bytes[Membership.kindOffset] == 10
        {
            let more = records.flatMap { Codec.encode($0) }
            if bytes.count + more.count <= options.datagramBytes {
                effects[effects.count - 1] = .datagram(bytes + more, to: address)
                return
            }
        }
        send(.delta, to: sender, at: source, records: records, news: false)
    }

    /// Position of a datagram's kind, after version, cluster, from, to, digest and health.
    static let kindOffset = 1 + 4 + 8 + 8 + 8 + 1

    private func statements(about member: GossipMember) -> [Record] {
        let short = member.id.short
        switch member.state {
        case .alive: return [.alive(AliveRecord(member))]
        case .suspect:
            let accuser = peer(short)?.suspicion?.accusers.first ?? me.id.short
            return [
                .alive(AliveRecord(member)),
                .suspect(subject: short, incarnation: member.incarnation, accuser: accuser, evidence: .silence),
            ]
        case .dead:
            return [.dead(subject: short, incarnation: member.incarnation, accuser: me.id.short, evidence: .silence)]
        case .left: return [.left(subject: short, incarnation: member.incarnation)]
        }
    }

    /// Sends the records in as many datagrams as needed. Beyond ``deltaDatagrams``, a push-pull carries the whole
    /// view instead.
    private mutating func sendDelta(_ records: [Record], to sender: UInt64, at source: SocketAddress) {
        // Leave room for the header, and for the records that `send` adds about the receiver and this node.
        var budget = options.datagramBytes - Membership.kindOffset - 64
        if peer(sender)?.member.state.isPresent != true { budget -= Codec.encode(.alive(AliveRecord(me))).count }
        var batch: [Record] = []
        var used = 0
        var sent = 0
        for record in records {
            let size = Codec.encode(record).count
            if !batch.isEmpty && (used + size > budget || batch.count >= Codec.recordsPerDatagram - 2) {
                if sent + 1 >= Membership.deltaDatagrams, let peer = peer(sender), peer.member.state.isPresent {
                    pushPull(with: peer, isRequest: true)
                    return
                }
                send(.delta, to: sender, at: source, records: batch, news: false)
                sent += 1
                if sent >= Membership.deltaDatagrams { return }
                batch = []
                used = 0
            }
            batch.append(record)
            used += size
        }
        if !batch.isEmpty { send(.delta, to: sender, at: source, records: batch, news: false) }
    }

    // MARK: Push-pull

    private mutating func pushPull(with peer: Peer, isRequest: Bool) {
        var records: [Record] = []
        for member in members { records += statements(about: member) }
        let payload = PushPull(
            cluster: cluster, isRequest: isRequest, from: me.id.short, to: peer.short, records: records)
        effects.append(.pushPull(Codec.encode(payload), to: peer.member.id, address: peer.member.address))
    }

    mutating func receivePushPull(_ bytes: [UInt8], from id: NodeID?, now: MonotonicTime) {
        guard isTalking else { return }
        guard let payload = try? Codec.decodePushPull(bytes, recordLimit: 2 * options.maximumMembers) else {
            counters.malformed += 1
            return
        }
        guard payload.cluster == cluster else {
            counters.otherCluster += 1
            return
        }
        guard payload.to == me.id.short, payload.from != me.id.short, id == nil || id?.short == payload.from else {
            return
        }
        for record in payload.records {
            if case .want = record { continue }
            apply(
                record, from: payload.from, at: peer(payload.from)?.member.address ?? me.address, how: .sync, now: now)
        }
        if payload.isRequest, isActive, let peer = peer(payload.from) { pushPull(with: peer, isRequest: false) }
    }
}
