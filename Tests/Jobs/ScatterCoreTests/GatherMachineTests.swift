import Model
import ScatterCore
import ScatterJobs
import Testing

/// A machine with a clock, for single steps.
private struct Bench {
    var machine: GatherMachine
    var now = MonotonicTime(nanoseconds: 1_000_000_000)

    init(shards: Int, _ change: (inout GatherOptions) -> Void = { _ in }) {
        var options = GatherOptions()
        options.hedge = .automatic
        change(&options)
        machine = GatherMachine(options: options, now: MonotonicTime(nanoseconds: 1_000_000_000))
        for _ in 0..<shards { machine.addShard() }
        machine.endInput(now: now)
        machine.open(now: now)
    }

    mutating func ask(_ leaf: UInt64, node: String? = nil) -> ShardGrant? {
        machine.ask(LeafID(leaf), node: node ?? "node\(leaf)", now: now)
        let given = grants()
        for grant in given { machine.started(grant.attempt, now: now) }
        return given.last
    }

    /// As a leaf that holds shards ahead.
    mutating func ask(_ leaf: UInt64, ahead count: Int, store: NodeID? = nil) -> [ShardGrant] {
        for _ in 0..<count {
            machine.ask(LeafID(leaf), node: "node\(leaf)", store: store, now: now)
        }
        machine.checkInvariants()
        return grants()
    }

    mutating func grants() -> [ShardGrant] {
        machine.takeEffects().compactMap { if case .give(let grant) = $0 { grant } else { nil } }
    }

    mutating func pass(_ span: TimeSpan) {
        now = now + span
        machine.tick(now: now)
    }

    mutating func end(_ grant: ShardGrant?, _ outcome: AttemptOutcome) {
        guard let grant else {
            Issue.record("nothing was given")
            return
        }
        machine.started(grant.attempt, now: now)
        machine.ended(grant.attempt, outcome, bytes: 1, now: now)
    }

    var progress: GatherProgress { machine.progress(now: now) }
}

@Suite struct GatherMachineTests {
    @Test func aPausedRootAcceptsResultsButStartsNothing() {
        var job = Bench(shards: 3)
        let (first, lost) = (job.ask(1), job.ask(2))
        job.machine.pause()
        job.end(first, .exited(0))
        job.machine.lost(LeafID(2), now: job.now)
        #expect(job.ask(1) == nil && job.progress.successful == 1)
        job.pass(.seconds(10))
        #expect(job.grants().isEmpty)
        job.machine.open(now: job.now)
        #expect(job.grants().map(\.shard) == [lost?.shard])
    }

    @Test func aQueuedShardIsNeitherRunningNorTimedNorHedged() {
        var job = Bench(shards: 1) { ($0.shardTimeout, $0.hedge) = (.seconds(1), .after(.seconds(2))) }
        let grant = job.ask(1, ahead: 1)[0]
        #expect(job.ask(2, ahead: 1) == [] && grant.deadline == nil)
        job.pass(.seconds(60))
        #expect(job.machine.takeEffects() == [] && job.progress.running == 0 && job.progress.pending == 1)
        job.machine.started(grant.attempt, now: job.now)
        #expect(job.progress.running == 1 && job.machine.nextDeadline == job.now + .seconds(2))
    }

    @Test(arguments: [false, true]) func aLeafThatGoesCostsItsQueueNoAttempt(saysSo: Bool) {
        var job = Bench(shards: 4) { $0.hedge = .off }
        job.machine.started(job.ask(1, ahead: 3)[0].attempt, now: job.now)
        if saysSo { job.machine.leaving(LeafID(1), now: job.now) } else { job.machine.lost(LeafID(1), now: job.now) }
        let moved = job.ask(2, ahead: 4)
        #expect(moved.map(\.shard) == (saysSo ? [1, 2, 3] : [0, 1, 2, 3]))
        #expect(moved.map(\.number) == (saysSo ? [1, 1, 1] : [2, 1, 1, 1]))
    }

