// Bytes of an input file as text and lines. No I/O.
import Model
import Wire

/// The character encoding of the inputs.
public enum TextEncoding: Hashable, Sendable {
    case utf8
    /// What spreadsheets on Windows write in western countries. It has all printable characters of Latin-1.
    case windows1252

    public init(text: String) throws(CoterieError) {
        switch text.lowercased() {
        case "utf-8", "utf8": self = .utf8
        case "windows-1252", "cp1252", "latin1", "latin-1", "iso-8859-1": self = .windows1252
        default: throw CoterieError(.badInput, "unknown encoding", hint: "utf-8, windows-1252 or latin1")
        }
    }

    /// The characters of the bytes 0x80 to 0x9F in Windows-1252. All other bytes are their own code points.
    private static let windowsBlock = Array("€\u{81}‚ƒ„…†‡ˆ‰Š‹Œ\u{8D}Ž\u{8F}\u{90}‘’“”•–—˜™š›œ\u{9D}žŸ".unicodeScalars)

    /// The same text in UTF-8.
    func utf8(_ bytes: ArraySlice<UInt8>) -> ArraySlice<UInt8> {
        guard self == .windows1252, bytes.contains(where: { $0 >= 0x80 }) else { return bytes }
        var text = String.UnicodeScalarView()
        for byte in bytes {
            text.append(
                (0x80..<0xA0).contains(byte) ? TextEncoding.windowsBlock[Int(byte - 0x80)] : Unicode.Scalar(byte))
        }
        return Array(String(text).utf8)[...]
    }
}

/// Lines end with LF, CR LF or CR.
enum Lines {
    static func isEnding(_ byte: UInt8) -> Bool { byte == 10 || byte == 13 }

    /// The position after a byte order mark at `start`. Concatenated files have marks in the middle.
    static func afterMark(_ bytes: [UInt8], _ start: Int) -> Int {
        start < bytes.count && bytes[start] >= 0x80 ? ByteOrderMark.dropped(from: bytes[start...]).startIndex : start
    }

    /// Where the text of the line at `start` stops, and where the next line begins. Nil if more bytes are needed to tell.
    static func end(_ bytes: [UInt8], from start: Int, isLast: Bool) -> (stop: Int, next: Int)? {
        var at = start
        while at < bytes.count, !isEnding(bytes[at]) { at += 1 }
        guard at < bytes.count else { return isLast ? (at, at) : nil }
        if bytes[at] == 10 { return (at, at + 1) }
        guard at + 1 < bytes.count else { return isLast ? (at, at + 1) : nil }
        return (at, bytes[at + 1] == 10 ? at + 2 : at + 1)
    }

    /// The number of line endings in a range. A CR LF counts where its CR is.
    static func count(_ bytes: [UInt8], in range: Range<Int>) -> Int {
        var count = 0
        var at = range.lowerBound
        while at < range.upperBound {
            if bytes[at] == 13 || (bytes[at] == 10 && (at == 0 || bytes[at - 1] != 13)) { count += 1 }
            at += 1
        }
        return count
    }
}
