// How commands travel through a single node, which leads a cluster of its own.
import Consensus
import Leases
import Model
import Protocol
import Queues
import Scheduling
import Testing
import Wire

@testable import NodeCore
@testable import NodeDocuments

/// A node whose disk is fast and never fails.
private struct Alone {
    var core: NodeCore
    var now = MonotonicTime(nanoseconds: 1_000_000_000)
    var responses: [RequestID: ClientResponse] = [:]

    init(_ adjust: (inout NodeOptions) -> Void = { _ in }) throws {
        var options = NodeOptions(
            cluster: "c", id: NodeID(high: 1, low: 2), name: "n", address: .loopback(port: 1), expect: 1,
            startCounter: 1)
        adjust(&options)
        core = try NodeCore(
            options: options, recovery: NodeRecovery(log: RecoveredLog(), isVirgin: true, promise: nil, state: nil),
            generator: SeededGenerator(seed: 1), now: now)
        run(.seconds(2))
        #expect(core.raft?.isLeader == true)
    }

    mutating func run(_ span: TimeSpan) {
        let end = now + span
        while now < end {
            now = now + .milliseconds(10)
            core.handle(.timer, now: now)
            settle()
        }
    }

    /// Lets the node work until nothing is left to do. Returns how many entries became durable.
    @discardableResult
    mutating func settle(limit: Int = 200) -> Int {
        var entries = 0
        for _ in 0..<limit {
            var answers: [NodeInput] = []
            for effect in core.takeEffects() {
                switch effect {
                case .found: answers.append(.founded)
                case .persist(let request):
                    entries += request.entries.count
                    answers.append(.persisted(ticket: request.ticket))
                case .persistPromise: answers.append(.promisePersisted)
                case .respond(let id, let response): responses[id] = response
                case .respondFromState(let id, let query, let viewer):
                    responses[id] = core.answerQuery(query, for: viewer)
                default: break
                }
            }
            core.checkInvariants()
            if answers.isEmpty { break }
            for answer in answers { core.handle(answer, now: now) }
        }
        return entries
    }

    mutating func ask(_ id: RequestID, _ request: ClientRequest, _ authority: Authority = .operator) {
        core.handle(.request(id, request, authority), now: now)
    }

    func failure(_ id: RequestID) -> CoterieError? {
        if case .failure(let error) = responses[id] { error } else { nil }
    }

    func result(_ id: RequestID) -> StateResult? {
        guard case .success(let bytes) = responses[id] else { return nil }
        var reader = ByteReader(bytes)
        return try? StateResult(decoding: &reader)
    }
}

@Suite struct CommandRouterTests {
    private func command(_ sequence: UInt64, _ command: StateCommand, wait: TimeSpan? = nil) -> ClientRequest {
        .command(
            ClientCommand(
                session: SessionID(high: 7, low: sequence), sequence: 1, firstOutstanding: 1, wait: wait,
                command: command))
    }

    private func id(_ channel: UInt32) -> RequestID { RequestID(connection: 1, channel: channel) }

    private func acquire(_ node: inout Alone, _ n: UInt32, _ holder: String, wait: TimeSpan, waited: TimeSpan = .zero) {
        let info = LeaseHolder.info([:], waited: waited)
        let acquire = LeaseCommand.acquire(key: "k", holder: holder, info: info, ttlMilliseconds: 600_000)
        node.ask(id(n), command(UInt64(n), .lease(acquire), wait: wait))
        node.run(.milliseconds(20))
    }

    /// Releases the lease, and returns who had it.
    @discardableResult
    private func release(_ node: inout Alone, _ n: UInt32) -> String? {
        let lease = node.core.state.leases.lease("k", now: 0)
        node.ask(id(n), command(UInt64(n), .lease(.release(key: "k", token: lease?.token ?? 0))))
        node.run(.milliseconds(20))
        return lease?.holder?.id
    }

    @Test func aWaiterKeepsItsPlaceFromOneRequestToTheNext() throws {
        var node = try Alone()
        acquire(&node, 1, "holder", wait: .zero)
        acquire(&node, 2, "a", wait: .milliseconds(200))
        acquire(&node, 3, "b", wait: .seconds(60))
        node.run(.milliseconds(200))
        #expect(node.result(id(2))?.isEmptyHanded == true)
        // The lease becomes free while the first waiter is between two requests, and a newcomer arrives.
        release(&node, 4)
        acquire(&node, 5, "c", wait: .seconds(60))
        acquire(&node, 6, "a", wait: .seconds(60))
        #expect((7...9).map { release(&node, $0) } == ["a", "b", "c"])
    }