    @Test func aShardThatWaitsForACoreMovesToAnIdleLeaf() {
        var job = Bench(shards: 1)
        let grant = job.ask(1, ahead: 1)[0]
        #expect(job.ask(2, ahead: 1) == [] && job.machine.nextDeadline == nil)
        job.machine.blocked(LeafID(1))
        job.pass(.milliseconds(200))
        #expect(job.machine.takeEffects() == [.recall(LeafID(1))])
        job.machine.returned([grant.attempt], by: LeafID(1), now: job.now)
        #expect(job.grants().map { [Int($0.leaf.number), $0.shard, $0.number] } == [[2, 0, 1]])
    }

    @Test func aRootThatLosesItsLeaseRecallsWhatItHasSentAhead() {
        var job = Bench(shards: 2)
        job.machine.started(job.ask(1, ahead: 2)[0].attempt, now: job.now)
        job.machine.pause()
        #expect(job.machine.takeEffects() == [.recall(LeafID(1))])
    }

    @Test func anAdoptedShardIsWithdrawnFromAQueue() {
        var job = Bench(shards: 1)
        let queued = job.ask(1, ahead: 1)[0].attempt
        #expect(job.machine.adopt(shard: 0, number: 1, at: LeafID(2), node: "node2", now: job.now) != nil)
        #expect(job.machine.takeEffects() == [.cancel(LeafID(1), queued, .superseded), .discard(queued)])
        job.machine.checkInvariants()
    }

    @Test func largeShardsGoToTheNodesThatHoldThemUntilALeafIsIdle() {
        let nodes = (0..<3 as Range<UInt64>).map { NodeID(high: 1, low: $0) }
        var job = Bench(shards: 8)
        job.machine.locate(
            (0..<4).map { number in
                var segment = InputSegment()
                segment.blob.holders = [nodes[number % 2]]
                (segment.endByte, segment.cutByte) = ((number + 1) << 21, (number + 1) << 21)
                segment.endShard = 2 * (number + 1)
                return segment
            })
        #expect(job.ask(1, ahead: 6, store: nodes[1]).map(\.shard) == [2, 3, 6, 7])
        #expect(job.ask(2, ahead: 2, store: nodes[2]).map(\.shard) == [0])
        #expect(job.ask(3, ahead: 4, store: nodes[0]).map(\.shard) == [1, 4, 5])
    }

    @Test func exitCodesDecideAsTheContractSays() {
        for code: Int32 in 0...255 {
            let verdict = AttemptOutcome.exited(code).verdict
            switch code {
            case 0: #expect(verdict == .done)
            case 75: #expect(verdict == .retryElsewhere)
            case 64...74, 76...78, 126, 127: #expect(verdict == .final)
            default: #expect(verdict == .retry)
            }
        }
        #expect(AttemptOutcome.signalled(9).verdict == .retry)
        #expect(AttemptOutcome.impossible("").verdict == .final)
    }

    @Test func aFinalCodeEndsAShardAtOnce() {
        var bench = Bench(shards: 1)
        bench.end(bench.ask(1), .exited(66))
        #expect(bench.machine.state == .failed)
        #expect(bench.progress.failed == 1)
        #expect(bench.progress.failures == [GatherFailure(shard: 0, node: "node1", attempts: 1, error: "exit code 66")])
    }

    @Test func aFailureKeepsTheLastWordsOfItsLastAttempt() {
        var bench = Bench(shards: 1) { $0.retries = 1 }
        for (leaf, words) in [(1 as UInt64, "first"), (2, String(repeating: "x", count: 9_999) + "\nlast")] {
            guard let grant = bench.ask(leaf) else {
                Issue.record("nothing was given")
                return
            }
            bench.machine.ended(grant.attempt, .exited(3), bytes: 9, standardError: words, now: bench.now)
        }
        let failure = bench.progress.failures.first
        #expect(failure?.node == "node2" && failure?.standardError.hasSuffix("x\nlast") == true)
        #expect(failure?.standardError.utf8.count == GatherFailure.standardErrorBytes)
        #expect(bench.progress.bytesOut == 0, "that is no result")
    }

