import Model
import ScatterCore
import ScatterJobs
import Testing

extension ScatterJob {
    /// The record of a job that has all its input, after `roots` roots have claimed it.
    static func claimed(shards: Int, roots: Int = 1, _ change: (inout ScatterGatherSpec) -> Void = { _ in })
        -> ScatterJob
    {
        var spec = ScatterGatherSpec(name: "j", leaf: "true", sharder: .arguments)
        spec.hedge = .off
        change(&spec)
        var job = ScatterJob(id: "j", spec: spec)
        job.key = 1
        var segment = InputSegment()
        segment.blob = Blob(digest: .absent, size: 1, holders: [NodeID(high: 0, low: 1)])
        segment.endShard = shards
        var feed = ScatterJobCommand.Feed()
        (feed.opens, feed.isLast, feed.segments) = (true, true, [segment])
        var jobs = ScatterJobMachine()
        for action in [.create(job), .feed(feed)] + Array(repeating: ScatterJobCommand.Action.claim, count: roots) {
            #expect(jobs.apply(ScatterJobCommand("j", key: 1, action), index: 1, now: 0).error == nil)
        }
        return jobs["j"] ?? .absent
    }
}

extension RootMachine {
    /// A root whose epoch was confirmed at time zero.
    init(_ job: ScatterJob, isPlacedByLeader: Bool = false) {
        let settings = RootSettings(
            node: "r", isPlacedByLeader: isPlacedByLeader, leafSilence: .seconds(6),
            resultLimit: (1 << 30, 4), largeShardBytes: 100)
        self.init(settings, job: job, epoch: job.epoch, elapsed: .zero, now: .zero)
        confirmed(epoch: job.epoch, at: .zero)
    }
}

extension AttemptFacts {
    init(error: Int = 0, output: Int) {
        self.init()
        (errorBytes, outputBytes) = (error, output)
    }
}

/// A root with one leaf, whose messages the test makes up.
final class RootBench {
    var root: RootMachine
    var now = MonotonicTime.zero
    let leaf: LeafID
    /// Whether transfers end at once.
    var isQuick = true
    var effects: [RootEffect] = []

    init(_ job: ScatterJob, isPlacedByLeader: Bool = false) {
        root = RootMachine(job, isPlacedByLeader: isPlacedByLeader)
        leaf = root.connected()
        root.woke(now: now)
        say(.leafHello(name: "gather-j-leaf-0", node: "n"))
    }

    var sent: [GatherMessage] { effects.compactMap { if case .send(let message, _) = $0 { message } else { nil } } }
    var orders: [ShardOrder] { sent.compactMap { if case .shard(let order) = $0 { order } else { nil } } }
    var commits: [FinishedShard] { effects.compactMap { if case .commit(let shard) = $0 { shard } else { nil } } }

    func say(_ messages: GatherMessage..., from sender: LeafID? = nil) {
        for message in messages {
            change { $0.received(message, from: sender ?? leaf, now: $1) }
        }
    }

    func change(_ input: (inout RootMachine, MonotonicTime) -> Void) {
        input(&root, now)
        while let effect = root.nextEffect() {
            effects.append(effect)
            switch effect {
            case .awaitEndOfTurn: root.turnEnded(now: now)
            case .transfer(.findInput, let leaf) where isQuick:
                root.inputFound(ShardInput(bytes: 3, beginning: Array("arg".utf8)[...]), for: leaf, now: now)
            case .transfer(.sendInput, let leaf) where isQuick: root.transferEnded(to: leaf)
            case .readStandardError(let attempt, let range):
                root.standardErrorRead(Array("boom\nout".utf8)[range].map { $0 }, of: attempt, now: now)
            default: break
            }
        }
        root.checkInvariants()
    }
}

@Suite struct RootMachineTests {
    @Test func `an expired lease stops assignments and recalls queued shards, but results still count`() throws {
        let bench = RootBench(.claimed(shards: 5))
        bench.say(.ask, .ask)
        let first = try #require(bench.orders.first).attempt
        bench.now = .zero + RootMachine.lease
        bench.say(.ask, .finished(first, .exited(0), AttemptFacts()))
        #expect(bench.root.phase == .unconfirmed && bench.orders.count == 2 && bench.sent.contains(.recall))
        #expect(bench.commits.map(\.head.shard) == [0])

        bench.root.confirmed(epoch: 1, at: bench.now)
        bench.change { $0.beat(silence: { _ in .zero }, now: $1) }
        #expect(bench.root.phase == .dispatching && bench.orders.count == 3)
    }

