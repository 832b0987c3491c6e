// bash takes `&&` for a test, and reports no failure before it, not even deep inside a loop or a substitution. But in
// `sort <(zcat in) > tmp && mv tmp out; …` nothing handles the failure. This finds such commands. Where in doubt, it takes a
// command for tested.

enum AndChains {
    private static let conditions: Set<String> = ["if", "elif", "while", "until", "!"]
    private static let openers: Set<String> = ["if", "while", "until", "for", "select", "case", "{"]
    private static let closers: Set<String> = ["fi", "done", "esac", "}"]

    /// For each of the lists, the indices of its commands whose failure counts although bash does not report it.
    static func members(of lists: [[ShellScanner.Command]]) -> [Set<Int>] {
        var members: [Set<Int>] = lists.map { _ in [] }
        var enclosedLists: Set<Int> = []
        // A list comes after those inside it, and the end of a loop after its body.
        for (offset, list) in lists.enumerated().reversed() {
            var enclosedFrom: Int = enclosedLists.contains(offset) && !hasGroup(list[...]) ? 0 : list.count
            for (index, command) in list.enumerated().reversed() {
                let last: Int = list[index...].firstIndex { !$0.isPiped } ?? index
                guard list[last].end == "&&" || index >= enclosedFrom, !isTested(last, in: list) else { continue }
                enclosedLists.formUnion(command.inner)
                if !command.isPiped, !["[", "[[", "test", "(("].contains(command.name) {
                    members[offset].insert(index)
                }
                if let start = opener(of: index, in: list), !hasGroup(list[start...index].dropFirst()) {
                    enclosedFrom = min(enclosedFrom, start)
                }
            }
        }
        return members
    }

    /// A group or function may be tested as a whole, which its commands do not show.
    private static func hasGroup(_ commands: ArraySlice<ShellScanner.Command>) -> Bool {
        commands.contains { $0.keywords.contains("{") }
    }

    /// Where the compound command begins that ends at this index. Nil if none ends there.
    static func opener(of index: Int, in list: [ShellScanner.Command]) -> Int? {
        guard list[index].keywords.contains(where: closers.contains) else { return nil }
        var depth: Int = 0
        return (0...index).reversed().first { position in
            let words: [String] = list[position].keywords + [list[position].name]
            depth += words.count(where: closers.contains) - words.count(where: openers.contains)
            return depth <= 0
        }
    }

    private static func isTested(_ index: Int, in list: [ShellScanner.Command]) -> Bool {
        let command: ShellScanner.Command = list[index]
        let begin: Int = opener(of: index, in: list) ?? index
        let start: Int = list[..<begin].lastIndex { !$0.continuesList }.map { $0 + 1 } ?? 0
        let end: Int = list[index...].firstIndex { !$0.continuesList } ?? list.count - 1
        // A compound command's own `if` or `while` does not test it.
        let keywords: ArraySlice<String> = list[start].keywords.dropLast(begin == start && begin != index ? 1 : 0)
        let after: String = list.dropFirst(end + 1).first?.keywords.first ?? ""
        if keywords.contains(where: conditions.contains) || after == "then" || after == "do" { return true }
        if list[index...end].contains(where: { $0.end == "||" || $0.end == "&" && $0.isSimple }) { return true }
        guard command.end == "&&", index < end else { return false }
        // As in `curl … && break` and `docker info > /dev/null && …`.
        let discardsOutput: Bool = zip(command.words, command.words.dropFirst()).contains { before, word in
            word.isRedirection && word.string == "/dev/null" && !(before.isRedirection && before.string == "2")
        }
        // The end of a function is tested wherever the function is called.
        let group: Int? = after == "}" ? opener(of: end + 1, in: list) : nil
        if let group, group > 0 && list[group - 1].end == "()" || isTested(end + 1, in: list) { return true }
        return list[(index + 1)...end].contains { !$0.keywords.isEmpty || $0.name == "for" }
            || ["break", "continue", "exit", "return"].contains(list[index + 1].name)
            || discardsOutput
    }
}
