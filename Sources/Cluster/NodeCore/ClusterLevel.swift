// The feature level of the cluster, a number that says which commands its log may contain (see
// `Model/FeatureLevel.swift`). The leader raises the level when every member's release supports a higher one.
// Commands that need a higher level are refused. A node that meets a log entry of an unknown level stops instead of
// applying the entry wrongly.
//
// A new cluster begins at level 0, and a stopped one may have any level. Below `FeatureLevel.oldest`, the floor, a node
// only applies the log: the leader writes nothing but the raise, and commands and pods wait for it.
import Consensus
import Membership
import Model
import Protocol
import Wire

/// A node's local state about feature levels. The level itself is in ``ReplicatedState``.
struct LevelNotes: Sendable {
    /// If a proposal to raise the level has had no effect after this time, the leader repeats it.
    fileprivate static let repetition = TimeSpan.seconds(1)
    /// How long a leader of the previous release gets to raise a new cluster to the floor.
    fileprivate static let patience: TimeSpan = .seconds(5)

    /// The level that this leader proposed last, and when.
    fileprivate(set) var proposed: (level: Int, at: MonotonicTime)?
    /// The log continues with an entry that this node cannot apply. The node applies nothing more, and its process
    /// ends.
    fileprivate(set) var isBeyond = false
    /// Since when this node has followed a leader of an older release below the floor.
    fileprivate var heldBackSince: MonotonicTime?

    /// Resets the state when this node begins to lead.
    mutating func beginsToLead() { proposed = nil }
}

extension NodeCore {
    /// The highest level that each voter and learner knows, as far as gossip tells. A member that is down counts with
    /// the level that it announced last.
    private func knownLevels() -> [(id: NodeID, level: Int)] {
        // Worker nodes that are down do not count. If such a node returns with a release that is too old, it is
        // refused.
        let counting: [NodeID] = (raft?.configuration.members ?? []).filter {
            !state.scheduling.has(.worker, $0) || membership.member($0)?.state.isPresent == true
        }
        return counting.map { id in
            guard id != options.id else { return (id, options.highestLevel) }
            return (id, membership.member(id).flatMap { GossipMeta(decoding: $0.meta) }?.level ?? 0)
        }
    }

    /// The names of the voters and learners that do not know this level.
    private func laggards(below level: Int) -> [String] {
        knownLevels().filter { $0.level < level }.map { displayName($0.id) }
    }

    // MARK: - The floor

    var isBelowFloor: Bool { state.level < options.oldestLevel }

    /// The running members whose release does not know this level.
    private func runningMembers(below level: Int) -> [NodeID] {
        let heard: [NodeID] = raft?.peersHeard(since: now - VoterPlan.contactTimeout) ?? []
        return membership.members.filter { member in
            (member.state.isPresent || heard.contains(member.id) || member.id == raft?.leader)
                && raft?.configuration.members.contains(member.id) == true
                && GossipMeta(decoding: member.meta)?.level ?? 0 < level
        }.map(\.id)
    }

    /// Ends this process if an older release keeps the cluster below the floor. A rise would stop those nodes, which may
    /// be the majority. A node that lags cannot tell, because the cluster may have risen already.
    mutating func leaveOlderCluster() {
        guard let raft, let leader = raft.leader, raft.isLeader ? isCurrentLeader : followsLeaderClosely,
            state.appliedIndex >= raft.leadersCommitIndex
        else { return levels.heldBackSince = nil }
        // A leader of this release decides for itself.
        let older: [NodeID] = runningMembers(below: raft.isLeader ? options.oldestLevel : options.highestLevel)
        guard raft.isLeader ? !older.isEmpty : older.contains(leader) else { return levels.heldBackSince = nil }
        let since: MonotonicTime = levels.heldBackSince ?? now
        levels.heldBackSince = since
        let canRise: Bool = runningMembers(below: options.oldestLevel).isEmpty
        guard !canRise || now - since >= LevelNotes.patience else { return }
        let step: String =
            canRise
            ? "start this node with \(FeatureLevel.oldestRelease) again, and let the level rise (coterie status says what it waits for)"
            : "upgrade all nodes to \(FeatureLevel.oldestRelease) first"
        fence(
            CoterieError(
                .notAllowed,
                "this release needs feature level \(options.oldestLevel), and the cluster runs \(state.level) "
                    + "with an older release on \(older.map(displayName).sorted().joined(separator: ", "))",
                hint: "\(step); or stop all nodes, and start them with this release. The node's data are whole"))
    }

    // MARK: - At the leader

