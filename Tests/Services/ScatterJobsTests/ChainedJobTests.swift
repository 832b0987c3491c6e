// Several jobs in one machine: chains, the index of the cache, and what is derived from the jobs that have changed.
import Model
import Scheduling
import Testing
import Wire

@testable import ScatterJobs

private struct Jobs {
    var machine = ScatterJobMachine()
    var now: UInt64 = 1_000
    var serial: UInt64 = 0

    subscript(id: String) -> ScatterJob { machine[id] ?? .absent }

    mutating func blob() -> Blob {
        serial += 1
        let digest = ContentDigest(digits: String(repeating: hexadecimal(serial), count: 4)) ?? .absent
        return Blob(digest: digest, size: 100, holders: [node(1)])
    }

    func check() {
        machine.checkInvariants()
        var writer = ByteWriter()
        machine.encode(into: &writer)
        var reader = ByteReader(writer.bytes)
        #expect((try? ScatterJobMachine(decoding: &reader))?.jobs == machine.jobs)
    }

    @discardableResult
    mutating func send(_ id: String, _ action: ScatterJobCommand.Action) -> SchedulingResult {
        serial += 1
        defer { check() }
        return machine.apply(ScatterJobCommand(id, key: self[id].key, action), index: serial, now: now)
    }

    mutating func order(_ command: SchedulingCommand) {
        _ = machine.apply(onBehalfOf: command, now: now)
        check()
    }

    /// With all that its client sends.
    mutating func submit(
        _ id: String, from source: String? = nil, shards: Int = 1,
        _ change: (inout ScatterGatherSpec) -> Void = { _ in }
    ) {
        var spec = ScatterGatherSpec(
            name: id, leaf: "true", sharder: source == nil ? .index(shards) : .lines(1), fromJob: source)
        change(&spec)
        var seed = ScatterJob(id: id, spec: spec)
        seed.key = serial + 1
        seed.rootPod = PodSpec(
            name: "root", containers: [ContainerSpec(name: "root", image: "i")], restartPolicy: .never)
        seed.leafPod = seed.rootPod
        seed.chain.input = source.map { JobSource(id: $0, key: self[$0].key) }
        #expect(send(id, .create(seed)).error == nil)
        var feed = ScatterJobCommand.Feed()
        (feed.opens, feed.isLast) = (true, true)
        #expect(send(id, .feed(feed)) == .done)
    }

    /// A job with the options `each` and `after`, and all that its client sends.
    @discardableResult
    mutating func submit(_ id: String, each: [String], after: [String] = []) -> SchedulingResult {
        var spec = ScatterGatherSpec(name: id, leaf: "true", sharder: each.isEmpty ? .index(1) : .arguments)
        (spec.eachJobs, spec.afterJobs, spec.shardsAreFiles) = (each, after, !each.isEmpty)
        var seed = ScatterJob(id: id, spec: spec)
        seed.key = serial + 1
        seed.rootPod = PodSpec(
            name: "root", containers: [ContainerSpec(name: "root", image: "i")], restartPolicy: .never)
        let sources = each.map { JobSource(id: $0, key: self[$0].key) }
        (seed.chain.isEach, seed.chain.input, seed.chain.joined) = (
            !each.isEmpty, sources.first, Array(sources.dropFirst())
        )
        seed.chain.after = after.map { JobSource(id: $0, key: self[$0].key) }
        #expect(ScatterJobCommand(id, key: 0, .create(seed)).neededLevel == 5)
        let result = send(id, .create(seed))
        var feed = ScatterJobCommand.Feed()
        (feed.opens, feed.isLast) = (true, true)
        send(id, .feed(feed))
        return result
    }

    /// As the root: borrows the blobs, and ends the input with one shard.
    mutating func refer(_ id: String, to blobs: [Blob]) {
        send(id, .claim)
        var (feed, segment) = (ScatterJobCommand.Feed(), InputSegment())
        (feed.epoch, feed.borrowed) = (self[id].epoch, blobs)
        #expect(send(id, .feed(feed)) == .done)
        (segment.blob, segment.endShard, segment.homes) = (blob(), 1, [ShardHome(node: node(1), shards: ShardSet([0]))])
        (feed.borrowed, feed.segments, feed.opens, feed.isLast) = ([], [segment], true, true)
        #expect(send(id, .feed(feed)) == .done)
    }

    mutating func commit(_ id: String, done: [Int], referring referred: [Blob] = []) {
        var (commit, batch) = (ScatterJobCommand.Commit(), ResultBatch())
        (batch.blobs, batch.done, batch.resolvedBytes) = ([blob()], ShardSet(done), referred.isEmpty ? 0 : 500)
        (commit.epoch, commit.position, commit.batches, commit.referred) = (
            self[id].epoch, self[id].results.count, [batch], referred
        )
        #expect(send(id, .commit(commit)) == .done)
    }

    mutating func succeed(_ id: String) {
        send(id, .claim)
        commit(id, done: [0])
        send(id, .finish(epoch: self[id].epoch, JobEnd(.succeeded)))
        send(id, .deliver(position: 1, isWhole: true, run: self[id].run))
    }

