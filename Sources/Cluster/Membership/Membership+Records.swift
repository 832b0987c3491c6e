// How a statement about a member changes this node's view. Among statements about one member, the pair (incarnation,
// rank of state) decides: a higher pair replaces a lower one. So all nodes reach the same view, in whatever order they
// receive the statements.
import Model

extension Membership {
    /// How a record arrived: by gossip, or by a synchronisation, in which two nodes compare their whole views. A node
    /// passes on records of both kinds. The exception is the synchronisation of a node that has just joined, because
    /// the other members already have those records.
    enum Learned: Hashable, Sendable {
        case gossip, sync
    }

    mutating func apply(
        _ record: Record, from sender: UInt64, at source: SocketAddress, how: Learned, now: MonotonicTime
    ) {
        switch record {
        case .alive(let alive): applyAlive(alive, from: sender, at: source, how: how, now: now)
        case .suspect(let subject, let incarnation, let accuser, let evidence):
            applySuspect(
                subject, incarnation: incarnation, accuser: accuser, evidence: evidence, from: sender, at: source,
                now: now)
        case .dead(let subject, let incarnation, let accuser, .silence)
        where doubtsDeath(of: subject, incarnation: incarnation, toldBy: sender, now: now):
            suspect(subject, accuser: accuser, evidence: .silence, now: now)
        case .dead(let subject, let incarnation, let accuser, let evidence):
            applyDead(
                subject, incarnation: incarnation, accuser: accuser, evidence: evidence, from: sender, at: source,
                now: now)
        case .left(let subject, let incarnation):
            applyLeft(subject, incarnation: incarnation, from: sender, at: source, now: now)
        case .want(let subject): answer(want: subject, to: sender, at: source)
        }
    }

    /// A node that was cut off returns with the view that everybody else is dead. Its word only makes a member suspect,
    /// so that the member can refute before its pods are moved. This applies to a death by silence, if the sender is
    /// dead in this view or has returned within `suspicionCeiling`.
    private func doubtsDeath(of short: UInt64, incarnation: UInt64, toldBy sender: UInt64, now: MonotonicTime) -> Bool {
        guard sender != short, let subject = peer(short)?.member, subject.state.isPresent,
            subject.incarnation == incarnation, let teller = peer(sender)
        else { return false }
        return !teller.member.state.isPresent || teller.returned.map { now - $0 < options.suspicionCeiling } == true
    }

    /// Whether an honest member can have reached this incarnation, see ``incarnationJump``. Counts refusals.
    private mutating func isPlausible(_ incarnation: UInt64, after known: UInt64) -> Bool {
        let (limit, overflow) = known.addingReportingOverflow(Membership.incarnationJump)
        guard !overflow, incarnation <= limit else {
            counters.incarnationsRefused += 1
            return false
        }
        return true
    }

    mutating func applyAlive(
        _ record: AliveRecord, from sender: UInt64, at source: SocketAddress, how: Learned,
        now: MonotonicTime
    ) {
        let short = record.id.short
        if short == me.id.short {
            // The record comes from an earlier run of this node, or from another node with a copy of its identity. Only
            // a higher incarnation overrides it.
            guard record.id == me.id, isActive, record.incarnation >= me.incarnation, record != AliveRecord(me),
                isPlausible(record.incarnation, after: me.incarnation)
            else { return }
            raiseIncarnation(above: record.incarnation, now: now)
            return
        }
        let tags = Dictionary(record.tags.map { ($0.key, $0.value) }) { first, _ in first }
        guard !record.address.isUnspecified, record.address.port != 0, short != 0,
            Membership.fits(name: record.name, tags: tags, meta: record.meta, version: record.version)
        else {
            counters.recordsRefused += 1
            return
        }
        if let index = index(of: short) {
            let old = peers[index].member
            guard old.id == record.id else {
                counters.recordsRefused += 1
                return
            }
            guard record.incarnation > old.incarnation else {
                // If this member is dead or has left, the sender's view is out of date. Send the sender the newer
                // statement.
                if how == .sync && !old.state.isPresent && sender != short {
                    answer(want: short, to: sender, at: source)
                }
                return
            }
            guard isPlausible(record.incarnation, after: old.incarnation) else { return }
            var member = old
            member.name = record.name
            member.address = record.address
            member.tags = tags
            member.meta = record.meta
            member.version = record.version
            member.incarnation = record.incarnation
            member.state = .alive
            var same = old
            same.incarnation = member.incarnation
            same.state = .alive
            replace(index, with: member, now: now)
            switch old.state {
            case .alive: if member != same { emit(.update, member) }
            case .suspect:
                emit(.alive, member)
                if member != same { emit(.update, member) }
            case .dead, .left: emit(.join, member)
            }
        } else {
            guard peers.count + 1 < options.maximumMembers else {
                counters.recordsRefused += 1
                return
            }
            if let buried = tombstones[short] {
                // A forgotten member that still runs must hear of its death, or it would never refute it.
                if sender == short, record.incarnation <= buried {
                    let death: Record = .dead(
                        subject: short, incarnation: buried, accuser: me.id.short, evidence: .silence)
                    send(.delta, to: sender, at: source, records: [death], news: false)
                }
                guard record.incarnation > buried, isPlausible(record.incarnation, after: buried) else { return }
            } else if record.incarnation > UInt64.max / 4 {
                counters.incarnationsRefused += 1
                return
            }
            insert(record, now: now)
        }
        // A newcomer receives the whole view at once. Forwarding it would only repeat what the others know.
        if how == .gossip || sender == short || !isNewcomer(now: now) { broadcast(.alive(record), now: now) }
    }

