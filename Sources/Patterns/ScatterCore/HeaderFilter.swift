// Every shard gets the input's header, so every result may start with a header. The output needs only the first.

/// Joins results, and drops a result's header if it repeats that of the first result that has any output. Other beginnings
/// are data and stay, because many leaves print no header. For the same reason a lone number, as from `wc -l`, always stays.
///
/// To resume an output in the middle, feed the first result that is not empty again and discard what it returns.
public struct HeaderFilter: Sendable {
    /// A longer beginning is no header.
    static let limit = 1 << 20

    private var format: RecordFormat
    private var scanner: RecordScanner
    /// The beginning of the current result, until it is known whether it is a header.
    private var held: [UInt8] = []
    private var isHolding: Bool
    private var first: [UInt8]?
    private var columns: Set<[UInt8]>?
    /// For an input header of several lines, until the first result shows whether it keeps those above the column names: their
    /// number, and the names that only the last one has.
    private var preamble: (lines: Int, names: Set<[UInt8]>)?

    /// - Parameter format: that of the input. Without header lines, all bytes pass.
    public init(_ format: RecordFormat) {
        self.format = format
        scanner = RecordScanner(format)
        isHolding = format.headerLines > 0
    }

    /// For results whose input had this header. A beginning counts as their header only if it names a column of the input's,
    /// so that equal rows of data are never dropped.
    public init(inputHeader: [UInt8]) {
        let lines: Int = inputHeader.count { $0 == 10 }
        self.init(.csv)
        columns = HeaderFilter.fields(of: inputHeader)
        guard lines > 1, let end = inputHeader.dropLast().lastIndex(of: 10) else { return }
        preamble = (lines, columns?.subtracting(HeaderFilter.fields(of: Array(inputHeader[..<end]))) ?? [])
    }

    private static func fields(of header: [UInt8]) -> Set<[UInt8]> {
        Set(header.split { ",;\t|\r\n\"".utf8.contains($0) }.map { Array($0.drop { $0 == 32 }) })
    }

    /// Takes the next bytes of the current result, and returns the next bytes of the output.
    public mutating func feed(_ bytes: [UInt8]) -> [UInt8] {
        guard isHolding else { return bytes }
        let base = UInt64(held.count)
        held += bytes
        _ = bytes.withUnsafeBytes { scanner.readHeader(in: $0, base: base) }
        if let row = scanner.header, let (lines, names) = preamble {
            preamble = nil
            if names.isDisjoint(with: HeaderFilter.fields(of: Array(held[Int(row.start)..<Int(row.end)]))) {
                format = RecordFormat(.lines, headerLines: lines)
                scanner = RecordScanner(format)
                _ = held.withUnsafeBytes { scanner.readHeader(in: $0, base: 0) }
            }
        }
        return scanner.header != nil || held.count > HeaderFilter.limit ? release() : []
    }

    /// Ends the current result, and returns what was held back.
    public mutating func endResult() -> [UInt8] {
        scanner.finish(at: UInt64(held.count))
        let rest: [UInt8] = held.isEmpty ? [] : release()
        scanner = RecordScanner(format)
        isHolding = format.headerLines > 0
        return rest
    }

    private mutating func release() -> [UInt8] {
        let bytes: [UInt8] = held
        (held, isHolding) = ([], false)
        var header: [UInt8] = []
        var end = 0
        if let range = scanner.header, range.end < HeaderFilter.limit {
            end = Int(range.end)
            header = Array(bytes[Int(range.start)..<end])
            while header.last == 10 || header.last == 13 { header.removeLast() }
        }
        guard let first else {
            let isNumber: Bool = header.allSatisfy { "0123456789+-. ".utf8.contains($0) }
            self.first = isNumber || columns?.isDisjoint(with: HeaderFilter.fields(of: header)) == true ? [] : header
            return bytes
        }
        return !first.isEmpty && header == first ? Array(bytes[end...]) : bytes
    }
}
