// Finds habits from bash and GNU parallel in a line for `/bin/sh`. Many of them give a wrong result instead of an error.

public struct ShellHabits {
    private static let keywords: Set<String> = ["if", "then", "elif", "else", "while", "until", "do", "!", "{"]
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

    private let line: String
    private let scanner: ShellScanner

    public init(_ line: String) { (self.line, scanner) = (line, ShellScanner(line)) }

    /// The first construct that bash has and a POSIX shell need not have.
    public var bashConstruct: String? {
        scanner.commands.lazy.compactMap(ShellHabits.bashConstruct(inCommand:)).first ?? scanner.bashOperator
            ?? scanner.expansions.lazy.compactMap(ShellHabits.bashConstruct(inExpansion:)).first
    }

    /// The first placeholder of GNU parallel or xargs in the line, such as `{}`. Nil if the line uses `$1`, `$@` or
    /// `$*`.
    /// - Parameter isQuotedToo: if true, also finds a placeholder in quotes, although that is more often meant as text.
    func placeholder(isQuotedToo: Bool) -> String? {
        let uses: [String] = ["$1", "${1", "${#1", "$@", "${@", "$*", "${*"]
        guard !uses.contains(where: { ShellHabits.has(Array(line.utf8), $0) }) else { return nil }
        for words in scanner.commands {
            let texts: [String] = ShellHabits.texts(of: words)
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

    /// The words of a command from its name on.
    private static func texts(of words: [ShellScanner.Word]) -> [String] {
        Array(words.map { String(decoding: $0.text, as: UTF8.self) }.drop(while: keywords.contains))
    }

    private static func bashConstruct(inCommand words: [ShellScanner.Word]) -> String? {
        let texts: [String] = texts(of: words)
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
