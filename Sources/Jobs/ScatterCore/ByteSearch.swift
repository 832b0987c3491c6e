// Searches bytes. What the C library has no function for is done one 64-bit word at a time.
import CPure

extension UnsafeRawBufferPointer {
    /// The first offset from `start` on that holds `byte`.
    @inline(__always)
    func find(_ byte: UInt8, from start: Int) -> Int? {
        guard let baseAddress, start < count else { return nil }
        return pure_find_byte(baseAddress + start, byte, count - start).map { $0 - baseAddress }
    }

    /// The first offset from `start` on that holds one of three bytes.
    @inline(__always)
    func find(_ a: UInt8, _ b: UInt8, _ c: UInt8, from start: Int) -> Int? {
        var offset = start
        while offset &+ 8 <= count {
            let word: UInt64 = word(at: offset)
            let found: UInt64 = equalBytes(a, in: word) | equalBytes(b, in: word) | equalBytes(c, in: word)
            if found != 0 { return offset &+ found.trailingZeroBitCount >> 3 }
            offset &+= 8
        }
        while offset < count {
            if self[offset] == a || self[offset] == b || self[offset] == c { return offset }
            offset &+= 1
        }
        return nil
    }

    /// The last offset in `range` that holds `byte`.
    func findLast(_ byte: UInt8, in range: Range<Int>) -> Int? {
        guard let baseAddress else { return nil }
        return pure_find_last_byte(baseAddress + range.lowerBound, byte, range.count).map { $0 - baseAddress }
    }

    /// Moves `offset` past up to `limit` occurrences of `byte`, or to the end if there are fewer. Returns their number.
    @inline(__always)
    func skip(_ limit: Int, of byte: UInt8, from offset: inout Int) -> Int {
        var left = limit
        while left > 8, offset &+ 64 <= count {
            var sums: UInt64 = 0
            for index in 0..<8 { sums &+= equalBytes(byte, in: word(at: offset &+ index &* 8)) >> 7 }
            let found = Int(truncatingIfNeeded: (sums &* 0x0101_0101_0101_0101) >> 56)
            guard found < left else { break }
            left &-= found
            offset &+= 64
        }
        while left > 0 {
            guard let found = find(byte, from: offset) else {
                offset = count
                break
            }
            offset = found &+ 1
            left &-= 1
        }
        return limit - left
    }

    /// The start of a line from `start` on, before which all lines are complete and have `byte` an even number of times.
    /// It is at most one word before the first line of which that is not true.
    func skipLines(withPairsOf byte: UInt8, from start: Int) -> Int {
        let ones: UInt64 = 0x0101_0101_0101_0101
        var offset: Int = find(byte, from: start) ?? count
        var carry: UInt64 = 0
        while offset &+ 8 <= count {
            let word: UInt64 = word(at: offset)
            // The multiplication gives each byte the number of occurrences up to it.
            let isOdd: UInt64 = (((equalBytes(byte, in: word) >> 7) &* ones) ^ carry) & ones
            guard isOdd & (equalBytes(10, in: word) >> 7) == 0 else { break }
            carry = UInt64(bitPattern: Int64(bitPattern: isOdd << 7) >> 63)
            offset &+= 8
        }
        return findLast(10, in: start..<offset).map { $0 + 1 } ?? start
    }

    @inline(__always)
    private func word(at offset: Int) -> UInt64 {
        UInt64(littleEndian: loadUnaligned(fromByteOffset: offset, as: UInt64.self))
    }
}

/// The high bit of each byte of `word` that equals `byte`.
@inline(__always)
private func equalBytes(_ byte: UInt8, in word: UInt64) -> UInt64 {
    let low: UInt64 = 0x7F7F_7F7F_7F7F_7F7F
    let difference: UInt64 = word ^ (UInt64(byte) &* 0x0101_0101_0101_0101)
    return ~(((difference & low) &+ low) | difference | low)
}
