import Model
import Testing

struct FIFOTests {
    private final class Payload {}

    @Test func aRemovedElementIsReleasedWhileOthersWait() {
        var queue = FIFO<Payload>()
        for _ in 0..<3 { queue.append(Payload()) }
        weak let first = queue.first
        #expect(first != nil)
        queue.popFirst()
        #expect(first == nil)
        #expect(queue.count == 2)
    }

    @Test func itBehavesLikeAnArray() {
        var generator = SeededGenerator(seed: 1)
        var queue = FIFO<Int>()
        var array: [Int] = []
        for step in 0..<5_000 {
            switch Int.random(in: 0..<100, using: &generator) {
            case 0:
                #expect(queue.takeAll() == array)
                array = []
            case 1..<15 where !array.isEmpty:
                let offset = Int.random(in: array.indices, using: &generator)
                queue[offset] += 1
                array[offset] += 1
            case 15..<50:
                #expect(queue.popFirst() == array.first)
                array = Array(array.dropFirst())
            default:
                queue.append(step)
                array.append(step)
            }
            #expect(queue.first == array.first && queue.isEmpty == array.isEmpty)
            #expect((0..<queue.count).map { queue[$0] } == array)
        }
    }
}