    @discardableResult
    mutating func feedAsRoot(_ id: String, isLast: Bool, epoch: Int? = nil) -> SchedulingResult {
        var feed = ScatterJobCommand.Feed()
        (feed.epoch, feed.opens, feed.isLast) = (epoch ?? self[id].epoch, true, isLast)
        return send(id, .feed(feed))
    }

    @discardableResult
    mutating func retry(_ id: String, merge: String? = nil) -> SchedulingResult {
        var retry = ScatterJobCommand.Retry()
        (retry.run, retry.merge) = (self[id].run, merge)
        return send(id, .retry(retry))
    }

    mutating func reclaim() { send("", .reclaim(.init(node: node(1), bytes: 1 << 30, owner: nil))) }
}

@Suite struct ChainedJobTests {
    @Test func aSourceIsKeptUntilItIsRead() {
        var jobs = Jobs()
        jobs.submit("a")
        jobs.submit("b", from: "a") { $0.keep = .seconds(30 * 86_400) }
        #expect(jobs.send("b", .claim).error?.code == .conflict)
        jobs.succeed("a")
        let key = jobs["a"].key
        jobs.reclaim()
        jobs.now += 8 * 86_400_000
        jobs.machine.expire(now: jobs.now)
        jobs.submit("a")
        #expect(jobs.machine.job(withKey: key)?.hasReleasedResults == false && jobs["b"].state == .running)
        jobs.send("b", .claim)
        jobs.send("b", .claim)
        #expect(jobs.feedAsRoot("b", isLast: true, epoch: 1).error?.code == .conflict)
        #expect(jobs.feedAsRoot("b", isLast: true) == .done && jobs.machine.job(withKey: key) == nil)
    }

    @Test func borrowedBlobsStayUntilNoShardCanRun() throws {
        var jobs = Jobs()
        jobs.submit("a")
        jobs.submit("b", each: ["a"])
        jobs.succeed("a")
        jobs.refer("b", to: jobs["a"].outputBlobs)
        let document = ScatterJobUpdate(of: jobs["b"], segments: 0, batches: 0, now: 0).document(withCauses: true)
        var follower = ScatterJob.absent
        try #require(ScatterJobUpdate(document: document)).apply(to: &follower)
        #expect(follower.chain == jobs["b"].chain && follower.input == jobs["b"].input && follower.hasReferenceShards)
        jobs.order(.forgetGather(id: "a"))
        jobs.order(.cancelGather(id: "b"))
        jobs.reclaim()
        #expect(jobs.machine.jobs.count == 1 && jobs["b"].borrowed.map(\.isReleased) == [false])
        #expect(DepartingData(of: node(1), jobs: jobs.machine, homes: [node(2)], members: 2).soleBytes == 200)
        #expect(jobs.retry("b") == .done)
        jobs.send("b", .claim)
        jobs.commit("b", done: [0])
        jobs.send("b", .finish(epoch: jobs["b"].epoch, JobEnd(.succeeded)))
        jobs.reclaim()
        #expect(jobs["b"].borrowed.map(\.isReleased) == [true] && !jobs["b"].hasLostRows)
    }

    /// The shard's result comes from the cache, and is in the very blob that is also its input.
    @Test func aBlobInTwoRolesStaysForTheLonger() {
        var jobs = Jobs()
        jobs.submit("a")
        jobs.submit("b", each: ["a"])
        jobs.succeed("a")
        jobs.refer("b", to: jobs["a"].outputBlobs)
        jobs.commit("b", done: [0], referring: jobs["a"].outputBlobs)
        jobs.send("b", .finish(epoch: 1, JobEnd(.succeeded)))
        jobs.reclaim()
        #expect(jobs["a"].hasReleasedResults && jobs["b"].referred.map(\.isReleased) == [false])
    }

