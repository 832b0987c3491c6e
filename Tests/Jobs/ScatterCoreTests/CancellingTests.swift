import Model
import ScatterJobs
import Testing
import Wire

@testable import ScatterCore

@Suite struct CancellingTests {
    /// Of four shards, the first two run.
    private func runningJob() -> (GatherMachine, [AttemptID]) {
        var options = GatherOptions()
        (options.failsFast, options.retries) = (true, 0)
        var machine = GatherMachine(options: options, now: .zero)
        for _ in 0..<4 { machine.addShard() }
        machine.endInput(now: .zero)
        machine.open(now: .zero)
        for leaf: UInt64 in [1, 2] { machine.ask(LeafID(leaf), node: "n", now: .zero) }
        let attempts = machine.takeEffects().compactMap { if case .give(let grant) = $0 { grant.attempt } else { nil } }
        for attempt in attempts { machine.started(attempt, now: .zero) }
        return (machine, attempts)
    }

    @Test func aCancelledShardEndsAloneAndIsNoReasonToFailFast() {
        var (machine, attempts) = runningJob()
        #expect(machine.cancel(ShardSet([0, 3, 99]), onlyWaiting: true, now: .zero) == ShardSet([0]))
        #expect(machine.cancel(ShardSet([1, 3]), onlyWaiting: false, now: .zero).isEmpty)
        machine.checkInvariants()
        let effects = machine.takeEffects()
        #expect(
            effects.compactMap { if case .gaveUp(let failure, .cancelled) = $0 { failure.shard } else { nil } } == [
                3, 1,
            ])
        #expect(effects.contains(.cancel(LeafID(2), attempts[1], .jobOver)) && machine.state == .running)

        machine.ended(attempts[0], .exited(1), bytes: 0, now: .zero)
        machine.checkInvariants()
        #expect(machine.state == .failed && machine.progress(now: .zero).cancelled == 3)
    }

    @Test func whatAFailedAttemptWroteIsNoResult() throws {
        var writer = ByteWriter()
        writer.raw(ResultBlob.prefix(epoch: 1, serial: 1))
        for shard in [4, 0] {
            ShardResult(shard: shard, state: .failed, node: "n", attempts: 1, label: "", facts: AttemptFacts())
                .encode(into: &writer)
            writer.raw(ResultBlob.failedAttemptHead(outputBytes: 1, fileBytes: 0) + [UInt8(shard)])
        }
        let index = try ResultBlob.index(writer.bytes)
        for shard in [4, 0] {
            let failed = try #require(index[ResultBlob.failedAttemptKey(shard)])
            #expect(index[shard]?.result.facts.bodyBytes == 0 && failed.result.shard == shard)
            #expect(writer.bytes[ResultBlob.prefixBytes + failed.offset] == shard)
        }
    }

    @Test func inspectionsSurviveTheWire() throws {
        var (request, answer) = (Inspection.Request(), Inspection.Answer())
        var activity = ShardActivity(shard: 0, attempt: 2, node: "n")
        activity.output = StreamEnd(total: 9, bytes: [0, 255])
        (request.shard, request.seen, answer.running, answer.isLast) = (0, [activity], [activity], true)
        for inspection: Inspection in [
            .request(request), .answer(answer), .cancel(ShardSet([1, 5]), onlyWaiting: true), .interrupt(shard: 3),
        ] {
            var decoder = FrameDecoder(limit: GatherLimits.messageBytes)
            decoder.feed(GatherMessage.inspection(inspection).encoded[...])
            #expect(try decoder.next().map(GatherMessage.init) == .inspection(inspection))
        }
    }
}
