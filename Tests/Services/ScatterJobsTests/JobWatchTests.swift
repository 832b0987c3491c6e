import Model
import Scheduling
import Testing

@testable import ScatterJobs

/// Jobs without pods, and a node's watch over them.
private struct Watched {
    var jobs = Jobs()
    var watch = JobWatch()
    var now = MonotonicTime.zero

    var stall: JobWatch.Stall? { watch.stall(of: jobs["j"]) }

    mutating func pass(seconds: Int, hasLeader: Bool = true) {
        for _ in 0..<seconds {
            now = now + .seconds(1)
            if hasLeader { jobs.now += 1_000 }
            let commands = watch.review(
                jobs.machine, SchedulingMachine(), isPresent: { _ in true }, logTime: hasLeader ? jobs.now : nil,
                now: now)
            for command in commands { #expect(jobs.send("j", command.action) == .done) }
        }
    }
}

@Suite struct JobWatchTests {
    @Test func aJobWithoutAnAttemptGetsAReasonUntilItMoves() {
        var node = Watched()
        node.jobs.submit("j", shards: 2) { $0.merge = "cat" }
        node.jobs.send("j", .claim)
        node.pass(seconds: 20)
        node.pass(seconds: 100, hasLeader: false)
        #expect(node.stall == nil)
        node.pass(seconds: 1)
        #expect(node.stall?.isExpected == false)
        node.jobs.commit("j", done: [0])
        node.pass(seconds: 1)
        #expect(node.stall == nil)
        node.jobs.commit("j", done: [1])
        node.pass(seconds: 3_600)
        #expect(node.stall == nil && node.jobs["j"].state == .running, "the merge runs")
    }

    @Test func aSlowUploadIsNoProblem() {
        var node = Watched()
        var seed = ScatterJob(id: "j", spec: ScatterGatherSpec(name: "j", leaf: "true", sharder: .index(1)))
        seed.key = 1
        seed.rootPod = PodSpec(
            name: "root", containers: [ContainerSpec(name: "root", image: "i")], restartPolicy: .never)
        seed.leafPod = seed.rootPod
        #expect(node.jobs.send("j", .create(seed)).error == nil)
        node.pass(seconds: 30)
        #expect(node.stall == JobWatch.Stall(text: "its client is still sending its files", isExpected: true))
    }

    @Test func aRunningShardNeedsNoReason() {
        var node = Watched()
        node.jobs.submit("j")
        node.jobs.send("j", .claim)
        var commit = ScatterJobCommand.Commit()
        (commit.epoch, commit.status.running) = (1, 1)
        node.jobs.send("j", .commit(commit))
        node.pass(seconds: 36_000)
        #expect(node.stall == nil && node.jobs["j"].state == .running)
    }

    @Test(
        arguments: [
            ([0], nil, GatherState.failed), ([0, 1], nil, .partial), ([0, 1], "cat", .failed),
            ([0, 1, 2, 3], nil, .succeeded),
        ] as [([Int], String?, GatherState)])
    func aDeadlineHoldsWithoutARoot(done: [Int], merge: String?, state: GatherState) {
        var node = Watched()
        node.jobs.submit("j", shards: 4) { ($0.deadline, $0.minSuccess, $0.merge) = (.seconds(30), 0.5, merge) }
        node.jobs.send("j", .claim)
        node.jobs.commit("j", done: done)
        node.pass(seconds: 38)
        #expect(node.jobs["j"].state == .running)
        node.pass(seconds: 2)
        #expect(node.jobs["j"].state == state)
        #expect(node.jobs["j"].progress(now: node.jobs.now).timedOut == 4 - done.count)
    }
}
