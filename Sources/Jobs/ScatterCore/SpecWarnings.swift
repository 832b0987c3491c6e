// Commands that are valid, but probably not what the job's author meant. At the submission, every client refuses them for a
// strict job, and otherwise warns.
import Model
import ShellLines

extension ScatterGatherSpec {
    /// The first construct in a command of this job that its shell may not know.
    public func foreignConstruct(in command: String) -> String? {
        ["sh", "dash"].contains(shellName) ? ShellHabits(command).bashConstruct : nil
    }

    private var shellName: String { shell?.pathComponents().last ?? (strict ? "bash" : "sh") }

    private var commands: [(role: String, line: String)] {
        [("leaf", leaf), ("merge", merge ?? ""), ("setup", setup ?? "")]
    }

    private var placeholder: (text: String, remedy: String)? {
        let hasArgument: Bool = sharder == .arguments
        guard ScatterCore.Sharder.readsInput(sharder), !streamLeaf, shellName.hasSuffix("sh"),
            let found = ShellHabits(leaf).placeholder(isQuotedToo: hasArgument)
        else { return nil }
        let remedy: String =
            hasArgument
            ? #"the shard's argument is "$1""# : #"the shard is on standard input; with --args, each line is "$1""#
        return ("\(found) in the leaf is not replaced", remedy)
    }

    /// Throws if a strict job has a command that would succeed with another result than its author expects. Whether its
    /// shell knows bash's syntax is left to the leaf, which sees the shell.
    public func checkCommands() throws(CoterieError) {
        guard strict else { return }
        if let placeholder { throw CoterieError(.badInput, placeholder.text, hint: placeholder.remedy) }
        for (role, line) in commands where shell == nil && ShellHabits(line).hasEscapeInEcho {
            throw CoterieError(.badInput, "the \(role) \(ShellHabits.escapeInEcho)", hint: ShellHabits.escapeRemedy)
        }
    }

    public var commandWarnings: [String] {
        var warnings: [String] = []
        for (role, line) in commands where !strict {
            guard let construct = foreignConstruct(in: line) else { continue }
            warnings.append(
                "the \(role) uses \(construct), which needs bash, but it runs under \(shell ?? "/bin/sh") (add --shell bash)"
            )
        }
        if !strict, let placeholder { warnings.append("\(placeholder.text) (\(placeholder.remedy))") }
        return warnings
    }
}
