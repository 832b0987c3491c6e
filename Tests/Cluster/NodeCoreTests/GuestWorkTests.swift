// Whose a pod is after the commands of the owner and of a guest, also after a snapshot.
import Model
import Protocol
import Scheduling
import Testing

@testable import NodeCore

@Suite struct GuestWorkTests {
    private struct Cluster {
        var state = ReplicatedState()
        var index: UInt64 = 0

        init() throws { try send(.level(.raise(FeatureLevel.guestWork))) }

        mutating func send(_ command: StateCommand, isFromGuest: Bool = false) throws {
            index += 1
            var sent = ClientCommand(
                session: StateTests.session, sequence: index, firstOutstanding: index, command: command)
            sent.isFromGuest = isFromGuest
            #expect(!isFromGuest || sent.neededLevel == FeatureLevel.guestWork)
            _ = state.apply(
                try LogPayload(decoding: LogPayload(milliseconds: 1, commands: [sent]).encoded), index: index)
            state = try ReplicatedState(decoding: state.encoded)
        }

        mutating func send(_ command: WorkloadCommand, isFromGuest: Bool = false) throws {
            try send(.scheduling(.workload(command)), isFromGuest: isFromGuest)
        }

        /// Starts a run of the CronJob, and returns whether its pod is a guest's.
        mutating func run() throws -> Bool {
            let minute = index * 60
            try send(.start(GuestWorkTests.nightly, minute: minute))
            return state.isGuests(pod: try #require(state.scheduling.pod(named: "nightly-\(minute)-0")).name)
        }
    }

    private static let nightly = WorkloadID(kind: "CronJob", name: "nightly")

    private func pod(_ name: String, running program: String = "true") -> PodSpec {
        var container = ContainerSpec(name: "c", image: ImageReference.host)
        container.command = [program]
        return PodSpec(name: name, containers: [container], restartPolicy: .never)
    }

    private func cronJob(running program: String) throws -> WorkloadCommand {
        var definition = WorkloadDefinition(
            id: GuestWorkTests.nightly, replicas: 1, template: pod("nightly", running: program))
        definition.rules = .schedule(ScheduleRules(schedule: try #require(CronSchedule("0 * * * *"))))
        return .apply(definition)
    }

    @Test func theRunsOfACronJobAreThoseOfWhoeverLastChangedIt() throws {
        var cluster = try Cluster()
        try cluster.send(cronJob(running: "backup"))
        #expect(try !cluster.run())
        try cluster.send(cronJob(running: "backup"), isFromGuest: true)
        #expect(try !cluster.run())
        try cluster.send(cronJob(running: "other"), isFromGuest: true)
        #expect(try cluster.run())
        try cluster.send(cronJob(running: "other"))
        #expect(try !cluster.run())
    }

    @Test func aPodStaysOnItsSide() throws {
        var cluster = try Cluster()
        try cluster.send(.scheduling(.applyPods([pod("own")], owner: nil)))
        try cluster.send(.scheduling(.applyPods([pod("own"), pod("other")], owner: nil)), isFromGuest: true)
        try cluster.send(.scheduling(.applyPods([pod("other")], owner: nil)))
        #expect(["own", "other", "unknown"].map(cluster.state.isGuests(pod:)) == [false, true, true])
    }

    @Test func aGuestGainsNothingByNamingTheOwnersWorkload() throws {
        var cluster = try Cluster()
        try cluster.send(cronJob(running: "backup"))
        try cluster.send(.scheduling(.createPods([pod("p")], owner: GuestWorkTests.nightly.owner)), isFromGuest: true)
        #expect(cluster.state.scheduling.pod(named: "p")?.isGuests == true)
    }
}