    @Test func aWaiterThatDoesNotReturnHoldsNobodyUp() throws {
        var node = try Alone()
        acquire(&node, 1, "holder", wait: .zero)
        acquire(&node, 2, "gone", wait: .milliseconds(200))
        acquire(&node, 3, "b", wait: .seconds(60))
        node.run(.milliseconds(200))
        release(&node, 4)
        node.run(LeaseWaiters.gap)
        #expect(release(&node, 5) == "b")
    }

    /// On a slow and busy cluster, the leader may never have applied all that might be committed.
    @Test func aKeptLeaseIsHandedOnWhileCommitsLag() throws {
        var node = try Alone()
        acquire(&node, 1, "holder", wait: .zero)
        acquire(&node, 2, "gone", wait: .milliseconds(200))
        acquire(&node, 3, "b", wait: .seconds(60))
        node.run(.milliseconds(200))
        release(&node, 4)
        var leading = node.core.router.leading
        try #require(leading.parked.count == 1 && leading.gathered.isEmpty)
        #expect(leading.endWaits(node.core.state, isBehindAnswers: true, now: node.now + LeaseWaiters.gap).isEmpty)
        #expect(leading.gathered.commands.map(\.session.low) == [3])
    }

    @Test func aWaiterWhoseSessionHasMovedOnHoldsNobodyUp() throws {
        var node = try Alone()
        acquire(&node, 1, "holder", wait: .zero)
        acquire(&node, 2, "gone", wait: .seconds(60))
        acquire(&node, 3, "b", wait: .seconds(60))
        let later = ClientCommand(
            session: SessionID(high: 7, low: 2), sequence: 2, firstOutstanding: 2,
            command: .lease(.check(key: "k", token: 0)))
        node.ask(id(4), .command(later))
        node.run(.milliseconds(20))
        #expect((5...6).map { release(&node, $0) } == ["holder", "b"])
    }

    @Test func aWaitNeverEndsWithHeldWhileTheLeaseIsFree() throws {
        var node = try Alone()
        acquire(&node, 1, "holder", wait: .zero)
        acquire(&node, 2, "gone", wait: .milliseconds(50))
        node.run(.milliseconds(50))
        release(&node, 3)
        acquire(&node, 4, "b", wait: .milliseconds(50))
        node.run(.milliseconds(50))
        #expect(node.result(id(4))?.isEmptyHanded == false)
    }

    /// After a leader change, the requests arrive in any order.
    @Test func aNewLeaderOrdersWaitersByTheTimeThatTheyHaveWaited() throws {
        var node = try Alone()
        acquire(&node, 1, "holder", wait: .zero)
        for (n, waited) in [(2, 1_000), (3, 2_500), (4, 0), (5, 1_800)] as [(UInt32, Int64)] {
            acquire(&node, n, "\(waited)", wait: .seconds(60), waited: .milliseconds(waited))
        }
        #expect((6...10).map { release(&node, $0) } == ["holder", "2500", "1800", "1000", "0"])
    }

    /// Such a reserve once came back empty although there was a job, was tried again at once, and filled the log as
    /// fast as the disk could write.
    @Test func aReserveOfNoJobsIsRefused() throws {
        var node = try Alone()
        node.ask(id(1), command(1, .queue(.put([NewJob(tube: "t", body: [1])]))))
        node.settle()
        node.ask(id(2), command(2, .queue(.reserve(tubes: ["t"], holder: 5, count: 0)), wait: .seconds(60)))
        #expect(node.settle() < 10)
        #expect(node.failure(id(2))?.code == .badInput)
    }

    /// Ids of jobs are consecutive numbers. A client with a narrow permission must not touch a job by naming it before it
    /// exists, nor learn more than that it does not exist.
    @Test func aJobThatDoesNotExistYetIsNotFoundForThoseWhoNeedItsQueue() throws {
        var node = try Alone()
        let pod = PodSpec(
            name: "p", annotations: [PodSpec.allowAnnotation: "queue:own"],
            containers: [ContainerSpec(name: "c", image: "localhost/host")])
        node.ask(id(1), command(1, .scheduling(.createPods([pod], owner: nil))))
        node.settle()
        let delete = command(2, .queue(.delete(id: 1, lease: nil)))
        node.ask(id(2), delete, .pod("p"))
        node.ask(id(3), .query(path: "jobs/1"), .pod("p"))
        #expect(node.responses[id(2)] == nil)
        node.settle()
        node.run(.milliseconds(500))
        guard case .queue(.notFound) = node.result(id(2)) else {
            Issue.record("\(String(describing: node.responses[id(2)]))")
            return
        }
        #expect(node.failure(id(3))?.code == .notFound)
        // The job of another queue is refused, a job of the pod's own queue is deleted once, also if it asks again.
        node.ask(id(4), command(4, .queue(.put([NewJob(tube: "other", body: [1]), NewJob(tube: "own", body: [1])]))))
        node.settle()
        node.ask(id(5), command(5, .queue(.delete(id: 1, lease: nil))), .pod("p"))
        node.ask(id(6), command(6, .queue(.delete(id: 2, lease: nil))), .pod("p"))
        node.settle()
        node.ask(id(7), command(6, .queue(.delete(id: 2, lease: nil))), .pod("p"))
        node.run(.milliseconds(500))
        #expect(node.failure(id(5))?.code == .notAllowed)
        for answer in [id(6), id(7)] {
            guard case .queue(.done) = node.result(answer) else {
                Issue.record("\(String(describing: node.responses[answer]))")
                continue
            }
        }
        #expect(node.core.state.queues.job(1) != nil && node.core.state.queues.job(2) == nil)
    }

