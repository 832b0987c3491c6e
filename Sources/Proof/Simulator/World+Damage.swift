// Simulates disk damage and lost data directories. The "budget" is the amount of damage that the cluster is designed to
// survive. A run stays within the budget or deliberately exceeds it.
//
// Within the budget, fewer than half of the voters may be damaged at one time, or be gone but still listed as voters.
// Voters are counted in a committed configuration that is not about to change. Then some voter has an intact copy of
// every committed entry, and everything must heal. A node that has lost its stored Raft term can recover only after
// hearing from every voter that it knows. So a node may lose its term only while no other node is damaged or gone.
//
// Beyond the budget any number of nodes may be damaged. The cluster may then stop working, but must never give a wrong
// answer. Lost data directories always stay within the budget: if a majority has no data at all, it bootstraps a new
// cluster, and no software could know better.
import Consensus
import Journal
import Model
import NodeCore
import Wire

extension World {
    struct Budget {
        var mayDamage: Bool
        var mayLoseTerm: Bool
        var mayWipe: Bool
    }

    func budget(for i: Int) -> Budget {
        let none = Budget(mayDamage: false, mayLoseTerm: false, mayWipe: false)
        guard settings.damage != .none, let known = knownConfiguration, known.members.contains(hosts[i].id) else {
            return none
        }
        let spent =
            hosts.filter { $0.isMarkedDamaged && $0.index != i }.count
            + retired.filter { known.members.contains($0.id) }.count
        let isWithin = spent < (known.voters.count - 1) / 2
        let isBeyond = settings.damage == .beyondBudget
        let othersLost = hosts.contains { $0.isTermSpoiled && $0.index != i }
        let areAllMembers = hosts.allSatisfy { known.members.contains($0.id) }
        return Budget(
            mayDamage: isWithin && !othersLost || isBeyond,
            mayLoseTerm: isWithin && spent == 0 && !othersLost && retired.isEmpty || isBeyond,
            mayWipe: isWithin && areAllMembers && !othersLost && retired.count < 3)
    }

    /// The configuration to which the budget applies: that of the newest leader, if the leader is ready and no change
    /// is under way; otherwise the last one known.
    private var knownConfiguration: RaftConfiguration? {
        let leaders = hosts.compactMap { $0.core?.raft }.filter { $0.isReady }
        guard let raft = leaders.max(by: { $0.term < $1.term }), !raft.configuration.isJoint,
            !raft.isChangingConfiguration
        else { return stableConfiguration }
        stableConfiguration = raft.configuration
        return raft.configuration
    }

    // MARK: - Damage

    /// May damage the disk of a node that was just killed.
    func maybeDamage(_ i: Int) throws {
        guard settings.damage != .none, !hosts[i].isUp, chance(0.7) else { return }
        try damage(i, times: 1 + generator.next() % 3)
    }

    /// Sets up the most dangerous moment for a damaged log. The leader commits entries while a minority is cut off.
    /// Then the leader's disk is damaged, and it can only reach that minority. Together they have a majority, but no
    /// intact copy of these entries.
    private func damageBesideLaggards() {
        guard let leader = hosts.firstIndex(where: { $0.core?.raft?.isReady ?? false }),
            let configuration = hosts[leader].core?.raft?.configuration, !configuration.isJoint
        else { return }
        var others = configuration.voters.compactMap { index(of: $0) }.filter { $0 != leader }
        others.shuffle(using: &generator)
        let laggards = Array(others.prefix((configuration.voters.count - 1) / 2))
        note(21, UInt64(leader), text: "laggards \(laggards) of \(leader)")
        clientSides = clients.map { _ in 0 }
        sides = hosts.indices.map { laggards.contains($0) ? 1 : 0 }
        networkChanged()
        schedule(
            after: random(150_000..<500_000),
            .later { [weak self] in
                guard let self, !self.isPeaceful else { return }
                self.crash(leader, powered: self.chance(0.5))
                try self.damage(leader, times: 3)
                self.sides = self.hosts.indices.map { $0 == leader || laggards.contains($0) ? 0 : 1 }
                self.networkChanged()
                self.schedule(after: self.random(5_000..<50_000), .start(leader))
            })
    }

    /// Kills a node, then damages its disk or deletes its data.
    func damageOrWipe(_ i: Int) throws {
        if settings.partitions, chance(0.4) { return damageBesideLaggards() }
        crash(i, powered: chance(0.5))
        schedule(after: random(10_000..<800_000), .start(i))
        if chance(0.3), budget(for: i).mayWipe { return wipe(i) }
        try damage(i, times: 1 + generator.next() % 3)
    }

    /// Each damage is judged by what the disk held before the first. A floor in between may be an overestimate.
    private func damage(_ i: Int, times: UInt64) throws {
        var owedAtFirst: LogPosition?
        for _ in 0..<times { try damage(i, owedAtFirst: &owedAtFirst) }
    }

