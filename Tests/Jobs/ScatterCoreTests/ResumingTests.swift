import Model
import ScatterJobs
import Testing
import Wire

@testable import ScatterCore

/// The record of a job of six shards with these batches.
private func job(_ batches: [(done: [Int], failed: [Int])], unordered: Bool = false) throws -> ScatterJob {
    var machine = ScatterJobMachine()
    var seed = ScatterJob(
        id: "j", spec: ScatterGatherSpec(name: "j", leaf: "true", sharder: .index(6), unordered: unordered))
    seed.key = 1
    var (feed, commit) = (ScatterJobCommand.Feed(), ScatterJobCommand.Commit())
    (feed.opens, feed.isLast, commit.epoch) = (true, true, 1)
    for (done, failed) in batches {
        var batch = ResultBatch()
        (batch.done, batch.failed) = (ShardSet(done), ShardSet(failed))
        batch.blobs = [Blob(digest: .absent, size: 1, holders: [.absent])]
        commit.batches.append(batch)
    }
    for action: ScatterJobCommand.Action in [.create(seed), .feed(feed), .claim, .commit(commit), .claim] {
        #expect(machine.apply(ScatterJobCommand("j", key: 1, action), index: 1, now: 1).error == nil)
    }
    return try #require(machine["j"])
}

@Suite struct ResumingTests {
    private func grants(_ machine: inout GatherMachine) -> [Int] {
        machine.checkInvariants()
        return machine.takeEffects().compactMap { if case .give(let grant) = $0 { grant.shard } else { nil } }
    }

    @Test func aNewRootRunsOnlyWhatIsNeitherCommittedNorAdopted() throws {
        var machine = GatherMachine(claiming: try job([([0, 3], [1])]), elapsed: .zero, now: .zero)
        #expect(machine.adopt(shard: 3, number: 1, at: LeafID(1), node: "a", now: .zero) == nil)
        let offer = machine.adopt(shard: 4, number: 1, at: LeafID(1), node: "a", now: .zero)
        let adopted = try #require(offer)
        machine.open(now: .zero)
        for _ in 0..<6 { machine.ask(LeafID(2), node: "b", now: .zero) }
        #expect(grants(&machine) == [2, 5])
        machine.ended(adopted.attempt, .exited(1), bytes: 0, now: .zero)
        #expect(grants(&machine) == [4])
    }

    @Test func aSilentLeafKeepsOnlyTheShardThatItRuns() throws {
        var machine = GatherMachine(claiming: try job([([0, 1, 2], [])]), elapsed: .zero, now: .zero)
        machine.open(now: .zero)
        for _ in 0..<4 { machine.ask(LeafID(1), node: "a", now: .zero) }
        let first = try #require(machine.nextQueued(at: LeafID(1)))
        machine.started(first, now: .zero)
        #expect(grants(&machine) == [3, 4, 5])
        #expect(machine.oldestAttempts(startedBy: .zero).map(\.shard) == [3])
        machine.fellSilent(LeafID(1), now: .zero)
        #expect(grants(&machine) == [], "its open request gets nothing")
        for _ in 0..<3 { machine.ask(LeafID(2), node: "b", now: .zero) }
        #expect(grants(&machine) == [4, 5])

        var expired = machine
        expired.lost(LeafID(1), now: .zero)
        #expect(grants(&expired) == [3])
        #expect(machine.adopt(shard: 3, number: 1, at: LeafID(3), node: "a", now: .zero) != nil)
        machine.lost(LeafID(1), now: .zero)
        #expect(grants(&machine) == [])
    }

    @Test func theShardOfASilentLeafIsHedged() throws {
        var options = GatherOptions()
        options.hedge = .after(.seconds(10))
        var machine = GatherMachine(options: options, now: .zero)
        machine.addShard()
        machine.open(now: .zero)
        for leaf in [LeafID(1), LeafID(2)] { machine.ask(leaf, node: "n\(leaf.number)", now: .zero) }
        let first = try #require(machine.nextQueued(at: LeafID(1)))
        machine.started(first, now: .zero)
        machine.fellSilent(LeafID(1), now: .zero + .seconds(6))
        #expect(grants(&machine) == [0])
        machine.tick(now: .zero + .seconds(10))
        #expect(grants(&machine) == [0] && machine.progress(now: .zero).hedged == 1)
    }

    private func order(_ job: ScatterJob, from position: Int = 0, isOver: Bool) -> [Int] {
        var (cursor, shards) = (ResultCursor(job, from: position), [Int]())
        while case .result(let shard, _) = cursor.next(job, isOver: isOver) { shards.append(shard) }
        return shards
    }

    @Test func resultsComeByShardOrByCommit() throws {
        let batches: [([Int], [Int])] = [([2, 5], []), ([0], [1]), ([3], [])]
        #expect(order(try job(batches), isOver: false) == [0, 1, 2, 3])
        #expect(order(try job(batches), from: 2, isOver: true) == [2, 3, 5])
        #expect(order(try job(batches, unordered: true), isOver: false) == [2, 5, 0, 1, 3])
        #expect(order(try job(batches, unordered: true), from: 1, isOver: true) == [0, 1, 3])
    }
}
