// Cuts a stream of records into shards. The sharder keeps only positions, no bytes: the driver stores the input
// on disk and reads each shard from there. So neither a huge line nor a huge shard needs memory here.
import Model
import Wire

/// A shard as a range of the input, in bytes from its beginning.
public struct ShardRange: Hashable, Sendable {
    public var start: UInt64
    public var end: UInt64

    public init(_ start: UInt64, _ end: UInt64) {
        self.start = start
        self.end = end
    }

    public var count: UInt64 { end - start }
}

/// An incremental sharder, which takes bytes and emits ranges in order. The ranges have no gaps, except that
/// ``ScatterGatherSpec/Sharder/arguments`` leaves out the terminators, and in a checked job blank lines. The last record may lack its terminator. The
/// ranges depend only on the input, not on the chunks in which it arrives.
public struct Sharder: Sendable {
    private var kind: ScatterGatherSpec.Sharder
    /// The number of input bytes seen so far.
    public private(set) var position: UInt64 = 0
    /// The number of shards emitted so far.
    public private(set) var shardCount = 0
    private var scanner: RecordScanner
    private var probe: InputProbe
    private var shardStart: UInt64 = 0
    private var recordStart: UInt64 = 0
    private var records = 0
    private var lastByte: UInt8 = 0
    private var boundaries: RecordBoundaries
    private var isFinished = false
    private let skipsBlankLines: Bool
    /// Whether the argument that is being read has had nothing but white space.
    private var isBlank: Bool = true
    /// The number of line feeds since the last byte of text.
    private var finalBreaks: Int = 0

    /// - Parameter kind: how to split the input. A count or size below 1 is treated as 1. `lines` counts the records of
    ///   `format`.
    /// - Parameter isChecked: whether the job has the rules of a strict job, under which tables, FASTQ and FASTA are
    ///   recognised, and a blank line is no argument.
    public init(_ kind: ScatterGatherSpec.Sharder, format: RecordFormat = .lines, isChecked: Bool = false) {
        self.kind = kind
        scanner = RecordScanner(format)
        probe = InputProbe(format, isChecked: isChecked)
        skipsBlankLines = isChecked && format.records != .nulTerminated
        if case .shards(let count) = kind {
            boundaries = RecordBoundaries(limit: max(1 << 16, min(count, ScatterGatherSpec.shardLimit) * 8))
        } else {
            boundaries = RecordBoundaries(limit: 0)
        }
    }

    /// Takes the name of the input's file into account. A table of words alone shows its header in no other way.
    public mutating func note(fileName: String) {
        let endings: ArraySlice<Substring> = fileName.lowercased().split(separator: ".").dropFirst().suffix(2)
        if endings.contains("csv") || endings.contains("tsv") { probe.expectTable() }
    }

    /// Changes the limit of a sharder that cuts by bytes. The open shard may already be larger.
    public mutating func resize(to bytes: UInt64) { if case .bytes = kind { kind = .bytes(bytes) } }

    /// True if the sharder reads input at all.
    public static func readsInput(_ kind: ScatterGatherSpec.Sharder) -> Bool {
        if case .index = kind { false } else { true }
    }

    /// The header, without a byte order mark; empty if the format has none. It belongs to no shard, and the first shard starts
    /// at its end. Set by the call that emits the first shard, at the latest.
    public var header: ShardRange? { scanner.header }

    /// What is suspicious about the input; complete after ``finish(emit:)``.
    public var warnings: [InputWarning] {
        // A job that asks for one shard passes on its whole input, which the leaf can read in any format.
        if let cause = probe.wrongFormat ?? (isFinished ? probe.wrongTerminator(inputBytes: position) : nil) {
            return kind == .shards(1) ? [] : [cause]
        }
        var found: [InputWarning?] = [probe.wrongRecords.flatMap { isHarmful($0) ? $0 : nil }]
        if isFinished, let header {
            found.append(
                scanner.warning(hasRecords: position > header.end, lastByte: lastByte, finalBreaks: finalBreaks))
        }
        return found.compactMap { $0 }
    }

