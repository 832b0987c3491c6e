// A job whose client was gone before it had sent all input.
import Model
import Testing

@testable import ScatterJobs

@Suite struct ResumingTests {
    /// The first of its two shards is done.
    private func deserted(level: Int = 6) -> JobBench {
        var bench = JobBench(.lines(1), level: level) { $0.spec.keep = .seconds(10) }
        bench.feed([(10, 1, 10), (20, 2, 20)], isLast: false)
        bench.settle(done: [0])
        bench.pass(.seconds(60))
        #expect(bench.job.state == .cancelled)
        return bench
    }

    @Test func itContinuesWithItsResultsAndWithoutItsOldRoot() {
        var bench = deserted()
        bench.pass(.seconds(3_599))
        #expect(bench.feed([(30, 3, 30)], isLast: true).error?.code == .conflict)
        #expect(bench.send(.resume) == .done)
        #expect(bench.send(.resume) == .unchanged)
        let late = bench.commit(done: [1], epoch: 1)
        #expect(bench.send(late).error?.code == .conflict)
        bench.pass(.seconds(59))
        #expect(bench.feed([(30, 3, 30)], isLast: true) == .done)
        bench.settle(done: [1, 2])
        bench.finish(.succeeded)
    }

    @Test func aUserTheHourAndAnOldLevelEachPreventIt() {
        var (cancelled, late) = (deserted(), deserted())
        #expect(cancelled.machine.apply(onBehalfOf: .cancelGather(id: "j"), now: cancelled.now) == .done)
        #expect(!cancelled.job.hasLostClient)
        late.pass(.seconds(3_600))
        for var bench in [cancelled, late, deserted(level: 5)] {
            #expect(bench.send(.resume).error?.code == .conflict)
            bench.pass(.seconds(10))
            #expect(bench.machine.isEmpty)
        }
    }

    @Test(arguments: [false, true]) func itsDataGoesOnlyForAWaitingWrite(waits: Bool) {
        var bench = deserted()
        let plan = ContentPlan(
            node: node(1), jobs: bench.machine, stored: [7: ["uncommitted": .init(size: 1, isOld: true)]], known: [7],
            living: [node(1), node(2)], members: 2, hasWaitingWrite: waits)
        #expect(plan.removals.isEmpty != waits)
        bench.send(.release(withResults: waits))
        #expect(bench.job.input.map(\.blob.isReleased) == [true, waits])
        #expect(bench.send(.resume).error?.code == (waits ? .conflict : nil))
    }
}
