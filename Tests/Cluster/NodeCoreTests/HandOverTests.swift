// How commands travel while leadership passes from one node to another.
import Consensus
import Membership
import Model
import Protocol
import Queues
import Testing
import Wire

@testable import NodeCore

@Suite struct HandOverTests {
    /// No client has to come again later: a command that arrives while leadership passes is answered as soon as the
    /// next leader can do so.
    @Test(arguments: [true, false])
    func commandsAskedDuringAHandOverAreAnsweredWithoutAPause(bySIGTERM: Bool) throws {
        var trio = try Trio()
        let old = try #require(trio.leader)
        let before = trio.now
        // The next leader lacks an entry, so the transfer takes another round.
        var asked = [trio.put(1, at: old)]
        if bySIGTERM {
            trio.cores[old].handle(.shutdown, now: trio.now)
        } else {
            trio.cores[old].handle(
                .request(RequestID(connection: 9, channel: 9), .admin(["verb": "transfer"]), .operator), now: trio.now)
        }
        for node in 0..<3 { asked.append(trio.put(UInt32(10 + node), at: node)) }
        trio.settle()
        #expect(trio.leader != nil && trio.leader != old)
        #expect(trio.now == before)
        for id in asked { #expect(trio.isDone(id)) }
        #expect(trio.batches.contains([.noop, .command]), "the first entry of the term has commands with it")
        for node in 0..<3 { #expect(trio.cores[node].softState.isQuiet) }
    }

    @Test(arguments: [TimeSpan.milliseconds(100), .seconds(3)])
    func aStoppingNodeDoesNotJoinAgain(after delay: TimeSpan) throws {
        var trio = try Trio()
        let leader = try #require(trio.leader)
        let stopping = (leader + 1) % 3
        let seed = try #require(trio.cores[stopping].membership.address(of: Trio.id(leader)))
        trio.cores[stopping].handle(.shutdown, now: trio.now)
        trio.run(delay)
        trio.cores[stopping].handle(.join([seed]), now: trio.now)
        trio.run(.seconds(1))
        let states = trio.cores.map { $0.membership.member(Trio.id(stopping))?.state }
        #expect(states == [.left, .left, .left])
    }

    /// Followers hear of a new leader before it has committed anything. The leader accepts their commands at once, and
    /// keeps those that may have to wait until it knows whether they must.
    @Test func aLeaderThatCanNotServeYetKeepsCommands() throws {
        var trio = try Trio()
        let old = try #require(trio.leader)
        // The answers to the new leader's first entry are lost, but the votes arrive.
        trio.losesMessage = { if case .appendResponse = $0 { true } else { false } }
        trio.cores[old].handle(
            .request(RequestID(connection: 9, channel: 9), .admin(["verb": "transfer"]), .operator), now: trio.now)
        trio.settle()
        let new = try #require(trio.cores.indices.first { trio.cores[$0].raft?.isLeader ?? false })
        try #require(new != old && trio.leader == nil)
        let other = 3 - old - new
        let asked = trio.put(1, at: other)
        let reserve = trio.ask(.reserve(tubes: ["u"], holder: 5, count: 1), 2, at: other, wait: .seconds(60))
        trio.settle()
        let replies = trio.frames[.forwarded] ?? 0
        let soft = trio.cores[new].softState
        #expect(soft.inFlight == 1 && soft.proposals == 1 && soft.parked == 0 && trio.responses[asked] == nil)
        trio.losesMessage = { _ in false }
        trio.run(.milliseconds(300))
        #expect(trio.isDone(asked))
        #expect(
            trio.frames[.forwarded] ?? 0 <= replies + 1,
            "nothing was refused, and it was answered once, or found the answer in what it applied")
        #expect(trio.cores[new].softState.parked == 1 && trio.responses[reserve] == nil)
        let late = trio.put(3, at: old, tube: "u")
        trio.settle()
        #expect(trio.isDone(late) && trio.isDone(reserve))
    }

    /// The old leader has written a reserve and its job into one entry, and ends before anybody knows that the entry is
    /// committed. The next leader gets the reserve again before it has applied that entry.
    @Test func aWaitingReserveGetsTheJobThatAnEarlierLeaderHasLoggedForIt() throws {
        var trio = try Trio()
        let old = try #require(trio.leader)
        let reserve = trio.ask(.reserve(tubes: ["u"], holder: 5, count: 1), 1, at: (old + 1) % 3, wait: .seconds(60))
        trio.settle()
        try #require(trio.cores[old].softState.parked == 1)
        trio.losesMessage = {
            switch $0 {
            case .appendResponse, .heartbeat: true
            default: false
            }
        }
        _ = trio.put(2, at: old, tube: "u")
        trio.settle()
        try #require(trio.cores.allSatisfy { $0.state.queues.readyCount("u") == 0 && $0.state.queues.totals.jobs == 0 })
        trio.losesMessage = { _ in false }
        trio.loses = { from, to, _ in from == old || to == old }
        trio.run(.seconds(3))
        let isDone = trio.isDone(reserve)
        #expect(isDone, "the job is reserved for this client")
    }

    /// When a leader loses its place, it tells the nodes whose commands it still holds that these are in no log.
    @Test func whatADeposedLeaderHadNotProposedIsInNoLog() throws {
        var trio = try Trio()
        let old = try #require(trio.leader)
        let other = (old + 1) % 3
        // No node takes over, because the chosen one never hears of the transfer.
        trio.loses = { from, _, kind in from == old && kind == .raft }
        trio.cores[old].handle(
            .request(RequestID(connection: 9, channel: 9), .admin(["verb": "transfer"]), .operator), now: trio.now)
        let asked = [trio.put(1, at: other), trio.put(2, at: old)]
        trio.settle()
        #expect(trio.cores[old].softState.proposals == 2)
        let last = try #require(trio.cores[old].raft?.lastIndex)
        // The old leader hears of a higher term before it gives up the transfer.
        trio.cores[old].raftInput(
            .message(from: Trio.id(other), .voteResponse(VoteResponse(term: 100, granted: false))))
        trio.loses = { _, _, kind in kind == .raft }
        trio.settle()
        #expect(trio.cores[old].raft?.lastIndex == last)
        for id in asked { #expect(trio.responses[id] == nil) }
        trio.run(.seconds(3))
        // Only a command that is certainly in no log fails with this error.
        for id in asked { #expect(trio.failure(id)?.code == .noLeader) }
    }

    /// A refusal by one leader does not prove that the command failed: an earlier attempt may have brought it into
    /// another leader's log.
    @Test func aRefusalDecidesNothingAboutAnEarlierAttempt() throws {
        var trio = try Trio()
        let old = try #require(trio.leader)
        let asker = (old + 1) % 3
        // The first attempt is lost on its way, but the asking node cannot know that.
        trio.loses = { from, _, kind in from == asker && kind == .forward }
        trio.forwarded = []
        let asked = trio.put(1, at: asker)
        trio.run(.milliseconds(1_200))
        let number = try #require(trio.forwarded.first)
        trio.loses = { from, to, _ in from == asker || to == asker }
        trio.run(.milliseconds(700))
        try #require(trio.cores[asker].raft?.leader == nil)
        #expect(trio.forwarded == [number, number])
        var refusal = ByteWriter()
        refusal.u64(number)
        refusal.raw(ClientResponse.failure(CoterieError(.noLeader, "no leader")).encoded)
        trio.cores[asker].handle(.peerFrame(.forwarded, refusal.bytes, from: Trio.id(old)), now: trio.now)
        trio.run(.seconds(4))
        #expect(trio.responses[asked] == nil)
        // The other attempt is refused too.
        trio.cores[asker].handle(.peerFrame(.forwarded, refusal.bytes, from: Trio.id(old)), now: trio.now)
        trio.run(.seconds(2))
        #expect(trio.failure(asked)?.code == .noLeader)
    }
}
