// Warnings about commands that are valid, but probably not what the job's author meant. Every client reports them at
// submission.
import Model

extension ScatterGatherSpec {
    /// The first construct in a command of this job that its shell may not know.
    public func foreignConstruct(in command: String) -> String? {
        ["sh", "dash"].contains(shellName) ? ShellHabits(command).bashConstruct : nil
    }

    private var shellName: String { shell?.pathComponents().last ?? (strict ? "bash" : "sh") }

    public var commandWarnings: [String] {
        var warnings: [String] = []
        for (role, line) in [("leaf", leaf), ("merge", merge ?? ""), ("setup", setup ?? "")] {
            guard let construct = foreignConstruct(in: line) else { continue }
            warnings.append(
                "the \(role) uses \(construct), which needs bash, but it runs under \(shell ?? "/bin/sh") (add --shell bash)"
            )
        }
        let hasArgument: Bool = sharder == .arguments
        if ScatterCore.Sharder.readsInput(sharder), !streamLeaf, shellName.hasSuffix("sh"),
            let found = ShellHabits(leaf).placeholder(isQuotedToo: hasArgument)
        {
            let remedy: String =
                hasArgument
                ? #"the shard's argument is "$1""# : #"the shard is on standard input; with --args, each line is "$1""#
            warnings.append("\(found) in the leaf is not replaced (\(remedy))")
        }
        if let hostPathWarning { warnings.append(hostPathWarning) }
        return warnings
    }
}
