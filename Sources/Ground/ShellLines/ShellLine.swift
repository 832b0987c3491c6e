// The ways in which a line of a strict job or worker can start: without a shell, under bash with or without the checks, and
// under a POSIX shell. The line's own text is never changed.
import Model

public struct ShellLine: Sendable {
    public struct Stage: Sendable {
        /// Those that must be set.
        public let variables: [String]
        let text: String
        let answers: Bool
    }

    /// What comes before the line's text, in the same line, so that bash's messages keep their line numbers. The
    /// checks need bash 4.4.
    public static let checkCall: String = #"[[ $BASH_VERSION < 4.4 ]] || eval "$COTERIE_CHECKS"; "#
    /// Replaces ``checkCall`` for a line with ``stages``. It starts about twice as fast, because Coterie judges the codes.
    public static let pipelineCall: String = #"trap 'printf "%s " "${PIPESTATUS[@]}" >&3' EXIT; "#
    /// Linux limits each variable to 128 KiB.
    private static let factBytes: Int = 96 << 10
    private static let keyBytes: Int = 4_000

    public let text: String
    /// See ``ShellHabits/bashConstruct``.
    public let bashConstruct: String?
    /// The commands of a line that is one command or pipeline, whose exit codes say all. Otherwise it is empty.
    public let stages: [Stage]
    /// Whether the line may go on after a failure on purpose, or runs other text that may.
    public let mayTolerateFailures: Bool
    /// The options with which a POSIX shell stops at a failure, if they cannot refuse a sound run of this line.
    public let posixChecks: String
    /// The words of a line that is one program with plain words. Nil stands for `"$1"`.
    private let plainWords: [String?]?
    private let scanner: ShellScanner

    public init(_ text: String) {
        let scanner: ShellScanner = ShellScanner(text)
        let commands: [ShellScanner.Command] = Array(scanner.lists.joined())
        self.text = text
        self.scanner = scanner
        bashConstruct = ShellHabits(text).bashConstruct
        let isPipeline: Bool =
            commands.allSatisfy { $0.isSimple && !$0.opensCompound && !$0.runsOtherText }
            && commands.dropLast().allSatisfy { $0.isPiped && CommandFacts.endedBySignal.contains($0.name) }
            && ["", ";"].contains(commands.last?.end) && scanner.lists.count == 1 && !text.contains("$(")
            && !text.contains("`")
        stages = (isPipeline ? commands : []).map { command in
            let text: String = String(decoding: command.text.reversed().drop { $0 == 32 }.reversed(), as: UTF8.self)
            return Stage(variables: command.neededVariables, text: text, answers: command.answers)
        }
        plainWords = stages.count == 1 ? ShellLine.plainWords(of: commands[0]) : nil
        mayTolerateFailures =
            text.contains("$?") || text.contains("PIPESTATUS")
            || commands.contains { command in
                command.end == "||" || command.runsOtherText
                    || command.keywords.contains(where: ["if", "elif", "while", "until", "!"].contains)
            }
        posixChecks = mayTolerateFailures || scanner.lists.count > 1 ? "" : ShellLine.posixChecks(for: commands)
    }

    /// Whether the subshells that the line leaves in the background cannot print to standard output.
    public var hasSilentBackground: Bool { SilentBackground.holds(for: scanner) }

    /// The program and its arguments, if the line needs no shell.
    public func words(argument: String?) -> [String]? {
        guard let plainWords, case let words = plainWords.compactMap({ $0 ?? argument }),
            words.count == plainWords.count
        else { return nil }
        // These programs differ from bash's own commands only in having options such as `--help`.
        let hasOptions: Bool = words.dropFirst().contains { $0.hasPrefix("-") }
        return hasOptions && ShellLine.alsoPrograms.contains(words[0]) ? nil : words
    }

    private static let alsoPrograms: [String] = ["true", "false", "echo"]

