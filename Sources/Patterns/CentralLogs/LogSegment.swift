// A file of the log store. Its index comes first, so that a starting node need not read the rest.
//
//     segment:  version u8 | index length u32 | index | chunks
//     index:    holders | first and last arrival | sources, each with the times of its first and last line
//     chunk:    number of its source | arrival u64 | entries
import Model
import Wire

/// A batch of one pod's entries.
struct LogBatch {
    let source: LogSource
    let times: ClosedRange<UInt64>
    let entries: ArraySlice<UInt8>
    /// When this node stored the chunk, in nanoseconds since 1970; 0 until then.
    var arrival: UInt64 = 0

    /// Checks the entries, of which there must be at least one.
    init(_ entries: ArraySlice<UInt8>, from source: LogSource) throws(WireError) {
        var (reader, first, last): (ByteReader, UInt64, UInt64) = (ByteReader(entries), .max, 0)
        repeat {
            let time: UInt64 = try StoredLogLine(decoding: &reader).time
            (first, last) = (min(first, time), max(last, time))
        } while !reader.isAtEnd
        (self.source, times, self.entries) = (source, first...last, entries)
    }
}

struct LogIndex {
    static let version: UInt8 = 1
    static let prefixBytes = 5

    /// The nodes that had a copy when the segment was written.
    var holders: [NodeID] = []
    var arrivals: ClosedRange<UInt64>
    var sources: [(source: LogSource, times: ClosedRange<UInt64>)] = []

    init(_ segment: LogSegment) {
        let stamps: [UInt64] = segment.chunks.map(\.arrival)
        (holders, arrivals) = (segment.holders, (stamps.min() ?? 0)...(stamps.max() ?? 0))
        var places: [LogSource: Int] = [:]
        for chunk in segment.chunks {
            if let place = places[chunk.source] {
                sources[place].times = sources[place].times.joined(with: chunk.times)
            } else {
                places[chunk.source] = sources.count
                sources.append((chunk.source, chunk.times))
            }
        }
    }

    /// Reads the prefix of a segment, and returns the size of the index that follows.
    static func size(after reader: inout ByteReader) throws(WireError) -> Int {
        guard try reader.u8() == version, case let size = Int(try reader.u32()), size <= LogSegment.largestBytes else {
            throw .invalid(at: 0, what: "log segment")
        }
        return size
    }

    init(decoding reader: inout ByteReader) throws(WireError) {
        func range(_ reader: inout ByteReader) throws(WireError) -> ClosedRange<UInt64> {
            let first = try reader.u64()
            let last = try reader.u64()
            guard first <= last, last < 1 << 63 else { throw .invalid(at: reader.position, what: "times") }
            return first...last
        }
        for _ in 0..<(try reader.count(max: 16, itemBytes: 16)) { holders.append(try reader.nodeID()) }
        arrivals = try range(&reader)
        for _ in 0..<(try reader.count(max: 1 << 20, itemBytes: 16)) {
            sources.append((try LogSource(decoding: &reader), try range(&reader)))
        }
    }

    func encode(into writer: inout ByteWriter) {
        writer.count(holders.count)
        for holder in holders { writer.nodeID(holder) }
        writer.u64(arrivals.lowerBound)
        writer.u64(arrivals.upperBound)
        writer.count(sources.count)
        for (source, times) in sources {
            source.encode(into: &writer)
            writer.u64(times.lowerBound)
            writer.u64(times.upperBound)
        }
    }
}

struct LogSegment {
    static let largestBytes = 4 << 20

    var holders: [NodeID]
    var chunks: [LogBatch]

    var encoded: [UInt8] {
        let index = LogIndex(self)
        var writer = ByteWriter()
        writer.u8(LogIndex.version)
        writer.u32(0)
        index.encode(into: &writer)
        writer.patch(u32: UInt32(writer.count - LogIndex.prefixBytes), at: 1)
        let places = Dictionary(uniqueKeysWithValues: index.sources.enumerated().map { ($1.source, $0) })
        for chunk in chunks {
            writer.count(places[chunk.source] ?? 0)
            writer.u64(chunk.arrival)
            writer.slice(chunk.entries)
        }
        return writer.bytes
    }
}

extension LogSegment {
    /// Decodes a segment, and skips the chunks of sources for which `isWanted` returns false.
    init(decoding bytes: [UInt8], where isWanted: (LogSource) -> Bool = { _ in true }) throws(WireError) {
        var reader = ByteReader(bytes)
        _ = try LogIndex.size(after: &reader)
        let index = try LogIndex(decoding: &reader)
        let wanted: [Bool] = index.sources.map { isWanted($0.source) }
        self.init(holders: index.holders, chunks: [])
        while !reader.isAtEnd {
            let place = Int(clamping: try reader.varint())
            let arrival = try reader.u64()
            let entries: ArraySlice<UInt8> = try reader.slice(max: LogSegment.largestBytes)
            guard place < wanted.count else { throw .invalid(at: reader.position, what: "source") }
            guard wanted[place] else { continue }
            var chunk = try LogBatch(entries, from: index.sources[place].source)
            chunk.arrival = arrival
            chunks.append(chunk)
        }
    }
}

extension ClosedRange {
    func joined(with other: ClosedRange) -> ClosedRange {
        Swift.min(lowerBound, other.lowerBound)...Swift.max(upperBound, other.upperBound)
    }
}
