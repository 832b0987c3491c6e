// What the checks need to know about each command of a line, beyond what bash tells its traps: the operators around it, and
// the variables that it needs. A command that the checks cannot find here still runs as it would without them.

struct CommandFacts {
    /// The letters that the script looks for.
    enum Mark: Character {
        /// Its exit code 1 is an answer.
        case answers = "a"
        case pipesToSimple = "p"
        case pipesToCompound = "P"
        case readsPipe = "c"
        /// It is the first simple stage, after a compound one.
        case readsFirstCompound = "C"
        case background = "b"
        /// Its list goes on with `|| true`.
        case tolerated = "t"
        /// Nothing tests it, but bash reports no failure, because it stands before `&&` or in something that does.
        case chained = "n"
        /// It is an early stage or before `&&` in a `for`, `if` or `case` that runs in a subshell, where no trap follows the last pipeline.
        case unseen = "u"
        case callsOwnFunction = "f"
        /// It has no program, so its exit code is that of a substitution.
        case onlyAssigns = "="
    }

    struct Entry {
        var marks: Set<Mark> = []
        var variables: Set<String> = []
        /// The program's word, if the script has to watch whether the reader of this stage has left.
        var watched: String?
    }

    /// By ``ShellScanner/Command/key``.
    private(set) var entries: [[UInt8]: Entry] = [:]
    private(set) var functions: [String] = []
    /// Variables that stand only in the list of a `for`. bash reports nothing about a loop whose list is empty.
    private(set) var loopVariables: [String] = []

    /// SIGPIPE ends them when their reader has left, which their exit code shows. Watching a stage costs a process.
    static let endedBySignal: Set<String> = [
        "cat", "zcat", "gzip", "gunzip", "bzcat", "bzip2", "xz", "xzcat", "sort", "uniq", "cut", "tr", "paste", "sed",
        "awk", "grep", "head", "tail", "wc", "seq", "yes", "tee", "ls", "md5sum", "sha256sum", "cksum", "echo",
        "printf",
    ]

    init(_ scanner: ShellScanner, line: String) {
        let all: [ShellScanner.Command] = Array(scanner.lists.joined())
        functions = all.filter { $0.end == "()" }.compactMap { $0.words.last?.string }
        // A watched stage may get another exit code, which only these two can show.
        let watches: Bool = !line.contains("PIPESTATUS") && !line.contains("pipefail")
        let chained: [Set<Int>] = AndChains.members(of: scanner.lists)
        for (offset, list) in scanner.lists.enumerated() {
            let unseen: [Range<Int>] = CommandFacts.compoundsWithoutTrap(in: list)
            for (index, command) in list.enumerated() where command.isSimple && command.end != "()" {
                var entry: Entry = Entry(marks: marks(at: index, of: list), variables: Set(command.neededVariables))
                if chained[offset].contains(index) { entry.marks.insert(.chained) }
                if command.isPiped || command.end == "&&" && entry.marks.contains(.chained),
                    unseen.contains(where: { $0.contains(index) })
                {
                    entry.marks.insert(.unseen)
                }
                if watches, command.isPiped || entry.marks.contains(.unseen), let word = command.call.first,
                    !word.text.contains(where: "(`".utf8.contains),
                    !command.isBuiltIn,
                    !entry.marks.isDisjoint(with: [.background, .unseen])
                        || !CommandFacts.endedBySignal.contains(command.name)
                {
                    entry.watched = word.string
                }
                // bash would replace a subshell by its only program, and so run no trap at its end. A line that
                // kills it depends on that.
                if list.count == 1, scanner.subshells.contains(offset), !command.isBuiltIn, !line.contains("kill"),
                    let word = command.call.first, !word.text.contains(where: "(`".utf8.contains)
                {
                    entry.watched = word.string
                }
                // Commands with the same text cannot be told apart, so only what holds for all of them may fail one.
                if let other = entries[command.key] {
                    if !other.marks.contains(.chained) { entry.marks.remove(.chained) }
                    entry.marks.formUnion(other.marks.subtracting([.chained]))
                    entry.variables.formIntersection(other.variables)
                    entry.watched = entry.watched ?? other.watched
                }
                entries[command.key] = entry
            }
        }
        let names: [ArraySlice<UInt8>] = Array(line.utf8).split { !ShellScanner.isNameByte($0) }
        loopVariables = all.filter { $0.name == "for" }.flatMap(\.neededVariables).filter { name in
            Int(name) == nil && names.count { $0.elementsEqual(name.utf8) } == 1
        }
    }

    /// bash runs no EXIT trap for a loop or condition that is a stage or in the background. A `while` ends with its test.
    private static func compoundsWithoutTrap(in list: [ShellScanner.Command]) -> [Range<Int>] {
        list.indices.compactMap { end in
            guard let start = AndChains.opener(of: end, in: list), list[end].keywords.last != "}",
                list[start].keywords.last != "while",
                list[end].isPiped || list[end].end == "&" || start > 0 && list[start - 1].isPiped
            else { return nil }
            return start..<end
        }
    }

    private func marks(at index: Int, of list: [ShellScanner.Command]) -> Set<Mark> {
        let command: ShellScanner.Command = list[index]
        let end: Int = list[index...].firstIndex { !$0.continuesList } ?? list.count - 1
        let lastStage: Int = list[index...].firstIndex { !$0.isPiped } ?? end
        var marks: Set<Mark> = []
        if command.answers { marks.insert(.answers) }
        if command.call.isEmpty || command.name.hasPrefix("$(") { marks.insert(.onlyAssigns) }
        if functions.contains(command.name) { marks.insert(.callsOwnFunction) }
        if command.isPiped {
            marks.insert(list.dropFirst(index + 1).first?.opensCompound == true ? .pipesToCompound : .pipesToSimple)
        }
        if index > 0, list[index - 1].isPiped, !command.opensCompound {
            let isSubshell: Bool = index > 1 && list[index - 2].end == "(" && !list[index - 1].isSimple
            let start: Int? = isSubshell ? index - 2 : AndChains.opener(of: index - 1, in: list)
            marks.insert(start.map { $0 == 0 || !list[$0 - 1].isPiped } == true ? .readsFirstCompound : .readsPipe)
        }
        if list[lastStage].end == "&", lastStage == end { marks.insert(.background) }
        // The `|| true` of `a | { b || true; }` is not about `a`.
        let level: Int = list[(index + 1)..<(end + 1)].firstIndex { !$0.keywords.isEmpty } ?? end
        if (index..<level).contains(where: { list[$0].end == "||" && ["true", ":"].contains(list[$0 + 1].name) }) {
            marks.insert(.tolerated)
        }
        return marks
    }
}
