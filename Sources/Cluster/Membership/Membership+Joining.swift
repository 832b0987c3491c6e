// Joining and leaving: seed addresses, retries of dead members, this node's leave, and changes of its own tags.
import Model

/// An address at which to look for the cluster. The node's id is unknown until it answers.
struct SeedAddress: Hashable, Sendable {
    var address: SocketAddress
    var nextTry: MonotonicTime
    var backOff: BackOff
    /// Short id (the first 64 bits of the id) of the node that last answered at this address.
    var answeredBy: UInt64?
    /// The address is the one that this node announces as its own, so it is not tried.
    var isMe = false
}

extension Membership {
    mutating func join(_ addresses: [SocketAddress], now: MonotonicTime) {
        if !isActive {
            phase = .active
            me.state = .alive
            presentCount += 1
            digest ^= Membership.digestPart(me.id.short, me.incarnation)
            raiseIncarnation(above: me.incarnation, now: now)
            nextProbe = now + random(below: options.probeInterval)
            nextPushPull = now + options.pushPullInterval
            // The old timers ran out while this node was away. Start every suspicion again, so that suspects get
            // time to refute.
            for short in watched {
                guard let index = index(of: short) else { continue }
                peers[index].proof = nil
                peers[index].suspicion?.start = now
                peers[index].suspicion?.askedAgain = false
                peers[index].suspicion?.updateDeadline()
                watch(short)
            }
        }
        for address in addresses where !address.isUnspecified {
            if let index = seeds.firstIndex(where: { $0.address == address }) {
                seeds[index].nextTry = now
                seeds[index].backOff.reset()
            } else {
                // The name of a seed can stand for ever new addresses, so an older address makes room.
                if seeds.count == Membership.seedLimit {
                    guard let old = seeds.firstIndex(where: { !addresses.contains($0.address) }) else { continue }
                    seeds.remove(at: old)
                }
                let backOff: BackOff = BackOff(first: options.seedRetry, longest: options.seedRetryCeiling)
                seeds.append(SeedAddress(address: address, nextTry: now, backOff: backOff, isMe: address == me.address))
            }
        }
        for index in seeds.indices where seeds[index].isMe { seeds[index].nextTry = .distantFuture }
    }

    /// Pings the seed addresses that are due. An address is skipped while an alive or suspect member is there. All
    /// other addresses are retried forever, so that a cluster that was split, or started in the wrong order, comes
    /// together.
    mutating func trySeeds(now: MonotonicTime) {
        for index in seeds.indices where seeds[index].nextTry <= now {
            let seed = seeds[index]
            let isHere = peers.contains {
                $0.member.state.isPresent && ($0.member.address == seed.address || $0.short == seed.answeredBy)
            }
            if isHere {
                seeds[index].backOff.reset()
                seeds[index].nextTry = now + options.seedRetryCeiling
                continue
            }
            let wait: TimeSpan = seeds[index].backOff.next()
            // 75 to 125 percent of the delay, so that nodes that started together do not keep sending together.
            seeds[index].nextTry = now + wait * 3 / 4 + random(below: wait / 2)
            ping(0, at: seed.address, purpose: .seed, timeout: options.probeInterval, now: now)
        }
    }

    mutating func seedAnswered(_ address: SocketAddress, by short: UInt64, source: SocketAddress, now: MonotonicTime) {
        if let index = seeds.firstIndex(where: { $0.address == address }) { seeds[index].answeredBy = short }
        guard isActive else { return }
        // This is the first contact, so exchange the whole member list now. The regular exchange would begin only after
        // the hashes of the two lists had differed for a while.
        if let peer = peer(short), peer.member.state.isPresent { synchronise(with: peer, now: now) }
    }

    /// Whether this node joined so recently that all its knowledge comes from its first contact. Forwarding that
    /// knowledge would only repeat what the other members know.
    func isNewcomer(now: MonotonicTime) -> Bool { newcomerSince.map { now - $0 < options.probeInterval * 2 } ?? false }

    /// Pings one random dead member now and then. After a partition each side considers the other dead, and no other
    /// message would pass between the two sides.
    mutating func retryDead(now: MonotonicTime) {
        nextDeadRetry = .distantFuture
        guard let peer = dead.randomElement(using: &generator).flatMap(peer) else { return }
        nextDeadRetry = now + options.deadRetry / 2 + random(below: options.deadRetry)
        ping(peer.short, at: peer.member.address, purpose: .retryDead, timeout: options.probeInterval, now: now)
        // If datagrams have arrived from the member since it was declared dead, it runs but has not refuted its death.
        // Datagrams to it probably get lost, so repeat the ping over a stream.
        if peer.heard > peer.changed { pingByStream(peer, sequence) }
    }

    mutating func update(tags: [String: String], meta: [UInt8], now: MonotonicTime) {
        guard Membership.fits(name: me.name, tags: tags, meta: meta, version: me.version) else {
            counters.updatesRefused += 1
            return
        }
        guard tags != me.tags || meta != me.meta else { return }
        me.tags = tags
        me.meta = meta
        guard isActive else { return }
        raiseIncarnation(above: me.incarnation, now: now)
        emit(.update, me)
    }

    /// Announces this node's leave to up to 16 members at once, because they will hear nothing else from it. Ordinary
    /// gossip then repeats the announcement until it has been sent often enough.
    mutating func leave(now: MonotonicTime) {
        guard isActive else { return }
        digest ^= Membership.digestPart(me.id.short, me.incarnation)
        presentCount -= 1
        me.state = .left
        phase = .leaving(until: now + options.leaveTimeout)
        broadcasts.remove(subject: me.id.short)
        let record = Record.left(subject: me.id.short, incarnation: me.incarnation)
        broadcast(record, now: now)
        outstanding.removeAll {
            if case .relay = $0.purpose { return false }
            return true
        }
        let told = randomPeers(16) { $0.member.state.isPresent }
        for peer in told { send(.gossip, to: peer.short, at: peer.member.address, records: [record], news: false) }
        if told.isEmpty { finishLeave() }
    }

    mutating func finishLeave() {
        phase = .left
        broadcasts = Broadcasts()
        outstanding = []
        effects.append(.left)
    }
}
