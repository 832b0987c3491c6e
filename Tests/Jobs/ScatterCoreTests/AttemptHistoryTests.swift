// The notes of a root about slow attempts, as the job's record keeps them.
import Model
import ScatterCore
import ScatterJobs
import Testing

/// A job's record, and its current root.
final class JobWithRoot {
    var jobs = ScatterJobMachine()
    var bench: RootBench
    var job: ScatterJob { jobs["j"] ?? .absent }

    init(shards: Int = 1, level: Int = .max, _ change: (inout ScatterGatherSpec) -> Void = { _ in }) {
        let seed = ScatterJob.claimed(shards: shards, change)
        bench = RootBench(seed)
        var feed = ScatterJobCommand.Feed()
        (feed.opens, feed.isLast, feed.segments) = (true, true, seed.input)
        for action in [ScatterJobCommand.Action.create(seed), .feed(feed)] { send(action, level: level) }
        replaceRoot()
    }

    func send(_ action: ScatterJobCommand.Action, level: Int = .max) {
        let now = UInt64((bench.now - .zero).milliseconds)
        #expect(jobs.apply(ScatterJobCommand("j", key: 1, action), index: 1, now: now, level: level).error == nil)
    }

    func replaceRoot() {
        send(.claim)
        bench = RootBench(job)
        pass(seconds: 1)
    }

    /// Returns the number of commands that the root's notes have cost.
    @discardableResult
    func pass(seconds: Int) -> Int {
        for _ in 0..<4 * seconds {
            bench.now = bench.now + RootMachine.beatInterval
            bench.root.confirmed(epoch: job.epoch, at: bench.now)
            bench.change { $0.beat(silence: { _ in .zero }, now: $1) }
        }
        var commands = 0
        for case .noteAttempts(let notes) in bench.effects {
            send(.noteAttempts(epoch: job.epoch, notes))
            commands += 1
        }
        bench.effects.removeAll { if case .noteAttempts = $0 { true } else { false } }
        return commands
    }

    func start(at leaf: LeafID? = nil) throws -> ShardOrder {
        let known = bench.orders.count
        bench.say(.ask, from: leaf)
        // After a slow failure, a retry first gives other nodes a moment.
        if bench.orders.count == known {
            pass(seconds: 3)
            bench.change { $0.woke(now: $1) }
        }
        let order = try #require(bench.orders.dropFirst(known).first)
        bench.say(.started(order.attempt), from: leaf)
        return order
    }

    func fail(_ order: ShardOrder) {
        bench.say(
            .output(order.attempt, [0, 0, 0, 0]),
            .finished(order.attempt, .exited(1), AttemptFacts(error: 4, output: 0)))
    }

    func print(_ text: String, in order: ShardOrder) {
        var activity = ShardActivity(shard: order.shard, attempt: order.number, node: "")
        activity.output = StreamEnd(bytes: Array(text.utf8))
        var answer = Inspection.Answer()
        answer.running = [activity]
        bench.say(.inspection(.answer(answer)))
    }
}

@Suite struct AttemptHistoryTests {
    @Test func `quick attempts cost no command, whether they fail or not`() throws {
        let sweep = JobWithRoot()
        let first = try sweep.start()
        #expect(sweep.pass(seconds: 2) == 0)
        sweep.fail(first)
        let second = try sweep.start()
        sweep.bench.say(.finished(second.attempt, .exited(0), AttemptFacts()))
        #expect(sweep.pass(seconds: 5) == 0 && sweep.job.history == .absent)
    }

    @Test(arguments: [(60, true), (700, false)])
    func `failed roots end a job only if they follow each other closely`(gap: Int, fails: Bool) throws {
        let sweep = JobWithRoot()
        _ = try sweep.start()
        for _ in 0..<6 where !sweep.job.state.isTerminal {
            sweep.pass(seconds: gap)
            sweep.send(.rootFailed("crash"))
        }
        #expect(sweep.job.state.isTerminal == fails)
    }