    @Test func aDeadlineTellsWhetherALeafEverCame() {
        var bench = Bench(shards: 2) { $0.deadline = .seconds(1) }
        bench.pass(.seconds(2))
        #expect(bench.progress.failures.first?.error == "the deadline passed, and no leaf had come to run it")
    }

    @Test func aShardIsTriedAgainUntilItsBudgetIsSpent() {
        var bench = Bench(shards: 1) { $0.retries = 2 }
        for attempt in 1...3 {
            let grant = bench.ask(1)
            #expect(grant?.number == attempt)
            bench.end(grant, .exited(1))
            bench.pass(.seconds(10))
        }
        #expect(bench.machine.state == .failed)
        #expect(bench.progress.retried == 2)
    }

    @Test func aFailedShardGoesToAnotherNodeFirst() {
        var bench = Bench(shards: 1)
        let grant = bench.ask(1, node: "a")
        bench.machine.ask(LeafID(2), node: "a", now: bench.now)
        bench.end(grant, .exited(75))
        bench.machine.ask(LeafID(1), node: "a", now: bench.now)
        // There is no other node, but another leaf.
        #expect(bench.grants().map(\.leaf) == [LeafID(2)])
        var two = Bench(shards: 1)
        let first = two.ask(1, node: "a")
        two.machine.ask(LeafID(2), node: "a", now: two.now)
        two.machine.ask(LeafID(3), node: "b", now: two.now)
        _ = two.grants()
        two.end(first, .exited(1))
        #expect(two.grants().map(\.leaf) == [LeafID(3)])
    }

    @Test func aRetryIsDueAfterItsBackOffIfALeafOnAnotherNodeWaits() {
        var bench = Bench(shards: 1)
        for _ in 0..<2 {
            let grant = bench.ask(1, node: "a")
            bench.end(grant, .exited(75))
        }
        bench.machine.ask(LeafID(1), node: "a", now: bench.now)
        bench.machine.ask(LeafID(2), node: "b", now: bench.now)
        #expect(bench.machine.nextDeadline == bench.now + bench.machine.options.firstBackOff)
    }

