// Spare segments: files of zeros that are prepared while the disk is idle, from retired segments where possible. So the
// log never waits for disk space or for the file system to extend a file. Overwriting zeroed blocks takes a third of
// the time of extending a file, because the sync need not write metadata.
import Model

struct SpareSegment: Sendable {
    let name: String
    let bytes: Int
    /// The file contains zeros and is synced up to here.
    private(set) var preparedBytes: Int
    /// Whether the file is being reused and parts of it may be zero already. If so, each part is read first, and
    /// written only if it is not zero.
    private let mayBeZero: Bool

    var isReady: Bool { preparedBytes == bytes }

    static func isSpare(_ name: String) -> Bool { name.hasPrefix("spare-") }
    static func name(_ number: UInt64) -> String { "spare-\(hexadecimal(number))" }
    static func number(_ name: String) -> UInt64? { isSpare(name) ? UInt64(name.dropFirst(6), radix: 16) : nil }

    init(name: String, bytes: Int, mayBeZero: Bool) {
        self.name = name
        self.bytes = bytes
        self.mayBeZero = mayBeZero
        preparedBytes = 0
    }

    /// Zeroes and syncs the next part of the file. After an error, the next call repeats the same part.
    mutating func prepareSlice(_ disk: any Disk, limit: Int) throws(DiskError) {
        let count = min(limit, bytes - preparedBytes)
        guard count > 0 else { return }
        let file = try disk.open(name, preparedBytes == 0 && !mayBeZero ? .create : .readWrite)
        defer { disk.close(file) }
        var needed = true
        if mayBeZero {
            let present = try disk.read(file, at: UInt64(preparedBytes), count: count)
            needed = present.count < count || !present.withUnsafeBytes { isZero($0) }
        }
        if needed {
            try disk.write(file, at: UInt64(preparedBytes), [UInt8](repeating: 0, count: count))
            try disk.sync(file)
        }
        preparedBytes += count
    }

    /// Marks the file as no longer zeroed, because a segment is being written into it.
    mutating func spoil() { preparedBytes = 0 }
}
