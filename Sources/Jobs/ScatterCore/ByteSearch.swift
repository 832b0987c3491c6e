// Searches bytes one 64-bit word at a time. This target must not import the C library, so it cannot call memchr.

extension UnsafeRawBufferPointer {
    /// The first offset from `start` on that holds `byte`.
    @inline(__always)
    func find(_ byte: UInt8, from start: Int) -> Int? { find(byte, byte, byte, from: start) }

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
        var end = range.upperBound
        while end &- 8 >= range.lowerBound {
            let found: UInt64 = equalBytes(byte, in: word(at: end &- 8))
            if found != 0 { return end &- 1 &- found.leadingZeroBitCount >> 3 }
            end &-= 8
        }
        return (range.lowerBound..<end).last { self[$0] == byte }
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