    @Test(arguments: [(1, 3, 2_200), (75, 3, 10_200), (1, 1, 0), (75, 1, 10_000)])
    func retriesOnTheOnlyNodeWaitForAnotherOnlyOnce(code: Int32, retries: Int, milliseconds: Int64) throws {
        var bench = Bench(shards: 1) { $0.retries = retries }
        let began = bench.now
        for _ in 0...retries {
            var grant = bench.ask(1)
            if grant == nil {
                bench.pass(try #require(bench.machine.nextDeadline) - bench.now)
                grant = bench.grants().last
            }
            bench.end(grant, .exited(code))
        }
        #expect(bench.machine.state == .failed)
        #expect(bench.now - began == .milliseconds(milliseconds))
    }

    @Test(arguments: [1, 3]) func aShardThatAsksForAnotherNodeKeepsAnAttemptForIt(retries: Int) {
        var bench = Bench(shards: 1) { $0.retries = retries }
        while let grant = bench.ask(1, node: "a") { bench.end(grant, .exited(75)) }
        bench.pass(.seconds(9))
        #expect(bench.grants() == [] && bench.machine.state == .running)
        #expect(bench.machine.awaitedNode(now: bench.now)?.hasPrefix("shard 0 could not run on node a") == true)
        let elsewhere = bench.ask(2, node: "b")
        #expect(bench.machine.awaitedNode(now: bench.now) == nil)
        bench.end(elsewhere, .exited(0))
        #expect(bench.machine.state == .succeeded)
    }

    @Test(arguments: [9, 10] as [Int64]) func theFirstRetryOfASlowAttemptWaitsForAnotherNode(seconds: Int64) {
        var bench = Bench(shards: 1)
        let first = bench.ask(1, node: "a")
        bench.pass(.seconds(seconds))
        bench.end(first, .exited(1))
        let retry = bench.ask(1, node: "a")
        #expect((retry == nil) == (seconds == 10))
        guard retry == nil else { return }
        #expect(bench.machine.awaitedNode(now: bench.now)?.hasPrefix("shard 0 could not run on node a") == true)
        bench.pass(.seconds(2))
        #expect(bench.grants().map(\.shard) == [0], "a cluster of one node goes on")
    }

    @Test func aShardIsNotKeptFromTheOnlyLeafThatAsksForEver() {
        var bench = Bench(shards: 2)
        let first = bench.ask(1)
        let second = bench.ask(2)
        #expect(second?.shard == 1)
        bench.end(first, .exited(1))
        bench.machine.ask(LeafID(1), node: "node1", now: bench.now)
        #expect(bench.grants() == [])
        let next = bench.machine.nextDeadline
        #expect(next.map { $0 > bench.now && $0 <= bench.now + .seconds(2) } == true)
        bench.pass(.seconds(2))
        #expect(bench.grants().map(\.shard) == [0])
    }

    @Test func aLostLeafCostsOnlyWhatRanThereAndNoBudget() {
        var bench = Bench(shards: 3) { $0.retries = 0 }
        for _ in 0..<3 { _ = bench.ask(1) }
        _ = bench.ask(2)
        bench.machine.lost(LeafID(1), now: bench.now)
        #expect(bench.machine.state == .running)
        #expect(bench.progress.failed == 0)
        #expect(bench.grants().map(\.shard) == [0])
    }

    @Test func whatKillsItsLeavesAgainAndAgainFails() {
        var bench = Bench(shards: 1) { $0.retries = 1 }
        var lost = 0
        while bench.machine.state == .running && lost < 100 {
            lost += 1
            _ = bench.ask(UInt64(lost))
            bench.machine.lost(LeafID(UInt64(lost)), now: bench.now)
        }
        #expect(lost == 7)
        #expect(bench.progress.failed == 1)
    }

    @Test(arguments: [(UInt64(1), GatherState.running), (2, .failed)])
    func handingBackCountsOnceForEachVisitOfANode(nodes: UInt64, state: GatherState) {
        var bench = Bench(shards: 1) { $0.retries = 0 }
        for leaf in UInt64(1)...64 where bench.machine.state == .running {
            bench.end(bench.ask(leaf, node: "node\(leaf % nodes)"), .cancelled)
            bench.machine.lost(LeafID(leaf), now: bench.now)
        }
        #expect(bench.machine.state == state)
    }

    @Test func aStragglerIsCopiedAndTheLoserCancelled() {
        var bench = Bench(shards: 8)
        var slow: ShardGrant?
        for i in 0..<8 {
            let grant = bench.ask(UInt64(i))
            bench.now = bench.now + .milliseconds(10)
            if i == 3 { slow = grant } else { bench.end(grant, .exited(0)) }
        }
        _ = bench.machine.takeEffects()
        bench.machine.ask(LeafID(0), node: "node0", now: bench.now)
        #expect(bench.grants() == [])
        let due = bench.machine.nextDeadline
        #expect(due == (slow?.attempt).map { _ in MonotonicTime(nanoseconds: 1_030_000_000) + .milliseconds(100) })
        bench.pass(.milliseconds(100))
        let copy = bench.grants().last
        #expect(copy?.isHedge == true)
        #expect(copy?.shard == slow?.shard)
        #expect(copy?.leaf == LeafID(0))
        bench.end(copy, .exited(0))
        let effects = bench.machine.takeEffects()
        if let slow, let copy {
            #expect(
                effects == [
                    .accept(shard: 3, copy.attempt), .cancel(slow.leaf, slow.attempt, .superseded),
                    .discard(slow.attempt),
                    .settled(shard: 3, .done), .finished(.succeeded),
                ])
        }
        #expect(bench.progress.hedged == 1)
    }

