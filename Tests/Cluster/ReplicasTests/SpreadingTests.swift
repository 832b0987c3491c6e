import Model
import Testing

@testable import Replicas

private func id(_ number: UInt64) -> NodeID { NodeID(high: 0, low: number) }
private func at(_ milliseconds: Int64) -> MonotonicTime { .zero + .milliseconds(1_000 + milliseconds) }

@Suite struct SpreadingTests {
    @Test(arguments: 1...5) func everyReaderGetsAnEarlierSourceThatServesFew(served: Int) {
        var trees = ReaderTrees<String, Int>(memory: .seconds(1))
        let sources = (0..<40).map { trees.source(of: "blob", for: $0, served: served, now: at(0)) }
        #expect(sources.count { $0 == nil } == served)
        for (reader, source) in sources.enumerated() {
            #expect(source ?? -1 < reader)
            #expect(sources.count { $0 == reader } <= 2)
        }
    }

    @Test func theHolderServesAReaderThatAsksAgainOrLate() {
        var trees = ReaderTrees<String, Int>(memory: .seconds(1))
        let sources = [("a", 0, 0), ("a", 1, 0), ("a", 1, 1), ("b", 2, 1), ("a", 2, 1_000), ("a", 3, 1_001)].map {
            trees.source(of: $0, for: $1, served: 1, now: at($2))
        }
        #expect(sources == [nil, 0, nil, nil, 0, nil])
    }

    @Test func theWindowGrowsWithTheLinkAndShrinksAfterAPause() {
        let blob = 2 << 20
        var window = TransferWindow()
        func fill(now: MonotonicTime) -> Int {
            var count = 0
            while window.begin(blob, now: now) { count += 1 }
            return count
        }
        var counts: [Int] = []
        for time in [0, 10, 20, 30, 1_000] as [Int64] {
            counts.append(fill(now: at(time)))
            for _ in 0..<counts[counts.count - 1] { window.end(blob, now: at(time)) }
        }
        #expect(counts == [5, 5, 10, 20, 5])
    }

    @Test func stripesRotateOverTheNodesThatAreNotSlow() {
        let nodes = (1...4).map(id)
        #expect((1...4).map { nodes.rotated(toStripe: $0, ofJob: 2)[0] } == [4, 1, 2, 3].map(id))
        #expect([NodeID]().rotated(toStripe: 1, ofJob: 2).isEmpty)
        #expect(nodes.leavingOut(slow: [id(2)]) == [1, 3, 4].map(id))
        #expect(nodes.leavingOut(slow: [id(2), id(3)]) == nodes)
    }
}
