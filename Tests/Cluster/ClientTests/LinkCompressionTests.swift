import Model
import Testing

@testable import Client

@Suite struct LinkCompressionTests {
    private let text = Array((0..<400).map { "line \($0) of a log\n" }.joined().utf8)

    @Test func dataThatDoesNotShrinkStaysAsItIs() {
        var generator = SeededGenerator(seed: 1)
        #expect(LinkCompression.compress((0..<9_000).map { _ in .random(in: 0...255, using: &generator) }) == nil)
    }

    @Test func aFrameExpandsOnlyWithinItsLimit() throws {
        let frame = try #require(LinkCompression.compress(text))
        #expect(try LinkCompression.decompress(frame, limit: text.count) == text)
        #expect(throws: CoterieError.self) { try LinkCompression.decompress(frame, limit: text.count - 1) }
    }

    @Test func noFlippedBitChangesWhatAFrameExpandsTo() throws {
        let frame = try #require(LinkCompression.compress(text))
        let wrong = (0..<8 * frame.count).filter { bit in
            var damaged = frame
            damaged[bit / 8] ^= 1 << (bit % 8)
            return (try? LinkCompression.decompress(damaged, limit: 1 << 20)) ?? text != text
        }
        #expect(wrong.isEmpty)
    }
}
