// Tells whether a checkpoint has new content. Programs put a folder into a tar archive, whose times, owners and order of
// members change although the files do not. So these do not count.
//
// A collision only costs a shard one retry or loss, so a checksum is enough.
import Model
import Wire

public struct CheckpointFingerprint: Sendable {
    private static let blockBytes: Int = 512
    /// The fields of a tar header that are content: name, size, type with link target, and the name's prefix.
    private static let contentFields: [Range<Int>] = [0..<100, 124..<136, 156..<257, 345..<500]

    /// The sum over the earlier members. A file that is no archive is one member, and so is the end of an archive.
    private var sum: UInt64 = 0
    private var checksum: UInt32 = 0
    /// The bytes before the next header.
    private var remaining: Int = 0
    private var isMetadata: Bool = false

    public init() {}

    /// Never 0, which stands for an unknown content.
    public var value: UInt64 { max(1, sum &+ mixedChecksum) }

    private var mixedChecksum: UInt64 {
        guard !isMetadata else { return 0 }
        var generator = SeededGenerator(seed: UInt64(checksum))
        return generator.next()
    }

    /// Takes the file's next part. All but the last must be multiples of 512 bytes.
    public mutating func add(_ part: ArraySlice<UInt8>) {
        var rest: ArraySlice<UInt8> = part
        while !rest.isEmpty {
            if remaining == 0 { rest = rest.dropFirst(beginMember(Array(rest.prefix(Self.blockBytes)))) }
            let content: ArraySlice<UInt8> = rest.prefix(remaining)
            checksum = CRC32C.checksum(content, continuing: checksum)
            (rest, remaining) = (rest.dropFirst(content.count), remaining - content.count)
        }
    }

    /// Returns the size of the header; 0 if the block is none, and the rest of the file is plain content.
    private mutating func beginMember(_ block: [UInt8]) -> Int {
        sum &+= mixedChecksum
        (checksum, remaining, isMetadata) = (0, .max, false)
        guard block.count == Self.blockBytes, block[257...].starts(with: "ustar".utf8),
            let size = UInt(String(decoding: block[124..<135], as: UTF8.self), radix: 8)
        else { return 0 }
        for field in Self.contentFields { checksum = CRC32C.checksum(block[field], continuing: checksum) }
        remaining = (Int(size) + Self.blockBytes - 1) / Self.blockBytes * Self.blockBytes
        // The extended headers of the pax format hold more times.
        isMetadata = "xg".utf8.contains(block[156])
        return Self.blockBytes
    }
}
