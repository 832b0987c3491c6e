// Splits a line for the shell into its simple commands, far enough to tell syntax from quoted text. It accepts any text,
// and builds no syntax tree: what runs, and in which order, is left to the shell.

struct ShellScanner {
    struct Word {
        /// The word as it was written.
        var text: [UInt8] = []
        /// The word without its quoted, escaped and expanded parts.
        var unquoted: [UInt8] = []
        /// Whether it follows `<` or `>`, or is the number before them.
        var isRedirection: Bool = false
    }

    struct Command {
        /// Words such as `if`, `do` and `}`, which come before ``words``.
        var keywords: [String] = []
        var words: [Word] = []
        /// The command as it was written, without its keywords.
        var text: ArraySlice<UInt8> = []
        /// Like ``ShellScanner/expansions``, without those of the commands in its substitutions.
        var expansions: [[UInt8]] = []
        /// The indices in ``ShellScanner/lists`` of its substitutions, and of a subshell that it follows.
        var inner: [Int] = []
        /// The operator that follows it: `;` also for a line break, `(` before a subshell, `()` after a function's name,
        /// and nothing at the end of a list.
        var end: String = ""
    }

    /// The commands of the line, and those of each subshell and substitution in it. The line's own come last.
    private(set) var lists: [[Command]] = []
    /// The indices of the ``lists`` that are subshells.
    private(set) var subshells: Set<Int> = []
    /// The first operator that only bash has.
    private(set) var bashOperator: String?

    /// The words of each simple command, also of those in substitutions.
    var commands: [[Word]] { lists.joined().map(\.words).filter { !$0.isEmpty } }
    /// What follows each `$` that the shell expands, without braces: `1`, `HOME`, `name%.txt`.
    var expansions: [[UInt8]] { lists.joined().flatMap(\.expansions) }

    private static let bashOperators: [String] = ["<<<", "<(", ">(", "&>", "|&", "=(", "$'"]
    private static let redirections: [String] = ["<<<", "<<-", "<<", "&>", ">&", "<&", ">|", "<", ">"]
    private static let separators: [String] = ["&&", "||", "|&", "()", "|", "&", ";", "\n", "(", ")"]
    private static let keywords: Set<String> = [
        "if", "then", "elif", "else", "fi", "while", "until", "do", "done", "esac", "!", "{", "}", "time",
    ]
    private static let depthLimit = 32

    private let bytes: [UInt8]
    private var at = 0
    /// The expansions of the command that is being scanned.
    private var found: [[UInt8]] = []
    private var foundLists: [Int] = []

    init(_ line: String) {
        bytes = Array(line.utf8)
        scanCommands(until: nil, depth: 0)
    }

    private func isAt(_ text: String) -> Bool { bytes.dropFirst(at).starts(with: text.utf8) }

    private mutating func scanCommands(until end: UInt8?, depth: Int) {
        guard depth < ShellScanner.depthLimit else { return at = bytes.count }
        let outer: [[UInt8]] = exchange(&found, with: [])
        let outerLists: [Int] = exchange(&foundLists, with: [])
        var list: [Command] = []
        var command: Command = Command()
        var redirection: String?
        /// The here-documents whose text begins on the next line, each with the index of its command.
        var documents: [(delimiter: Word, command: Int)] = []
        var start: Int?
        func finish(with separator: String, at position: Int, expansions: [[UInt8]]) {
            (command.text, command.expansions, command.end) = (
                bytes[(start ?? position)..<position], expansions, separator
            )
            command.inner = exchange(&foundLists, with: [])
            // A line break after an operator only continues the list, but one after a subshell ends its command.
            let isBlank: Bool = command.text.isEmpty && command.keywords.isEmpty && list.last?.end != "("
            if !isBlank || separator == "(" { list.append(command) }
            (command, start) = (Command(), nil)
        }
        while at < bytes.count, bytes[at] != end {
            let (position, byte): (Int, UInt8) = (at, bytes[at])
            noteBashOperator()
            if byte == UInt8(ascii: " ") || byte == 9 || isAt("\\\n") {
                at += byte == UInt8(ascii: "\\") ? 2 : 1
            } else if byte == UInt8(ascii: "#") {
                finish(with: ";", at: position, expansions: exchange(&found, with: []))
                at = bytes[at...].firstIndex(of: 10) ?? bytes.count
            } else if !isAt("<("), !isAt(">("), let sign = ShellScanner.redirections.first(where: isAt) {
                (redirection, start, at) = (sign, start ?? position, at + sign.utf8.count)
            } else if isAt("(("), case let before = found, scanArithmetic(depth: depth) {
                // Arithmetic is a test, whose variables may be unset.
                found = before
                bashOperator = bashOperator ?? "(("
                command.words.append(Word(text: Array("((".utf8)))
                start = start ?? position
            } else if let sign = ShellScanner.separators.first(where: isAt) {
                finish(with: sign == "\n" ? ";" : sign, at: position, expansions: exchange(&found, with: []))
                at += sign.utf8.count
                if sign == "(" {
                    scanCommands(until: UInt8(ascii: ")"), depth: depth + 1)
                    subshells.insert(lists.count - 1)
                }
                for document in sign == "\n" ? exchange(&documents, with: []) : [] {
                    scanDocument(until: document.delimiter, depth: depth)
                    list[document.command].expansions += exchange(&found, with: [])
                }
            } else {
                var word: Word = scanWord(until: end, depth: depth)
                let text: String = String(decoding: word.text, as: UTF8.self)
                if start == nil, ShellScanner.keywords.contains(text) {
                    command.keywords.append(text)
                    continue
                }
                word.isRedirection = redirection != nil || Int(text) != nil && (isAt("<") || isAt(">"))
                if redirection == "<<" || redirection == "<<-" { documents.append((word, list.count)) }
                (redirection, start) = (nil, start ?? position)
                command.words.append(word)
                if command.words.count == 2, command.words[0].text.elementsEqual("function".utf8) {
                    finish(with: "()", at: at, expansions: [])
                }
            }
        }
        finish(with: "", at: min(at, bytes.count), expansions: exchange(&found, with: outer))
        at = min(at + 1, bytes.count)
        foundLists = outerLists + [lists.count]
        lists.append(list)
    }

