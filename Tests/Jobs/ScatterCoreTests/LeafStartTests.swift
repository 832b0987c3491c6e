// A root whose leaves are slow to get ready, end before they are, or are lost with their nodes.
import Model
import ScatterCore
import ScatterJobs
import Testing
import Wire

/// A job with a setup, its root, and the pods of its leaves. Node `nK` has the leaf K.
private final class StartBench {
    var jobs = ScatterJobMachine()
    var bench: RootBench
    var pods: [Int: LeafPod] = [:]
    var links: [Int: LeafID] = [:]
    var places = (0..<10).map { "n\($0)" }
    var job: ScatterJob { jobs["j"] ?? .absent }
    var status: RootStatus { bench.root.status(blocker: nil, now: bench.now) }
    var passedOver: [String] { status.slowLeaves.filter(\.isPassedOver).map(\.node) }
    var error: String? { bench.root.end(of: job).failure?.error ?? job.end.failure?.error }

    init(shards: Int = 1, _ change: (inout ScatterGatherSpec) -> Void = { _ in }) {
        var seed = ScatterJob.claimed(shards: shards)
        (seed.spec.setup, seed.spec.sharesSlots) = ("prepare", true)
        change(&seed.spec)
        var pod = PodSpec(name: "p", containers: [ContainerSpec(name: "c", image: "localhost/host")])
        pod.here = seed.spec.here.map { SharedDirectory(path: $0, identity: nil) }
        (seed.rootPod, seed.leafPod) = (pod, pod)
        bench = RootBench(seed)
        var feed = ScatterJobCommand.Feed()
        (feed.opens, feed.isLast, feed.segments) = (true, true, seed.input)
        send(.create(seed))
        send(.feed(feed))
        replaceRoot()
    }

    func send(_ action: ScatterJobCommand.Action) {
        _ = jobs.apply(ScatterJobCommand("j", key: 1, action), index: 1, now: 0)
    }

    func commit() {
        var commit = ScatterJobCommand.Commit()
        (commit.epoch, commit.status) = (job.epoch, status)
        send(.commit(commit))
    }

    func replaceRoot() {
        send(.claim)
        bench = RootBench(job, isPlacedByLeader: true)
        (pods, links) = ([0: LeafPod(node: "n0", start: "0")], [:])
        bench.say(.leaving)
        bench.change { [bench] in $0.disconnected(bench.leaf, now: $1) }
    }

    func start(_ leaf: Int) {
        pods[leaf] = pods[leaf] ?? LeafPod(node: "n\(leaf)", start: "\(bench.now)")
        links[leaf] = bench.root.connected()
        bench.say(.leafHello(name: "gather-j-leaf-\(leaf)", node: "n\(leaf)"), from: links[leaf])
    }

    func disconnect(_ leaf: Int) { if let link = links[leaf] { bench.change { $0.disconnected(link, now: $1) } } }

    func kill(_ leaf: Int) {
        disconnect(leaf)
        pods[leaf]?.exits += 1
        pods[leaf]?.lastExit = "it was killed"
        pass(seconds: 1)
    }

    func lose(_ leaves: Int...) {
        leaves.forEach(disconnect)
        pass(seconds: 5)
        for leaf in leaves { pods[leaf] = nil }
        pass(seconds: 1)
    }

    func pass(seconds: Int) {
        for _ in 0..<2 * seconds {
            bench.now = bench.now + .milliseconds(500)
            bench.root.confirmed(epoch: job.epoch, at: bench.now)
            bench.change { $0.beat(silence: { _ in .zero }, now: $1) }
            let isAsked = bench.effects.contains(.readPlacement)
            bench.effects.removeAll { if case .send(let message, _) = $0 { message == .alive } else { true } }
            guard isAsked else { continue }
            var placement = PodPlacement(
                podNodes: [:], wantedPods: nil, grace: .seconds(60), leases: nil, places: places)
            for (leaf, pod) in pods { placement.leafPods["gather-j-leaf-\(leaf)"] = pod }
            bench.change { $0.placementRead(PodPlacement(inJob: .object(placement.members)), now: $1) }
        }
    }
}

@Suite struct LeafStartTests {
    @Test func `a setup of half an hour is named, runs on five nodes at most, and is not ended`() {
        let job = StartBench { $0.shardTimeout = .seconds(10) }
        job.start(0)
        job.pass(seconds: 19)
        #expect(job.status.waiting.isEmpty && job.passedOver.isEmpty)
        job.pass(seconds: 2)
        #expect(job.status.waiting == "the setup has been running for over 20s on node n0" && job.passedOver == ["n0"])
        for _ in 0..<178 {
            if job.passedOver.count == job.pods.count { job.start(job.pods.count) }
            job.pass(seconds: 10)
        }
        #expect(job.pods.count == 5 && job.error == nil && !job.bench.sent.contains(.stop))
        job.bench.say(.ask, from: job.links[0])
        job.bench.say(.started(job.bench.orders[0].attempt), from: job.links[0])
        job.pass(seconds: 4_000)
        #expect(job.status.waiting.isEmpty && job.passedOver == ["n1", "n2", "n3"])
    }