    private func damage(_ i: Int, owedAtFirst: inout LogPosition?) throws {
        let host = hosts[i]
        let budget = budget(for: i)
        guard budget.mayDamage, !host.isUp else { return }
        let disks = host.disks
        if budget.mayLoseTerm, chance(0.1) {
            // The journal's directory is gone; snapshots and promises remain.
            let owed = try endOfLog(host)
            note(18, UInt64(i), text: "damage \(i) journal gone")
            disks.journal.wipe()
            statistics.damages += 1
            return host.spoil(isTermLost: true, ofSnapshots: false, owed: owed)
        }
        // Only damage a journal that still has segments. Without them the disk looks like that of a new node.
        guard try disks.journal.list().contains(where: { $0.hasPrefix("segment-") }),
            let target = DiskDamage.pick(log: disks.journal, snapshots: disks.snapshots, using: &generator),
            let before = target.disk.contents(target.name)
        else { return }
        let was = try verify(host)
        let end = try endOfLog(host)
        let unwritten = DiskDamage.spoil(target, using: &generator)
        let found = try verify(host)
        let isTermLost = found.recovery?.isTermLost ?? false
        let owed = owedAtFirst ?? max(was.recovery?.floor ?? .zero, end)
        owedAtFirst = owed
        let isCovered =
            try endOfLog(host) == end && found.recovery == was.recovery
            || found.recovery.map { $0.floor >= owed || $0.isTermLost && !$0.isFloorKnown } ?? false
        if !isTermLost, was.hardState == nil, found.hardState != nil {
            // Earlier damage had destroyed the stored term and vote, and this damage has brought back an older version
            // of them. The fault model excludes that case, so undo the damage.
            return target.disk.place(target.name, before)
        }
        if !isTermLost, found.hardState != was.hardState {
            throw Violation(
                "node \(i): damage to \(target.name) makes \(was.hardState as Any) of \(found.hardState as Any)")
        }
        if !isCovered, !DiskDamage.isLastWriteLost(unwritten, of: target, found) {
            throw Violation("node \(i): damage to \(target.name) hides that \(owed) was there: \(found)")
        }
        // Undo damage that is outside the fault model or the budget. In particular, if the very last write disappears
        // as a whole, it looks like a write that a crash cut off. The journal could tell the difference only with a
        // second record of what was synced.
        guard isCovered, !isTermLost || budget.mayLoseTerm else { return target.disk.place(target.name, before) }
        note(18, UInt64(i), found.recovery?.floor.index ?? 0, text: "damage \(i) \(target.name) \(found.outcome)")
        statistics.damages += 1
        host.spoil(isTermLost: isTermLost, ofSnapshots: target.name.hasSuffix(".snap"), owed: end)
    }

    private func verify(_ host: SimulatedHost) throws -> JournalReport {
        let newest = try SnapshotStore(disk: host.disks.snapshots, cluster: SimulatedStorage.cluster).newest()
        return try Journal.verify(
            disk: host.disks.journal, identity: SimulatedStorage.options(host.id).identity,
            snapshot: newest.snapshot?.metadata ?? .none)
    }

    /// The last entry of the log that can still be read.
    private func endOfLog(_ host: SimulatedHost) throws -> LogPosition {
        try Journal.open(disk: host.disks.journal.copy(), options: SimulatedStorage.options(host.id)).recovered
            .lastReadable
    }

    /// Handles an agent that refuses to start. It does so when it has lost data and the readable part of its log names
    /// no other voter that could have a copy. If the cluster does have other voters, this acts as an operator would: it
    /// removes the data, and the node returns as a new one.
    func refused(_ i: Int) throws {
        if settings.damage == .withinBudget {
            guard let known = knownConfiguration, known.voters.count > 1 else {
                throw Violation("node \(i) refuses to start, and nobody else has what it lost")
            }
            wipe(i)
            return schedule(after: .milliseconds(300), .start(i))
        }
        note(19, UInt64(i), text: "refused \(i)")
        hosts[i].isRefused = true
    }

    // MARK: - Lost data directories

    func wipe(_ i: Int) {
        note(20, UInt64(i), text: "wipe \(i)")
        retired.append((hosts[i].id, i))
        hosts[i].wipe(newID: NodeID(high: generator.next(), low: seed))
        loseContent(of: i)
        statistics.wipes += 1
    }

    /// Does what an operator does about nodes that are gone: asks the leader to remove them.
    func removeRetired() {
        guard !retired.isEmpty else { return }
        guard let i = hosts.indices.first(where: { hosts[$0].core?.raft?.isReady ?? false }),
            let configuration = hosts[i].core?.raft?.configuration, !configuration.isJoint,
            let gone = retired.first(where: { configuration.members.contains($0.id) })
        else { return }
        let order: JSONValue = ["verb": "remove", "node": .string(gone.id.description)]
        feed(i, .request(RequestID(connection: 0, channel: 0), .admin(order), .operator))
    }

    // MARK: - The end of a run beyond the budget

    /// Beyond the budget there may be no leader any more. The answers that clients did get are still checked.
    func pollBeyondBudget() throws {
        guard now - peaceSince < .seconds(6) else {
            try checkHistory()
            statistics.healing = now - peaceSince
            return enter(.done)
        }
        schedule(after: .milliseconds(50), .poll)
    }
}