    @Test func aSecondResultIsDroppedAndCounted() {
        var bench = Bench(shards: 2) { $0.hedge = .after(.milliseconds(5)) }
        let first = bench.ask(1)
        let other = bench.ask(2)
        #expect(other?.shard == 1)
        bench.machine.ask(LeafID(3), node: "node3", now: bench.now)
        bench.pass(.milliseconds(5))
        let copy = bench.grants().first
        #expect(copy?.shard == 0)
        bench.end(first, .exited(0))
        bench.end(copy, .exited(0))
        #expect(bench.machine.duplicates == 1)
        #expect(bench.progress.successful == 1)
        let accepted = bench.machine.takeEffects().filter { if case .accept = $0 { true } else { false } }
        #expect(accepted.count == 1)
    }

    @Test func noHedgesWhenTheyAreOff() {
        var bench = Bench(shards: 4) { $0.hedge = .off }
        for i in 0..<4 {
            let grant = bench.ask(UInt64(i))
            if i > 0 { bench.end(grant, .exited(0)) }
        }
        bench.machine.ask(LeafID(9), node: "node9", now: bench.now)
        bench.pass(.seconds(100))
        #expect(bench.grants() == [])
        #expect(bench.machine.nextDeadline == nil)
    }

    @Test func overTimeAShardTimesOutAndCountsAsSuch() {
        var bench = Bench(shards: 1) {
            $0.shardTimeout = .seconds(1)
            $0.retries = 0
        }
        let grant = bench.ask(1)
        #expect(grant != nil && grant?.deadline == nil)
        // The leaf says so itself; if it can not, the root does later.
        bench.pass(.seconds(6))
        #expect(bench.progress.timedOut == 1)
        #expect(bench.machine.state == .failed)
    }

    @Test func theDeadlineEndsTheJobWithWhatThereIs() {
        var bench = Bench(shards: 4) {
            $0.deadline = .seconds(3)
            $0.minSuccess = 0.5
        }
        let first = bench.ask(1)
        let second = bench.ask(2)
        _ = bench.ask(3)
        bench.end(first, .exited(0))
        bench.end(second, .exited(0))
        bench.pass(.seconds(3))
        #expect(bench.machine.state == .partial)
        #expect(bench.progress.timedOut == 2)
        #expect(bench.progress.failures.map(\.shard) == [2, 3])
        #expect(bench.progress.isConsistent)
    }

    @Test func aBrokenLeafIsNotTriedOnEveryShard() {
        var bench = Bench(shards: 1_000)
        while bench.machine.state == .running { bench.end(bench.ask(1), .exited(127)) }
        #expect(bench.progress.failed == 100)
        #expect(bench.progress.cancelled == 900)
        #expect(bench.progress.failures.count == 100)
    }

    @Test func noShardsIsSuccess() {
        let bench = Bench(shards: 0)
        #expect(bench.machine.state == .succeeded)
    }

    @Test(arguments: [
        (GatherState.succeeded, 4, false, Int32(0)), (.partial, 3, false, 0), (.failed, 3, false, 7),
        (.failed, 0, false, 1),
        (.failed, 0, true, 6), (.failed, 2, true, 7), (.cancelled, 2, false, 1),
    ])
    func theEndDecidesTheExitCode(state: GatherState, successful: Int, deadline: Bool, code: Int32) {
        var progress = GatherProgress(total: 4, successful: successful)
        progress.failed = 4 - successful
        let end = GatherEnd(state: state, progress: progress, leafExit: 66, deadlinePassed: deadline)
        #expect(end.exitCode() == code)
        if state == .failed { #expect(end.exitCode(propagate: true) == 66) }
        var broken = end
        broken.message = "the merge failed"
        if state == .failed {
            #expect(broken.exitCode() == (deadline ? 6 : 1) && broken.exitCode(propagate: true) == 125)
        }
    }

    @Test func theShareThatMustSucceedIsRoundedUp() {
        var options = GatherOptions()
        options.hedge = .automatic
        options.minSuccess = 0.95
        #expect(options.required(of: 64) == 61)
        #expect(options.required(of: 100) == 95)
        #expect(options.required(of: 0) == 0)
        options.minSuccess = 1
        #expect(options.required(of: 3) == 3)
        options.minSuccess = 0
        #expect(options.required(of: 3) == 0)
    }
}
