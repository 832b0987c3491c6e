// When a root gives up a leaf that loses its connection, and when its node gets new shards.
import Model
import ScatterCore
import ScatterJobs
import Testing

@Suite struct LeafOutageTests {
    /// A leaf on node `n` runs the first of two shards.
    private final class Scene {
        let bench = RootBench(.claimed(shards: 2), isPlacedByLeader: true)
        var places = ["n", "r"]
        var podNodes = ["gather-j-leaf-0": "n"]
        var leaf: LeafID
        var attempt: AttemptID

        init() throws {
            leaf = bench.leaf
            bench.say(.ask)
            attempt = try #require(bench.orders.first).attempt
            bench.say(.started(attempt))
        }

        var status: RootStatus { bench.root.status(blocker: nil, now: bench.now) }

        func wait(_ seconds: Int, hasQuorum: Bool = true) {
            let placement = PodPlacement(
                podNodes: podNodes, wantedPods: nil, grace: .seconds(60), leases: nil, places: places)
            for _ in 0..<seconds {
                bench.now = bench.now + .seconds(1)
                if hasQuorum { bench.root.confirmed(epoch: 1, at: bench.now) }
                bench.change { $0.woke(now: $1) }
                bench.change { $0.placementRead(hasQuorum ? placement : nil, now: $1) }
            }
        }

        func fallSilent() { bench.change { $0.beat(silence: { _ in .seconds(7) }, now: $1) } }

        /// The leaf falls silent, and returns without a shard.
        func startOver() {
            fallSilent()
            leaf = bench.root.connected()
            bench.say(.leafHello(name: "gather-j-leaf-0", node: "n"), .ask, from: leaf)
        }

        /// Returns whether the root has adopted the shard.
        func reconnect() -> Bool {
            leaf = bench.root.connected()
            bench.say(.leafHello(name: "gather-j-leaf-0", node: "n"), .offer(attempt, shard: 0, number: 1), from: leaf)
            for case .adopted(attempt, let new) in bench.sent {
                attempt = new
                return true
            }
            return false
        }
    }

    @Test(arguments: [false, true]) func `a flapping leaf keeps its shard, and gets the next only as a last resort`(
        isAlone: Bool
    ) throws {
        let scene = try Scene()
        if isAlone { scene.places = ["n"] }
        for turn in 0..<20 {
            if turn % 2 == 0 { scene.fallSilent() } else { scene.bench.say(.redialling, from: scene.leaf) }
            scene.wait(8)
            try #require(scene.status.runningShards.count == 1 && scene.reconnect())
            #expect(scene.status.runningShards.count == 1, "or the leader takes the leaf for idle")
            scene.wait(8)
            scene.bench.say(.alive, from: scene.leaf)
        }
        scene.bench.say(.finished(scene.attempt, .exited(0), AttemptFacts()), .ask, from: scene.leaf)
        #expect(scene.bench.commits.map(\.head.attempts) == [1] && scene.bench.orders.count == (isAlone ? 2 : 1))
        #expect(scene.status.unfitNodes.map(\.node) == (isAlone ? [] : ["n"]))
        scene.wait(180)
        #expect(scene.bench.orders.count == 2 && scene.status.unfitNodes.isEmpty)
    }

    /// Each connection carries `first` bytes of the result, and `gain` more than the one before.
    @Test(arguments: [(0, 0), (5, 0), (5, 1)]) func `a result must make progress`(first: Int, gain: Int) throws {
        let scene = try Scene()
        let adoptions = (0..<20).count { turn in
            scene.bench.say(.output(scene.attempt, Array(repeating: 0, count: first + gain * turn)), from: scene.leaf)
            scene.wait(6)
            scene.fallSilent()
            return scene.reconnect()
        }
        #expect(adoptions == (gain == 0 ? 10 : 20) && scene.status.runningShards.count == gain)
    }

    @Test(arguments: [7, 100]) func `only a leaf that keeps losing its root is left out, and no shard pays`(pause: Int)
        throws
    {
        let scene = try Scene()
        for _ in 0..<12 {
            scene.wait(pause)
            scene.bench.say(.started(try #require(scene.bench.orders.last).attempt), .alive, from: scene.leaf)
            scene.startOver()
        }
        #expect(scene.bench.commits.isEmpty && scene.bench.orders.count == (pause == 7 ? 3 : 13))
        #expect(scene.status.unfitNodes.map(\.node) == (pause == 7 ? ["n"] : []))
    }

    @Test func `heartbeats do not excuse an input that never arrives`() throws {
        let scene = try Scene()
        scene.startOver()
        scene.wait(60)
        scene.bench.say(.alive, from: scene.leaf)
        scene.startOver()
        #expect(scene.bench.orders.count == 2 && scene.bench.effects.contains(.close(scene.leaf)))
    }

    @Test(arguments: [false, true]) func `the grace period needs a quorum and another node`(isAlone: Bool) throws {
        let scene = try Scene()
        if isAlone { scene.places = [] }
        scene.fallSilent()
        scene.wait(300, hasQuorum: isAlone)
        #expect(scene.status.waiting.contains("no other node can run its shard") == isAlone)
        scene.places = ["r"]
        scene.wait(59)
        #expect(scene.status.runningShards.count == 1)
        scene.wait(1)
        #expect(scene.status.runningShards.isEmpty)
    }

    /// The older attempt is ahead, unless its node is about to stop it.
    @Test(arguments: [false, true], [false, true]) func `a late leaf displaces its successor only if its pod stays`(
        isEvicted: Bool, isReset: Bool
    )
        throws
    {
        let scene = try Scene()
        if isReset { scene.bench.change { $0.disconnected(scene.leaf, now: $1) } } else { scene.fallSilent() }
        if isEvicted { scene.podNodes = [:] }
        scene.wait(61)
        let other = scene.bench.root.connected()
        scene.bench.say(.leafHello(name: "gather-j-leaf-1", node: "r"), .ask, from: other)
        let second = try #require(scene.bench.orders.last)
        scene.bench.say(.started(second.attempt), from: other)
        try #require(second.shard == 0 && scene.reconnect())
        #expect(
            scene.bench.sent.contains { if case .cancel(second.attempt, _) = $0 { true } else { false } } != isEvicted)
    }

    @Test(arguments: [true, false]) func `resets cost a shard only if its leaf makes no progress`(progresses: Bool)
        throws
    {
        let scene = try Scene()
        let survivals = (0..<40).prefix { _ in
            scene.bench.change { [leaf = scene.leaf] in $0.disconnected(leaf, now: $1) }
            guard scene.reconnect() else { return false }
            scene.wait(8)
            if progresses { scene.bench.say(.alive, from: scene.leaf) }
            return true
        }
        #expect((survivals.count == 40) == progresses)
    }
}
