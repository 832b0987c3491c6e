// Several jobs in one machine: chains, the index of the cache, and what is derived from the jobs that have changed.
import Model
import Scheduling
import Testing
import Wire

@testable import ScatterJobs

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
        let document = ScatterJobUpdate(of: jobs["b"], segments: 0, batches: 0, now: 0).document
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
