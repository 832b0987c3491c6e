// The bounds on restarts of shards with checkpoints, and what the history says about a restart.
import Model
import ScatterCore
import ScatterJobs
import Testing
import Wire

extension JobWithRoot {
    fileprivate static func withCheckpoint() -> JobWithRoot {
        JobWithRoot { ($0.checkpoint, $0.retries) = ("state", 1) }
    }

    fileprivate var failure: String? { bench.commits.first?.head.error }

    fileprivate func connect(_ number: Int, on node: String) -> LeafID {
        let leaf = bench.root.connected()
        bench.say(.leafHello(name: "gather-j-leaf-\(number)", node: node), from: leaf)
        return leaf
    }

    /// Runs one slow attempt, which stores a checkpoint and then loses its leaf or reaches its time limit.
    fileprivate func interrupt(isProgress: Bool, timesOut: Bool) throws {
        let leaf = connect(0, on: "n")
        let order = try start(at: leaf)
        pass(seconds: 5)
        bench.say(.checkpointStored(order.attempt, isProgress: isProgress), from: leaf)
        var facts = AttemptFacts()
        facts.hasProgressed = isProgress
        if timesOut { bench.say(.finished(order.attempt, .timedOut, facts), from: leaf) }
        bench.change { $0.disconnected(leaf, now: $1) }
        pass(seconds: 0)
    }

    /// Answers the root's read of the placement, in which node n has the first leaf unless that is gone.
    fileprivate func read(hasLeaf: Bool = true, _ change: (inout PodPlacement) -> Void = { _ in }) {
        var placement = PodPlacement(
            podNodes: hasLeaf ? ["gather-j-leaf-0": "n"] : [:], wantedPods: nil, grace: .seconds(60), leases: nil,
            places: [])
        change(&placement)
        pass(seconds: 2)
        bench.change { $0.woke(now: $1) }
        bench.change { $0.placementRead(PodPlacement(inJob: .object(placement.members)), now: $1) }
        pass(seconds: 0)
    }

    /// The first attempt loses its connection or its root, and a leaf on another node starts the second.
    fileprivate static func afterLoss(ofRoot: Bool) throws -> (JobWithRoot, first: ShardOrder) {
        let sweep = JobWithRoot()
        let first = try sweep.start()
        sweep.pass(seconds: 10)
        if ofRoot { sweep.replaceRoot() }
        sweep.bench.change { $0.disconnected(sweep.bench.leaf, now: $1) }
        #expect(try sweep.start(at: sweep.connect(1, on: "m")).number == 2)
        return (sweep, first)
    }
}

@Suite struct RestartTests {
    @Test(arguments: [(false, 7, "its leaf was lost 7 times without a new checkpoint"), (true, 2, "timed out")])
    func `the same content saves no shard`(timesOut: Bool, attempts: Int, error: String) throws {
        let sweep = JobWithRoot.withCheckpoint()
        for _ in 0..<attempts {
            #expect(sweep.failure == nil)
            try sweep.interrupt(isProgress: false, timesOut: timesOut)
        }
        #expect(sweep.failure == error)
    }

    @Test(arguments: [(false, 206), (true, 202)])
    func `new content saves a shard up to a bound, under any number of roots`(timesOut: Bool, attempts: Int) throws {
        let sweep = JobWithRoot.withCheckpoint()
        for number in 0..<attempts {
            try #require(sweep.failure == nil, "after \(number) attempts")
            if number % 3 == 0 { sweep.replaceRoot() }
            try sweep.interrupt(isProgress: true, timesOut: timesOut)
        }
        #expect(sweep.failure?.contains("only in a shard's first 200 attempts") == true)
    }

    @Test(arguments: [false, true]) func `an attempt that returns is no restart`(losesRoot: Bool) throws {
        let (sweep, first) = try JobWithRoot.afterLoss(ofRoot: losesRoot)
        sweep.read { $0.nodeFaults = ["n": "node n went down"] }
        sweep.bench.say(.offer(first.attempt, shard: 0, number: 1), .ask, from: sweep.connect(0, on: "n"))
        sweep.read()
        #expect(sweep.job.history.restarts == 0 && sweep.job.history.attempts.map(\.state) == [.running, .cancelled])
    }

    @Test(arguments: [false, true]) func `a restart names a host that was down meanwhile`(losesRoot: Bool) throws {
        let (sweep, _) = try JobWithRoot.afterLoss(ofRoot: losesRoot)
        sweep.read { $0.nodeFaults = ["n": "node n went down"] }
        sweep.read(hasLeaf: false)
        #expect(sweep.job.history.ended.map { [$0.error, "\($0.restart)"] } == [["node n went down", "1"]])
    }

    @Test func `a restart has the cause for which the leaf was ended`() throws {
        let (sweep, _) = try JobWithRoot.afterLoss(ofRoot: false)
        sweep.read(hasLeaf: false) { $0.podEnds = ["gather-j-leaf-0": "it was silent"] }
        #expect(sweep.job.history.ended.map(\.error) == ["its leaf was ended: it was silent"])
    }

    @Test func `the next root counts a restart once the leaf has returned without its attempt`() throws {
        let (sweep, _) = try JobWithRoot.afterLoss(ofRoot: false)
        sweep.read()
        #expect(sweep.job.history.restarts == 0)
        sweep.replaceRoot()
        sweep.bench.say(.ask)
        sweep.read()
        #expect(sweep.job.history.attempts.first?.restart == 1)
    }

    @Test func `the times and the order of an archive's members are no content`() {
        func fingerprint(_ files: [(String, String)], time: String) -> UInt64 {
            var fingerprint = CheckpointFingerprint()
            for (name, text) in files {
                var header = TarEntry(path: name, kind: .file(bytes: UInt64(text.utf8.count)), mode: 0o644).header
                header.replaceSubrange(136..<136 + time.utf8.count, with: time.utf8)
                fingerprint.add(header[...])
                fingerprint.add((text.utf8 + [UInt8](repeating: 0, count: 512 - text.utf8.count))[...])
            }
            fingerprint.add(TarEntry.end[...])
            return fingerprint.value
        }
        let first = fingerprint([("a", "1"), ("b", "2")], time: "1")
        #expect(first == fingerprint([("b", "2"), ("a", "1")], time: "2"))
        #expect(first != fingerprint([("a", "2"), ("b", "1")], time: "1"))
        #expect(first != fingerprint([("a", "1"), ("c", "2")], time: "1"))
    }
}
