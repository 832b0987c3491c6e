import Testing

@testable import ScatterCore

@Suite struct LeafBacklogTests {
    @Test(arguments: [1, 31, 63, 64, 100, 1_024]) func theProgramNeverHasTwoNeighbours(count: Int) {
        var backlog = LeafBacklog<Int>()
        backlog.spreads = true
        for shard in 0..<count { backlog.append(shard) }
        var order: [Int] = []
        while let shard = backlog.first {
            backlog.removeFirst()
            #expect(order.suffix(backlog.depth - 1).allSatisfy { abs($0 - shard) >= 31 })
            order.append(shard)
        }
        #expect(order.sorted() == Array(0..<count) && backlog.depth == max(1, count / 32))
    }
}
