// Memory for job bodies without copies. The Raft log already holds each body, as part of the payload of the entry that
// put the job. The store keeps a reference to that payload instead of a copy, so jobs and log share the same bytes.
import Model

/// Bodies as slices of blocks. A block of memory is either the payload of a log entry or a buffer that collects bodies
/// from elsewhere, such as a snapshot.
///
/// One small job could keep a large payload in memory. So a block is *packed* when the bodies still in use take less
/// than half of it: those bodies are copied into a smaller buffer, which replaces the block. ``remove(_:)`` and
/// ``add(_:of:id:)`` return a block that is due for packing; the owner of the jobs then calls ``pack(_:keeping:ids:)``
/// and updates the jobs' places.
struct BodyStore: Sendable {
    /// Location of one body.
    struct Place: Sendable, Hashable {
        var block: UInt32
        var start: UInt32
        var count: UInt32

        static let empty = Place(block: .max, start: 0, count: 0)
    }

    /// The memory overhead of one array. Each body would cost this much more if it had an array of its own.
    private static let arrayBytes = 32
    /// Bodies of up to `gatheredLimit` bytes that come without a payload share blocks of this size.
    private static let gatheredBytes = 64 << 10
    private static let gatheredLimit = 8 << 10
    /// The largest difference between two job ids in a shared block. Packing visits every id in a block's range, so the
    /// range must stay small even if ids have a gap, as after a restore from a backup, which skips billions of ids.
    private static let gatheredIDs: UInt64 = 1 << 18

    private struct Block: Sendable {
        var bytes: [UInt8]
        /// Number and total size of the bodies still in use.
        var jobs = 0
        var usedBytes = 0
        /// All jobs with a body in this block have ids in this range. Other jobs may too.
        var ids: ClosedRange<UInt64>

        var isWasteful: Bool { 2 * (usedBytes + jobs * arrayBytes) < bytes.count }
    }

    private var blocks: [Block] = []
    private var free: [UInt32] = []
    /// The block that holds the payload of the log entry being applied. It is not packed before the next payload
    /// arrives, because the entry may add more bodies to it.
    private var current: UInt32?
    /// The block that collects bodies without a payload.
    private var gathering: UInt32?

    /// Bytes of all blocks in use.
    private(set) var heldBytes = 0

    subscript(place: Place) -> ArraySlice<UInt8> {
        guard place.count > 0 else { return [] }
        let start = Int(place.start)
        return blocks[Int(place.block)].bytes[start..<start + Int(place.count)]
    }

    /// Stores the body of a new job. If `body` is a slice of `payload`, keeps the whole payload instead of a copy.
    /// Returns in `packing` a block that the caller must pack now.
    mutating func add(_ body: ArraySlice<UInt8>, of payload: [UInt8]?, id: UInt64) -> (place: Place, packing: UInt32?) {
        guard !body.isEmpty else { return (.empty, nil) }
        if let payload, BodyStore.isPart(body, of: payload) {
            var packing: UInt32?
            let block: UInt32
            if let current, BodyStore.isSame(blocks[Int(current)].bytes, payload) {
                block = current
            } else {
                if let current, blocks[Int(current)].isWasteful { packing = current }
                block = insert(Block(bytes: payload, ids: id...id))
                current = block
            }
            return (note(body.count, at: body.startIndex, in: block, id: id), packing)
        }
        if body.count > BodyStore.gatheredLimit {
            return (note(body.count, at: 0, in: insert(Block(bytes: Array(body), ids: id...id)), id: id), nil)
        }
        let block: UInt32
        if let gathering, blocks[Int(gathering)].bytes.count + body.count <= BodyStore.gatheredBytes,
            id &- blocks[Int(gathering)].ids.lowerBound < BodyStore.gatheredIDs
        {
            block = gathering
        } else {
            var bytes: [UInt8] = []
            bytes.reserveCapacity(BodyStore.gatheredBytes)
            block = insert(Block(bytes: bytes, ids: id...id))
            gathering = block
        }
        let start = blocks[Int(block)].bytes.count
        blocks[Int(block)].bytes.append(contentsOf: body)
        heldBytes += body.count
        return (note(body.count, at: start, in: block, id: id), nil)
    }

    private mutating func note(_ count: Int, at start: Int, in block: UInt32, id: UInt64) -> Place {
        let i = Int(block)
        blocks[i].jobs += 1
        blocks[i].usedBytes += count
        let ids = blocks[i].ids
        if !ids.contains(id) { blocks[i].ids = min(ids.lowerBound, id)...max(ids.upperBound, id) }
        return Place(block: block, start: UInt32(start), count: UInt32(count))
    }

    private mutating func insert(_ block: Block) -> UInt32 {
        heldBytes += block.bytes.count
        if let index = free.popLast() {
            blocks[Int(index)] = block
            return index
        }
        blocks.append(block)
        return UInt32(blocks.count - 1)
    }

    /// Releases a body. Returns a block that the caller must pack now.
    mutating func remove(_ place: Place) -> UInt32? {
        guard place.count > 0 else { return nil }
        let i = Int(place.block)
        blocks[i].jobs -= 1
        blocks[i].usedBytes -= Int(place.count)
        precondition(blocks[i].jobs >= 0 && blocks[i].usedBytes >= 0, "a body is removed once")
        if blocks[i].jobs == 0 {
            heldBytes -= blocks[i].bytes.count
            blocks[i].bytes = []
            free.append(place.block)
            if current == place.block { current = nil }
            if gathering == place.block { gathering = nil }
            return nil
        }
        return place.block != current && place.block != gathering && blocks[i].isWasteful ? place.block : nil
    }

    /// A range that contains the ids of all jobs with a body in this block.
    func ids(of block: UInt32) -> ClosedRange<UInt64> { blocks[Int(block)].ids }

    /// Replaces the block by a copy of the bodies at `places`, in this order. `places` must list all bodies of the
    /// block that are in use.
    mutating func pack(_ block: UInt32, keeping places: [Place], ids: ClosedRange<UInt64>) {
        let i = Int(block)
        var bytes: [UInt8] = []
        bytes.reserveCapacity(blocks[i].usedBytes)
        for place in places { bytes += self[place] }
        heldBytes += bytes.count - blocks[i].bytes.count
        blocks[i].bytes = bytes
        blocks[i].ids = ids
        if current == block { current = nil }
        if gathering == block { gathering = nil }
    }

    func checkInvariants() {
        precondition(heldBytes == blocks.reduce(0) { $0 + $1.bytes.count }, "held bytes are those of all blocks")
    }

    private static func address(_ bytes: ArraySlice<UInt8>) -> UnsafePointer<UInt8>? {
        bytes.withUnsafeBufferPointer { $0.baseAddress }
    }

    private static func address(_ bytes: [UInt8]) -> UnsafePointer<UInt8>? {
        bytes.withUnsafeBufferPointer { $0.baseAddress }
    }

    /// Whether `body` shares the memory of `payload`, with the same indexes.
    private static func isPart(_ body: ArraySlice<UInt8>, of payload: [UInt8]) -> Bool {
        guard body.startIndex >= 0, body.endIndex <= payload.count, let part = address(body),
            let whole = address(payload)
        else { return false }
        return part == whole + body.startIndex
    }

    private static func isSame(_ a: [UInt8], _ b: [UInt8]) -> Bool { a.count == b.count && address(a) == address(b) }
}
