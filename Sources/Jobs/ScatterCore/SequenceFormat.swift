// Recognises FASTQ and FASTA, whose records have several lines, by their first lines.
import Wire

public enum SequenceFormat: String, Hashable, Sendable {
    case fastq = "FASTQ"
    case fasta = "FASTA"

    static let linesToCheck: Int = 8

    /// - Parameter isCutOff: whether `beginning` may end within a line, as it does in a long sequence.
    init?(beginning: [UInt8], isCutOff: Bool) {
        let text: ArraySlice<UInt8> = ByteOrderMark.dropped(from: beginning[...])
        let count: Int = SequenceFormat.linesToCheck
        let first: [ArraySlice<UInt8>] = text.split(separator: 10, maxSplits: count, omittingEmptySubsequences: false)
            .prefix(count).map { $0.dropLast($0.last == 13 ? 1 : 0) }
        // Blank lines and comments may precede the first record.
        let lines: [ArraySlice<UInt8>] = Array(first.drop { $0.first.map("#;".utf8.contains) ?? true })
        if SequenceFormat.isFASTQ(lines, isCutOff: isCutOff) {
            self = .fastq
        } else if SequenceFormat.isFASTA(lines) {
            self = .fasta
        } else {
            return nil
        }
    }

    /// A hunk of a patch begins with two at signs.
    private static func isFASTQ(_ lines: [ArraySlice<UInt8>], isCutOff: Bool) -> Bool {
        guard lines.count > 1, lines[0].first == UInt8(ascii: "@") else { return false }
        guard lines.count > 2 else { return isCutOff && isSequence(lines[1]) }
        guard lines[2].first == UInt8(ascii: "+"), !lines[1].contains(32), lines[0].dropFirst().first != lines[0].first
        else { return false }
        return isCutOff && lines.count <= 4 || lines.count > 3 && lines[3].count == lines[1].count
    }

    private static func isFASTA(_ lines: [ArraySlice<UInt8>]) -> Bool {
        let others: [ArraySlice<UInt8>] = lines.filter { !$0.isEmpty && $0.first != UInt8(ascii: ">") }
        return lines.first?.first == UInt8(ascii: ">") && !others.isEmpty && others.allSatisfy(isSequence)
    }

    /// A short word in lower case is more likely text below a quotation, unless it consists of nucleotides.
    private static func isSequence(_ line: ArraySlice<UInt8>) -> Bool {
        line.allSatisfy { byte in
            (65...90).contains(byte) || "acgtun*-.".utf8.contains(byte) || line.count >= 30 && (97...122).contains(byte)
        }
    }
}
