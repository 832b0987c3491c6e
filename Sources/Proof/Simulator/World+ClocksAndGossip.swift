// Faults of clocks and gossip. Clocks run at different speeds, stand still or jump ahead. Gossip is false, late or
// repeated. The cluster may lose time but must not break any rule, because log order, votes and fencing tokens depend
// on neither clocks nor gossip. Only the expiry of leases and of job reservations depends on clocks, and the checks of
// those allow for drift and for each jump.
import Membership
import Model

extension World {
    /// Injects one of these faults. Returns false if all of them are switched off.
    func deceive() -> Bool {
        var kinds: [(Int) -> Void] = []
        if settings.suspensions { kinds.append { [unowned self] in suspend($0) } }
        if settings.clockJumps { kinds.append { [unowned self] in jumpClock($0) } }
        if settings.gossipLies { kinds += [lie, lie, lie] }
        guard !kinds.isEmpty else { return false }
        let leaders = hosts.indices.filter { hosts[$0].core?.raft?.isLeader ?? false }
        let victim =
            generator.chance(0.5)
            ? leaders.last ?? 0 : Int(generator.next() % UInt64(hosts.count))
        kinds[Int(generator.next() % UInt64(kinds.count))](victim)
        return true
    }

    // MARK: - Clocks

    /// Suspends the machine and its clock, as when a virtual machine migrates to another host.
    func suspend(_ i: Int) {
        let end = now + .microseconds(Int64(200_000 + generator.next() % 3_000_000))
        note(24, UInt64(i), text: "suspend \(i) until \(end)")
        statistics.suspensions += 1
        hosts[i].pausedUntil = max(hosts[i].pausedUntil, end)
        hosts[i].clock.stop(at: now, until: hosts[i].pausedUntil)
    }

    /// Makes the node's clock jump ahead.
    private func jumpClock(_ i: Int) {
        let span = TimeSpan.milliseconds(
            Int64(20 + generator.next() % (generator.chance(0.5) ? 400 : 10_000)))
        note(25, UInt64(i), UInt64(span.nanoseconds), text: "clock of \(i) jumps \(span)")
        statistics.clockJumps += 1
        hosts[i].clock.jump(by: span, at: now)
        clockJumps.append((now, span))
        oracle.clockJumped(by: span)
        if hosts[i].isUp, hosts[i].pausedUntil <= now { feed(i, .timer) }
    }

    /// Sets a wall clock ahead or back by up to a year, or corrects it.
    func stepWallClock(_ chosen: Int?) {
        let i = chosen ?? Int(generator.next() % UInt64(hosts.count))
        let sizes: [Int64] = [0, 2_000, 3_600_000, 365 * 86_400_000]
        let error = sizes[Int(generator.next() % 4)] * (generator.chance(0.5) ? 1 : -1)
        note(44, UInt64(i), UInt64(bitPattern: error), text: "wall clock of \(i) is off by \(error) ms")
        statistics.wallClockSteps += 1
        hosts[i].wallClockError = error
        if hosts[i].pausedUntil <= now { tellWallClock(i) }
    }

    func tellWallClock(_ i: Int) {
        let start: Int64 = 1_800_000_000_000
        feed(i, .wallClock(UInt64(start + (now - .zero).milliseconds + hosts[i].wallClockError)))
    }

    /// Total of all clock jumps since `time`.
    func jumped(since time: MonotonicTime) -> TimeSpan {
        clockJumps.reduce(.zero) { $1.time >= time ? $0 + $1.span : $0 }
    }

    /// The time until which a client may rely on a lease of this length that it requested at `asked`. Leaves an eighth
    /// as a margin for clocks of different speeds, as the client library does.
    func reliable(_ milliseconds: UInt64, since asked: MonotonicTime) -> MonotonicTime {
        asked + .milliseconds(Int64(milliseconds) * 7 / 8) - jumped(since: asked)
    }

    /// An upper bound for the current log time (the timestamp that leaders put on log entries), in milliseconds.
    var latestLogTime: UInt64 {
        let passed = Int64(now.nanoseconds)
        let most = passed + passed / 1_000_000 * settings.clockDrift + jumped(since: .zero).nanoseconds
        return UInt64(clamping: most / 1_000_000) + (settings.clockDrift > 0 ? 1 : 0)
    }

    // MARK: - Gossip

    /// Makes one node spread false gossip: that a live node is suspect or dead, or that a dead one is alive.
    private func lie(_ subject: Int) {
        let liars = hosts.indices.filter { $0 != subject && hosts[$0].isUp }
        guard !liars.isEmpty else { return }
        let liar = liars[Int(generator.next() % UInt64(liars.count))]
        let isUp = hosts[subject].isUp
        let choice = generator.next() % 3
        note(26, UInt64(liar), UInt64(subject), choice, text: "\(liar) lies about \(subject) \(isUp) \(choice)")
        for hearer in hosts.indices where hearer != subject && generator.chance(0.7) {
            if isUp, choice == 2, hearer != liar {
                // An operating system may report a live process as dead, for example if a firewall refused the
                // connection.
                statistics.lies += 1
                feed(hearer, .peerLost(hosts[subject].id, crashed: true))
                continue
            }
            let lie: GossipLie = isUp ? (choice == 0 ? .suspect : .dead) : .alive
            guard hearer != liar,
                let bytes = hosts[liar].core?.membership.forgery(
                    lie, about: hosts[subject].id, to: hosts[hearer].id)
            else { continue }
            statistics.lies += 1
            for _ in 0..<1 + generator.next() % 2 {
                schedule(
                    after: .microseconds(Int64(100 + generator.next() % 400_000)),
                    .datagram(from: liar, to: hearer, bytes))
            }
        }
    }

    /// May deliver a datagram again, much later.
    func repeatLater(_ bytes: [UInt8], from: Int, to: Int) {
        guard !isPeaceful, settings.lateGossip > 0, traffic.chance(settings.lateGossip) else { return }
        schedule(
            after: .microseconds(Int64(50_000 + traffic.next() % 4_000_000)),
            .datagram(from: from, to: to, bytes))
    }
}