    @Test func `a leaf that gets ready elsewhere ends the pause before the next slow node`() {
        let job = StartBench(shards: 9)
        for leaf in 0..<3 { job.start(leaf) }
        job.pass(seconds: 25)
        #expect(job.passedOver == ["n0"])
        job.start(3)
        job.bench.say(.ask, from: job.links[3])
        job.pass(seconds: 1)
        #expect(job.passedOver == ["n0", "n1"])
    }

    @Test func `a leaf that never connects is slow too`() {
        let job = StartBench()
        job.pods[0] = LeafPod(node: "n0", start: nil)
        job.pods[0]?.obstacle = "getting the image i"
        job.pass(seconds: 26)
        #expect(job.status.waiting == "a leaf has been starting for over 20s on node n0 (getting the image i)")
        #expect(job.passedOver == ["n0"])
    }

    @Test func `the only setup in a shared directory gets no second beside it`() {
        let job = StartBench { $0.here = "/shared" }
        job.start(0)
        job.pass(seconds: 100)
        #expect(job.passedOver.isEmpty && job.status.waiting.hasSuffix("no second one starts in the same directory"))
    }

    @Test func `a surplus leaf gets no shard beyond parallel, and is stopped`() {
        let job = StartBench(shards: 3) { ($0.sharesSlots, $0.parallel) = (false, 1) }
        job.start(0)
        job.pass(seconds: 21)
        job.start(1)
        job.bench.say(.ask, from: job.links[1])
        job.pass(seconds: 1)
        #expect(job.status.waiting.isEmpty && !job.bench.sent.contains(.stop))
        job.bench.say(.ask, from: job.links[0])
        job.pass(seconds: 1)
        #expect(job.bench.orders.count == 1 && job.bench.sent.count { $0 == .stop } == 1)
        #expect(job.links[0].map { job.bench.effects.contains(.send(.stop, to: $0)) } == true)
    }

    @Test func `a last retry that is kept for a slow node gets a leaf on a third`() throws {
        let job = StartBench { ($0.sharesSlots, $0.parallel, $0.retries) = (false, 2, 1) }
        job.start(0)
        job.start(1)
        job.bench.say(.ask, from: job.links[1])
        let first = try #require(job.bench.orders.first).attempt
        job.bench.say(.started(first), .finished(first, .exited(1), AttemptFacts()), .ask, from: job.links[1])
        job.pass(seconds: 21)
        #expect(job.passedOver == ["n0"] && job.bench.orders.count == 1)
        #expect(job.status.waiting.contains("on node n0; shard 0 keeps failing on node n1"))
        job.start(2)
        job.bench.say(.ask, from: job.links[2])
        #expect(job.bench.orders.count == 2)
    }

    @Test func `a setup that kills its leaf is tried on each node, and then fails the job`() {
        let job = StartBench()
        for leaf in 0..<10 {
            for pause in [0, 0, 12] {
                job.pass(seconds: pause)
                #expect(job.error == nil)
                job.start(leaf)
                job.kill(leaf)
            }
            job.pods[leaf] = nil
        }
        #expect(job.error == "a leaf ended 3 times during the setup (it was killed)")
    }

    @Test func `lost connections, drains and leaves that were ready count for nothing`() {
        let job = StartBench()
        job.places = ["n0"]
        for _ in 0..<20 {
            job.start(0)
            job.pass(seconds: 2)
            job.disconnect(0)
            job.pass(seconds: 2)
        }
        for _ in 0..<20 {
            job.start(0)
            job.pass(seconds: 2)
            job.bench.say(.leaving, from: job.links[0])
            job.lose(0)
        }
        #expect(job.error == nil && job.status.lostStarts == 1)
        for _ in 0..<20 {
            job.start(0)
            job.kill(0)
            job.start(0)
            job.pass(seconds: 1)
            job.bench.say(.offer(AttemptID(9), shard: 5, number: 1), from: job.links[0])
            job.kill(0)
        }
        #expect(job.error == nil)
    }

    @Test func `eight losses of nodes in a row fail the job, and those at one time count once`() {
        let job = StartBench()
        job.pods = [:]
        for round in 0..<8 {
            #expect(job.error == nil)
            job.start(2 * round)
            job.start(2 * round + 1)
            job.lose(2 * round, 2 * round + 1)
        }
        #expect(job.error?.hasPrefix("a leaf was lost 8 times in a row during the setup") == true)
    }

    @Test func `a node that its setups take down is left out of a job that works elsewhere`() {
        let job = StartBench(shards: 2)
        job.start(1)
        job.bench.say(.ask, from: job.links[1])
        for _ in 0..<3 {
            #expect(job.status.unfitNodes.isEmpty)
            job.start(0)
            job.lose(0)
        }
        #expect(job.error == nil && job.status.unfitNodes.map(\.node) == ["n0"] && job.status.lostStarts == 0)
    }

    @Test func `roots that are lost before they report fail the job, unless they were stopped or idle`() {
        let job = StartBench()
        for round in 0..<20 {
            job.pods = [:]
            if round % 2 == 0 { job.bench.change { $0.prepareToStop(now: $1) } } else { job.pass(seconds: 70) }
            job.commit()
            job.replaceRoot()
        }
        for _ in 0..<8 {
            #expect(job.job.state == .running)
            job.replaceRoot()
        }
        #expect(job.job.state == .failed && job.error?.contains("lost 8 times in a row during the setup") == true)
        #expect(job.jobs.running.isEmpty && job.job.status.lostStarts == 0)
    }
}