    /// The first of the ``warnings`` that may mean a wrong result. Input that is one record only runs in one shard, unless
    /// the job counts records.
    public var doubt: InputWarning? {
        switch kind {
        case .lines, .arguments: warnings.first
        case .bytes, .shards, .index: warnings.first { !$0.isAboutOneRecord }
        }
    }

    /// Whether the input is cut in a way that the warning is about.
    private func isHarmful(_ warning: InputWarning) -> Bool {
        switch (kind, warning) {
        case (.lines(let count), .sequences(.fastq)) where count.isMultiple(of: 4) && scanner.isStateless: false
        // A list of arguments may well have one word and then numbers.
        case (.arguments, .table(_, .oneColumn)): false
        case (.shards(let count), _): count > 1
        default: shardCount > 1 || shardCount == 1 && position > shardStart
        }
    }

    /// Takes the next bytes; `emit` gets each shard that is complete now.
    public mutating func feed(_ bytes: UnsafeRawBufferPointer, emit: (ShardRange) -> Void) {
        let base = position
        position += UInt64(bytes.count)
        guard Sharder.readsInput(kind), let last = bytes.last else { return }
        lastByte = last
        let lastText: Int? = bytes.lastIndex { $0 != 10 && $0 != 13 }
        finalBreaks = (lastText == nil ? finalBreaks : 0) + bytes[(lastText ?? 0)...].count { $0 == 10 }
        probe.feed(bytes, base: base)
        var offset: Int = scanner.readHeader(in: bytes, base: base)
        guard startRecords() else { return }
        /// Converts a position in the input to an offset in `bytes`, clamped to the part that has not been scanned yet.
        func clamped(_ place: UInt64) -> Int { max(offset, Int(min(max(place, base), position) - base)) }
        switch kind {
        case .index: return
        case .lines(let count) where scanner.isStateless:
            let count: Int = max(1, count)
            while offset < bytes.count {
                records += bytes.skip(count - records, of: scanner.terminator, from: &offset)
                if records == count { cut(at: base + UInt64(offset), emit) }
            }
        case .lines(let count):
            while let end = scanner.nextEnd(in: bytes, base: base, offset: &offset) {
                records += 1
                if records >= count { cut(at: end, emit) }
            }
        case .arguments:
            while offset < bytes.count {
                let start: Int = offset
                let end: UInt64? = scanner.nextEnd(in: bytes, base: base, offset: &offset)
                isBlank = isBlank && (start..<offset).allSatisfy { Sharder.isBlank(bytes[$0], at: base + UInt64($0)) }
                guard let end else { break }
                if !skipsBlankLines || !isBlank { put(ShardRange(shardStart, end - 1), emit) }
                (shardStart, isBlank) = (end, true)
            }
        case .bytes(let limit):
            while offset < bytes.count {
                if scanner.isStateless {
                    // Of the records that end below the limit, only the last one matters.
                    let below: Int = clamped(shardStart + min(max(1, limit) - 1, position))
                    if let found = bytes.findLast(scanner.terminator, in: offset..<below) {
                        recordStart = base + UInt64(found) + 1
                    }
                    offset = below
                }
                guard let end = scanner.nextEnd(in: bytes, base: base, offset: &offset) else { break }
                takeRecord(until: end, limit: limit, emit)
            }
        case .shards:
            while offset < bytes.count {
                if scanner.isStateless { offset = clamped(boundaries.nextWanted - 1) }
                guard let end = scanner.nextEnd(in: bytes, base: base, offset: &offset) else { break }
                boundaries.add(end)
            }
        }
    }

    public mutating func feed(_ bytes: some Collection<UInt8>, emit: (ShardRange) -> Void) {
        Array(bytes).withUnsafeBytes { feed($0, emit: emit) }
    }

