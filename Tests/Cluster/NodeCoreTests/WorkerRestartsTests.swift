import Model
import Testing

@testable import NodeCore

struct WorkerRestartsTests {
    private func time(_ minutes: Int64) -> MonotonicTime { .zero + .seconds(60 * minutes) }

    @Test func aWorkerIsListedFromItsSecondRestartUntilItIsCalmOrHasLeft() {
        var workers = WorkerRestarts()
        for (run, minute): (UInt32, Int64) in [(1, 0), (2, 1), (2, 2)] { workers.saw("a", run: run, now: time(minute)) }
        #expect(workers.restarting(now: time(2)).isEmpty)
        workers.saw("a", run: 3, now: time(6))
        #expect(workers.restarting(now: time(11)).map(\.count) == [2] && workers.restarting(now: time(17)).isEmpty)
        workers.left("a")
        #expect(workers.restarting(now: time(7)).isEmpty)
    }
}
