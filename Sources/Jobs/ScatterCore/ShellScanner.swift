// Splits a line for the shell into its simple commands, far enough to tell syntax from quoted text. It accepts any text.

struct ShellScanner {
    struct Word {
        /// The word as it was written.
        var text: [UInt8] = []
        /// The word without its quoted, escaped and expanded parts.
        var unquoted: [UInt8] = []
    }

    /// The words of each simple command, also of those in substitutions.
    private(set) var commands: [[Word]] = []
    /// What follows each `$` that the shell expands, without braces: `1`, `HOME`, `name%.txt`.
    private(set) var expansions: [[UInt8]] = []
    /// The first operator that only bash has.
    private(set) var bashOperator: String?

    private static let bashOperators: [String] = ["<<<", "<(", ">(", "&>", "|&", "=(", "$'"]
    private static let depthLimit = 32

    private let bytes: [UInt8]
    private var at = 0
    /// Whether a here-document was opened. Its text begins on the next line, so scanning stops at the end of this line.
    private var hasHereDocument = false

    init(_ line: String) {
        bytes = Array(line.utf8)
        scanCommands(until: nil, depth: 0)
    }

    private func isAt(_ text: String) -> Bool { bytes.dropFirst(at).starts(with: text.utf8) }

    private mutating func scanCommands(until end: UInt8?, depth: Int) {
        guard depth < ShellScanner.depthLimit else { return at = bytes.count }
        var (words, word): ([Word], Word) = ([], Word())
        while at < bytes.count, bytes[at] != end {
            let start = at
            let byte = bytes[at]
            if bashOperator == nil, "<>&|=$".utf8.contains(byte) {
                bashOperator = ShellScanner.bashOperators.first { isAt($0) }
            }
            if isAt("<<") { hasHereDocument = true }
            if byte == UInt8(ascii: "#"), word.text.isEmpty {
                at = bytes[at...].firstIndex(of: 10) ?? bytes.count
            } else if " \t\n<>;&|()".utf8.contains(byte) {
                if !word.text.isEmpty { words.append(word) }
                word = Word()
                at = byte == 10 && hasHereDocument ? bytes.count : at + 1
                if " \t<>".utf8.contains(byte) { continue }
                if !words.isEmpty { commands.append(words) }
                words = []
                guard byte == UInt8(ascii: "(") else { continue }
                if bashOperator == nil, opensArithmetic() { bashOperator = "((" }
                scanCommands(until: UInt8(ascii: ")"), depth: depth + 1)
            } else {
                if !scanQuotedOrExpanded(depth: depth) { word.unquoted.append(byte) }
                word.text += bytes[start..<at]
            }
        }
        at = min(at + 1, bytes.count)
        if !word.text.isEmpty { words.append(word) }
        if !words.isEmpty { commands.append(words) }
    }

    /// Called after a `(`. Returns true if it starts `((…))`, where both parentheses close together, and not nested
    /// subshells.
    private mutating func opensArithmetic() -> Bool {
        guard isAt("(") else { return false }
        let start: Int = at
        defer { at = start }
        skipBalanced(UInt8(ascii: "("), UInt8(ascii: ")"))
        return isAt(")")
    }

    /// Moves past the next byte and, if it begins a quotation, escape or expansion, past that whole construct. Returns
    /// false for an ordinary byte.
    private mutating func scanQuotedOrExpanded(depth: Int) -> Bool {
        let byte: UInt8 = bytes[at]
        at += 1
        switch byte {
        case UInt8(ascii: "\\"): at = min(at + 1, bytes.count)
        case UInt8(ascii: "'"): skip(past: byte)
        case UInt8(ascii: "`"): scanCommands(until: byte, depth: depth + 1)
        case UInt8(ascii: "$"): scanExpansion(depth: depth)
        case UInt8(ascii: "\""):
            while at < bytes.count, bytes[at] != byte {
                if bytes[at] == UInt8(ascii: "'") { at += 1 } else { _ = scanQuotedOrExpanded(depth: depth) }
            }
            at = min(at + 1, bytes.count)
        default: return false
        }
        return true
    }

    private mutating func scanExpansion(depth: Int) {
        if isAt("((") {
            skipBalanced(UInt8(ascii: "("), UInt8(ascii: ")"))
        } else if isAt("(") {
            at += 1
            scanCommands(until: UInt8(ascii: ")"), depth: depth + 1)
        } else if isAt("{") {
            let start: Int = at
            skipBalanced(UInt8(ascii: "{"), UInt8(ascii: "}"))
            expansions.append(Array(bytes[start..<at].dropFirst().dropLast()))
        } else {
            let name: ArraySlice<UInt8> = bytes[at...].prefix(while: ShellScanner.isNameByte)
            expansions.append(Array(name))
            at += name.count
        }
    }

    private mutating func skip(past byte: UInt8) {
        at = bytes[at...].firstIndex(of: byte).map { $0 + 1 } ?? bytes.count
    }

    private mutating func skipBalanced(_ open: UInt8, _ close: UInt8) {
        var level = 0
        repeat {
            level += bytes[at] == open ? 1 : bytes[at] == close ? -1 : 0
            at += 1
        } while level > 0 && at < bytes.count
    }

    static func isNameByte(_ byte: UInt8) -> Bool {
        (48...57).contains(byte) || (97...122).contains(byte | 32) || byte == UInt8(ascii: "_")
    }
}