    @Test func `a new root continues the count of late failures`() throws {
        let sweep = JobWithRoot()
        for _ in 0..<4 {
            #expect(sweep.bench.commits.isEmpty)
            sweep.replaceRoot()
            let order = try sweep.start()
            sweep.pass(seconds: 100)
            sweep.fail(order)
            sweep.pass(seconds: 0)
        }
        #expect(sweep.bench.commits.map(\.head.state) == [.failed])
    }

    @Test func `a job of an earlier level gets no notes`() throws {
        let sweep = JobWithRoot(level: 6)
        _ = try sweep.start()
        #expect(sweep.pass(seconds: 10) == 0)
    }

    @Test func `a late crash keeps its cause and log, and the next root continues the numbers`() throws {
        let sweep = JobWithRoot()
        let first = try sweep.start()
        #expect(sweep.pass(seconds: 200) == 1)
        sweep.print("epoch 9\n", in: first)
        sweep.fail(first)
        #expect(try sweep.start().number == 2)
        sweep.pass(seconds: 0)
        let crash = try #require(sweep.job.history.ended.first)
        #expect(crash.restartText == "shard 0 starts over: attempt 1 on node n ended after 3m20s: exit code 1")
        #expect((crash.output, crash.standardError, crash.restart) == ("epoch 9\n", "boom", 1))

        sweep.replaceRoot()
        #expect(try sweep.start().number == 3)
        sweep.pass(seconds: 0)
        #expect(sweep.job.history.attempts.map(\.state) == [.failed, .lost, .running])
        sweep.jobs.checkInvariants()
    }

    @Test func `an attempt whose leaf returns is not lost`() throws {
        let sweep = JobWithRoot()
        let order = try sweep.start()
        sweep.pass(seconds: 10)
        sweep.bench.change { $0.disconnected(sweep.bench.leaf, now: $1) }
        sweep.pass(seconds: 1)
        #expect(sweep.job.history.attempts.map(\.state) == [.lost])
        let began = sweep.job.history.attempts.map(\.startedAt)
        sweep.bench.say(
            .leafHello(name: "gather-j-leaf-0", node: "n"), .offer(order.attempt, shard: 0, number: 1),
            from: sweep.bench.root.connected())
        sweep.pass(seconds: 1)
        #expect(sweep.job.history.attempts.map(\.state) == [.running])
        #expect(sweep.job.history.attempts.map(\.startedAt) == began)
    }

    @Test func `a cancelled job is the cause, whatever its leaves report afterwards`() throws {
        let sweep = JobWithRoot()
        let order = try sweep.start()
        sweep.pass(seconds: 4)
        sweep.print("epoch 1\n", in: order)
        #expect(sweep.jobs.apply(onBehalfOf: .cancelGather(id: "j"), now: 65_000) == .done)
        sweep.bench.say(.finished(order.attempt, .cancelled, AttemptFacts()))
        sweep.pass(seconds: 0)
        let attempt = try #require(sweep.job.history.attempts.first)
        #expect((attempt.state, attempt.error, attempt.output) == (.cancelled, "the job was cancelled", "epoch 1\n"))
        #expect(attempt.milliseconds > 60_000 && sweep.job.history.restarts == 0)
    }

    @Test func `the history is bounded, but keeps the numbers of unfinished shards`() {
        let sweep = JobWithRoot(shards: 150)
        for number in 1...8 {
            let notes = (0..<150).map { shard in
                var note = SlowAttempt(.init(run: 0, shard: shard, number: number), node: "n", startedAt: 1)
                (note.state, note.standardError) = (
                    shard == 0 ? .failed : .cancelled, String(repeating: "x", count: 5_000)
                )
                return note
            }
            sweep.send(.noteAttempts(epoch: sweep.job.epoch, notes))
        }
        let history = sweep.job.history
        #expect(
            history.latest(inRun: 0).mapValues(\.number) == Dictionary(uniqueKeysWithValues: (0..<150).map { ($0, 8) }))
        #expect(history.attempts.count == 250 && history.omitted == 950)
        #expect(history.attempts.filter { $0.shard == 0 }.map(\.number) == [1, 5, 6, 7, 8])
        #expect(history.attempts.reduce(0) { $0 + $1.standardError.utf8.count } == 64 << 10)
        #expect(history.attempts.allSatisfy { $0.shard > 0 || $0.standardError.count == 1_024 })
    }
}
