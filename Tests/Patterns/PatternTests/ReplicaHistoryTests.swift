import Model
import Testing

@testable import StandingServices

@Suite("The choice among replicas by their history")
struct ReplicaHistoryTests {
    private var history = ReplicaHistory(replicas: 2)
    private var now = MonotonicTime.zero

    private var replicas: [ShardFailover.Replica] {
        (0..<2).map { ShardFailover.Replica(shardHealth: history.shardHealth(of: $0, now: now)) }
    }

    /// The replicas that get a shard's requests in turn.
    private func used(shard: Int = 0) -> Set<Int> {
        Set(
            (0..<2).flatMap { turn in
                var failover = ShardFailover(shards: shard..<shard + 1, time: .seconds(10), turn: turn)
                _ = failover.start(replicas)
                return failover.awaited
            })
    }

    @Test mutating func aFailingReplicaIsAvoidedEverLongerAndOnlyForItsShard() {
        for pause in [1, 2, 4, 8, 16, 30, 30] {
            history.failed(shard: 0, on: 0, now: now)
            now = now + .seconds(1) * pause - .milliseconds(1)
            #expect(used() == [1] && used(shard: 1) == [0, 1])
            now = now + .milliseconds(1)
            #expect(used() == [0, 1])
        }
        history.answered(shard: 0, on: 0, after: .milliseconds(1), now: now)
        #expect(history.shardHealth(of: 0, now: now) == [:])
    }

    @Test mutating func aFailedTrialMovesOnlyToAReplicaThatHasNotFailed() {
        let crash = ShardAnswer(shard: 0, outcome: .failed("exit code 3"))
        func trial(_ replicas: [ShardFailover.Replica]) -> [ShardFailover.Action] {
            var failover = ShardFailover(shards: 0..<1, time: .seconds(10), turn: 0)
            _ = failover.start(replicas)
            return failover.received([crash], from: 0, replicas)
        }
        history.failed(shard: 0, on: 0, now: now)
        now = now + .seconds(1)
        #expect(trial(replicas) == [.send(replica: 1, shards: [0], maxWait: nil)])
        history.failed(shard: 0, on: 1, now: now)
        #expect(trial(replicas) == [.settle(crash)])
    }

    @Test mutating func aReplicaIsSlowFromItsSecondSlowAnswerUntilAQuickOne() {
        history.answered(shard: 0, on: 1, after: .milliseconds(5), now: now)
        history.answered(shard: 0, on: 0, after: .milliseconds(200), now: now)
        #expect(used() == [0, 1])
        for _ in 0..<2 {
            history.answered(shard: 0, on: 0, after: .milliseconds(200), now: now)
            #expect(used() == [1])
            now = now + .seconds(4)
            #expect(used() == [0, 1])
        }
        for time in [5, 200] { history.answered(shard: 0, on: 0, after: .milliseconds(1) * time, now: now) }
        #expect(used() == [0, 1])
    }
}