    /// Pods waited for the next turn of the leader's housekeeping, up to 250 ms.
    @Test func aPodIsPlacedAtOnce() throws {
        var node = try Alone()
        for n in 1...5 {
            // Somewhere between two turns.
            node.run(.milliseconds(70))
            let pod = PodSpec(name: "p\(n)", containers: [ContainerSpec(name: "c", image: "localhost/host")])
            node.ask(id(UInt32(n)), command(UInt64(n), .scheduling(.createPods([pod], owner: nil))))
            node.settle()
            node.run(.milliseconds(20))
            #expect(node.core.state.scheduling.pod(named: "p\(n)")?.node == NodeID(high: 1, low: 2))
        }
    }

    @Test func commandsThatAreTooLargeTogetherAreTakenOneByOne() throws {
        var node = try Alone()
        // A reserve usually counts as small, but this one names many tubes.
        let tubes = (0..<4_000).map { String(repeating: "x", count: 190) + "\($0)" }
        for n in 1...8 {
            node.ask(id(UInt32(n)), command(UInt64(n), .queue(.reserve(tubes: tubes, holder: 5, count: 1)), wait: nil))
        }
        node.ask(id(9), command(9, .queue(.put([NewJob(tube: "t", body: [1])]))))
        node.settle()
        for n in 1...9 { #expect(node.failure(id(UInt32(n))) == nil && node.responses[id(UInt32(n))] != nil) }
    }

    @Test func anOrderIsAnsweredWhenItIsInForce() throws {
        var node = try Alone()
        node.ask(id(1), .admin(["verb": "cordon", "node": "n"]))
        // The response must not come before the entry is durable.
        var tickets: [UInt64] = []
        for effect in node.core.takeEffects() {
            if case .persist(let request) = effect { tickets.append(request.ticket) }
            if case .respond = effect { Issue.record("it is answered too early") }
        }
        #expect(!tickets.isEmpty && !node.core.state.scheduling.isCordoned(NodeID(high: 1, low: 2)))
        for ticket in tickets { node.core.handle(.persisted(ticket: ticket), now: node.now) }
        node.settle()
        #expect(node.core.state.scheduling.isCordoned(NodeID(high: 1, low: 2)))
        #expect(node.failure(id(1)) == nil && node.responses[id(1)] != nil)
    }

    @Test func ofAParkedWaitThatIsSentAgainOneIsAnswered() throws {
        var node = try Alone()
        for n in 1...3 {
            node.ask(
                id(UInt32(n)),
                command(UInt64(n), .queue(.reserve(tubes: ["t"], holder: UInt64(n), count: 1)), wait: .seconds(60)))
        }
        node.settle()
        #expect(node.responses.isEmpty && node.core.softState.parked == 3)
        // The second request has no time left.
        node.core.router.endWait(of: .request(id(2)), now: node.now)
        node.settle()
        #expect(node.responses.keys.map(\.channel) == [2] && node.core.softState.parked == 2)
        node.run(.seconds(5))
        #expect(node.responses.count == 1)
        node.ask(id(4), command(4, .queue(.put([NewJob(tube: "t", body: [1]), NewJob(tube: "t", body: [2])]))))
        node.settle()
        #expect(node.responses.count == 4 && node.core.softState.isQuiet)
    }

    /// The log may have no room for a node's own command, such as the report of a pod's status. The node must send it
    /// again, because nobody else would.
    @Test func theNodesOwnCommandsAreGivenAgainWhenTheLogIsFull() throws {
        var node = try Alone { $0.raft.maxUncommittedBytes = 1 }
        node.ask(id(1), command(1, .queue(.put([NewJob(tube: "t", body: [1])]))))
        let unfinished = node.core.takeEffects()
        node.core.submit(.scheduling(.cordon(NodeID(high: 1, low: 2), true)))
        node.now = node.now + .milliseconds(10)
        node.core.handle(.timer, now: node.now)
        for case .persist(let request) in node.core.takeEffects() { #expect(request.entries.isEmpty) }
        #expect(node.core.softState.owned == 2 && node.core.softState.inFlight == 1, "the log has refused the second")
        for case .persist(let request) in unfinished {
            node.core.handle(.persisted(ticket: request.ticket), now: node.now)
        }
        node.settle()
        node.run(.seconds(1))
        #expect(node.core.state.scheduling.isCordoned(NodeID(high: 1, low: 2)) && node.core.softState.owned == 0)
    }

    @Test func aReserveThatWaitsForTwoTubesIsWokenOnce() throws {
        var leading = LeaderCommands(timeout: .zero)
        let state = ReplicatedState()
        func reserve(_ sequence: UInt64, _ tubes: [String]) -> ClientCommand {
            ClientCommand(
                session: SessionID(high: 1, low: 1), sequence: sequence, firstOutstanding: 1, wait: .seconds(1),
                command: .queue(.reserve(tubes: tubes, holder: 0, count: 1)))
        }
        let (now, later) = (MonotonicTime.zero, MonotonicTime.zero + .seconds(1))
        for (sequence, tubes) in [(1, ["a", "b"]), (2, ["b"]), (3, ["a", "a"])] as [(UInt64, [String])] {
            let answer = leading.take(
                reserve(sequence, tubes), from: .here(sequence), waitUntil: later, state, isBehindAnswers: false,
                queueMemory: nil, now: now)
            #expect(answer == nil)
        }
        leading.checkInvariants()
        leading.jobsReady(1, in: "a")
        leading.jobsReady(1, in: "b")
        leading.checkInvariants()
        #expect(leading.gathered.commands.map(\.sequence) == [1, 2])
        #expect(leading.parked.all.map(\.sequence) == [3] && leading.proposedCount == 2)
        let answers = leading.endWaits(state, isBehindAnswers: false, now: later)
        #expect(answers.map(\.origins) == [[.here(3)]])
        leading.checkInvariants()
    }

    /// An earlier leader had logged the reserve, which found nothing, while this leader was about to log it too.
    @Test func aParkedCommandStaysParkedWhenTheLogRefusesACopyOfIt() throws {
        var leading = LeaderCommands(timeout: .zero)
        let (now, later) = (MonotonicTime.zero, MonotonicTime.zero + .seconds(1))
        var stocked = ReplicatedState()
        _ = StateTests.apply(&stocked, StateTests.put(1), index: 1)
        let reserve = StateTests.reserve(2, wait: .seconds(1))
        let answer = leading.take(
            reserve, from: .here(7), waitUntil: later, stocked, isBehindAnswers: false, queueMemory: nil, now: now)
        #expect(answer == nil && leading.proposedCount == 1)
        let copy = ReplicatedState.Applied(command: reserve, result: .queue(.reserved([])), isReplay: false)
        #expect(leading.applied(copy, ReplicatedState(), now: now) == nil)
        #expect(leading.parked.count == 1 && leading.gathered.count == 1)
        var deposed = leading
        #expect(deposed.stopLeading() == [.here(7)])
        for command in leading.takeEntries(now: now).joined() { #expect(leading.refused(command).isEmpty) }
        #expect(leading.parked.count == 1 && leading.proposedCount == 0)
        leading.checkInvariants()
    }

    @Test func aSessionKeepsSoManyBytesOfReplies() throws {
        var table = SessionTable()
        let session = SessionID(high: 1, low: 1)
        let reply = [UInt8](repeating: 1, count: 1 << 20)
        for sequence in 1...20 as ClosedRange<UInt64> {
            table.record(
                session, at: table.find(session), sequence: sequence, firstOutstanding: 1, reply: reply, milliseconds: 1
            )
        }
        var writer = ByteWriter()
        table.encode(into: &writer)
        #expect(writer.bytes.count < SessionTable.replyBytesLimit + (1 << 20))
        // Commands whose replies were forgotten are stale, never new.
        #expect(
            table.verdict(table.find(session), sequence: 1) == .stale
                && table.verdict(table.find(session), sequence: 16) == .stale)
        #expect(
            table.verdict(table.find(session), sequence: 20) == .replay(reply)
                && table.verdict(table.find(session), sequence: 21) == .new)
        // A single reply is kept even if it is larger than the limit.
        let large = [UInt8](repeating: 2, count: SessionTable.replyBytesLimit + 1)
        table.record(
            session, at: table.find(session), sequence: 21, firstOutstanding: 1, reply: large, milliseconds: 1)
        #expect(
            table.verdict(table.find(session), sequence: 21) == .replay(large)
                && table.verdict(table.find(session), sequence: 20) == .stale)
    }
}