    private mutating func insert(_ record: AliveRecord, now: MonotonicTime) {
        let member = GossipMember(
            id: record.id, name: record.name, address: record.address, incarnation: record.incarnation,
            tags: Dictionary(record.tags.map { ($0.key, $0.value) }) { first, _ in first }, meta: record.meta,
            version: record.version)
        if peers.isEmpty { newcomerSince = now }
        peers.insert(Peer(member: member, changed: now, heard: now), at: slot(of: member.id.short))
        digest ^= Membership.digestPart(member.id.short, member.incarnation)
        presentCount += 1
        viewChanged = now
        insertIntoProbeOrder(member.id.short)
        emit(.join, member)
    }

    /// Replaces a peer's record. Ends its suspicion, drops any evidence that its process ended, and updates the digest
    /// and the number of present members.
    mutating func replace(_ index: Int, with member: GossipMember, now: MonotonicTime) {
        let old = peers[index].member
        if old.state.isPresent {
            digest ^= Membership.digestPart(old.id.short, old.incarnation)
            presentCount -= 1
        }
        if member.state.isPresent {
            digest ^= Membership.digestPart(member.id.short, member.incarnation)
            presentCount += 1
            if !old.state.isPresent {
                insertIntoProbeOrder(member.id.short)
                peers[index].returned = now
            }
        } else {
            nextReap = min(nextReap, now + options.reapAfter)
            if member.state == .dead && nextDeadRetry == .distantFuture {
                nextDeadRetry = now + options.deadRetry + random(below: options.deadRetry)
            }
        }
        if member.state.isPresent != old.state.isPresent || member.incarnation != old.incarnation { viewChanged = now }
        peers[index].member = member
        dead.setMember(member.id.short, member.state == .dead)
        if member.state != .suspect { peers[index].suspicion = nil }
        peers[index].proof = nil
        if member.state != old.state { peers[index].changed = now }
        watch(member.id.short)
        // Queued statements about this member are outdated now.
        broadcasts.remove(subject: member.id.short)
    }

    mutating func applySuspect(
        _ short: UInt64, incarnation: UInt64, accuser: UInt64, evidence: Evidence, from sender: UInt64,
        at source: SocketAddress,
        now: MonotonicTime
    ) {
        if short == me.id.short {
            refute(incarnation, toldBy: sender, at: source, now: now)
            return
        }
        guard let index = index(of: short), incarnation >= peers[index].member.incarnation else { return }
        if incarnation > peers[index].member.incarnation {
            // The accusation concerns a newer incarnation than this node knows. Do not accept it yet, but ask the
            // sender for the member's current record.
            if isPlausible(incarnation, after: peers[index].member.incarnation) {
                send(.delta, to: sender, at: source, records: [.want(subject: short)], news: false)
            }
            return
        }
        suspect(short, accuser: accuser, evidence: evidence, now: now)
        // If the suspect recently failed to answer a ping that this node sent on behalf of another node, add this node
        // as a further accuser. That confirms the suspicion.
        if let failed = self.index(of: short).flatMap({ peers[$0].relayFailed }),
            now - failed < options.probeInterval * 2
        {
            suspect(short, accuser: me.id.short, evidence: .silence, now: now)
        }
    }

