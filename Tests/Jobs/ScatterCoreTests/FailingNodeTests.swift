// The same jobs with shards of 0.1 s, a minute and hours, on hosts of which some fail every command.
import Model
import ScatterJobs
import Testing

@testable import ScatterCore

private let lengths: [TimeSpan] = [.milliseconds(100), .seconds(60), .seconds(4 * 3_600)]

/// A job on hosts with two leaves each, in virtual time.
private final class Sweep {
    struct Run {
        var shard: Int
        var node: String
        var began: TimeSpan
    }

    typealias Program = (Run) -> (outcome: AttemptOutcome, takes: TimeSpan)

    var machine: GatherMachine
    var now: MonotonicTime = .zero
    var runs: [Run] = []
    var killed: Int = 0
    /// The nodes that were reported while the job ran.
    var avoided: Set<String> = []
    private var nodes: [LeafID: String] = [:]
    private var ends: [(at: MonotonicTime, grant: ShardGrant, outcome: AttemptOutcome)] = []
    private let program: Program

    init(
        shards: Int, hosts: [String] = ["a", "b", "c"], options change: (inout GatherOptions) -> Void = { _ in },
        program: @escaping Program
    ) {
        var options = GatherOptions()
        change(&options)
        self.program = program
        machine = GatherMachine(options: options, now: .zero)
        for _ in 0..<shards { machine.addShard() }
        machine.endInput(now: now)
        machine.open(now: now)
        for host in hosts + hosts { addLeaf(on: host) }
    }

    /// A program that takes `length`, but fails at once if `fails` says so.
    static func program(_ length: TimeSpan, as outcome: AttemptOutcome = .exited(1), fails: @escaping (Run) -> Bool)
        -> Program
    {
        { fails($0) ? (outcome, .milliseconds(5)) : (.exited(0), length) }
    }

    var progress: GatherProgress { machine.progress(now: now) }
    var named: [String] { machine.unfitNodes.filter(\.isProven).map(\.node) }
    var mostRuns: Int { Dictionary(runs.map { ($0.shard, 1) }, uniquingKeysWith: +).values.max() ?? 0 }

    func addLeaf(on node: String) {
        let leaf = LeafID(UInt64(nodes.count + 1))
        nodes[leaf] = node
        machine.ask(leaf, node: node, now: now)
        carryOut()
    }

    private func carryOut() {
        for effect in machine.takeEffects() {
            if case .cancel = effect { killed += 1 }
            guard case .give(let grant) = effect else { continue }
            let run = Run(shard: grant.shard, node: nodes[grant.leaf] ?? "", began: now - .zero)
            let (outcome, takes) = program(run)
            runs.append(run)
            machine.started(grant.attempt, now: now)
            ends.insert((now + takes, grant, outcome), at: ends.firstIndex { $0.at > now + takes } ?? ends.count)
        }
        if machine.state == .running { avoided.formUnion(machine.unfitNodes.map(\.node)) }
    }

    @discardableResult
    func run(until limit: MonotonicTime = .distantFuture) -> Sweep {
        var steps: Int = 0
        while machine.state == .running, steps < 100_000 {
            steps += 1
            guard let next = [ends.first?.at, machine.nextDeadline].compactMap({ $0 }).min(), next <= limit else {
                break
            }
            now = max(now, next)
            if let end = ends.first, end.at <= now {
                ends.removeFirst()
                machine.ended(end.grant.attempt, end.outcome, bytes: 0, standardError: "so\nno module\n", now: now)
                machine.ask(end.grant.leaf, node: nodes[end.grant.leaf] ?? "", now: now)
                machine.checkInvariants()
            } else {
                machine.tick(now: now)
            }
            carryOut()
        }
        #expect(steps < 100_000, "the machine keeps waking up")
        if limit < .distantFuture { now = limit } else { #expect(machine.state != .running) }
        return self
    }
}

@Suite struct FailingNodeTests {
    @Test(arguments: lengths, [3, 7, 24, 120]) func oneFailingHostCostsNoShard(length: TimeSpan, shards: Int) {
        // Many rounds of hours would only repeat the same reviews.
        let length: TimeSpan = shards > 24 ? min(length, .seconds(600)) : length
        let job = Sweep(shards: shards, program: Sweep.program(length) { $0.node == "a" }).run()
        #expect(job.machine.state == .succeeded && job.killed == 0 && job.mostRuns <= 4)
        #expect(job.now - .zero <= length * ((shards + 3) / 4) + .seconds(3), "the sound hosts are kept busy")
        guard shards > 3, length >= .seconds(60) else { return }
        #expect(job.avoided == ["a"] && job.named == ["a"])
        #expect(job.machine.unfitNodes.first?.reason == "exit code 1: no module")
    }