    @Test func onlyShardsOfOneOriginJoin() {
        var jobs = Jobs()
        for id in ["a", "other"] { jobs.submit(id) }
        jobs.submit("b", each: ["a"])
        jobs.submit("c", each: ["b"])
        jobs.submit("cut", from: "a")
        #expect(jobs.submit("d", each: ["c", "a", "b"]).error == nil)
        for id in ["other", "cut"] { #expect(jobs.submit("e", each: ["b", id]).error?.code == .badInput) }
    }

    @Test func aJobThatOnlyWaitsKeepsNoResults() {
        var jobs = Jobs()
        for id in ["a", "b"] { jobs.submit(id) }
        jobs.submit("c", each: [], after: ["a", "b"])
        jobs.succeed("a")
        jobs.reclaim()
        #expect(jobs["a"].hasReleasedResults)
        jobs.order(.forgetGather(id: "a"))
        #expect(jobs.send("c", .claim).error?.code == .conflict)
        jobs.succeed("b")
        #expect(jobs.send("c", .claim).error == nil && jobs.machine.jobs.map(\.id) == ["b", "c"])
    }

    @Test func noJobReadsTwoRunsOfItsSource() {
        var jobs = Jobs()
        jobs.submit("a")
        jobs.succeed("a")
        jobs.submit("b", from: "a")
        jobs.send("b", .claim)
        jobs.feedAsRoot("b", isLast: false)
        #expect(jobs.retry("a", merge: "cat").error?.message == "gather b is reading the results of gather a")
        jobs.order(.cancelGather(id: "b"))
        #expect(jobs.retry("a", merge: "cat") == .done)
        #expect(jobs.retry("b").error?.message.contains("has run again") == true)
    }

    @Test func referredBlobsGoWithTheLastBatchThatMayNeedThem() {
        var jobs = Jobs()
        jobs.submit("j", shards: 2)
        jobs.send("j", .claim)
        let shared = jobs.blob()
        for shard in 0..<2 { jobs.commit("j", done: [shard], referring: [shared]) }
        jobs.send("j", .finish(epoch: 1, JobEnd(.succeeded)))
        var follower = ScatterJob.absent
        ScatterJobUpdate(of: jobs["j"], segments: 0, batches: 0, now: 0).apply(to: &follower)
        #expect(
            follower.referred.isEmpty
                && follower.results.allSatisfy { $0.resolvedBytes == 0 && $0.blobs[0].size == 500 })
        for position in 1...2 {
            jobs.send("j", .deliver(position: position, isWhole: false, run: 0))
            jobs.reclaim()
            #expect(jobs["j"].referred.map(\.isReleased) == [position == 2])
        }
    }

    /// Roots look up, commit and end in any order. A result has the time at which its shard was released to the leaves.
    @Test(arguments: 1...8 as ClosedRange<UInt64>) func noResultFromBeforeARefreshIsReused(seed: UInt64) {
        var (jobs, random) = (Jobs(), SeededGenerator(seed: seed))
        var (index, stored) = (CacheIndex(), StoredBytes(on: node(1)))
        var lists: [ContentDigest: [(shard: Int, key: CacheKey)]] = [:]
        var keys: [String: [CacheKey]] = [:]
        var asked: [String: (reused: [Int: Int], superseded: [SupersededResults])] = [:]
        var times: [String: [Int: Int]] = [:]
        var refreshed: [CacheKey: Int] = [:]
        var hits = 0
        for time in 1...200 {
            stored.follow(jobs.machine)
            #expect(stored.total == jobs.machine.jobs.reduce(0) { $0 + $1.blobs.bytes(on: node(1)) })
            guard let id = jobs.machine.running.sorted().randomElement(using: &random), random.chance(0.85) else {
                if let old = jobs.machine.jobs.randomElement(using: &random), random.chance(0.3) {
                    if random.chance(0.2) { jobs.order(.cancelGather(id: old.id)) }
                    jobs.order(.forgetGather(id: old.id))
                }
                let refreshes = random.chance(0.2)
                jobs.submit("j\(time)", shards: 3) { ($0.cache, $0.refresh) = (true, refreshes) }
                jobs.send("j\(time)", .claim)
                keys["j\(time)"] = (0..<5).shuffled(using: &random).prefix(3).map(CacheKey.absent.replicate)
                continue
            }
            let (job, own) = (jobs[id], keys[id] ?? [])
            guard let answer = asked[id] else {
                let peers = jobs.machine.cachePeers(of: job, context: .absent)
                if random.chance(0.1) { index = CacheIndex() }
                for (peer, blob) in index.missing(of: peers).shuffled(using: &random) where random.chance(0.9) {
                    index.add(lists[blob.digest] ?? [], from: blob, of: peers[peer].key)
                }
                var reused: [Int: Int] = [:]
                for (shard, places) in index.places(of: own, among: peers).enumerated() where !job.spec.refresh {
                    for place in places {
                        reused[shard] = times[peers[place.peer].id]?[place.shard]
                        #expect(
                            reused[shard] ?? -1 >= refreshed[own[shard]] ?? 0
                                && keys[peers[place.peer].id]?[place.shard] == own[shard])
                        hits += 1
                    }
                }
                asked[id] = (reused, index.superseded(by: own, among: peers))
                continue
            }
            if job.cacheKeys.isEmpty {
                var commit = ScatterJobCommand.Commit()
                (commit.epoch, commit.cacheKeys.blob, commit.cacheKeys.endShard) = (1, jobs.blob(), 3)
                commit.superseded = answer.superseded
                lists[commit.cacheKeys.blob.digest] = Array(zip(0..., own))
                jobs.send(id, .commit(commit))
                for shard in own.indices {
                    times[id, default: [:]][shard] = answer.reused[shard] ?? time
                    if job.spec.refresh { refreshed[own[shard]] = time }
                }
            } else {
                jobs.commit(id, done: random.chance(0.8) ? [0, 1, 2] : [1])
                jobs.send(id, .finish(epoch: 1, JobEnd(jobs[id].done.count == 3 ? .succeeded : .failed)))
            }
        }
        #expect(hits > 0)
    }
}