    /// Raises the cluster's level as soon as every voter and learner knows a higher one. Neither absent members nor a
    /// hold keep it below the floor.
    mutating func raiseLevel() {
        guard state.level < options.highestLevel, isCurrentLeader, knowsRealTime, !isFenced,
            !(raft?.isChangingConfiguration ?? true),
            levels.proposed.map({ now - $0.at >= LevelNotes.repetition }) ?? true
        else { return }
        let known: Int = state.isLevelHeld ? 0 : knownLevels().map(\.level).min() ?? 0
        let level: Int = max(known, options.oldestLevel)
        guard level > state.level else { return }
        levels.proposed = (level, now)
        // The raise gets a log entry of its own, which no client waits for. If this node stops leading, nobody repeats
        // it: the next leader decides by what it knows of the members.
        let raise = ClientCommand(
            session: SessionID(high: 0, low: 0), sequence: 0, firstOutstanding: 0, command: .level(.raise(level)))
        propose(state.isLevelHeld ? liftingHold(for: raise) : [raise], state.milliseconds)
    }

    /// The commands that raise a held level and hold it again, in one entry.
    private mutating func liftingHold(for raise: ClientCommand) -> [ClientCommand] {
        let session = SessionID(using: &generator)
        func own(_ sequence: UInt64, _ command: StateCommand) -> ClientCommand {
            ClientCommand(session: session, sequence: sequence, firstOutstanding: sequence, command: command)
        }
        // A release below the floor overlooks a raise that is not an entry's first command, and would apply what follows
        // by its own rules. It cannot decode this renewal, which changes nothing, and so it stops here.
        let barrier: StateCommand = .credential(.renew(CredentialID(0), until: 0))
        return [own(1, .level(.hold(false))), raise, own(2, .level(.hold(true))), own(3, barrier), own(4, .endSession)]
    }

    /// The level that a node must know to join: the cluster's, or the one that it is about to get.
    var levelToJoin: Int { state.isLevelHeld ? state.level : max(state.level, levels.proposed?.level ?? 0) }

    // MARK: - Clients and other nodes

    /// The error for a command that needs a higher level than the cluster's; nil if the level is high enough. The check
    /// uses this node's applied state. So if the command passes, the entry that raised the level is already committed,
    /// and precedes the command in every leader's log.
    func levelRefusal(needing needed: Int) -> CoterieError? {
        guard needed > max(state.level, options.oldestLevel) else { return nil }
        let behind = laggards(below: needed)
        if behind.isEmpty, !state.isLevelHeld {
            // Clients retry `noLeader` automatically, so the command succeeds once the level is raised.
            return CoterieError(.noLeader, "the cluster is about to take feature level \(needed)", hint: "try again")
        }
        return CoterieError(
            .conflict, "this needs feature level \(needed), and the cluster runs \(state.level)",
            hint: behind.isEmpty
                ? "end the upgrade with: coterie upgrade finish"
                : "run the newest release on every node; an older one runs on \(behind.joined(separator: ", "))")
    }

    /// The error for a node whose release supports feature levels only up to `level`; nil if that is enough for this
    /// cluster. The driver calls this when another node opens a stream.
    public func refusal(ofNodeAtLevel level: Int) -> CoterieError? {
        guard level < state.level else { return nil }
        return CoterieError(
            .conflict,
            "the cluster \(options.cluster) runs feature level \(state.level), and this node's release knows up to \(level)",
            hint: "start it with the release that the other nodes run")
    }

    /// The level that clients can use: the cluster's, or the one that it is about to take. Commands that need the
    /// coming level wait until it is raised.
    public var usableLevel: Int {
        let coming: Int = state.isLevelHeld ? 0 : knownLevels().map(\.level).min() ?? options.highestLevel
        return max(state.level, coming, options.oldestLevel)
    }

    /// The feature levels, for the status document.
    package var levelDocument: JSONValue {
        [
            "cluster": JSONValue(state.level), "node": JSONValue(options.highestLevel),
            "held": .bool(state.isLevelHeld),
            "waitsFor": .array(laggards(below: options.highestLevel).map { .string($0) }),
        ]
    }

    // MARK: - From the log

    /// The commands of an entry. Nil if this node cannot apply it; then the process ends, and the state stays as it was
    /// before the entry.
    mutating func readable(_ entry: LogEntry) -> LogPayload? {
        guard let payload = try? LogPayload(decoding: entry.payload) else {
            stopApplying("entry \(entry.index) of the log was written by a newer release")
            return nil
        }
        var needed = 0
        if case .level(.raise(let level))? = payload.commands.first?.command, !state.isLevelHeld { needed = level }
        // A real older release cannot even decode newer commands. This check is for tests, which imitate an older
        // release by lowering `highestLevel`.
        if options.highestLevel < FeatureLevel.highest {
            needed = payload.commands.reduce(needed) { max($0, $1.neededLevel) }
        }
        guard needed > options.highestLevel else { return payload }
        stopApplying(
            "entry \(entry.index) of the log needs feature level \(needed), and this release knows up to \(options.highestLevel)"
        )
        return nil
    }

    /// Stops this node, because the log continues with entries that this release does not understand.
    mutating func stopApplying(_ why: String) {
        levels.isBeyond = true
        backlog = Backlog()
        // As after a failure of the disk, this node must not lead, because its state no longer advances.
        raftInput(.storageFailed)
        fence(
            CoterieError(
                .notAllowed, "\(why); nothing from there on was applied here",
                hint: "start this node with the release that the other nodes run; its data are whole"))
    }
}
