// Shards that are lost together, because one of them ends their whole node.
import Model
import ScatterCore
import ScatterJobs
import Testing

/// A job's record, and its current root with one leaf.
private final class Container {
    var jobs = ScatterJobMachine()
    var bench: RootBench
    var job: ScatterJob { jobs["j"] ?? .absent }
    var limits: [Int?] { bench.sent.compactMap { if case .watch(_, let limit) = $0 { .some(limit) } else { nil } } }

    init(retries: Int = 3) {
        let seed = ScatterJob.claimed(shards: 1) { $0.retries = retries }
        bench = RootBench(seed)
        var feed = ScatterJobCommand.Feed()
        (feed.opens, feed.isLast, feed.segments) = (true, true, seed.input)
        for action in [ScatterJobCommand.Action.create(seed), .feed(feed)] { send(action) }
        replaceRoot()
    }

    func send(_ action: ScatterJobCommand.Action) {
        #expect(jobs.apply(ScatterJobCommand("j", key: 1, action), index: 1, now: 0).error == nil)
    }

    func replaceRoot() {
        send(.claim)
        bench = RootBench(job, isPlacedByLeader: true)
        bench.now = bench.now + .seconds(1)
        bench.change { $0.woke(now: $1) }
    }

    func commitNotes() {
        for effect in exchange(&bench.effects, with: []) {
            switch effect {
            case .noteAttempts(let notes): send(.noteAttempts(epoch: job.epoch, notes))
            case .awaitNotes(let attempts): bench.change { root, _ in root.startsRecorded(attempts) }
            default: bench.effects.append(effect)
            }
        }
    }

    /// Nil if the root has no shard to give.
    func start(at leaf: LeafID? = nil) -> AttemptID? {
        let known = bench.orders.count
        bench.say(.ask, from: leaf)
        guard let attempt = bench.orders.dropFirst(known).first?.attempt else { return nil }
        bench.say(.started(attempt), from: leaf)
        #expect(!bench.sent.contains(.proceed(attempt)))
        commitNotes()
        return attempt
    }

    func newLeaf() -> LeafID {
        let leaf = bench.root.connected()
        bench.say(.leafHello(name: "gather-j-leaf-0", node: "n"), from: leaf)
        return leaf
    }
}

@Suite struct SeparatingTests {
    @Test func `a shard that kills its root at once is separated, and then fails`() {
        let node = Container()
        var limits: [Int?] = []
        for _ in 0..<20 {
            guard let attempt = node.start() else { break }
            #expect(node.bench.sent.contains(.proceed(attempt)) == !node.limits.isEmpty)
            limits += node.limits
            node.replaceRoot()
        }
        #expect(limits == [nil, nil, 64, 32, 16, 8, 4, 2, 1])
        #expect(node.bench.commits.first?.head.error.hasPrefix("its leaf was lost 9 times") == true)
    }

    @Test(arguments: [true, false]) func `a stopped root and a result that it has seen blame nobody`(isStopped: Bool)
        throws
    {
        let node = Container(retries: 0)
        for _ in 0..<12 {
            let attempt = try #require(node.start())
            #expect(node.limits.allSatisfy { $0 == nil })
            if isStopped {
                node.bench.change { $0.saveLogs(now: $1) }
            } else {
                node.bench.say(.finished(attempt, .exited(0), AttemptFacts()))
            }
            node.commitNotes()
            node.replaceRoot()
        }
    }

    @Test func `a leaf that announces its end blames nobody, unless that never ends`() {
        let node = Container(retries: 0)
        var starts = 0
        while starts < 50, case let leaf = node.newLeaf(), node.start(at: leaf) != nil {
            starts += 1
            node.bench.say(.leaving, from: leaf)
            node.bench.change { $0.disconnected(leaf, now: $1) }
        }
        #expect(starts == 31 && node.limits.isEmpty && node.bench.commits.map(\.head.state) == [.failed])
    }

