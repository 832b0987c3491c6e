import Model
import Testing

@testable import StandingServices

@Suite("Failover between shard replicas")
struct ShardFailoverTests {
    private let two = [ShardFailover.Replica(), ShardFailover.Replica()]
    private let wait = TimeSpan.milliseconds(100)

    /// Replica 0 has the request for shards 4 and 5.
    private func started() -> ShardFailover {
        var failover = ShardFailover(shards: 4..<6, time: .seconds(10), turn: 0)
        #expect(failover.start(two) == [.send(replica: 0, shards: [4, 5], maxWait: wait)])
        return failover
    }

    private func answer(_ shard: Int, _ outcome: ShardOutcome = .answered([1])) -> ShardAnswer {
        ShardAnswer(shard: shard, outcome: outcome)
    }

    @Test func responsiveAndIdleReplicasComeFirstAndEqualOnesTakeTurns() {
        func choice(_ replicas: [ShardFailover.Replica], turn: Int = 0) -> Set<Int> {
            var failover = ShardFailover(shards: 0..<1, time: .seconds(1), turn: turn)
            _ = failover.start(replicas)
            return failover.awaited
        }
        #expect(choice(two) == [0] && choice(two, turn: 1) == [1])
        #expect(choice([.init(load: 1), .init()]) == [1])
        #expect(choice([.init(isResponsive: false), .init(load: 9)]) == [1])
    }

    @Test func onlyUnansweredShardsMoveFromALostLeaf() {
        var failover = started()
        #expect(failover.received([answer(4)], from: 0, two) == [.settle(answer(4))])
        #expect(failover.lost(1, reason: "unused", two) == [])
        #expect(failover.lost(0, reason: "a", two) == [.send(replica: 1, shards: [5], maxWait: nil)])
        #expect(failover.lost(1, reason: "b", two) == [.settle(answer(5, .failed("b")))])
    }

    @Test func aSlowOrFatalRequestStaysWithItsReplica() {
        var (failover, replicas) = (started(), two)
        for _ in 0..<100 {
            replicas[0].heard += 1
            #expect(failover.tick(replicas) == [])
        }
        let crash = answer(4, .failed("exit code 3"))
        #expect(failover.received([crash], from: 0, replicas) == [.settle(crash)])
    }

