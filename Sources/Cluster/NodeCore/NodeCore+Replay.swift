// What a node does differently while it replays a long ``Backlog``. Its state is then far behind the cluster's, and perhaps
// behind what it has shown itself before a restart. So it decides nothing from that state, and tells nobody of it.
import Consensus
import Model
import Protocol

extension NodeCore {
    public var isReplaying: Bool { backlog.goal != nil }

    /// How far the replay has come; nil without one.
    package var replayProgress: String? { backlog.goal.map { "it has applied \(state.appliedIndex) of \($0) entries" } }

    /// Whether this follower takes no further entries for now. Otherwise the log of a node that applies more slowly than the
    /// leader writes would grow without limit.
    var isBacklogFull: Bool { backlog.bytes > options.snapshotBytes }

    mutating func endSlice() {
        guard let raft else { return }
        let wasReplaying: Bool = isReplaying
        let isFed: Bool = raft.leader != nil && fitness.refusal == nil
        let known: UInt64 = max(raft.commitIndex, isFed ? raft.leadersCommitIndex : 0)
        // A leader's own entries are no replay: they are limited by the commands that wait for their results.
        backlog.endTurn(
            applied: state.appliedIndex, known: known,
            isInStep: raft.isLeader ? isCurrentLeader : isFed && state.appliedIndex >= known)
        guard isReplaying != wasReplaying else { return }
        changes.topics.formUnion(isReplaying ? [.members] : ChangeTopic.allCases)
        changes.pods = true
        let news: String =
            backlog.goal.map { "replaying the log from entry \(state.appliedIndex) to \($0); requests wait until then" }
            ?? "replayed the log up to entry \(state.appliedIndex)"
        effects.append(.log(.info, news))
    }

    /// The answer to a request that must wait for the end of the replay. Its code makes clients try again.
    func replayRefusal(of request: AccessRequest, by authority: Authority) -> CoterieError? {
        guard let progress = replayProgress else { return nil }
        // The permissions of pods and credentials are part of the state.
        let isTrusted: Bool = authority == .operator || authority == .console
        switch request {
        case .query(.version): return nil
        case .query(let query) where isTrusted && query.isLocal: return nil
        case .query(.problems), .query(.metrics), .order("stop"), .order("log-level"), .images, .replicas:
            if isTrusted { return nil }
        default: break
        }
        return CoterieError(
            .noLeader, "node \(options.name) is replaying its log: \(progress)", hint: "wait, or use another node")
    }
}