    @Test func `a closed connection alone does not fail a shard`() throws {
        let node = Container(retries: 0)
        var attempt: AttemptID?
        for _ in 0..<6 {
            let leaf = node.newLeaf()
            attempt = node.start(at: leaf)
            node.bench.change { $0.disconnected(leaf, now: $1) }
        }
        let last = try #require(attempt)
        node.bench.say(.offer(last, shard: 0, number: 6), from: node.newLeaf())
        #expect(
            node.bench.commits.isEmpty && node.bench.sent.contains { if case .adopted = $0 { true } else { false } })
    }

    @Test(arguments: [0, 1]) func `an adopted successor does not undo a loss`(losses: Int) throws {
        let node = Container()
        for _ in 0..<2 { node.replaceRoot() }
        let first = try #require(node.start())
        node.replaceRoot()
        let leaf = node.newLeaf()
        node.bench.say(.offer(first, shard: 0, number: 1 + losses), from: leaf)
        #expect(node.bench.sent.contains { if case .adopted = $0 { true } else { false } })
        node.bench.change { $0.saveLogs(now: $1) }
        node.commitNotes()
        let latest = try #require(node.job.history.attempts.max { $0.number < $1.number })
        #expect(latest.number == 1 + losses && latest.tally.losses == losses)
    }

    @Test(arguments: [0, 1]) func `a new root keeps the losses before an adopted attempt`(unknown: Int) throws {
        let node = Container()
        for _ in 0..<2 { node.replaceRoot() }
        for _ in 0..<3 {
            _ = try #require(node.start())
            node.replaceRoot()
        }
        let leaf = node.newLeaf()
        let fourth = try #require(node.start(at: leaf))
        var commit = ScatterJobCommand.Commit()
        commit.epoch = node.job.epoch
        commit.status.runningShards = [RunningShard(shard: 0, pod: "gather-j-leaf-0", node: "n")]
        node.send(.commit(commit))
        node.replaceRoot()
        let returned = node.newLeaf()
        node.bench.say(.offer(fourth, shard: 0, number: 4 + unknown), from: returned)
        node.bench.change { $0.disconnected(returned, now: $1) }
        node.commitNotes()
        let latest = try #require(node.job.history.attempts.max { $0.number < $1.number })
        #expect(latest.number == 4 + unknown && latest.tally.losses == 4 + unknown)
    }

    @Test func `a crowded shard uses no retry until it has run alone, also under a new root`() throws {
        let node = Container(retries: 0)
        for limit in [nil, 4, 2, 1] as [Int?] {
            let attempt = try #require(node.start())
            #expect(node.limits.compactMap { $0 }.last == limit && node.bench.commits.isEmpty)
            node.bench.say(.finished(attempt, .crowdedOut(crowdLimit: 6), AttemptFacts()))
            node.commitNotes()
            if limit == 4 { node.replaceRoot() }
        }
        #expect(node.bench.commits.map(\.head.error) == [AttemptOutcome.outOfMemory.text])
    }

    @Test func `a shard that waits for its turn tries each other node once`() throws {
        var options = GatherOptions()
        options.separates = true
        var plan = GatherMachine(options: options, now: .zero)
        var now = MonotonicTime.zero
        plan.addShard()
        plan.endInput(now: now)
        plan.open(now: now)
        func ask(_ leaf: LeafID) { plan.ask(leaf, node: leaf.number < 3 ? "a" : "b", now: now) }
        func given() -> ShardGrant? {
            plan.takeEffects().compactMap { if case .give(let grant) = $0 { grant } else { nil } }.first
        }
        func isRecalled(_ grant: ShardGrant) -> Bool {
            plan.blocked(grant.leaf)
            now = now + .seconds(1)
            plan.tick(now: now)
            return plan.takeEffects().contains(.recall(grant.leaf))
        }
        ask(LeafID(1))
        plan.ended(try #require(given()).attempt, .crowdedOut(crowdLimit: 1), bytes: 0, now: now)
        for number: UInt64 in 1...2 { ask(LeafID(number)) }
        let first = try #require(given())
        #expect(first.crowdLimit == 1 && !isRecalled(first))
        ask(LeafID(3))
        #expect(plan.takeEffects().contains(.recall(first.leaf)))
        plan.returned([first.attempt], by: first.leaf, now: now)
        let second = try #require(given())
        #expect(second.leaf == LeafID(3) && !isRecalled(second))
    }
}
