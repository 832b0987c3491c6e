// Which pods are strict by default after an upgrade, also after a snapshot.
import Model
import Protocol
import Scheduling
import Testing

@testable import NodeCore

@Suite struct StrictWorkTests {
    private struct Cluster {
        var state = ReplicatedState()
        var index: UInt64 = 0

        init() throws { try send(.level(.raise(FeatureLevel.strictByDefault - 1))) }

        mutating func upgrade() throws { try send(.level(.raise(FeatureLevel.strictByDefault))) }

        mutating func send(_ command: StateCommand) throws {
            index += 1
            let sent = ClientCommand(
                session: StateTests.session, sequence: index, firstOutstanding: index, command: command)
            _ = state.apply(LogPayload(milliseconds: 1, commands: [sent]), index: index)
            state = try ReplicatedState(decoding: state.encoded)
        }

        mutating func send(_ command: WorkloadCommand) throws { try send(.scheduling(.workload(command))) }

        func isStrict(_ pod: String) throws -> Bool { try #require(state.scheduling.pod(named: pod)).isStrictByDefault }

        /// Adds a pod to the Deployment, and returns whether it is strict.
        mutating func grow() throws -> Bool {
            let count = try #require(state.scheduling.workload(StrictWorkTests.web)).replicas
            try send(.scale(StrictWorkTests.web, replicas: count + 1))
            return try isStrict("web-\(count)")
        }

        /// Starts a run of the CronJob, and returns whether its pod is strict.
        mutating func run() throws -> Bool {
            let minute = index * 60
            try send(.start(StrictWorkTests.nightly, minute: minute))
            return try isStrict("nightly-\(minute)-0")
        }
    }

    private static let web = WorkloadID(kind: "Deployment", name: "web")
    private static let nightly = WorkloadID(kind: "CronJob", name: "nightly")

    private func pod(_ name: String, running program: String = "true") -> PodSpec {
        PodSpec(name: name, containers: [ContainerSpec(name: "c", image: ImageReference.host, command: [program])])
    }

    private func deployment(running program: String, replicas: Int = 1) -> WorkloadCommand {
        .apply(WorkloadDefinition(id: StrictWorkTests.web, replicas: replicas, template: pod("web", running: program)))
    }

    private func cronJob(running program: String) throws -> WorkloadCommand {
        var definition = WorkloadDefinition(
            id: StrictWorkTests.nightly, replicas: 1, template: pod("nightly", running: program))
        definition.template.restartPolicy = .never
        definition.rules = .schedule(ScheduleRules(schedule: try #require(CronSchedule("0 * * * *"))))
        return .apply(definition)
    }

    @Test func onlyAnotherTemplateMakesAStoredWorkloadStrict() throws {
        var cluster = try Cluster()
        try cluster.send(deployment(running: "first"))
        try cluster.send(deployment(running: "second"))
        try cluster.upgrade()
        try cluster.send(deployment(running: "second", replicas: 2))
        #expect(try !cluster.isStrict("web-1"))
        try cluster.send(.restart(StrictWorkTests.web))
        try cluster.send(.undo(StrictWorkTests.web))
        #expect(try !cluster.grow())
        try cluster.send(deployment(running: "third", replicas: 4))
        #expect(try !cluster.isStrict("web-0") && cluster.isStrict("web-3"))
    }

    @Test func aRollbackReturnsToTheRulesOfItsTemplate() throws {
        var cluster = try Cluster()
        try cluster.send(deployment(running: "old"))
        try cluster.upgrade()
        try cluster.send(deployment(running: "new"))
        #expect(try cluster.grow())
        try cluster.send(.undo(StrictWorkTests.web))
        #expect(try !cluster.grow())
        try cluster.send(.undo(StrictWorkTests.web))
        #expect(try cluster.grow())
        try cluster.send(deployment(running: "old", replicas: 4))
        #expect(try cluster.grow())
    }

    @Test func theRunsOfACronJobHaveItsRules() throws {
        var cluster = try Cluster()
        try cluster.send(cronJob(running: "backup"))
        try cluster.upgrade()
        try cluster.send(cronJob(running: "backup"))
        #expect(try !cluster.run())
        try cluster.send(cronJob(running: "other"))
        #expect(try cluster.run())
    }

    @Test func newWorkIsStrictAndAStoredPodStaysLenient() throws {
        var cluster = try Cluster()
        try cluster.send(.scheduling(.applyPods([pod("old")], owner: nil)))
        try cluster.upgrade()
        try cluster.send(.scheduling(.applyPods([pod("old"), pod("new")], owner: nil)))
        try cluster.send(deployment(running: "first"))
        #expect(try ["old", "new", "web-0"].map(cluster.isStrict) == [false, true, true])
    }
}
