import ScatterGather
import Wire

/// The result of a job as its client receives it. If the root dies, its successor sends the whole result again, which must
/// begin with the bytes that were passed on already.
struct GatherClientResult {
    /// Number of bytes that the present root has sent.
    private(set) var received: UInt64 = 0
    /// Number of bytes that were passed on, from all roots.
    private(set) var taken: UInt64 = 0
    private var takenChecksum: UInt32 = 0
    private var repeatedChecksum: UInt32 = 0
    /// The length of the whole result, once the present root has told it.
    var total: UInt64?

    var isWhole: Bool { total.map { taken >= $0 } ?? false }

    /// Takes the next bytes from the root, and returns the part that has not been passed on yet. Returns nil if the
    /// repeated part differs from what was passed on.
    mutating func take(_ bytes: [UInt8]) -> ArraySlice<UInt8>? {
        var fresh = bytes[...]
        if received < taken {
            let old = fresh.prefix(Int(min(taken - received, UInt64(fresh.count))))
            repeatedChecksum = CRC32C.checksum(old, continuing: repeatedChecksum)
            received += UInt64(old.count)
            fresh = fresh.dropFirst(old.count)
            if received == taken && repeatedChecksum != takenChecksum { return nil }
        }
        received += UInt64(fresh.count)
        taken += UInt64(fresh.count)
        takenChecksum = CRC32C.checksum(fresh, continuing: takenChecksum)
        return fresh
    }

    /// Prepares to receive the result from its beginning. Returns true if the previous root had sent a part of it.
    mutating func beginAgain() -> Bool {
        let hadBegun = received > 0
        received = 0
        repeatedChecksum = 0
        total = nil
        return hadBegun
    }
}
