// When a node that was given up is taken back, and when a link counts as lossy.
import Model
import Testing

@testable import NodeCore

@Suite struct RelapseTests {
    private struct Node {
        var relapses = Relapses()
        var now = MonotonicTime.zero

        /// The seconds for which the node waits after one more fault.
        mutating func fail(start: UInt64 = 1, losesPackets: Bool = false) -> Int {
            let node = Relapses.Marked(id: Trio.id(0), startCounter: start, isFaulty: false, losesPackets: losesPackets)
            defer { relapses.review([], grace: .seconds(60), now: now) }
            for second in 0..<1_000 {
                relapses.review([node], grace: .seconds(60), now: now)
                if relapses.waiting.isEmpty { return second }
                now = now + .seconds(1)
            }
            return .max
        }
    }

    @Test func eachRelapseDoublesTheWaitUntilARestartOrALongSoundSpell() {
        var node = Node()
        let waits = (0..<7).map { _ in node.fail() } + [node.fail(start: 2), node.fail(start: 2)]
        #expect(waits == [0, 15, 30, 60, 120, 180, 180, 0, 15])
        node.now = node.now + .seconds(600)
        let later = [node.fail(start: 2), node.fail(start: 3, losesPackets: true)]
        #expect(later == [0, 180])
    }

    @Test(arguments: [3, 50]) func onlyFrequentGapsMakeALinkLossy(distance: Int64) {
        var meter = LossMeter()
        for beat in 0..<Int64(400) {
            meter.received(afterGap: beat % distance == 0, now: .zero + .milliseconds(beat * 50))
        }
        #expect(meter.isLossy(now: .zero + .seconds(20)) == (distance == 3))
        #expect(!meter.isLossy(now: .zero + .seconds(30)))
    }
}
