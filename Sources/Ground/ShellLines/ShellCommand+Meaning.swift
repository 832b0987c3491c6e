// What a simple command of a shell line is, as far as its own words tell.

extension ShellScanner.Word {
    var string: String { String(decoding: text, as: UTF8.self) }

    /// The name in `NAME=value` and `NAME+=value`.
    var assignedName: String? {
        let name: ArraySlice<UInt8> = text.prefix(while: ShellScanner.isNameByte)
        let rest: ArraySlice<UInt8> = text.dropFirst(name.count)
        guard !name.isEmpty, rest.starts(with: "=".utf8) || rest.starts(with: "+=".utf8) else { return nil }
        return String(decoding: name, as: UTF8.self)
    }

    /// The text that a program gets, if the shell only removes quotes from the word.
    var plainValue: String? {
        var (value, quote): ([UInt8], UInt8?) = ([], nil)
        for byte in text {
            if byte == quote || quote == nil && "'\"".utf8.contains(byte) {
                quote = quote == nil ? byte : nil
                continue
            }
            let isPlain: Bool =
                switch quote {
                case nil: ShellScanner.isNameByte(byte) || byte >= 0x80 || "./,:@%+=-".utf8.contains(byte)
                case UInt8(ascii: "\""): !"$`\\".utf8.contains(byte)
                default: true
                }
            guard isPlain else { return nil }
            value.append(byte)
        }
        return quote == nil ? String(decoding: value, as: UTF8.self) : nil
    }
}

extension ShellScanner.Command {
    /// Their exit code 1 is an answer, such as "no match", "they differ" or "there is none".
    private static let answering: Set<String> = [
        "grep", "egrep", "fgrep", "zgrep", "zegrep", "zfgrep", "bzgrep", "xzgrep", "zstdgrep", "rg", "diff", "zdiff",
        "cmp", "zcmp", "test", "[", "expr", "let", "read", "getopts", "which", "type", "hash", "pgrep", "pidof",
        "kill", "pkill", "killall",
    ]
    /// Programs that run the next word which is neither an option, a number nor a variable.
    private static let launchers: Set<String> = ["command", "exec", "env", "nice", "nohup", "stdbuf", "timeout", "git"]
    private static let declarations: Set<String> = ["export", "env", "local", "declare", "typeset", "readonly"]

    /// bash's own commands, and the keywords that the scanner leaves among the words.
    private static let builtIn: Set<Substring> = Set(
        """
        . : [ [[ (( alias bg bind break builtin caller case cd command compgen complete compopt continue coproc declare \
        dirs disown echo enable eval exec exit export false fc fg for function getopts hash help history in jobs kill let \
        local logout mapfile popd printf pushd pwd read readarray readonly return select set shift shopt source suspend \
        test times trap true type typeset ulimit umask unalias unset wait
        """.split(separator: " "))

    /// The program and its arguments, without the assignments before them and without redirections.
    var call: ArraySlice<ShellScanner.Word> { words.filter { !$0.isRedirection }.drop { $0.assignedName != nil } }
    var name: String { call.first?.string ?? "" }

    /// The name of the program, without its folder and the programs that only start it.
    var program: String {
        for word in call {
            let name: String = String((word.plainValue ?? word.string).split(separator: "/").last ?? "")
            let isOperand: Bool = word.assignedName != nil || name.first.map { $0 == "-" || $0.isNumber } == true
            if !isOperand, !Self.launchers.contains(name) { return name }
        }
        return ""
    }

    var isBuiltIn: Bool { Self.builtIn.contains((call.first?.plainValue ?? name)[...]) }

    var answers: Bool {
        Self.answering.contains(program) || name == "command" && call.contains { ["-v", "-V"].contains($0.string) }
    }

    var isPiped: Bool { end == "|" || end == "|&" }
    var continuesList: Bool { isPiped || ["&&", "||", "("].contains(end) }
    /// False for what follows a subshell or the keyword that ends a loop, a condition or a group.
    var isSimple: Bool { !words.allSatisfy(\.isRedirection) }
    /// Whether a compound command begins here.
    var opensCompound: Bool { !keywords.isEmpty || end == "(" || ["for", "case", "select", "[[", "(("].contains(name) }

    /// The variables that must be set for this command. Tests, forms with a default and `X=$X:more` need none.
    var neededVariables: [String] {
        guard !["[", "[[", "test", "case"].contains(name) else { return [] }
        let assignments: [ShellScanner.Word] =
            Self.declarations.contains(name) ? words : Array(words.prefix { $0.assignedName != nil })
        let assigned: [String] = assignments.compactMap { word in
            word.assignedName.flatMap { word.string.contains("$" + $0) || word.string.contains("${" + $0) ? $0 : nil }
        }
        var guarded: [String] = []
        let names: [String] = expansions.compactMap { text in
            let body: ArraySlice<UInt8> = text.drop { $0 == UInt8(ascii: "#") }
            let name: String = String(decoding: body.prefix(while: ShellScanner.isNameByte), as: UTF8.self)
            let sign: UInt8? = body.dropFirst(name.utf8.count).drop { $0 == UInt8(ascii: ":") }.first
            if sign.map("-+=?[".utf8.contains) == true { guarded.append(name) }
            return name.isEmpty || name == "_" || name == "0" ? nil : name
        }
        return names.filter { !assigned.contains($0) && !guarded.contains($0) }
    }

    /// Identifies the command in the form in which bash reports it, where blanks and redirections are rewritten. The
    /// script computes the same in `__coterie_look_up`.
    var key: [UInt8] {
        var key: [UInt8] = []
        for index in text.indices {
            let (byte, next): (UInt8, UInt8?) = (text[index], text[(index + 1)...].first)
            if byte == UInt8(ascii: "<"), next == byte { return key }
            let isDescriptor: Bool = (48...57).contains(byte) && next.map("<>".utf8.contains) == true
            if !isDescriptor, !" \t\n\\<>&|;".utf8.contains(byte) { key.append(byte) }
        }
        // bash writes `|&` as `2>&1 |`.
        return key + (end == "|&" ? [UInt8(ascii: "1")] : [])
    }
}
