import Testing

@testable import JobCommands
@testable import ScatterGather

struct GatherClientResultTests {
    @Test func `what a new root repeats is passed on once`() {
        var result = GatherClientResult()
        #expect(result.take(Array("one two")) == Array("one two")[...])
        let hadBegun = result.beginAgain()
        #expect(hadBegun)
        #expect(result.take(Array("one "))?.isEmpty == true)
        #expect(result.take(Array("two three")) == Array(" three")[...])
        result.total = 13
        #expect(result.isWhole && result.received == 13 && result.taken == 13)
    }

    @Test func `a result that differs in its repeated part is refused`() {
        var result = GatherClientResult()
        #expect(result.take(Array("one two")) != nil)
        _ = result.beginAgain()
        #expect(result.take(Array("one")) != nil)
        #expect(result.take(Array(" TWO and more")) == nil)
    }
}
