import Model
import ScatterCore
import Testing

@testable import ScatterJobs

@Suite struct StopWaitTests {
    private func job(period: Int64?, _ change: (inout ScatterGatherSpec) -> Void = { _ in }) -> ScatterJob {
        var job: ScatterJob = .claimed(shards: 1, change)
        let leaf = ContainerSpec(name: "leaf", image: "secret", command: ["coterie", "leaf"])
        job.leafPod = PodSpec(name: "leaf", containers: [leaf])
        if let period { job.leafPod?.terminationGracePeriod = .seconds(period) }
        return job
    }

    @Test(arguments: [(nil, 2), (0, 0), (20, 20), (3_600, 600)] as [(Int64?, Int64)])
    func `followers learn the wait, and nothing else of the pod`(period: Int64?, wait: Int64) throws {
        var copy: ScatterJob = .absent
        let update = ScatterJobUpdate(of: job(period: period), segments: 0, batches: 0, now: 0)
        try ScatterJobUpdate(encoded: update.encoded).apply(to: &copy)
        #expect(job(period: period).stopWait == .seconds(wait) && copy.stopWait == .seconds(wait))
        #expect(copy.leafPod?.containers ?? [] == [] && (copy.leafPod == nil) == (period == nil))
    }

    @Test func `a cancelled attempt gets the job's wait`() throws {
        let bench = RootBench(job(period: 20))
        bench.say(.ask)
        let attempt: AttemptID = try #require(bench.orders.first).attempt
        bench.say(.started(attempt))
        bench.change { $0.fail("failed", now: $1) }
        #expect(bench.sent.contains(.cancel(attempt, grace: .seconds(20))))
    }

    @Test func `the root lets a leaf stop a shard that is over its time`() throws {
        let bench = RootBench(
            job(period: 20) {
                $0.sharesSlots = false
                $0.shardTimeout = .seconds(1)
            })
        bench.say(.ask)
        let attempt: AttemptID = try #require(bench.orders.first).attempt
        bench.say(.started(attempt))
        for (seconds, isGivenUp) in [(21, false), (25, true)] as [(Int64, Bool)] {
            bench.now = .zero + .seconds(seconds)
            bench.change { $0.woke(now: $1) }
            #expect(bench.sent.contains(.cancel(attempt, grace: .seconds(20))) == isGivenUp)
        }
    }
}
