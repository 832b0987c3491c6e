import Testing

@testable import ScatterCore

@Suite struct LeafBacklogTests {
    @Test(arguments: [1, 31, 63, 64, 100, 1_024]) func theProgramNeverHasTwoNeighbours(count: Int) {
        var backlog = LeafBacklog<Int>()
        backlog.spreads = true
        for shard in 0..<count { backlog.append(shard, shard: shard) }
        var order: [Int] = []
        while let shard = backlog.first {
            backlog.removeFirst()
            #expect(order.suffix(backlog.depth - 1).allSatisfy { abs($0 - shard) >= 31 })
            order.append(shard)
        }
        #expect(order.sorted() == Array(0..<count) && backlog.depth == max(1, count / 32))
    }

    @Test(arguments: [128, 512, 1_024]) func neighboursStayApartAfterARecall(count: Int) {
        var backlog = LeafBacklog<Int>()
        backlog.spreads = true
        for shard in 0..<count { backlog.append(shard, shard: shard) }
        for _ in 0..<count / 32 { backlog.removeFirst() }
        backlog.removeAll { $0 >= count * 3 / 4 }
        var order: [Int] = []
        while let shard = backlog.first {
            backlog.removeFirst()
            #expect(order.suffix(backlog.depth - 1).allSatisfy { abs($0 - shard) >= 31 })
            order.append(shard)
        }
        #expect(order.sorted() == (0..<count * 3 / 4).filter { $0 % 32 != 0 })
    }

    @Test func theFirstToArriveRunsFirst() {
        var backlog = LeafBacklog<Int>()
        backlog.spreads = true
        for shard in (0..<100).reversed() { backlog.append(shard, shard: shard) }
        var order: [Int] = []
        while let shard = backlog.first {
            backlog.removeFirst()
            order.append(shard)
        }
        #expect(order.first == 99 && order.sorted() == Array(0..<100))
    }
}
