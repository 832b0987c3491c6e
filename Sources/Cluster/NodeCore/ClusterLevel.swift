// The feature level of the cluster (see `Protocol/FeatureLevel.swift`): the leader raises it when every member is ready, commands
// that need a higher one are refused, and a node that meets what it does not know stops instead of applying it wrongly.
import Consensus
import Model
import Protocol
import Wire

/// A node's notes about feature levels. The level itself is in ``ReplicatedState``.
struct LevelNotes: Sendable {
    /// A proposal that changed nothing is repeated after this time.
    fileprivate static let repetition = TimeSpan.seconds(1)

    /// The level that this leader proposed last, and when.
    fileprivate(set) var proposed: (level: Int, at: MonotonicTime)?
    /// The log goes on with an entry that this node can not apply. It applies nothing more, and its process ends.
    fileprivate(set) var isBeyond = false

    /// This node begins to lead.
    mutating func beginsToLead() { proposed = nil }
}

extension NodeCore {
    /// The highest level that each voter and learner knows, as far as gossip tells. Those that are down count as they were when
    /// they were heard last.
    private func knownLevels() -> [(id: NodeID, level: Int)] {
        // An absent worker is refused when it returns with an older release.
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

    // MARK: - At the leader

    /// Raises the cluster's level as soon as every voter and learner knows a higher one.
    mutating func raiseLevel() {
        guard state.level < options.highestLevel, !state.isLevelHeld, raft?.isReady ?? false,
            !(raft?.isChangingConfiguration ?? true),
            levels.proposed.map({ now - $0.at >= LevelNotes.repetition }) ?? true
        else { return }
        guard let level = knownLevels().map(\.level).min(), level > state.level else { return }
        levels.proposed = (level, now)
        // An entry of its own, which no client waits for. If this node stops leading, nobody repeats it: the next leader decides
        // by what it knows of the members.
        let raise = ClientCommand(
            session: SessionID(high: 0, low: 0), sequence: 0, firstOutstanding: 0, command: .level(.raise(level)))
        propose([raise], state.milliseconds)
    }

    /// The level that a node must know to join: the cluster's, or the one that it is about to get.
    var levelToJoin: Int { state.isLevelHeld ? state.level : max(state.level, levels.proposed?.level ?? 0) }

    // MARK: - Clients and other nodes

    /// Why the cluster does not take the command at its level; nil if it does. Because this node asks its own applied state, the
    /// entry that raised the level is committed before the command can reach any leader.
    func levelRefusal(needing needed: Int) -> CoterieError? {
        guard needed > state.level else { return nil }
        let behind = laggards(below: needed)
        if behind.isEmpty, !state.isLevelHeld {
            // The client asks again by itself.
            return CoterieError(.noLeader, "the cluster is about to take feature level \(needed)", hint: "try again")
        }
        return CoterieError(
            .conflict, "this needs feature level \(needed), and the cluster runs \(state.level)",
            hint: behind.isEmpty
                ? "end the upgrade with: coterie upgrade finish"
                : "run the newest release on every node; an older one runs on \(behind.joined(separator: ", "))")
    }

    /// Why a node whose release knows feature levels up to this one can not take part; nil if it can. Drivers ask when another
    /// node opens a stream.
    public func refusal(ofNodeAtLevel level: Int) -> CoterieError? {
        guard level < state.level else { return nil }
        return CoterieError(
            .conflict,
            "the cluster \(options.cluster) runs feature level \(state.level), and this node's release knows up to \(level)",
            hint: "start it with the release that the other nodes run")
    }

    /// The level that clients can use: the cluster's, or the one that it is about to take. Commands wait for that.
    var usableLevel: Int {
        state.isLevelHeld ? state.level : max(state.level, knownLevels().map(\.level).min() ?? options.highestLevel)
    }

    /// For the status document.
    var levelDocument: JSONValue {
        [
            "cluster": JSONValue(state.level), "node": JSONValue(options.highestLevel),
            "held": .bool(state.isLevelHeld),
            "waitsFor": .array(laggards(below: options.highestLevel).map { .string($0) }),
        ]
    }

    // MARK: - From the log

    /// The commands of an entry. Nil if this node can not apply it; then the process ends, and the state stays as it was before
    /// the entry.
    mutating func readable(_ entry: LogEntry) -> LogPayload? {
        guard let payload = try? LogPayload(decoding: entry.payload) else {
            stopApplying("entry \(entry.index) of the log was written by a newer release")
            return nil
        }
        var needed = 0
        if case .level(.raise(let level))? = payload.commands.first?.command, !state.isLevelHeld { needed = level }
        // A release that is older in earnest cannot even read newer commands. Tests lower the level of this one.
        if options.highestLevel < FeatureLevel.highest {
            needed = payload.commands.reduce(needed) { max($0, $1.neededLevel) }
        }
        guard needed > options.highestLevel else { return payload }
        stopApplying(
            "entry \(entry.index) of the log needs feature level \(needed), and this release knows up to \(options.highestLevel)"
        )
        return nil
    }

    /// The cluster goes on with what this release does not know.
    mutating func stopApplying(_ why: String) {
        levels.isBeyond = true
        backlog = []
        // As after a failure of the disk, this node must not lead, because its state stands still.
        raftInput(.storageFailed)
        fence(
            CoterieError(
                .notAllowed, "\(why); nothing from there on was applied here",
                hint: "start this node with the release that the other nodes run; its data are whole"))
    }
}
