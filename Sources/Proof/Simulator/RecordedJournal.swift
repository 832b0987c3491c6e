// The committed entries of one simulation, with hashes of the states that they lead to. A cluster without a snapshot
// applies its whole log at every start, so later releases must reach the same states from the same entries.
//
// A hash covers the state as a snapshot holds it. What a later feature level adds to a snapshot is not written below that
// level, so it changes no hash. Reading and replaying need no ``World``.
import Consensus
import NodeCore
import Wire

public struct RecordedJournal: Sendable {
    /// A simulation deletes all that it has created, so its last state alone would prove little.
    private static let entriesPerHash: UInt64 = 8

    public private(set) var entries: [LogEntry] = []
    /// By the index of the entry after which the state had this hash.
    public private(set) var hashes: [UInt64: UInt64] = [:]

    public init() {}

    public static func hash(of state: SavedState) -> UInt64 { stableHash(state.encoded) }

    /// Adds the next entry, which has led to `state`.
    mutating func append(_ entry: LogEntry, leadingTo state: SavedState) {
        entries.append(entry)
        if entry.index.isMultiple(of: RecordedJournal.entriesPerHash) {
            hashes[entry.index] = RecordedJournal.hash(of: state)
        }
    }

    public var encoded: [UInt8] {
        var writer: ByteWriter = ByteWriter()
        for entry in entries {
            writer.varint(entry.term)
            writer.u8(entry.kind.rawValue)
            writer.slice(entry.payload)
            writer.optional(hashes[entry.index]) { $0.u64($1) }
        }
        return writer.bytes
    }

    public init(decoding bytes: [UInt8]) throws(WireError) {
        var reader: ByteReader = ByteReader(bytes)
        while !reader.isAtEnd {
            let index: UInt64 = UInt64(entries.count + 1)
            let term: UInt64 = try reader.varint()
            guard let kind = LogEntry.Kind(rawValue: try reader.u8()) else {
                throw .invalid(at: reader.position, what: "kind of entry")
            }
            entries.append(LogEntry(index: index, term: term, kind: kind, payload: try reader.array(max: bytes.count)))
            hashes[index] = try reader.optional { reader throws(WireError) in try reader.u64() }
        }
    }
}