    mutating func applyDead(
        _ short: UInt64, incarnation: UInt64, accuser: UInt64, evidence: Evidence, from sender: UInt64,
        at source: SocketAddress,
        now: MonotonicTime
    ) {
        if short == me.id.short {
            refute(incarnation, toldBy: sender, at: source, now: now)
            return
        }
        guard let index = index(of: short) else { return }
        var member = peers[index].member
        guard (incarnation, MemberState.dead.rank) > (member.incarnation, member.state.rank),
            isPlausible(incarnation, after: member.incarnation)
        else { return }
        let wasPresent = member.state.isPresent
        member.incarnation = incarnation
        member.state = .dead
        replace(index, with: member, now: now)
        if wasPresent { emit(.dead, member) }
        broadcast(.dead(subject: short, incarnation: incarnation, accuser: accuser, evidence: evidence), now: now)
    }

    mutating func applyLeft(
        _ short: UInt64, incarnation: UInt64, from sender: UInt64, at source: SocketAddress, now: MonotonicTime
    ) {
        if short == me.id.short {
            // The statement is from an earlier run of this node. If this node is leaving now, `refute` does nothing.
            refute(incarnation, toldBy: sender, at: source, now: now)
            return
        }
        guard let index = index(of: short) else { return }
        var member = peers[index].member
        guard (incarnation, MemberState.left.rank) > (member.incarnation, member.state.rank),
            isPlausible(incarnation, after: member.incarnation)
        else { return }
        let wasLeft = member.state == .left
        member.incarnation = incarnation
        member.state = .left
        replace(index, with: member, now: now)
        if !wasLeft { emit(.leave, member) }
        broadcast(.left(subject: short, incarnation: incarnation), now: now)
    }

    /// Another member accuses this node of being suspect, dead or gone. Refutes with a higher incarnation. The
    /// accusation also lowers this node's trust in its own health, since it may have answered too slowly.
    mutating func refute(_ incarnation: UInt64, toldBy sender: UInt64, at source: SocketAddress, now: MonotonicTime) {
        guard isActive else { return }
        guard incarnation >= me.incarnation else {
            // This node has already refuted the accusation, but the sender missed the refutation: send the current
            // record.
            send(.delta, to: sender, at: source, records: [.alive(AliveRecord(me))], news: false)
            return
        }
        guard isPlausible(incarnation, after: me.incarnation) else { return }
        changeHealth(1)
        raiseIncarnation(above: incarnation, now: now)
    }

    /// Sends a member its own record at the address from which it was heard. If the record comes from a copy of the member,
    /// all gossip about it goes to the copy, and the member would refute it only after the next synchronisation. The
    /// record is sent once, because a host with several addresses may always send from another than it advertises.
    mutating func showRecord(to id: NodeID, at source: SocketAddress) {
        guard isActive, let member = member(id), let index = index(of: id.short),
            peers[index].shownIncarnation != member.incarnation
        else { return }
        peers[index].shownIncarnation = member.incarnation
        send(.delta, to: id.short, at: source, records: [.alive(AliveRecord(member))], news: false)
    }

    /// Publishes this node's record with a new incarnation above both the given one and its own.
    mutating func raiseIncarnation(above incarnation: UInt64, now: MonotonicTime) {
        digest ^= Membership.digestPart(me.id.short, me.incarnation)
        me.incarnation = max(me.incarnation, incarnation) + 1
        digest ^= Membership.digestPart(me.id.short, me.incarnation)
        viewChanged = now
        announceMyself(now: now)
    }

    /// Forgets members that have been dead or gone for `reapAfter`, except for their incarnations, see ``tombstones``.
    mutating func reap(now: MonotonicTime) {
        nextReap = .distantFuture
        var due: [Peer] = []
        for peer in peers where !peer.member.state.isPresent {
            let time = peer.changed + options.reapAfter
            if time > now { nextReap = min(nextReap, time) } else { due.append(peer) }
        }
        for peer in due {
            if let index = index(of: peer.short) { bury(peers.remove(at: index)) }
        }
    }

    private mutating func bury(_ peer: Peer) {
        if tombstones.updateValue(peer.member.incarnation, forKey: peer.short) == nil {
            tombstoneOrder.append(peer.short)
        }
        // Only the last 4,096 forgotten members keep their incarnations, so that memory stays bounded.
        while tombstoneOrder.count > 4_096 { tombstones[tombstoneOrder.removeFirst()] = nil }
        dead.setMember(peer.short, false)
        broadcasts.remove(subject: peer.short)
        emit(.reaped, peer.member)
    }

    /// Forgets a dead or departed member at once, see ``Input/forget(_:)``.
    mutating func forget(_ id: NodeID) {
        guard let index = index(of: id.short), peers[index].member.id == id, !peers[index].member.state.isPresent else {
            return
        }
        bury(peers.remove(at: index))
    }
}
