// Simulates copied nodes. A node's data directory is copied to another machine, and a second process starts there with
// the same id while the original still runs. It starts either at once or after the original has made further progress.
// The cluster must keep the process that it already knows, and the other one must end.
//
// A real agent detects such duplicates when streams are opened (`Node/PeerNetwork.swift`). The simulated streams follow
// the same rules, and use no knowledge that a real agent lacks. During a network split, the original and the copy
// cannot be told apart; CopiedNodeTests cover that case.
import Model
import NodeCore

extension World {
    /// The longest time that a copy may run beside its original.
    private static let copyTimeout = TimeSpan.seconds(10)

    /// The machine that gets the copies. It is not one of the cluster's machines.
    private var thief: SimulatedHost { hosts[hosts.count - 1] }

    func planCopies() {
        guard settings.copies > 0 else { return }
        schedule(after: .milliseconds(1_500), .later { [weak self] in self?.copyOne() })
        keepAllStreams()
    }

    private func keepAllStreams() {
        schedule(after: .milliseconds(500), .later { [weak self] in self?.keepAllStreams() })
        for host in hosts { keepStreams(of: host) }
    }

    /// Opens streams to all voters, as agents do periodically and when members or leaders change. Through these streams
    /// each voter knows which process runs under each node id, and can detect a second one.
    func keepStreams(of host: SimulatedHost) {
        guard settings.copies > 0 else { return }
        for (id, address) in host.core?.livingVoters ?? [] {
            guard let named = hosts.firstIndex(where: { $0.id == id && $0.address == address }) else { continue }
            dial(from: host.index, to: receiver(of: host.index, named: named))
        }
    }

    private func copyOne() {
        guard !isPeaceful, statistics.copies < settings.copies else { return }
        schedule(after: random(300_000..<1_200_000), .later { [weak self] in self?.copyOne() })
        let originals = hosts.filter { $0.isUp && !$0.isCopy && $0.core?.raft?.leader != nil }
        guard !thief.isUp, !thief.isLate, !originals.isEmpty else { return }
        let original = originals[Int(generator.next() % UInt64(originals.count))]
        note(36, UInt64(original.index), text: "node \(original.index) is copied")
        statistics.copies += 1
        thief.takeData(of: original)
        thief.isLate = true
        let delay = chance(0.5) ? random(5_000..<20_000) : random(300_000..<1_500_000)
        schedule(after: delay, .later { [weak self] in try self?.startCopy(of: original.index) })
    }

    /// Waits until the leader has a stream to the original, since it rightly keeps the process that it meets first. The
    /// stream may still be broken from an earlier copy of the leader itself.
    private func startCopy(of original: Int) throws {
        if let leader, leader != original, !hasStream(leader, original) {
            return schedule(after: .milliseconds(50), .later { [weak self] in try self?.startCopy(of: original) })
        }
        thief.isLate = false
        forgetOneStream(of: original)
        try start(thief.index)
        let life = thief.life
        schedule(after: World.copyTimeout, .later { [weak self] in try self?.checkCopyEnded(life) })
    }

    /// Breaks the streams between the original and another node, which may then meet the copy first and refuse the
    /// original. That node is never the leader: the leader decides which process stays, and accepts the first one that
    /// it meets as the node.
    private func forgetOneStream(of original: Int) {
        let other = Int(generator.next() % UInt64(settings.nodes))
        guard other != original, !(hosts[other].core?.raft?.isLeader ?? false) else { return }
        breakLink(from: original, to: other, confirm: false)
        breakLink(from: other, to: original, confirm: false)
    }

    private func checkCopyEnded(_ life: Int) throws {
        guard thief.isUp, thief.life == life else { return }
        throw Violation("a copy still runs beside its original after \(World.copyTimeout)")
    }

    // MARK: - Streams

    private func hasStream(_ one: Int, _ other: Int) -> Bool {
        links[link(one, other)].isOpen || links[link(other, one)].isOpen
    }

    /// Whether process `i` would answer if `asker` checked on an open stream that it is still there.
    private func answers(_ i: Int, _ asker: Int) -> Bool {
        hosts[i].isUp && hosts[i].pausedUntil <= now && reaches(i, asker) && reaches(asker, i)
    }

    /// The host that receives a frame addressed to the host `to`. If the sender has an open stream to another process
    /// with the same id, and that process still answers, the frame goes there, even if gossip names a new address.
    func receiver(of frameFrom: Int, named to: Int) -> Int {
        guard settings.copies > 0 else { return to }
        return hosts.indices.first {
            $0 != to && hosts[$0].id == hosts[to].id && links[link(frameFrom, $0)].isOpen && answers($0, frameFrom)
        } ?? to
    }

    /// Called when a stream is opened. Each end refuses the other if it already knows a live process with the same node
    /// id, unless the other is its leader. Returns whether the new stream was refused.
    func refusesDouble(from: Int, to: Int) -> Bool {
        guard settings.copies > 0 else { return false }
        for (newcomer, acceptor) in [(from, to), (to, from)] {
            guard let rival = rival(of: newcomer, at: acceptor) else { continue }
            guard hosts[acceptor].core?.follows(hosts[newcomer].id, at: hosts[newcomer].address) == true else {
                refuse(newcomer, by: acceptor)
                return true
            }
            breakLink(from: rival, to: acceptor, confirm: false)
            breakLink(from: acceptor, to: rival, confirm: false)
            refuse(rival, by: acceptor)
        }
        return false
    }

    private func refuse(_ double: Int, by acceptor: Int) {
        let why = CoterieError(.conflict, "node \(hosts[double].name) already runs")
        note(37, UInt64(double), UInt64(acceptor), text: "\(acceptor) refuses \(double) as a double")
        feed(double, .refusedAsDouble(why, by: hosts[acceptor].id))
    }

    private func rival(of newcomer: Int, at acceptor: Int) -> Int? {
        if hosts[acceptor].id == hosts[newcomer].id { return acceptor }
        return hosts.indices.first { rival in
            rival != newcomer && rival != acceptor && hosts[rival].id == hosts[newcomer].id && answers(rival, acceptor)
                && hasStream(rival, acceptor)
        }
    }
}
