import Model
import Testing

@testable import ScatterCore
@testable import ScatterJobs

/// Feeds a machine, and notes its effects in words. A shard's attempt has the shard's number, until a root adopts it.
private final class Leaf {
    var machine = LeafMachine(
        LeafSettings(pod: "p", node: "n", rootSilence: .seconds(10), storedResultBytes: 1_000...1 << 30))
    var job = ScatterJob(id: "j", spec: ScatterGatherSpec(name: "j", leaf: "true", sharder: .arguments))
    var now = MonotonicTime.zero + .seconds(1)
    var lastHeard = MonotonicTime.zero
    var isCongested = false
    var running: [LeafTaskID] = []
    var tasks: [Int: LeafTaskID] = [:]
    private var outcomes: [LeafTaskID: AttemptOutcome] = [:]

    /// A leaf that has asked its first root for a shard.
    static func ready(sharesSlots: Bool = false) -> Leaf {
        let leaf = Leaf()
        leaf.job.spec.sharesSlots = sharesSlots
        #expect(leaf.connect(epoch: 1).first == "setUp")
        if sharesSlots { leaf.slots(.connected) }
        #expect(leaf.change { $0.didSetUp(leaf.job) } == (sharesSlots ? ["ready", "ask"] : ["ask"]))
        return leaf
    }

    /// A leaf that has run quick shards, now runs shard 10, and holds 11 to 14.
    static func busy() -> Leaf {
        let leaf = ready()
        for shard in 0..<4 {
            leaf.give(shard)
            leaf.end()
            leaf.receive(.release([AttemptID(UInt64(shard))]))
        }
        #expect(leaf.give(10, 11, 12, 13, 14) == ["started 10", "run 10"])
        return leaf
    }

    var conditions: LeafConditions {
        LeafConditions(
            window: 1, hasRoom: running.isEmpty, isIdle: running.isEmpty, isCongested: isCongested, lastHeard: lastHeard
        )
    }

    @discardableResult
    func change(_ input: (inout LeafMachine) -> Void) -> [String] {
        input(&machine)
        var words: [String] = []
        while let effect = machine.nextEffect() { words += carryOut(effect) }
        machine.checkInvariants()
        return words
    }

    private func carryOut(_ effect: LeafEffect) -> [String] {
        func shard(_ task: LeafTaskID) -> Int { tasks.first { $0.value == task }?.key ?? -1 }
        switch effect {
        case .advance: machine.advance(conditions, now: now)
        case .awaitEndOfTurn: machine.turnEnded()
        case .create(let task, let order): tasks[order.shard] = task
        case .sendPiece(let task): machine.bodySent(task, outcomes[task] ?? .cancelled, AttemptFacts())
        case .flush, .linger, .wake, .adopt: break
        case .run(let task):
            running.append(task)
            return ["run \(shard(task))"]
        case .drop(let task, _): return ["drop \(shard(task))"]
        case .fetchInput(let task, _): return ["fetch \(shard(task))"]
        case .storeResult(let task, _): return ["store \(shard(task))"]
        case .slot(let request): return ["\(request)"]
        case .setUp: return ["setUp"]
        case .send(let message): return [describe(message)]
        default: return ["\(effect)"]
        }
        return []
    }

    private func describe(_ message: GatherMessage) -> String {
        switch message {
        case .started(let attempt): "started \(attempt.number)"
        case .finished(let attempt, _, _): "finished \(attempt.number)"
        case .queued(let attempt): "queued \(attempt.number)"
        case .offer(let attempt, _, _): "offer \(attempt.number)"
        case .inputWanted(let attempt, _): "inputWanted \(attempt.number)"
        case .returned(let attempts): "returned \(attempts.map(\.number))"
        default: "\(message)"
        }
    }

    @discardableResult
    func receive(_ messages: GatherMessage...) -> [String] { receive(messages) }

    func receive(_ messages: [GatherMessage]) -> [String] {
        lastHeard = now
        return change { for message in messages { $0.received(message, now: now) } }
    }

    /// Returns what follows from the job's record.
    @discardableResult
    func connect(epoch: Int) -> [String] {
        change { $0.connected(through: nil) }
        #expect(receive(.durable(epoch: epoch)) == ["readJob"])
        return change { $0.jobRead(job) }
    }