    @Test func aSilentLeafIsReplacedOnceAndTheFirstAnswerCounts() {
        var (failover, replicas) = (started(), two)
        for _ in 1..<ShardFailover.silentTicks { #expect(failover.tick(replicas) == []) }
        #expect(failover.tick(replicas) == [.send(replica: 1, shards: [4, 5], maxWait: wait)])
        replicas[1].heard += 1
        #expect(failover.tick(replicas) == [] && failover.isSilent(0))
        #expect(failover.received([answer(4)], from: 0, replicas) == [.settle(answer(4))])
        #expect(failover.received([answer(4), answer(5)], from: 1, replicas) == [.settle(answer(5))])
    }

    @Test func aRequestWaitsForBusyReplicasInTurn() {
        var failover = started()
        let busy = [answer(4, .returned(.busy, ""))]
        #expect(failover.received(busy, from: 0, two) == [.send(replica: 1, shards: [4], maxWait: wait)])
        #expect(failover.received(busy, from: 1, two) == [.send(replica: 0, shards: [4], maxWait: wait * 2)])
        #expect(failover.received(busy, from: 0, two) == [.send(replica: 1, shards: [4], maxWait: wait * 2)])
        let down = [answer(4, .returned(.down, "starting"))]
        #expect(failover.received(down, from: 1, two) == [.send(replica: 0, shards: [4], maxWait: wait * 2)])
        #expect(failover.received(down, from: 0, two) == [.settle(answer(4, .failed("starting")))])
    }

    /// One replica of each shard is healthy, though busy at times. The others do anything but crash on the request.
    @Test func oneHealthyReplicaIsEnough() {
        for seed in UInt64(0)..<300 {
            var random = SeededGenerator(seed: seed)
            var replicas = [ShardFailover.Replica](repeating: .init(), count: Int.random(in: 2...4, using: &random))
            let healthy = Int.random(in: replicas.indices, using: &random)
            let silent = replicas.indices.filter { $0 != healthy && Bool.random(using: &random) }
            var failover = ShardFailover(shards: 0..<3, time: .seconds(1), turn: Int(seed))
            var held: [(replica: Int, shard: Int, mayReturn: Bool)] = []
            var settled: [ShardAnswer] = []
            var actions = failover.start(replicas)
            for _ in 0..<500 where settled.count < 3 {
                for action in actions {
                    switch action {
                    case .settle(let answer): settled.append(answer)
                    case .send(let replica, let shards, let maxWait):
                        #expect(!held.contains { shards.contains($0.shard) }, "two live replicas have it: seed \(seed)")
                        if !silent.contains(replica) { held += shards.map { (replica, $0, maxWait != nil) } }
                    }
                }
                for replica in replicas.indices where !silent.contains(replica) { replicas[replica].heard += 1 }
                held.shuffle(using: &random)
                guard Bool.random(using: &random), let next = held.popLast() else {
                    actions = failover.tick(replicas)
                    continue
                }
                var outcomes: [ShardOutcome] = [.answered([1])] + (next.mayReturn ? [.returned(.busy, "")] : [])
                if next.replica != healthy { outcomes += [.returned(.down, ""), .returned(.interrupted, "")] }
                let outcome = outcomes[Int.random(in: outcomes.indices, using: &random)]
                actions = failover.received([answer(next.shard, outcome)], from: next.replica, replicas)
            }
            #expect(settled.sorted { $0.shard < $1.shard } == (0..<3).map { answer($0) }, "seed \(seed)")
        }
    }

    @Test func messagesSurviveTheWire() throws {
        let routing = ReplicaRouting(shards: [0, 300], age: .seconds(1), maxWait: wait)
        let outcomes: [ShardOutcome] = [
            .answered([1]), .failed("a"), .returned(.busy, "b"), .returned(.interrupted, ""),
        ]
        for message: StandingMessage in [
            .request(1, time: wait, nil, [7]), .request(1, time: wait, routing, [7]),
            .answers(2, outcomes.map { answer(3, $0) }),
        ] {
            #expect(try StandingMessage(message.frame) == message)
        }
    }
}

@Suite("Shards that overrun a deadline")
struct ShardOverrunTests {
    /// For how long a request may run that has waited for `waited` of its `time`.
    private func run(_ overrun: ShardOverrun, time: TimeSpan, waited: TimeSpan = .zero) -> TimeSpan {
        let begun = MonotonicTime.zero + waited
        return overrun.limit(begun: begun, deadline: MonotonicTime.zero + time, time: time).at - begun
    }

    @Test func aRequestEndsAtItsDeadlineUnlessThatWouldPunishAHealthyShard() {
        var overrun = ShardOverrun(shardTimeout: .seconds(60))
        #expect(run(overrun, time: .seconds(2)) == .seconds(2))
        #expect(run(overrun, time: .seconds(2), waited: .milliseconds(1_990)) == .seconds(2))
        #expect(run(overrun, time: .milliseconds(1)) == .seconds(1))
        #expect(run(overrun, time: .seconds(600)) == .seconds(60))
        overrun.answered(after: .seconds(30))
        overrun.answered(after: .milliseconds(1))
        #expect(run(overrun, time: .seconds(2)) == .seconds(30))
    }

    @Test func aShardThatLoadsWithItsFirstRequestGetsThrough() {
        var (overrun, kills) = (ShardOverrun(shardTimeout: .seconds(60)), 0)
        while run(overrun, time: .seconds(2)) < .seconds(100), kills < 10 {
            overrun.killed()
            overrun.started()
            kills += 1
        }
        #expect(kills == 3)
        overrun.answered(after: .seconds(100))
        overrun.killed()
        overrun.started()
        #expect(run(overrun, time: .seconds(2)) >= .seconds(100))
    }
}