    @Test(arguments: lengths, [AttemptOutcome.exited(75), .signalled(4), .notStarted("no room")])
    func otherFailuresCountToo(length: TimeSpan, outcome: AttemptOutcome) {
        let job = Sweep(shards: 12, program: Sweep.program(length, as: outcome) { $0.node == "a" }).run()
        #expect(job.machine.state == .succeeded)
    }

    @Test(arguments: lengths, [3, 24]) func twoFailingHostsDoNotExcuseEachOther(length: TimeSpan, shards: Int) {
        let length: TimeSpan = shards > 3 ? min(length, .seconds(600)) : length
        let job = Sweep(shards: shards, program: Sweep.program(length) { $0.node != "c" }).run()
        #expect(job.machine.state == .succeeded && !job.avoided.contains("c"))
    }

    @Test(arguments: lengths, [0, 1, 9, 23]) func onlyTheShardThatFailsEverywhereFails(length: TimeSpan, broken: Int) {
        let job = Sweep(shards: 24, program: Sweep.program(length) { $0.node == "a" || $0.shard == broken }).run()
        #expect(job.progress.failures.map(\.shard) == [broken] && job.progress.successful == 23)
        #expect(job.mostRuns == 4 && job.avoided.isSubset(of: ["a"]))
        if length >= .seconds(60) { #expect(job.named == ["a"]) }

        let sound = Sweep(shards: 24, program: Sweep.program(length) { $0.shard == broken }).run()
        #expect(sound.progress.failures.map(\.shard) == [broken] && sound.avoided == [] && sound.named == [])
    }

    @Test(arguments: [false, true]) func aBrokenShardDoesNotHideAFailingHost(isOnlyFlaky: Bool) throws {
        var nodes = FailingNodes()
        for shard in 0..<5 {
            nodes.strike("a", shard: shard, took: .zero, reason: "", now: .zero)
            nodes.succeeded(shard, on: "c")
        }
        nodes.strike("b", shard: 9, took: .zero, reason: "", now: .zero)
        if isOnlyFlaky { nodes.succeeded(9, on: "c") }
        nodes.works("b", started: .zero)
        let record = try #require(nodes.records["a"])
        #expect(record.count == nodes.limit && nodes.isBeyondChance(record) == !isOnlyFlaky)
    }

    @Test(arguments: lengths, [0.0, 0.5]) func oneCrashLeavesNoHostOut(length: TimeSpan, share: Double) {
        var hasCrashed: Bool = false
        let job = Sweep(shards: 24) { run in
            guard run.shard == 2, !exchange(&hasCrashed, with: true) else { return (.exited(0), length) }
            return (.signalled(11), TimeSpan(nanoseconds: Int64(Double(length.nanoseconds) * share)))
        }.run()
        #expect(job.machine.state == .succeeded && job.runs.count == 25 && job.avoided == [] && job.named == [])
    }

    @Test(arguments: 0..<20 as Range<UInt64>) func aFlakyCommandLeavesNoHostOut(seed: UInt64) {
        var random = SeededGenerator(seed: seed)
        let job = Sweep(shards: 200, program: Sweep.program(.milliseconds(100)) { _ in random.chance(0.3) }).run()
        #expect(job.named == [] && job.now - .zero < .seconds(8))
    }

    @Test(arguments: [AttemptOutcome.timedOut, .outOfMemory, .signalled(9), .exited(137)])
    func timeAndMemoryNeverCountAgainstANode(outcome: AttemptOutcome) {
        let job = Sweep(shards: 24, program: Sweep.program(.seconds(60), as: outcome) { $0.node == "a" }).run()
        #expect(job.avoided == [] && job.named == [] && job.progress.successful == 4)
    }

    @Test(arguments: [(0, AttemptOutcome.exited(1)), (3, .exited(69))])
    func withoutRetriesAFailingHostCostsFewShards(retries: Int, outcome: AttemptOutcome) {
        let program: Sweep.Program = Sweep.program(.seconds(60), as: outcome) { $0.node == "a" }
        let job = Sweep(shards: 120, options: { $0.retries = retries }, program: program).run()
        #expect((3...10).contains(job.progress.failed) && job.mostRuns == 1 && job.named == ["a"])
    }

    @Test func aRepairedHostIsUsedAgain() {
        let program: Sweep.Program = Sweep.program(.seconds(3_600)) { $0.node == "a" && $0.began < .seconds(100) }
        let job = Sweep(shards: 24, program: program).run(until: .zero + .seconds(300))
        #expect(job.avoided == ["a"] && job.progress.running == 6 && job.machine.unfitNodes == [])
        #expect(job.run().machine.state == .succeeded && job.named == [])
    }

    @Test func aHostThatBreaksLaterKeepsItsRunningShard() {
        let job = Sweep(shards: 24) { run in
            if run.node == "a", run.began > .seconds(900) { return (.exited(1), .milliseconds(5)) }
            return (.exited(0), .seconds(run.shard == 0 ? 3_000 : 600))
        }.run()
        #expect(job.machine.state == .succeeded && job.killed == 0 && job.named == ["a"])
        #expect(job.runs.filter { $0.shard == 0 }.map(\.node) == ["a"])
    }

    @Test(arguments: [1, 3, 24, 500]) func aJobThatFailsEverywhereEndsNoLater(shards: Int) {
        let job = Sweep(shards: shards) { (.exited(1), .milliseconds($0.node == "a" ? 5 : 20)) }.run()
        #expect(job.machine.state == .failed && job.avoided == [] && job.named == [] && job.mostRuns == 4)
        // Failures for lack of memory count against no node, so that job shows how long the retries alone take.
        let plain = Sweep(shards: shards) { (.outOfMemory, .milliseconds($0.node == "a" ? 5 : 20)) }.run()
        #expect(job.now <= plain.now + .milliseconds(100))
    }

    @Test(arguments: [false, true]) func aLastRetryWaitsForABusyNodeUnlessTheJobFailsFast(failsFast: Bool) {
        let job = Sweep(shards: 5, options: { $0.failsFast = failsFast }) { run in
            run.shard == 0 ? (.exited(1), .milliseconds(5)) : (.exited(0), .seconds(3_600))
        }
        // The only idle leaf is on node a, whose other leaf has a long shard.
        job.machine.lost(LeafID(6), now: job.now)
        job.run(until: .zero + .seconds(600))
        guard !failsFast else { return #expect(job.machine.state == .failed) }
        #expect(
            job.machine.reservedRetry(now: job.now)
                == "shard 0 keeps failing on node a (exit code 1: no module), and keeps its last retry for another node"
        )
        #expect(job.run().runs.filter { $0.shard == 0 }.map { $0.node == "a" } == [true, true, true, false])
    }

    @Test func aLastRetryWaitsForASetupButNotForANodeWithoutAFreeCore() {
        let job = Sweep(shards: 1, hosts: ["a"], program: Sweep.program(.seconds(1)) { _ in true })
        job.machine.connected(LeafID(9), node: "b")
        job.run(until: .zero + .seconds(600))
        #expect(job.runs.count == 3 && job.machine.state == .running)
        job.machine.ask(LeafID(9), node: "b", now: job.now)
        let queued: [AttemptID] = job.machine.queuedAttempts(at: LeafID(9))
        #expect(queued.count == 1 && job.machine.takeEffects().count == 1)
        job.machine.blocked(LeafID(9))
        job.machine.tick(now: job.now + .seconds(1))
        #expect(job.machine.takeEffects() == [.recall(LeafID(9))])
        job.machine.returned(queued, by: LeafID(9), now: job.now + .seconds(1))
        #expect(job.machine.queued.values.map { job.machine.node(of: $0.leaf) } == ["a"])
    }

    @Test(arguments: [["a"], ["a", "b"]]) func theOnlyRetryWaitsForLeavesThatAreStarting(pods: [String]) {
        let job = Sweep(
            shards: 1, hosts: ["a"], options: { ($0.retries, $0.observesFitness) = (1, true) },
            program: Sweep.program(.seconds(1)) { _ in true })
        job.run(until: .zero + .milliseconds(10))
        #expect(job.runs.count == 1 && job.machine.review.needsPlacement)
        job.machine.read(leaves: pods, places: ["a", "b"], now: job.now)
        #expect(job.machine.queued.isEmpty == (pods.count == 2))
        if pods.count == 2 { #expect(job.run().now - .zero < .seconds(13), "a pod may never start") }
    }

    @Test func aSuspectIsUsedOnlyIfNoSoundNodeCanGetALeaf() {
        let job = Sweep(
            shards: 24, options: { $0.observesFitness = true }, program: Sweep.program(.seconds(60)) { $0.node == "a" })
        job.run(until: .zero + .seconds(70))
        for leaf: UInt64 in [2, 3, 5, 6] { job.machine.lost(LeafID(leaf), now: job.now) }
        job.machine.read(leaves: [], places: ["b"], now: job.now)
        #expect(job.machine.queued.isEmpty && job.machine.awaitedFitNode?.contains("node a (exit code 1") == true)
        job.machine.read(leaves: [], places: [], now: job.now)
        #expect(job.machine.queued.count == 2 && job.machine.unfitNodes == [])
    }

    // MARK: - Giving up

    @Test(arguments: [0, 1] as [Int32]) func aHopelessJobAwaitsItsRunningShards(code: Int32) {
        let job = Sweep(shards: 120, hosts: ["a"]) { run in
            run.shard == 0 ? (.exited(code), .seconds(3_600)) : (.exited(run.shard <= 100 ? 65 : 0), .milliseconds(5))
        }
        job.run(until: .zero + .seconds(600))
        #expect(job.runs.count == 101 && job.machine.awaitedShards(now: job.now)?.hasPrefix("100 shards have") == true)
        #expect(job.run().killed == 0 && job.progress.successful == (code == 0 ? 20 : 0))
        #expect(job.machine.state == .failed && job.progress.cancelled == (code == 0 ? 0 : 20))
    }

    @Test(arguments: [59, 60] as [Int64]) func longShardsOutlastAFailedMerge(seconds: Int64) {
        let job = Sweep(shards: 24) { _ in (.exited(0), .seconds(3_600)) }.run(until: .zero + .seconds(seconds))
        job.machine.giveUp(because: "the merge failed", now: job.now)
        #expect(job.run().machine.state == .failed && job.runs.count == 6)
        #expect(job.progress.successful == (seconds == 60 ? 6 : 0))
    }

    @Test func aDeadlineEndsTheWaitForRunningShards() {
        let job = Sweep(shards: 24, options: { $0.deadline = .seconds(100) }) { _ in (.exited(0), .seconds(3_600)) }
        job.run(until: .zero + .seconds(70)).machine.giveUp(because: "the merge failed", now: job.now)
        #expect(job.run().machine.deadlinePassed && job.killed == 6 && job.now == .zero + .seconds(100))
    }

    @Test(arguments: [1, 2]) func aLongShardOutlastsAFailedSetupOnItsNode(shards: Int) throws {
        let bench = RootBench(.claimed(shards: shards))
        bench.say(.ask)
        let attempt: AttemptID = try #require(bench.orders.first).attempt
        bench.say(.started(attempt))
        bench.now = .zero + .seconds(3_600)
        let late: LeafID = bench.root.connected()
        bench.say(.leafHello(name: "late", node: "n"), .giveUp("the setup failed", standardError: ""), from: late)
        #expect(bench.root.status(blocker: nil, now: bench.now).waiting.hasSuffix("the setup failed (on n)"))
        bench.say(.finished(attempt, .exited(0), AttemptFacts(output: 0)))
        let end: JobEnd = bench.root.end(of: .absent)
        #expect(bench.commits.map(\.head.state) == [.done] && bench.root.plan.state != .running)
        #expect(end.state == (shards == 1 ? .succeeded : .failed) && (end.failure == nil) == (shards == 1))
    }
}
