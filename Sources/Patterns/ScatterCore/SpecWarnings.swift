// What is valid in the specification of a job, but probably not what its author meant. Every client reports it at submission.
import Model

extension ScatterGatherSpec {
    public var warnings: [String] { commandWarnings + ignoredOptions }

    private var commandWarnings: [String] {
        var warnings: [String] = []
        for (role, line) in [("leaf", leaf), ("merge", merge ?? ""), ("setup", setup ?? "")] {
            guard let construct = ShellHabits(line).bashConstruct else { continue }
            warnings.append(
                "the \(role) uses \(construct), which needs bash, but it runs under /bin/sh "
                    + #"(put it into a bash script, or write: bash -c '…' bash "$@")"#)
        }
        let hasArgument: Bool = sharder == .arguments
        if ScatterCore.Sharder.readsInput(sharder), !streamLeaf,
            let found = ShellHabits(leaf).placeholder(isQuotedToo: hasArgument)
        {
            let remedy: String =
                hasArgument
                ? #"the shard's argument is "$1""# : #"the shard is on standard input; with --args, each line is "$1""#
            warnings.append("\(found) in the leaf is not replaced (\(remedy))")
        }
        return warnings
    }

    private var ignoredOptions: [String] {
        var warnings: [String] = []
        if streamLeaf, okExit.contains(where: { $0 != 0 }) {
            warnings.append("--ok-exit has no effect on a stream leaf, which does not exit after a shard")
        }
        if let shardTimeout, let deadline, shardTimeout > deadline {
            warnings.append("--shard-timeout has no effect, because it is longer than --deadline")
        }
        for name in grid.map({ String($0.prefix { $0 != "=" }) }) where environment[name] != nil {
            warnings.append("--env \(name) has no effect on the shards, because --grid sets that variable")
        }
        return warnings
    }
}
