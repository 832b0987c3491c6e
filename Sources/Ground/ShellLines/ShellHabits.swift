// Finds habits from bash and GNU parallel in a line for `/bin/sh`. Many of them give a wrong result instead of an error.

public struct ShellHabits {
    private static let bashCommands: Set<String> = [
        "[[", "source", "declare", "typeset", "function", "shopt", "let", "pushd", "popd", "mapfile", "readarray",
    ]
    private static let bashVariables: Set<String> = ["RANDOM", "PIPESTATUS", "BASH_REMATCH", "BASHPID", "EPOCHSECONDS"]
    /// Programs for which `{}` has a meaning of its own.
    private static let braceUsers: Set<String> = [
        "find", "xargs", "parallel", "rush", "fd", "fdfind", "fzf", "awk", "gawk", "mawk", "jq", "yq", "mlr",
    ]
    /// Programs that are often given an empty JSON object or a pattern.
    private static let textUsers: Set<String> = ["echo", "printf", "curl", "tr", "grep", "sed", "[", "test"]
    private static let placeholders: [String] = ["{}", "{.}", "{/}", "{//}", "{/.}"]

    /// Continues "the leaf …", if ``hasEscapeInEcho``.
    public static let escapeInEcho: String = "has an echo with a backslash escape, which shells treat differently"
    public static let escapeRemedy: String = "use printf; echo -e expands escapes, and echo -E prints them as they are"

    private let line: String
    private let scanner: ShellScanner

    public init(_ line: String) { (self.line, scanner) = (line, ShellScanner(line)) }

    /// The first construct that bash has and a POSIX shell need not have.
    public var bashConstruct: String? {
        scanner.commands.lazy.compactMap(ShellHabits.bashConstruct(inCommand:)).first ?? scanner.bashOperator
            ?? scanner.expansions.lazy.compactMap(ShellHabits.bashConstruct(inExpansion:)).first
    }

    /// Whether an `echo` has an escape such as `\t`, which dash's expands and bash's prints as it is.
    public var hasEscapeInEcho: Bool {
        scanner.lists.joined().contains { command in
            let arguments: ArraySlice<ShellScanner.Word> = command.call.dropFirst()
            let options: [String] = arguments.map(\.string).prefix { $0.hasPrefix("-") }
            return command.name == "echo" && !options.contains { $0.contains("e") || $0.contains("E") }
                && arguments.contains(where: ShellHabits.hasEscape)
        }
    }

    private static func hasEscape(_ word: ShellScanner.Word) -> Bool {
        var (value, quote): ([UInt8], UInt8?) = ([], nil)
        var rest: ArraySlice<UInt8> = word.text[...]
        while let byte = rest.popFirst() {
            // An escape in a substitution belongs to another command, and one in `${…}` or `$'…'` to the shell.
            let opens: String = quote == nil ? "({'" : "({"
            if quote != UInt8(ascii: "'"),
                byte == UInt8(ascii: "`") || byte == UInt8(ascii: "$") && opens.utf8.contains(rest.first ?? 0)
            {
                let close: UInt8 = byte == UInt8(ascii: "`") ? byte : [40: 41, 123: 125][rest.first ?? 0] ?? 39
                rest = rest.lastIndex(of: close).map { rest[($0 + 1)...] } ?? []
            } else if byte == quote || quote == nil && "'\"".utf8.contains(byte) {
                quote = quote == nil ? byte : nil
            } else if byte == UInt8(ascii: "\\"), quote != UInt8(ascii: "'"), let next = rest.first,
                quote == nil || "\\\"$`\n".utf8.contains(next)
            {
                value.append(rest.removeFirst())
            } else {
                value.append(byte)
            }
        }
        return zip(value, value.dropFirst()).contains { $0 == UInt8(ascii: "\\") && "abcefnrtv0\\".utf8.contains($1) }
    }

    /// The first placeholder of GNU parallel or xargs in the line, such as `{}`. Nil if the line uses `$1`, `$@` or
    /// `$*`.
    /// - Parameter isQuotedToo: if true, also finds a placeholder in quotes, although that is more often meant as text.
    public func placeholder(isQuotedToo: Bool) -> String? {
        let uses: [String] = ["$1", "${1", "${#1", "$@", "${@", "$*", "${*"]
        guard !uses.contains(where: { ShellHabits.has(Array(line.utf8), $0) }) else { return nil }
        for words in scanner.commands {
            let texts: [String] = words.map(\.string)
            let programs: [String] = texts.map { String($0.split(separator: "/").last ?? "") }
            guard !programs.contains(where: ShellHabits.braceUsers.contains) else { continue }
            let takesText: Bool = ShellHabits.textUsers.contains(programs.first ?? "")
            for word in words where ShellHabits.isLikePath(word.text) {
                let bytes: [UInt8] = isQuotedToo && !takesText ? word.text : word.unquoted
                if let found = ShellHabits.placeholders.first(where: { ShellHabits.has(bytes, $0) }) { return found }
            }
        }
        return nil
    }

    private static func has(_ bytes: [UInt8], _ text: String) -> Bool {
        bytes.indices.contains { bytes[$0] == text.utf8.first && bytes[$0...].starts(with: text.utf8) }
    }

    /// Whether the word has only characters that are usual in paths and placeholders. False for JSON, program text and
    /// assignments.
    private static func isLikePath(_ word: [UInt8]) -> Bool {
        word.allSatisfy { ShellScanner.isNameByte($0) || $0 >= 0x80 || "{}./-$\"'".utf8.contains($0) }
    }

    private static func bashConstruct(inCommand words: [ShellScanner.Word]) -> String? {
        let texts: [String] = words.map(\.string)
        guard let name = texts.first else { return nil }
        if bashCommands.contains(name) { return name }
        if name == "set", texts.contains("pipefail") { return "set -o pipefail" }
        if name == "[" || name == "test", texts.contains("==") { return "== in a test" }
        if name == "echo", ["-e", "-ne", "-en"].contains(texts.dropFirst().first ?? "") { return "echo -e" }
        return words.contains { hasBraceExpansion($0.unquoted) } ? "brace expansion" : nil
    }

    /// `{1..5}` or `{a,b}`, but not the `{2,3}` of a regular expression.
    private static func hasBraceExpansion(_ word: [UInt8]) -> Bool {
        word.split(separator: UInt8(ascii: "{"), omittingEmptySubsequences: false).dropFirst().contains { rest in
            let inner: [UInt8] = Array(rest.prefix { ShellScanner.isNameByte($0) || ".,-/".utf8.contains($0) })
            guard rest.dropFirst(inner.count).first == UInt8(ascii: "}") else { return false }
            return has(inner, "..") || has(inner, ",") && inner.contains { $0 > UInt8(ascii: "9") }
        }
    }

    private static func bashConstruct(inExpansion text: [UInt8]) -> String? {
        let name = String(decoding: text.prefix(while: ShellScanner.isNameByte), as: UTF8.self)
        if bashVariables.contains(name) { return "$" + name }
        let rest: ArraySlice<UInt8> = text.dropFirst(name.utf8.count)
        guard !name.isEmpty, let sign = rest.first else { return nil }
        let isSubstring: Bool = sign == UInt8(ascii: ":") && !"-=?+".utf8.contains(rest.dropFirst().first ?? 0)
        guard isSubstring || "/^,[".utf8.contains(sign) else { return nil }
        return "${\(name.prefix(40))\(Unicode.Scalar(sign))…}"
    }
}