    @Test(arguments: [(12, false, 1), (12, true, 0), (1, false, 0)])
    func `a slow first shard is reported once, if others wait`(shards: Int, isQuick: Bool, reports: Int) throws {
        let bench = RootBench(.claimed(shards: shards) { $0.sharesSlots = true }, isPlacedByLeader: true)
        bench.say(.ask)
        let first = try #require(bench.orders.first).attempt
        bench.say(.started(first))
        #expect(bench.effects.last == .wake(at: .zero + .milliseconds(25)))
        if isQuick { bench.say(.finished(first, .exited(0), AttemptFacts()), .ask) }
        for (milliseconds, expected) in [(24, 0), (25, reports), (90, reports)] as [(Int64, Int)] {
            bench.now = .zero + .milliseconds(milliseconds)
            bench.change { $0.woke(now: $1) }
            #expect(bench.effects.count { $0 == .reportStatus } == expected)
        }
    }

    @Test func `a root that is told to stop assigns nothing, and reports even a shard that has just begun`() throws {
        let bench = RootBench(.claimed(shards: 3))
        bench.now = .zero + .seconds(1)
        bench.say(.ask)
        bench.say(.started(try #require(bench.orders.first).attempt))
        #expect(bench.root.status(blocker: nil, now: bench.now).runningShards.isEmpty)
        bench.change { $0.prepareToStop(now: $1) }
        bench.say(.ask)
        #expect(bench.orders.count == 1)
        #expect(bench.root.status(blocker: nil, now: bench.now).runningShards.map(\.shard) == [0])
    }

    @Test func `a root that has seen a newer epoch assigns nothing`() {
        let bench = RootBench(.claimed(shards: 1))
        bench.root.confirmed(epoch: 2, at: .zero)
        bench.say(.ask)
        #expect(bench.root.phase == .unconfirmed && bench.orders.isEmpty)
    }

    @Test func `a new root first adopts the attempts that leaves still have`() throws {
        let bench = RootBench(.claimed(shards: 2, roots: 2))
        let old = AttemptID(1)
        bench.say(.offer(old, shard: 0, number: 1), .ask)
        #expect(bench.root.phase == .adopting && bench.orders.isEmpty)
        bench.say(.finished(old, .exited(0), AttemptFacts()))
        #expect(bench.commits.isEmpty, "the id that a fenced root gave means nothing to this one")

        guard case .wake(let time?)? = bench.effects.last(where: { if case .wake = $0 { true } else { false } }) else {
            Issue.record("the root sets no timer")
            return
        }
        bench.now = time
        bench.change { $0.woke(now: $1) }
        #expect(bench.root.phase == .dispatching && bench.orders.map(\.shard) == [1])
    }

    @Test func `a result counts only from the connection that has the attempt`() throws {
        let bench = RootBench(.claimed(shards: 1))
        bench.say(.ask)
        let attempt = try #require(bench.orders.first).attempt
        let other = bench.root.connected()
        bench.say(.output(attempt, [1]), .finished(attempt, .exited(0), AttemptFacts(output: 1)), from: other)
        #expect(bench.commits.isEmpty && !bench.effects.contains(.appendBody(attempt, [1])))
    }

    @Test func `a result with missing bytes runs again`() throws {
        let bench = RootBench(.claimed(shards: 1))
        bench.say(.ask)
        let attempt = try #require(bench.orders.first).attempt
        bench.say(.output(attempt, [1]), .finished(attempt, .exited(0), AttemptFacts(output: 2)), .ask)
        #expect(bench.commits.isEmpty && bench.effects.contains(.dropBody(attempt)))
        #expect(bench.orders.map(\.number) == [1, 2])
    }

    @Test func `a failed shard is committed with the body and the label of its last attempt`() throws {
        let bench = RootBench(.claimed(shards: 1))
        bench.say(.ask)
        let attempt = try #require(bench.orders.first).attempt
        bench.say(
            .output(attempt, Array("boom\nout".utf8)),
            .finished(attempt, .exited(65), AttemptFacts(error: 5, output: 3)))
        let shard = try #require(bench.commits.first)
        #expect(shard.body == .received(attempt) && !bench.effects.contains(.dropBody(attempt)))
        #expect(shard.head.label == "arg" && shard.head.facts.bodyBytes == 5 && shard.head.facts.exitCode == 65)
        #expect(bench.root.plan.progress(now: bench.now).failures.map(\.standardError) == ["boom\n"])
    }

    @Test func `a shard that is cancelled before its leaf hears of it is replaced by the next`() {
        let bench = RootBench(.claimed(shards: 2))
        bench.isQuick = false
        bench.say(.ask)
        bench.say(.inspection(.cancel(ShardSet([0]), onlyWaiting: false)), from: bench.root.connected())
        bench.isQuick = true
        bench.change { $0.inputFound(ShardInput(bytes: 1), for: bench.leaf, now: $1) }
        #expect(bench.orders.map(\.shard) == [1])
        #expect(!bench.sent.contains { if case .cancel = $0 { true } else { false } })
    }

    @Test func `a silent leaf keeps its shard until its pod is gone`() throws {
        let bench = RootBench(.claimed(shards: 1))
        bench.say(.ask)
        bench.say(.started(try #require(bench.orders.first).attempt))
        bench.change { $0.beat(silence: { _ in .seconds(7) }, now: $1) }
        #expect(bench.effects.contains(.close(bench.leaf)) && bench.effects.contains(.readPlacement))
        var placement = PodPlacement(
            podNodes: ["gather-j-leaf-0": "n"], wantedPods: nil, grace: .seconds(60), leases: nil, places: [])
        bench.change { $0.placementRead(placement, now: $1) }
        #expect(bench.root.plan.progress(now: bench.now).running == 1)

        placement.podNodes = [:]
        bench.now = .zero + SilentLeaves.pollInterval
        bench.change { $0.woke(now: $1) }
        bench.change { $0.placementRead(placement, now: $1) }
        #expect(bench.root.plan.progress(now: bench.now).pending == 1)
    }

    @Test func `a new root awaits a leaf in a shared directory whose node gets its name late`() {
        let bench = RootBench(.claimed(shards: 1, roots: 2) { $0.here = "/d" })
        bench.say(.ask)
        for node in [NodeID(high: 1, low: 2).description, "m", "m"] {
            let leaf = LeafLeases.Leaf(node: node, isRenewed: true, isMovable: true)
            let leases = LeafLeases(leaves: ["gather-j-leaf-1": leaf], grace: .seconds(60))
            let placement = PodPlacement(
                podNodes: [:], wantedPods: nil, grace: leases.grace, leases: leases, places: [])
            bench.change { $0.placementRead(placement, now: $1) }
            bench.now = bench.now + SilentLeaves.pollInterval
            bench.change { $0.woke(now: $1) }
        }
        #expect(bench.root.phase == .awaitingLeaves && bench.orders.isEmpty)
    }

    @Test(arguments: [true, false]) func `a failed setup counts only while its pod is wanted`(isWanted: Bool) {
        let job = ScatterJob.claimed(shards: 1)
        let bench = RootBench(job, isPlacedByLeader: true)
        bench.say(.output(.setup, Array("out".utf8)), .giveUp("the setup failed", standardError: "err"))
        let placement = PodPlacement(
            podNodes: [:], wantedPods: isWanted ? ["gather-j-leaf-0": "n"] : [:], grace: .zero, leases: nil,
            places: ["n"])
        for case .checkPod(let report) in bench.effects {
            bench.change { $0.podChecked(for: report, in: placement, now: $1) }
        }
        bench.change { $0.placementRead(placement, now: $1) }
        let end = bench.root.end(of: job)
        #expect(end.state == (isWanted ? .failed : .running) && end.setupOutput == (isWanted ? "out" : ""))
        #expect(end.failure?.node == (isWanted ? "n" : nil))
    }
}
