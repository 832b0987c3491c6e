// Keeps users' text from acting as commands for a terminal.
import Glibc
import Wire

package enum TerminalText {
    /// A placeholder for ESC in Coterie's own colour sequences, so that they survive the escaping of control
    /// characters. It becomes ESC when the text is written. It is random, so that no user's text contains it.
    static let colorMarker = "<color-\(UInt64.random(in: 0 ... .max))>"
    private static let markerStart: Int32 = Int32(UInt8(ascii: "<"))

    /// The text on one line, with all control characters escaped.
    package static func line(_ text: String) -> String { ControlCharacters.escaped(text, keepsLayout: false) }

    /// The text with control characters escaped, except tabs and line endings.
    package static func block(_ text: String) -> String { ControlCharacters.escaped(text, keepsLayout: true) }

    /// What to write to a terminal: the escaped text with our own colours.
    package static func bytes(_ text: String) -> [UInt8] {
        Array(replacingMarkers(in: block(text)) { "\u{1B}" + $0 }.utf8)
    }

    package static func withoutColors(_ text: String) -> String {
        replacingMarkers(in: text) { String($0.unicodeScalars.drop { $0 != "m" }.dropFirst()) }
    }

    /// Uses the C library, because this target is not optimised, and the text may have megabytes.
    private static func mayHaveMarker(_ text: String) -> Bool {
        var text: String = text
        return text.withUTF8 { bytes in
            guard let start = bytes.baseAddress else { return false }
            return memchr(start, markerStart, bytes.count) != nil
        }
    }

    /// Removes each ``colorMarker``, and applies `transform` to the text from there to the next marker.
    private static func replacingMarkers(in text: String, _ transform: (String) -> String) -> String {
        guard mayHaveMarker(text) else { return text }
        let parts = Array(text.utf8).split(separator: Array(colorMarker.utf8), omittingEmptySubsequences: false)
            .map { String(decoding: $0, as: UTF8.self) }
        return (parts.first ?? "") + parts.dropFirst().map(transform).joined()
    }
}
