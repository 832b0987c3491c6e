import Glibc
import TestSettings
import Testing

/// Tries every order of events within bounds; see ``SmallScope``. `SMALL_SCOPES=deep` in the environment explores
/// further, which takes minutes.
@Suite(.enabled(if: isOptimised, "scripts/test runs this")) struct SmallScopeTests {
    private static let isDeep = getenv("SMALL_SCOPES").map { String(cString: $0) } == "deep"

    @discardableResult
    private func explore(_ name: String, _ bounds: SmallScope.Bounds, atLeast states: Int) throws
        -> SmallScope.Statistics
    {
        var scope = SmallScope(bounds)
        try scope.explore()
        if SmallScopeTests.isDeep { print("\(name): \(scope.statistics)") }
        #expect(scope.statistics.isComplete)
        // If a scope has fewer states than before, it may no longer explore what it was meant to.
        #expect(scope.statistics.states >= states)
        #expect(scope.statistics.leaders > 0)
        #expect(scope.statistics.highestCommitted > 1)
        return scope.statistics
    }

    /// A node may crash before or after its vote, acknowledgement or candidacy is durable, and may then be asked again.
    @Test func twoElectionsAndACrashWithALateWrite() throws {
        try explore(
            "two elections, a crash, a late write",
            .init(elections: 2, proposals: 0, crashes: 1, lateWrites: 1), atLeast: 30_000)
    }

    /// A command is proposed, and followers hear that it is committed, while another node may become leader.
    @Test func twoElectionsAndAProposal() throws {
        try explore(
            "two elections and a proposal", .init(elections: 2, proposals: 1, crashes: 0), atLeast: 10_000)
    }

    /// The same with a heartbeat and a late write, which is too large for one search. Nodes 1 and 2 differ only in their
    /// names, so these choices of the second candidate and the slow disk cover all.
    @Test(.enabled(if: isDeep), arguments: [(0, 0), (0, 1), (1, 0), (1, 1), (1, 2)])
    func aProposalWithAHeartbeatAndALateWrite(candidate: Int, slow: Int) throws {
        try explore(
            "a proposal, candidate \(candidate), slow disk \(slow)",
            .init(
                elections: 2, proposals: 1, crashes: 0, heartbeats: 1, lateWrites: 1, candidates: [candidate],
                crashing: [slow]), atLeast: 10_000)
    }

    /// A follower knows before any leader that an entry is committed, from its own copy and the leader's. Then it
    /// crashes and stands for election. The entry has to be on its disk.
    @Test func aFollowerThatKnewOfACommitmentFirstCrashesAndStands() throws {
        let statistics = try explore(
            "an early commitment",
            .init(
                elections: 2, proposals: 0, crashes: 1, heartbeats: 1, lateWrites: 1, candidates: [1], crashing: [1]),
            atLeast: 78_000)
        #expect(statistics.earlyCommitments > 0)
    }

    /// As in figure 8 of the Raft paper: two leaders have each left an entry that no other node has. The first one
    /// comes back, then the second.
    @Test(.enabled(if: isDeep)) func twoElectionsAfterTwoThatLeftTheirEntriesBehind() throws {
        try explore(
            "figure 8",
            .init(
                elections: 2, proposals: 0, crashes: 0, maxAppendEntries: 1, logs: [[2], [], [3]], term: 3,
                candidates: [2]), atLeast: 100_000)
    }

    /// A node hears of a third leader while it is still taking over the log of the second.
    @Test(.enabled(if: isDeep)) func threeElections() throws {
        try explore(
            "three elections", .init(elections: 3, proposals: 0, crashes: 0), atLeast: 21_000)
    }
}
