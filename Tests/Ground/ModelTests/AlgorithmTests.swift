import Model
import Testing

/// Numbers by slot, with the position of each slot in a heap.
private struct Records {
    var values: [UInt8] = []
    var positions: [Int] = []
}

private enum ByValue: HeapOrder {
    static func precedes(_ a: Int, _ b: Int, in records: borrowing Records) -> Bool {
        (records.values[a], a) < (records.values[b], b)
    }
    static func place(_ slot: Int, at position: Int, in records: inout Records) { records.positions[slot] = position }
}

@Suite struct AlgorithmTests {
    @Test(arguments: 0..<10) func aHeapGivesItsItemsInOrderWhateverWasRemovedAndChanged(seed: UInt64) {
        var generator = SeededGenerator(seed: seed)
        var records = Records()
        var heap = Heap<ByValue>()
        var expected: Set<Int> = []
        for slot in 0..<600 {
            records.values.append(UInt8.random(in: 0...255, using: &generator))
            records.positions.append(-1)
            heap.insert(slot, in: &records)
            expected.insert(slot)
            let other = Int.random(in: 0...slot, using: &generator)
            guard expected.contains(other) else { continue }
            if generator.chance(0.5) {
                #expect(heap.remove(at: records.positions[other], in: &records) == other)
                expected.remove(other)
            } else {
                records.values[other] = UInt8.random(in: 0...255, using: &generator)
                heap.update(at: records.positions[other], in: &records)
            }
            #expect(heap.isConsistent(in: records) { records.positions[$0] })
        }
        var order: [Int] = []
        while !heap.isEmpty { order.append(heap.remove(at: 0, in: &records)) }
        #expect(order == expected.sorted { (records.values[$0], $0) < (records.values[$1], $1) })
    }

    @Test func aHeapOfValuesSortsAndGivesItsMemoryBack() {
        var generator = SeededGenerator(seed: 1)
        let values = (0..<5_000).map { _ in Int.random(in: 0..<1_000, using: &generator) }
        var heap = MinimumHeap<Int>()
        for value in values { heap.insert(value) }
        heap.replaceFirst(with: 500)
        var sorted = values.sorted()
        sorted[0] = 500
        #expect((0..<4_990).map { _ in heap.removeFirst() } == sorted.sorted().prefix(4_990).map { $0 })
        #expect(heap.items.capacity < 2_000)
        while heap.removeFirst() != nil {}
        #expect(heap.isEmpty && heap.first == nil)
    }

    @Test func binarySearchFindsTheFirstPositionThatFits() {
        for count in 0..<20 {
            let values = (0..<count).map { $0 / 2 }
            for wanted in -1...11 {
                let expected = values.firstIndex { $0 >= wanted } ?? count
                #expect(values.partitioningIndex { $0 >= wanted } == expected)
            }
        }
    }

    @Test func delaysDoubleUpToTheLongestAndAreSpread() {
        var generator = SeededGenerator(seed: 2)
        var backOff = BackOff(first: .milliseconds(100), longest: .seconds(1))
        for whole in [100, 200, 400, 800, 1_000, 1_000] as [Int64] {
            let delay = backOff.next(using: &generator)
            #expect(delay > .milliseconds(whole / 2) && delay <= .milliseconds(whole))
        }
        backOff.reset()
        #expect(backOff.next(using: &generator) <= .milliseconds(100))
    }

    @Test func theDelayIsKnownForAnyCountOfFailures() {
        let backOff = BackOff(first: .milliseconds(1), longest: .seconds(300))
        let delays = [-1, 0, 1, 18, 19, 64, .max].map { backOff.delay(afterFailures: $0).milliseconds }
        #expect(delays == [1, 1, 2, 262_144, 300_000, 300_000, 300_000])
    }

    @Test func hexadecimalNumbersConsistOfDigits() {
        #expect(hexadecimal(0xAB) == "00000000000000ab")
        #expect(hexadecimal([0, 0x1F, 0xFF]) == "001fff")
        #expect(UInt64(hexadecimal: "00000000000000aB".utf8) == 0xAB)
        #expect(UInt8(hexadecimal: "ff".utf8) == 255)
        for text in ["", "+1", "-1", "g", "1 ", "100"] { #expect(UInt8(hexadecimal: text.utf8) == nil, "\(text)") }
    }
}