    /// Ends the input and emits the remaining shards. Further calls do nothing.
    public mutating func finish(emit: (ShardRange) -> Void) {
        guard !isFinished else { return }
        isFinished = true
        probe.finish()
        scanner.finish(at: Sharder.readsInput(kind) ? position : 0)
        startRecords()
        switch kind {
        case .index(let count): for _ in 0..<max(1, count) { put(ShardRange(0, 0), emit) }
        case .lines: if position > shardStart { cut(at: position, emit) }
        case .arguments:
            let end: UInt64 = scanner.terminates(lastByte) && position > shardStart ? position - 1 : position
            if position > shardStart, !skipsBlankLines || !isBlank { put(ShardRange(shardStart, end), emit) }
        case .bytes(let limit):
            if position > recordStart { takeRecord(until: position, limit: limit, emit) }
            if position > shardStart { cut(at: position, emit) }
        case .shards(let count): divide(into: max(1, count), emit)
        }
    }

    /// Whether a byte is white space, or part of the input's byte order mark.
    private static func isBlank(_ byte: UInt8, at position: UInt64) -> Bool {
        " \t\r\n".utf8.contains(byte) || position < 3 && byte == ByteOrderMark.bytes[Int(position)]
    }

    /// Moves the first shard's start behind the header. False while the header is incomplete.
    @discardableResult
    private mutating func startRecords() -> Bool {
        guard let header else { return false }
        shardStart = max(shardStart, header.end)
        recordStart = max(recordStart, header.end)
        return true
    }

    /// A record that does not fit into the shard begins the next one; one larger than the limit is a shard of its own.
    private mutating func takeRecord(until end: UInt64, limit: UInt64, _ emit: (ShardRange) -> Void) {
        if end - shardStart > limit && recordStart > shardStart { cut(at: recordStart, emit) }
        recordStart = end
        if end - shardStart >= limit { cut(at: end, emit) }
    }

    private mutating func divide(into count: Int, _ emit: (ShardRange) -> Void) {
        var start: UInt64 = shardStart
        for k in 1..<max(count, 1) {
            // k·total/count without overflow.
            let (high, low) = (position - shardStart).multipliedFullWidth(by: UInt64(k))
            let target = shardStart + UInt64(count).dividingFullWidth((high, low)).quotient
            let end = max(start, boundaries.nearest(to: target, start: shardStart, end: position))
            put(ShardRange(start, end), emit)
            start = end
        }
        put(ShardRange(start, position), emit)
    }

    private mutating func cut(at end: UInt64, _ emit: (ShardRange) -> Void) {
        put(ShardRange(shardStart, end), emit)
        shardStart = end
        recordStart = max(recordStart, end)
        records = 0
    }

    private mutating func put(_ range: ShardRange, _ emit: (ShardRange) -> Void) {
        shardCount += 1
        emit(range)
    }
}

/// A sample of the positions at which records end. At most `limit` positions are kept: when there are more, the minimum
/// distance between them doubles.
struct RecordBoundaries: Sendable {
    private let limit: Int
    private var places: [UInt64] = []
    private var spacing: UInt64 = 1

    init(limit: Int) { self.limit = limit }

    /// ``add(_:)`` ignores places below this one.
    var nextWanted: UInt64 { places.last.map { $0 + spacing } ?? 1 }

    /// Adds the position at which a record ends. Positions must be added in ascending order.
    mutating func add(_ place: UInt64) {
        guard place >= nextWanted else { return }
        places.append(place)
        while places.count > limit {
            spacing *= 2
            var kept: [UInt64] = []
            kept.reserveCapacity(places.count / 2 + 1)
            for place in places where kept.last.map({ place - $0 >= spacing }) ?? true { kept.append(place) }
            places = kept
        }
    }

    /// The stored position, or the start or end of the input, that is nearest to `target`. In a tie the earlier one
    /// wins.
    func nearest(to target: UInt64, start: UInt64, end: UInt64) -> UInt64 {
        let next = places.partitioningIndex { $0 >= target }
        let after = next < places.count ? places[next] : end
        let before = next > 0 ? places[next - 1] : start
        return target - before <= after - target ? before : after
    }
}
