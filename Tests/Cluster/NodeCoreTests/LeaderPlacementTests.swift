// When the leader binds pods.
import Model
import ScatterJobs
import Scheduling
import Testing

@testable import NodeCore

@Suite struct LeaderPlacementTests {
    private let spec = PodSpec(name: "", containers: [ContainerSpec(name: "app", image: "localhost/host")])

    @Test func aJobsPodsAreCreatedAndBoundInOneEntry() throws {
        var trio = try Trio()
        let leader = try #require(trio.leader)
        var job = ScatterJob(id: "j", spec: ScatterGatherSpec(name: "j", leaf: "true", sharder: .index(1)))
        (job.key, job.rootPod, job.leafPod) = (1, spec, spec)
        job.spec.sharesSlots = true
        _ = trio.ask(.scatter(ScatterJobCommand("j", key: 0, .create(job))), 1, at: leader)
        trio.run(.milliseconds(50))
        let state = trio.cores[leader].state
        #expect(state.scheduling.pods.map { $0.node != nil } == [true, true])
        let jobsEntry = try #require(state.scatter["j"]).uid >> 12
        #expect(state.appliedIndex == jobsEntry + 1)
    }
}
