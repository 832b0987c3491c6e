// Seeded mutations of valid inputs. Unlike libFuzzer it does not see which code an input reaches, so it needs no special build.
import Model

struct Mutator {
    /// Byte values that often expose bugs: the boundary values of integer encodings, and the separators of records and
    /// fields.
    private static let notableBytes: [UInt8] = [0, 1, 0x3F, 0x40, 0x7F, 0x80, 0xC0, 0xFF] + Array("\n\r\",.\\>".utf8)

    private let examples: [[UInt8]]
    private let longest: Int
    private var generator: SeededGenerator

    init(examples: [[UInt8]], longest: Int, seed: UInt64) {
        (self.examples, self.longest, generator) = (examples, longest, SeededGenerator(seed: seed))
    }

    mutating func next() -> [UInt8] {
        var bytes: [UInt8] = example()
        for _ in 0..<(1 << number(below: 4)) { change(&bytes) }
        return Array(bytes.prefix(longest))
    }

    private mutating func change(_ bytes: inout [UInt8]) {
        let place: Range<Int> = range(in: bytes)
        // Most changes keep the length, because inputs with another length rarely get past a binary format's length
        // fields.
        switch number(below: 10) {
        case 0: bytes.removeSubrange(place)
        case 1: bytes.insert(notableByte(), at: place.lowerBound)
        case 2:
            let other: [UInt8] = example()
            bytes.insert(contentsOf: other[range(in: other)], at: place.lowerBound)
        case 3: bytes.replaceSubrange(place, with: repeatElement(notableByte(), count: place.count))
        case _ where place.isEmpty: break
        case 4, 5: bytes[place.lowerBound] = notableByte()
        case 6, 7: bytes[place.lowerBound] ^= 1 << number(below: 8)
        default: bytes[place.lowerBound] = UInt8(number(below: 256))
        }
    }

    private mutating func number(below limit: Int) -> Int { Int.random(in: 0..<limit, using: &generator) }
    private mutating func example() -> [UInt8] { examples.randomElement(using: &generator) ?? [] }
    private mutating func notableByte() -> UInt8 { Mutator.notableBytes[number(below: Mutator.notableBytes.count)] }

    private mutating func range(in bytes: [UInt8]) -> Range<Int> {
        let start: Int = number(below: bytes.count + 1)
        return start..<min(start + 1 + number(below: 12), bytes.count)
    }
}
