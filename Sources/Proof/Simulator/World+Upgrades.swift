// Simulates rolling upgrades. A feature level is the version of what the cluster's log may contain. All nodes begin
// with an old release, and one after another get a new release that supports one more level. This happens under load
// and during all faults, and some nodes return to the old release. The cluster may raise its level only when every
// member supports the new one. See docs/internals/raft.md, "Feature levels".
import Consensus
import Model
import NodeCore
import Protocol

extension WorldSettings {
    public struct Upgrade: Sendable {
        /// The levels that the two releases know.
        public var from: Int
        public var to: Int
        /// If true, an operator pins ("holds") the cluster's level before the first upgrade, and ends the hold when all
        /// nodes run the next release.
        public var isHeld = false
        /// The last node joins late with the previous release, when all other nodes already run the next release.
        public var isLastLate = false

        public init(from: Int, to: Int) { (self.from, self.to) = (from, to) }
    }
}

/// What the oracle knows of the cluster's feature level, from the committed commands alone.
struct LevelLedger {
    var isHeld = false
    /// Each rise of the level: the index of the log entry, and the new level.
    var rises: [(index: UInt64, level: Int)] = []

    /// The level after the entry with this index.
    func level(at index: UInt64) -> Int { rises.last { $0.index <= index }?.level ?? 0 }
}

extension World {
    /// The node that is upgraded last, after the faults are over. While it is a member and runs the previous release,
    /// the cluster cannot raise its level, so the other nodes may safely return to that release.
    private var last: SimulatedHost { hosts[hosts.count - 1] }

    func planUpgrade() {
        guard let upgrade = settings.upgrade else { return }
        for host in hosts { host.installedLevel = upgrade.from }
        if upgrade.isLastLate {
            last.isLate = true
            schedule(
                after: .milliseconds(settings.chaos.nanoseconds / 1_000_000 * 4 / 5),
                .later { [weak self] in
                    guard let self else { return }
                    self.last.isLate = false
                    self.schedule(after: .zero, .start(self.last.index))
                })
        }
        schedule(after: .milliseconds(800), .later { [weak self] in self?.replaceOneRelease() })
    }

    func planLevels() {
        guard let first = settings.levels.first else { return }
        install(level: first)
        let part: TimeSpan = settings.chaos / settings.levels.count
        for (step, level) in settings.levels.enumerated().dropFirst() {
            after(part * step) { $0.install(level: level) }
        }
    }

    /// Gives all nodes the release of this level at once.
    private func install(level: Int) {
        for host in hosts {
            host.installedLevel = level
            if host.isUp, host.level < level { restart(host.index) }
        }
    }

    private func replaceOneRelease() {
        guard !isPeaceful, let upgrade = settings.upgrade else { return }
        schedule(after: random(20_000..<300_000), .later { [weak self] in self?.replaceOneRelease() })
        if upgrade.isHeld, !oracle.levels.isHeld { return order(.hold(true), sequence: 1) }
        let host = hosts[Int(generator.next() % UInt64(hosts.count))]
        guard host.isUp, !host.isStopping, !host.isLate else { return }
        let returns = host.level == upgrade.to
        if returns {
            guard upgrade.isHeld || last.installedLevel == upgrade.from && isMember(last), chance(0.3) else { return }
        } else {
            guard upgrade.isHeld || host !== last else { return }
        }
        host.installedLevel = returns ? upgrade.from : upgrade.to
        note(33, UInt64(host.index), text: "node \(host.index) gets the release of level \(host.installedLevel)")
        if returns { statistics.returns += 1 } else { statistics.upgrades += 1 }
        host.isStopping = true
        feed(host.index, .shutdown)
    }

    private func isMember(_ host: SimulatedHost) -> Bool {
        guard let payload = oracle.committedConfigurations.last?.payload,
            let configuration = try? RaftConfiguration(decoding: payload)
        else { return false }
        return configuration.members.contains(host.id)
    }

    /// The faults are over: all nodes get the next release.
    func finishUpgrade() {
        if !settings.levels.isEmpty { install(level: FeatureLevel.highest) }
        guard let upgrade = settings.upgrade else { return }
        install(level: upgrade.to)
        if upgrade.isHeld { endHold() }
    }

    /// Releases the hold on the feature level once all nodes are upgraded. Keeps checking until the end of the run,
    /// because the command that set the hold may still be in flight.
    private func endHold() {
        schedule(after: .milliseconds(200), .later { [weak self] in self?.endHold() })
        guard oracle.levels.isHeld, let upgrade = settings.upgrade else { return }
        if hosts.allSatisfy({ $0.isUp && $0.level == upgrade.to }) { order(.hold(false), sequence: 2) }
    }

    /// Sends an operator's command about the feature level. Callers repeat it until it is committed.
    private func order(_ command: LevelCommand, sequence: UInt64) {
        let host = hosts[Int(generator.next() % UInt64(hosts.count))]
        let command = ClientCommand(
            session: SessionID(high: 1, low: 1), sequence: sequence, firstOutstanding: sequence,
            command: .level(command))
        feed(host.index, .request(RequestID(connection: 0, channel: 1), .command(command), .operator))
    }

    /// Handles a node that the cluster refuses because its release is too old: installs the next release, as the
    /// refusal tells an operator to do.
    func refusedForLevel(_ host: SimulatedHost, _ why: CoterieError) throws {
        guard let upgrade = settings.upgrade, host.level < oracle.replica.level, !isMember(host) else {
            throw Violation("node \(host.index) of level \(host.level) is a member, and has no place any more: \(why)")
        }
        note(34, UInt64(host.index), text: "node \(host.index) is refused for its level")
        statistics.refusedReleases += 1
        host.installedLevel = upgrade.to
        restart(host.index)
    }
}

extension ClusterOracle {
    /// Called when a new entry is committed, after the replica has applied it.
    mutating func checkLevel(_ entry: LogEntry, _ applied: [SavedState.Applied], _ world: World) throws {
        for item in applied where !item.isReplay {
            guard max(item.command.neededLevel, FeatureLevel.oldest) <= replica.level else {
                throw Violation("entry \(entry.index) needs a higher feature level than \(replica.level)")
            }
            if case .level(.hold(let isHeld)) = item.command.command { levels.isHeld = isHeld }
        }
        let before = levels.rises.last?.level ?? 0
        guard replica.level != before || entry.kind == .configuration else { return }
        guard replica.level >= before else { throw Violation("the feature level falls to \(replica.level)") }
        if replica.level > before {
            guard !levels.isHeld else { throw Violation("the feature level rises although it is held") }
            levels.rises.append((entry.index, replica.level))
        }
        guard let payload = committedConfigurations.last?.payload else { return }
        for member in try RaftConfiguration(decoding: payload).members {
            guard let host = world.index(of: member).map({ world.hosts[$0] }) else { continue }
            let known = host.isUp ? host.level : host.installedLevel
            guard known >= replica.level else {
                throw Violation(
                    "the cluster runs feature level \(replica.level), and its member \(host.index) knows up to \(known)"
                )
            }
        }
    }
}
