// Watches the input while it is cut, for signs that its records are not what the job assumes. Only a table is read to
// its end, so the cost for other input does not grow with its size.
import Wire

struct InputProbe: Sendable {
    /// How much of a table is searched for line breaks in its cells, unless the job is checked.
    private static let lenientBytes: UInt64 = 1 << 20

    private let format: RecordFormat
    private let isChecked: Bool
    private var beginning: [UInt8] = []
    private var table: TableProbe?
    /// How many more lines it takes to tell FASTQ and FASTA; nil if they are not looked for, or no longer.
    private var missingLines: Int?
    private var sequences: SequenceFormat?
    /// The position of the first record terminator. `firstOtherBreak` is the position of an earlier line break of
    /// another kind, such as CR where LF is expected.
    private var firstTerminator: UInt64?
    private var firstOtherBreak: UInt64?

    init(_ format: RecordFormat, isChecked: Bool) {
        (self.format, self.isChecked) = (format, isChecked)
        guard !format.isDeclaredPlain else { return }
        table = format.records == .lines ? TableProbe() : nil
        // A line of qualities in FASTQ may begin with @ too.
        let cutsSequences: Bool = format.isPlain || format.records == .startingWith([UInt8(ascii: "@")])
        missingLines = isChecked && cutsSequences ? SequenceFormat.linesToCheck : nil
    }

    /// A warning if the input is not text that can be split into records.
    var wrongFormat: InputWarning? {
        format.isDeclaredPlain ? nil : InputWarning(beginning: beginning, records: format.records)
    }

    /// A warning if the input has records or a header that the chosen format would split incorrectly.
    var wrongRecords: InputWarning? {
        if format.isHeaderAssumed {
            return RecordFormat.lateColumnNames(in: beginning).map { .lateColumnNames(row: $0.row) }
        }
        if let sequences { return .sequences(sequences) }
        if let position = table?.multilineCell { return .multilineCSV(at: position) }
        guard isChecked, format.isPlain, let header = table?.header else { return nil }
        return .table(headerRow: header.row, header.kind)
    }

    /// A warning if the whole input is one record because its lines end with a different terminator than expected.
    func wrongTerminator(inputBytes: UInt64) -> InputWarning? {
        if case .csv = format.records { return nil }
        guard let other = firstOtherBreak, !format.isDeclaredPlain else { return nil }
        if format.records == .nulTerminated {
            return firstTerminator == nil && other + 1 < inputBytes ? .noZeroByte : nil
        }
        // An editor may have added a line feed at the end.
        let end: UInt64 = firstTerminator ?? inputBytes
        return other + 1 < end && end + 1 >= inputBytes ? .carriageReturns : nil
    }

    mutating func expectTable() { table?.isNamedTable = true }

    /// - Parameter base: the position of `bytes` in the input.
    mutating func feed(_ bytes: UnsafeRawBufferPointer, base: UInt64) {
        if firstTerminator == nil { findFirstBreaks(in: bytes, base: base) }
        let start = UnsafeRawBufferPointer(rebasing: bytes.prefix(RecordFormat.bytesToCheck - beginning.count))
        beginning += start
        if let missing = missingLines {
            var offset: Int = 0
            missingLines = missing - start.skip(missing, of: 10, from: &offset)
            if missingLines == 0 || beginning.count == RecordFormat.bytesToCheck { findSequences() }
        }
        let count: Int = isChecked ? bytes.count : Int(InputProbe.lenientBytes - min(base, InputProbe.lenientBytes))
        table?.feed(UnsafeRawBufferPointer(rebasing: bytes.prefix(count)), base: base)
    }

    mutating func finish() {
        table?.finish()
        if missingLines != nil { findSequences() }
    }

    private mutating func findSequences() {
        sequences = SequenceFormat(beginning: beginning, isCutOff: beginning.count == RecordFormat.bytesToCheck)
        missingLines = nil
    }

    private mutating func findFirstBreaks(in bytes: UnsafeRawBufferPointer, base: UInt64) {
        let (terminator, other): (UInt8, UInt8) = format.records == .nulTerminated ? (0, 10) : (10, 13)
        let end: Int? = bytes.find(terminator, from: 0)
        firstTerminator = end.map { base + UInt64($0) }
        guard firstOtherBreak == nil else { return }
        let before = UnsafeRawBufferPointer(rebasing: bytes.prefix(end ?? bytes.count))
        firstOtherBreak = before.find(other, from: 0).map { base + UInt64($0) }
    }
}