    private static func plainWords(of command: ShellScanner.Command) -> [String?]? {
        guard command.call.count == command.words.count, command.call.first?.plainValue != nil,
            !command.isBuiltIn || alsoPrograms.contains(command.name), !command.name.hasPrefix("%"),
            command.words.allSatisfy({ $0.plainValue != nil || $0.string == #""$1""# })
        else { return nil }
        return command.words.map(\.plainValue)
    }

    /// `set -eu` and `pipefail` cannot excuse an answer or a reader that has left, so they fit only a plain list of programs.
    private static func posixChecks(for commands: [ShellScanner.Command]) -> String {
        guard !commands.contains(where: { $0.opensCompound || $0.end == "&" || $0.end == "()" }) else { return "" }
        let early: ArraySlice<ShellScanner.Command> = commands.dropLast()
        let readers: [ShellScanner.Command] = zip(commands, commands.dropFirst()).filter(\.0.isPiped).map(\.1)
        let readsAll: Set<String> = [
            "cat", "sort", "uniq", "wc", "tr", "cut", "tail", "tee", "gzip", "gunzip", "zcat", "xz", "bzip2", "md5sum",
            "sha256sum", "cksum",
        ]
        let needsAll: Bool = commands.allSatisfy { command in
            command.neededVariables.count == command.expansions.count { !$0.isEmpty }
        }
        let hasAnswers: Bool = early.contains(where: \.answers)
        return (hasAnswers ? "" : "set -e; ") + (needsAll ? "set -u; " : "")
            + (!hasAnswers && !readers.isEmpty && readers.allSatisfy { readsAll.contains($0.program) }
                ? "command set -o pipefail 2>/dev/null || :; " : "")
    }

    /// The variables from which ``checkCall`` defines the checks. They expect a file for their findings as descriptor 3.
    public var checkVariables: [String: String] {
        let facts: CommandFacts = CommandFacts(scanner, line: text)
        let commands: [ShellScanner.Command] = Array(scanner.lists.joined())
        var (marks, programs): (String, String) = ("", "")
        for (key, entry) in facts.entries.sorted(by: { $0.key.lexicographicallyPrecedes($1.key) })
        where key.count < ShellLine.keyBytes && marks.utf8.count + programs.utf8.count < ShellLine.factBytes {
            let index: String = "[\(shellQuoted("k" + String(decoding: key, as: UTF8.self)))]"
            let letters: String = String(entry.marks.map(\.rawValue).sorted()) + (entry.watched == nil ? "" : "w")
            marks += " \(index)=\(shellQuoted(letters + ":" + entry.variables.sorted().map { $0 + " " }.joined()))"
            if let word = entry.watched { programs += " \(index)=\(shellQuoted(word))" }
        }
        func has(_ isFound: (ShellScanner.Command) -> Bool) -> String { commands.contains(where: isFound) ? "1" : "" }
        func sets(_ letter: Character, or option: String) -> String {
            has { command in
                command.name == "set"
                    && command.call.map(\.string).contains { $0 == option || $0.hasPrefix("-") && $0.contains(letter) }
            }
        }
        let values: KeyValuePairs<String, String> = [
            "functions": " " + facts.functions.map { $0 + " " }.joined(),
            "line_reads": text.contains("PIPESTATUS") ? "PIPESTATUS" : text.contains("$?") ? "$?" : "",
            "line_waits": has { $0.name == "wait" && $0.call.count > 1 },
            "line_kills": has { ["kill", "pkill", "killall"].contains($0.name) },
            "line_traces": sets("x", or: "xtrace"), "line_inherits": sets("E", or: "errtrace"),
        ]
        let loops: String = facts.loopVariables.isEmpty ? "''" : facts.loopVariables.prefix(100).joined(separator: " ")
        let script: String = """
            declare -A __coterie_facts=(\(marks)) __coterie_programs=(\(programs))
            __coterie_loops=(\(loops)) \(values.map { "__coterie_\($0.key)=(\(shellQuoted($0.value)))" }.joined(separator: " "))
            \(CheckScript.start)
            """
        return ["COTERIE_CHECKS": script, "COTERIE_CHECKS_REST": CheckScript.rest]
    }
}

extension ShellScanner.Command {
    fileprivate var runsOtherText: Bool { [".", "source", "eval"].contains(name) }
}
