import Model
import ScatterJobs
import Testing
import Wire

@testable import ScatterCore

@Suite struct DirectShardTests {
    private func grants(_ machine: inout GatherMachine) -> [ShardGrant] {
        machine.checkInvariants()
        return machine.takeEffects().compactMap { if case .give(let grant) = $0 { grant } else { nil } }
    }

    @Test(arguments: 0..<40 as Range<UInt64>)
    func eachEndsOnceAndNoneChangesTheJobsResult(seed: UInt64) {
        var random = SeededGenerator(seed: seed)
        var options = GatherOptions()
        options.hopelessAfter = 1
        var machine = GatherMachine(options: options, now: .zero)
        machine.open(now: .zero)
        var now = MonotonicTime.zero
        var added: [Int] = []
        var settled: [Int] = []
        var given: [ShardGrant] = []
        for step in 0..<2_000 where machine.state == .running {
            now = now + .milliseconds(100)
            let leaf = LeafID(UInt64.random(in: 1...3, using: &random))
            switch step < 200 ? Int.random(in: 0..<9, using: &random) : 6 + step % 3 {
            case 0: machine.addShard()
            case 1, 2: added += machine.addDirectShard(now: now).map { [$0] } ?? []
            case 3: machine.cancelDirectShards(added.suffix(2), now: now)
            case 4: machine.leaving(leaf, now: now)
            case 5: machine.tick(now: now)
            case 6: machine.ask(leaf, node: "n\(leaf.number)", now: now)
            default:
                guard !given.isEmpty else { break }
                let grant = given.removeFirst()
                let fails = DirectShards.numbers.contains(grant.shard) && Bool.random(using: &random)
                machine.ended(grant.attempt, .exited(fails ? 1 : 0), bytes: 0, now: now)
            }
            if step == 200 { machine.endInput(now: now) }
            machine.checkInvariants()
            for effect in machine.takeEffects() {
                if case .give(let grant) = effect { given.append(grant) }
                if case .settled(let shard, _) = effect { settled.append(shard) }
            }
        }
        #expect(machine.state == .succeeded && machine.progress(now: now).failures.isEmpty)
        #expect(settled.sorted() == Array(0..<machine.shardCount) + added && machine.shards.direct.isEmpty)
    }

    @Test func aLaterRootDoesNotTakeAnOfferedResultForThatOfItsOwnShard() throws {
        var machine = GatherMachine(options: GatherOptions(), now: .zero)
        machine.open(now: .zero)
        let added = machine.addDirectShard(now: .zero)
        let shard = try #require(added)
        #expect(machine.adopt(shard: shard, number: 1, at: LeafID(1), node: "n", now: .zero) == nil)
        machine.ask(LeafID(1), node: "n", now: .zero)
        let given = grants(&machine)
        #expect(given.map(\.shard) == [shard])
        for grant in given { machine.started(grant.attempt, now: .zero) }
        machine.lost(LeafID(1), now: .zero)
        machine.ask(LeafID(2), node: "n", now: .zero)
        #expect(grants(&machine).map(\.number) == [2])
        machine.abort()
        #expect(grants(&machine).isEmpty && machine.addDirectShard(now: .zero) == nil)
    }

    @Test func theDemandRisesAtOnceAndFallsLater() {
        var demand = DirectDemand()
        let rises = [1, 0, 1, 3, 2].map { demand.note(open: $0, now: .zero) }
        #expect(rises == [true, false, false, true, false] && demand.count == 3)
        demand.note(open: 0, now: .zero + DirectDemand.memory)
        #expect(demand.count == 0)
    }

    @Test func messagesSurviveTheWire() throws {
        let head = ShardResult(shard: 7, state: .done, node: "n", attempts: 1, label: "", facts: AttemptFacts())
        for message: DirectMessage in [.open(key: 9), .opened(epoch: 2), .shard(7, [0, 255]), .head(head), .body([1])] {
            var decoder = FrameDecoder(limit: GatherLimits.messageBytes)
            decoder.feed(GatherMessage.direct(message).encoded[...])
            #expect(try decoder.next().map(GatherMessage.init) == .direct(message))
        }
    }
}