    func order(_ shard: Int) -> GatherMessage {
        .shard(
            ShardOrder(attempt: AttemptID(UInt64(shard)), shard: shard, total: nil, number: 1, time: nil, inputBytes: 1)
        )
    }

    @discardableResult
    func give(_ shards: Int...) -> [String] {
        receive(shards.flatMap { [order($0), .shardInputEnd(AttemptID(UInt64($0)))] })
    }

    @discardableResult
    func end(_ outcome: AttemptOutcome = .exited(0), bytes: Int = 1) -> [String] {
        let task = running.removeFirst()
        outcomes[task] = outcome
        return change { $0.ran(task, outcome, bytes: bytes, now: now) }
    }

    @discardableResult
    func slots(_ event: SlotEvent) -> [String] { change { $0.slots(event, now: now) } }

    func wait(_ milliseconds: Int64) { now = now + .milliseconds(milliseconds) }
    func beat() -> [String] { change { $0.beat(conditions, now: now) } }
}

@Suite struct LeafMachineTests {
    // MARK: - Watched shards

    @Test(arguments: [true, false]) func aWatchedShardWaitsForItsOwnGrantAndForTheRoot(sharesSlots: Bool) {
        let leaf = Leaf.ready(sharesSlots: sharesSlots)
        if !sharesSlots { leaf.slots(.connected) }
        let attempt = AttemptID(7)
        #expect(
            leaf.receive(leaf.order(7), .watch(attempt, crowdLimit: 2), .shardInputEnd(attempt)) == [
                "wantApart(crowdLimit: 2)"
            ])
        #expect(leaf.slots(.granted).isEmpty)
        #expect(leaf.slots(.grantedApart) == ["started 7"])
        leaf.wait(500)
        #expect(leaf.beat() == ["alive"])
        #expect(leaf.receive(.proceed(attempt)) == ["run 7"])
        #expect(leaf.end().contains("release"))
    }

    @Test func aHeldShardAsksTheNextRoot() {
        let leaf = Leaf.ready()
        leaf.receive(leaf.order(7), .watch(AttemptID(7), crowdLimit: nil), .shardInputEnd(AttemptID(7)))
        #expect(leaf.change { $0.disconnected() }.isEmpty)
        #expect(leaf.connect(epoch: 2) == ["offer 7"])
        #expect(leaf.receive(.adopted(AttemptID(7), as: AttemptID(8))) == ["started 8"])
        #expect(leaf.receive(.proceed(AttemptID(8))) == ["run 7"])
    }

    @Test func aCancelledShardWithdrawsItsCrowdLimit() {
        let leaf = Leaf.ready(sharesSlots: true)
        let attempt = AttemptID(7)
        leaf.receive(leaf.order(7), .watch(attempt, crowdLimit: 1), .shardInputEnd(attempt))
        #expect(leaf.receive(.cancel(attempt, grace: .zero)).contains("release"))
    }

    @Test func aRecruitedLeafKeepsItsShardAndAsksForTheNext() {
        let leaf = Leaf.ready()
        leaf.slots(.connected)
        leaf.give(0)
        #expect(leaf.slots(.takeTurns).isEmpty)
        #expect(leaf.end().contains("release"))
        #expect(leaf.give(1) == ["want"])
    }

    // MARK: - Unconfirmed results

    @Test(arguments: [true, false]) func aRepeatReplacesAnUnconfirmedResult(succeeds: Bool) {
        let leaf = Leaf.ready()
        leaf.give(0)
        let task = leaf.running.removeFirst()
        leaf.change { $0.ran(task, .exited(0), bytes: 1, isConfirmed: false, now: leaf.now) }
        let repeated = leaf.change { $0.ranAgain(task, .exited(succeeds ? 0 : 3), bytes: 1_000) }
        #expect(repeated.contains("finished 0") == !succeeds)
        #expect(leaf.change { $0.confirmed(task) }.contains("store 0") == succeeds)
    }

    // MARK: - Asking ahead

    @Test func aLeafAsksAheadOnceAShardHasSucceeded() {
        let leaf = Leaf.ready()
        #expect(leaf.give(0) == ["started 0", "run 0"])
        #expect(leaf.end() == ["finished 0", "ask", "ask"])
        #expect(leaf.give(1, 2) == ["started 1", "run 1"])
        #expect(leaf.end() == ["finished 1", "ask", "ask", "started 2", "run 2"])
    }

    @Test func aLeafThatStopsSaysSo() {
        #expect(Leaf.ready().change { $0.stop(code: 143) } == ["leaving", "exit(143)"])
    }

    @Test func resultsThatAreNotSentOrNotCommittedStopTheAsking() {
        let leaf = Leaf.ready()
        // The leaf holds two shards of this length at a time.
        func end(bytes: Int = 1) -> [String] {
            leaf.wait(100)
            return leaf.end(bytes: bytes)
        }
        leaf.give(0)
        leaf.isCongested = true
        #expect(end() == ["ask", "ask"])
        leaf.give(1, 2)
        #expect(end() == ["started 2", "run 2"])
        #expect(end().isEmpty)
        leaf.isCongested = false
        #expect(leaf.change { $0.drained() } == ["finished 0", "finished 1", "finished 2", "ask", "ask"])
        leaf.give(3)
        #expect(end(bytes: 17 << 20) == ["store 3"])
        #expect(leaf.change { machine in leaf.tasks[3].map { machine.resultStored($0) } } == ["finished 3"])
        #expect(leaf.receive(.release([AttemptID(3)])) == ["drop 3", "ask"])
    }

    @Test func inputThatCannotBeFetchedComesFromTheRoot() throws {
        let leaf = Leaf.ready()
        let attempt = AttemptID(0)
        #expect(leaf.receive(leaf.order(0), .storedInput(attempt, [.absent]), .shardInputEnd(attempt)) == ["fetch 0"])
        let task = try #require(leaf.tasks[0])
        #expect(leaf.change { $0.inputFetched(task, isWhole: false, now: leaf.now) } == ["inputWanted 0"])
        #expect(leaf.receive(.shardInputEnd(attempt), .shardInputEnd(attempt)) == ["started 0", "run 0"])
    }

    // MARK: - Returning shards

    @Test func aRecallTakesHalfFromAQuickLeafAndAllFromASlowOne() {
        let leaf = Leaf.busy()
        #expect(leaf.receive(.recall) == ["drop 13", "drop 14", "returned [13, 14]"])
        leaf.wait(30)
        #expect(leaf.receive(.recall) == ["drop 11", "drop 12", "returned [11, 12]"])
        #expect(leaf.give(15) == ["drop 15", "returned [15]"], "it was on its way")
        #expect(leaf.receive(.recall) == ["returned []"])
        #expect(leaf.end().prefix(2) == ["finished 10", "ask"])
    }

    @Test func shardsGoBackWhenTheRunningOneIsSlowOrFails() {
        let slow = Leaf.busy()
        slow.wait(249)
        #expect(slow.change { $0.woke() }.isEmpty)
        slow.wait(1)
        #expect(slow.change { $0.woke() }.last == "returned [11, 12, 13, 14]")
        #expect(Leaf.busy().end(.exited(1)).suffix(2) == ["returned [11, 12, 13, 14]", "ask"])
    }

    // MARK: - Slots

    @Test func aShardStartsInASlotAndGivesItBack() {
        let leaf = Leaf.ready(sharesSlots: true)
        #expect(leaf.give(0) == ["want"])
        #expect(leaf.beat() == ["queued 0"])
        #expect(leaf.slots(.granted) == ["started 0", "run 0"])
        #expect(leaf.end() == ["finished 0", "ask", "ask", "release"])
        #expect(leaf.give(1, 2) == ["want"])
        leaf.slots(.granted)
        leaf.wait(300)
        #expect(leaf.end() == ["finished 1", "ask", "want"], "the request replaces the release")
    }

    @Test func aSlotForACancelledShardGoesBackAtOnce() {
        let leaf = Leaf.ready(sharesSlots: true)
        leaf.give(0)
        leaf.receive(.cancel(AttemptID(0), grace: .zero))
        #expect(leaf.slots(.granted) == ["release"])
    }

    @Test func aLeafThatCannotAskItsNodeRunsWithoutASlot() {
        let leaf = Leaf.ready(sharesSlots: true)
        leaf.give(0)
        #expect(leaf.slots(.lost) == ["started 0", "run 0"])
    }

    @Test(arguments: [true, false]) func aLeafWithoutASlotReturnsEvenItsFirstShard(rootAnswers: Bool) {
        let leaf = Leaf.ready(sharesSlots: true)
        leaf.give(0)
        leaf.wait(101)
        #expect(leaf.receive(.recall) == ["drop 0", "returned [0]"])
        #expect(leaf.slots(.granted) == ["ask"])
        guard !rootAnswers else { return #expect(leaf.give(1) == ["started 1", "run 1"]) }
        leaf.change { $0.disconnected() }
        leaf.wait(250)
        #expect(leaf.beat() == ["release"], "the slot that was kept for the answer")
    }

    @Test func aDismissedLeafLeavesWhenItsResultsAreCommitted() {
        let leaf = Leaf.ready(sharesSlots: true)
        leaf.give(0)
        leaf.slots(.granted)
        leaf.end()
        leaf.give(1)
        #expect(leaf.slots(.dismissed) == ["drop 1", "returned [1]"])
        #expect(leaf.receive(.release([AttemptID(0)])) == ["drop 0", "leaving", "exit(0)"])
    }

    // MARK: - Other roots

    @Test func theNextRootAdoptsWhatHasStarted() {
        let leaf = Leaf.busy()
        leaf.end()
        #expect(leaf.change { $0.disconnected() } == ["drop 12", "drop 13", "drop 14"])
        #expect(leaf.connect(epoch: 2).prefix(2) == ["offer 10", "offer 11"])
        #expect(leaf.receive(.adopted(AttemptID(10), as: AttemptID(20))) == ["finished 20"])
        #expect(!leaf.end().contains("finished 11"), "the root has not adopted it yet")
        #expect(leaf.receive(.adopted(AttemptID(11), as: AttemptID(21))) == ["finished 21"])
    }

    @Test func nothingOfAnEarlierRunIsOffered() {
        let leaf = Leaf.ready()
        leaf.give(0)
        leaf.end()
        leaf.change { $0.disconnected() }
        leaf.job.run += 1
        #expect(leaf.connect(epoch: 3) == ["drop 0", "setUp"])
        #expect(leaf.change { $0.didSetUp(leaf.job) } == ["ask"])
    }

    @Test func aSetupThatOutlastsItsRootIsCheckedAgainstTheRecord() {
        let leaf = Leaf()
        leaf.connect(epoch: 1)
        leaf.change { $0.disconnected() }
        leaf.change { $0.connected(through: nil) }
        #expect(leaf.receive(.durable(epoch: 3)).isEmpty)
        #expect(leaf.change { $0.didSetUp(leaf.job) } == ["readJob"])
        leaf.job.run += 1
        #expect(leaf.change { $0.jobRead(leaf.job) } == ["setUp"])
    }

    @Test func aLeafDoubtsASilentRoot() {
        let leaf = Leaf.ready()
        leaf.give(0, 1)
        leaf.wait(701)
        #expect(!leaf.end().contains("run 1"))
        #expect(leaf.beat().contains("readEpoch") && !leaf.beat().contains("readEpoch"))
        #expect(leaf.change { $0.epochRead(1) }.isEmpty)
        #expect(leaf.beat().contains("readEpoch"))
        #expect(leaf.change { $0.epochRead(2) } == [#"disconnect(why: "the job has a newer root")"#])
        leaf.wait(10_000)
        #expect(leaf.beat().contains { $0.hasPrefix("disconnect") })
    }

    @Test func aLeafInASharedDirectoryLeavesADeposedRoot() {
        let leaf = Leaf()
        (leaf.job.spec.here, leaf.job.epoch) = ("/shared", 2)
        #expect(leaf.connect(epoch: 1) == [#"disconnect(why: "the job has a newer root")"#])
    }

    @Test(arguments: [1, 2, nil] as [Int?]) func aLeafChecksItsRootOnceItHasALease(newest: Int?) {
        let leaf = Leaf()
        leaf.job.spec.here = "/shared"
        #expect(leaf.connect(epoch: 1).first == "setUp")
        #expect(leaf.change { $0.didSetUp(leaf.job) }.contains("readLeases"))
        leaf.give(0)
        let own = LeafLeases.Leaf(node: "n", isRenewed: true, isMovable: true)
        let granted = leaf.change { $0.leasesRead(LeafLeases(leaves: ["p": own], grace: .seconds(60)), now: leaf.now) }
        #expect(granted.contains("readEpoch") && !granted.contains("run 0"))
        #expect(leaf.change { $0.epochRead(newest) }.contains("run 0") == (newest == 1))
    }

    // MARK: - Stopping

    @Test func aStoppingLeafKeepsItsSlotAndItsRootUntilTheProgramIsGone() {
        let leaf = Leaf.ready(sharesSlots: true)
        leaf.give(0)
        leaf.slots(.granted)
        #expect(leaf.change { $0.stop(code: 143) } == ["stopProgram", "drop 0"])
        leaf.wait(1_000)
        #expect(leaf.give(1) == ["drop 1", "returned [1]"])
        #expect(leaf.beat() == ["alive"])
        #expect(leaf.receive(.stop).isEmpty, "a second reason to stop does not hurry the program")
        #expect(leaf.change { $0.programStopped() } == ["leaving", "exit(143)"])
    }

    @Test func aLeafWithAnUnkillableProcessLeavesOnceItsResultsAreCommitted() {
        let leaf = Leaf.busy()
        #expect(leaf.end().contains("run 11"))
        let task = leaf.running.removeFirst()
        let effects = leaf.change {
            $0.ran(task, .timedOut, bytes: 0, now: leaf.now)
            $0.programStuck()
        }
        #expect(effects.contains("finished 11") && effects.contains("returned [12, 13, 14]"))
        #expect(!effects.contains("ask") && leaf.running.isEmpty && !leaf.machine.isStopped)
        #expect(leaf.receive(.release([AttemptID(10)])).suffix(2) == ["leaving", "exit(0)"])
    }

    @Test func inASharedDirectoryAnUnkillableProcessKeepsItsAttemptButNotItsSlot() {
        let leaf = Leaf()
        (leaf.job.spec.here, leaf.job.spec.sharesSlots) = ("/shared", true)
        leaf.connect(epoch: 1)
        leaf.slots(.connected)
        leaf.change { $0.didSetUp(leaf.job) }
        leaf.give(0)
        let own = LeafLeases.Leaf(node: "n", isRenewed: true, isMovable: true)
        leaf.change { $0.leasesRead(LeafLeases(leaves: ["p": own], grace: .seconds(60)), now: leaf.now) }
        leaf.change { $0.epochRead(1) }
        #expect(leaf.slots(.granted).contains("run 0"))
        #expect(leaf.change { $0.programStuck() } == ["release"])
        #expect(leaf.beat() == ["alive"])
        #expect(leaf.end(.timedOut) == ["finished 0", "drop 0", "leaving", "exit(0)"])
    }

    @Test func aStoppedAttemptIsNoSuccess() {
        let leaf = Leaf.busy()
        #expect(leaf.change { $0.stop(code: 143) }.last == "returned [11, 12, 13, 14]")
        #expect(leaf.end(.exited(0)).isEmpty)
    }

    @Test func theEndOfAJobWaitsForACancelledShard() {
        let leaf = Leaf.ready()
        leaf.give(0)
        #expect(leaf.receive(.cancel(AttemptID(0), grace: .seconds(2)), .stop) == ["drop 0", "stopProgram"])
        #expect(leaf.change { $0.programStopped() } == ["leaving", "exit(0)"])
    }

    @Test(arguments: [true, false]) func aStoppingLeafTellsNoNewRootThatItIsIdle(isGreeting: Bool) {
        let leaf = Leaf.ready()
        leaf.give(0)
        leaf.change { $0.disconnected() }
        if isGreeting { leaf.change { $0.connected(through: nil) } }
        let effects = leaf.change { $0.stop(code: 143) }
        #expect(effects.contains(#"disconnect(why: "the leaf is stopping")"#) == isGreeting)
        leaf.change { $0.disconnected() }
        #expect(leaf.change { $0.connected(through: nil) }.isEmpty)
    }

    @Test(arguments: [true, false]) func theEndOfALeaseKillsAtOnce(isStopping: Bool) {
        let leaf = Leaf()
        leaf.job.spec.here = "/shared"
        leaf.connect(epoch: 1)
        leaf.change { $0.didSetUp(leaf.job) }
        leaf.give(0)
        let own = LeafLeases.Leaf(node: "n", isRenewed: true, isMovable: true)
        leaf.change { $0.leasesRead(LeafLeases(leaves: ["p": own], grace: .seconds(3)), now: leaf.now) }
        #expect(leaf.change { $0.epochRead(1) }.contains("run 0"))
        if isStopping { leaf.change { $0.stop(code: 143) } }
        leaf.wait(4_000)
        #expect(leaf.beat() == ["leaving", "exit(75)"])
    }
}
