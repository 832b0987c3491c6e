import Model
import Protocol
import Queues
import ScatterJobs
import Scheduling
import Testing
import Wire

@testable import NodeCore

/// Causes reach the log only when every node can read them.
@Suite struct CauseLevelTests {
    private static func commands(withCauses: Bool) -> [StateCommand] {
        let cause: Cause? = withCauses ? .outOfMemory : nil
        var status = PodStatus(message: "m")
        if withCauses { status.recordedFindings.notices = [ContainerNotice(container: "c", .crashLoop, "t", since: 1)] }
        status.containers = [ContainerStatus(name: "c", state: .running, restartCount: 3)]
        status.containers[0].updateCount = withCauses ? 2 : 0
        var failure = JobFailure(exitCode: 137, reason: "r")
        failure.recordedCause = cause
        var commit = ScatterJobCommand.Commit()
        commit.failures = [GatherFailure(shard: 1, node: "n", attempts: 1, error: "e", cause: cause)]
        commit.status.waitingCause = cause
        let report = PodReport(name: "p", uid: 1, generation: 1, node: NodeID(high: 0, low: 1), status: status)
        let explanation = PodExplanation(name: "p", uid: 1, reasons: ["r"], causes: withCauses ? [.nodeDown] : [])
        return [
            .scheduling(.report([report])), .scheduling(.explain([explanation])),
            .queue(.fail(id: 1, lease: 1, failure, delayMilliseconds: nil)),
            .scatter(ScatterJobCommand("j", key: 1, .commit(commit))),
            .scatter(ScatterJobCommand("j", key: 1, .finish(epoch: 1, JobEnd(.failed, because: "e", cause: cause)))),
        ]
    }

    private func bytes(_ command: StateCommand) -> [UInt8] {
        var writer = ByteWriter()
        command.encode(into: &writer)
        return writer.bytes
    }

    @Test(arguments: 0..<5) func belowLevel4ACommandHasItsReleasedForm(number: Int) throws {
        let new = Self.commands(withCauses: true)[number]
        let old = Self.commands(withCauses: false)[number]
        #expect(new.neededLevel == 4 && old.neededLevel < 4)
        #expect(bytes(new.fitted(to: 3)) == bytes(old))
        var reader = ByteReader(bytes(new.fitted(to: 4)))
        #expect(try bytes(StateCommand(decoding: &reader)) == bytes(new) && bytes(new) != bytes(old))
    }

    @Test(arguments: [3, 4]) func aClusterOfEitherLevelTakesThem(level: Int) throws {
        var trio = try Trio(level: level)
        let asked = Self.commands(withCauses: true).enumerated().map { trio.ask($1, UInt32($0 + 1), at: $0 % 3) }
        trio.run(.seconds(1))
        #expect(asked.allSatisfy(trio.isDone) && trio.ended.allSatisfy { $0 == nil })
    }

    @Test(arguments: [3, 4]) func theSchedulerRecordsWhyAPodWaits(level: Int) throws {
        var trio = try Trio(level: level)
        let app = ContainerSpec(name: "app", image: "localhost/host", command: ["true"])
        let pod = PodSpec(name: "p", containers: [app], nodeSelector: ["no": "node"])
        _ = trio.ask(.scheduling(.createPods([pod], owner: nil)), 1, at: 0)
        trio.run(.seconds(3))
        let restored = try ReplicatedState(decoding: trio.cores[1].encodedState)
        var record = try #require(restored.scheduling.pod(named: "p"))
        #expect(record.placementWaits.first?.cause == .noNodeFits)
        record.pendingReasons[0] = "in new words"
        #expect(record.placementWaits.first?.cause == (level == 4 ? .noNodeFits : .other))
    }

    @Test func anErrorHasItsCauseWhereOlderPeersDoNotRead() throws {
        let plain = CoterieError(.tooLarge, "in new words", hint: "h")
        let payload = plain.caused(by: .noRoom).encoded
        #expect(payload.starts(with: plain.encoded))
        #expect(try CoterieError(payload: payload).cause == .noRoom)
        #expect(try CoterieError(payload: plain.encoded).cause == nil)
    }
}