    private mutating func noteBashOperator() {
        guard bashOperator == nil, "<>&|=$".utf8.contains(bytes[at]) else { return }
        bashOperator = ShellScanner.bashOperators.first(where: isAt)
    }

    private mutating func scanWord(until end: UInt8?, depth: Int) -> Word {
        var word: Word = Word()
        let start: Int = at
        while at < bytes.count, bytes[at] != end {
            let byte: UInt8 = bytes[at]
            noteBashOperator()
            if isAt("<(") || isAt(">(") || isAt("=(") {
                at += 2
                scanCommands(until: UInt8(ascii: ")"), depth: depth + 1)
            } else if " \t\n<>;&|()".utf8.contains(byte) {
                break
            } else if !scanQuotedOrExpanded(depth: depth) {
                word.unquoted.append(byte)
            }
        }
        word.text = Array(bytes[start..<at])
        return word
    }

    /// Moves past the text of a here-document, which has expansions unless its delimiter is quoted.
    private mutating func scanDocument(until delimiter: Word, depth: Int) {
        let last: [UInt8] = delimiter.text.filter { !"'\"\\".utf8.contains($0) }
        while at < bytes.count {
            let end: Int = bytes[at...].firstIndex(of: 10) ?? bytes.count
            let isLast: Bool = bytes[at..<end].drop { $0 == 9 }.elementsEqual(last)
            while !isLast, last == delimiter.text, at < end {
                if "'\"".utf8.contains(bytes[at]) { at += 1 } else { _ = scanQuotedOrExpanded(depth: depth) }
            }
            at = min(max(at, end + 1), bytes.count)
            if isLast { return }
        }
    }

    /// Moves past `((…))`, where both parentheses close together. Returns false for nested subshells.
    private mutating func skipArithmetic() -> Bool {
        let start: Int = at
        at += 1
        skipBalanced(UInt8(ascii: "("), UInt8(ascii: ")"))
        let isArithmetic: Bool = isAt(")")
        at = isArithmetic ? at + 1 : start
        return isArithmetic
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

    /// Scans `((…))` with the substitutions in it. Returns false if the parentheses are no arithmetic.
    private mutating func scanArithmetic(depth: Int) -> Bool {
        let start: Int = at
        guard skipArithmetic() else { return false }
        let end: Int = exchange(&at, with: start)
        while at < end, depth < ShellScanner.depthLimit { _ = scanQuotedOrExpanded(depth: depth + 1) }
        at = max(at, end)
        return true
    }

    private mutating func scanExpansion(depth: Int) {
        if isAt("(("), scanArithmetic(depth: depth) { return }
        if isAt("(") {
            at += 1
            scanCommands(until: UInt8(ascii: ")"), depth: depth + 1)
        } else if isAt("{") {
            let start: Int = at
            skipBalanced(UInt8(ascii: "{"), UInt8(ascii: "}"))
            found.append(Array(bytes[start..<at].dropFirst().dropLast()))
        } else {
            let name: ArraySlice<UInt8> = bytes[at...].prefix(while: ShellScanner.isNameByte)
            // `$1_x` is `$1` and text, and `$$x` has no variable `x`.
            let length: Int = name.first.map { $0 <= UInt8(ascii: "9") ? 1 : name.count } ?? 0
            found.append(Array(name.prefix(length)))
            at += isAt("$") ? 1 : length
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
