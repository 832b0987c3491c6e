// `coterie root` and `coterie leaf`: the containers of a scatter-gather job, with the options that `coterie expand`
// writes.
import ArgumentParser
import Client
import CommandKit
import ScatterGather
import Model

package enum JobContainer: Sendable {
    case root(GatherRootOptions)
    case leaf(GatherLeafOptions)

    /// Recognizes the two command lines that the pods of a submitted job have. ArgumentParser would need a fifth of such
    /// a pod's CPU time for them. Nil for all other arguments.
    package init?(_ words: [String]) {
        guard words.count >= 3, words[1] == "--gather", !words[2].hasPrefix("-") else { return nil }
        if words[0] == "root", words.count == 3 {
            self = .root(GatherRootOptions(gather: words[2]))
        } else if words[0] == "leaf", words.count == 5, words[3] == "--root", !words[4].hasPrefix("-") {
            self = .leaf(GatherLeafOptions(gather: words[2], root: words[4]))
        } else {
            return nil
        }
    }

    package func run() throws {
        try SuppliedRun.run { client, loop in
            let transport = ClusterGatherTransport(loop: loop, client: client)
            switch self {
            case .root(let options): return SuppliedRun(GatherRoot(loop: loop, options: options, transport: transport))
            case .leaf(let options): return SuppliedRun(GatherLeaf(loop: loop, options: options, transport: transport))
            }
        }
    }
}

package struct RootCommand: StrictCommand {
    package static let configuration = CommandConfiguration(
        commandName: "root", abstract: "The root container of a ScatterGather, as expand prints it.",
        usage: """
            coterie root --gather ID
            coterie root --gather ID --leaf CMD (--lines N|--shards N|--bytes N|--index N|--args) [options]
            """,
        discussion: """
            With an id alone it runs, or resumes, a job that was submitted. With --leaf it submits the job itself.

            coterie expand -f cluster-configs/scatter-gather.yaml
            """)
    @Option(help: ArgumentHelp("The job's id.", valueName: "id")) var gather: String?
    @Option(
        parsing: .unconditional, help: ArgumentHelp("The command of the leaves.", valueName: "command"))
    var leaf: String?
    @OptionGroup var flags: GatherFlags
    @OptionGroup var records: RecordFlags
    @Option(help: ArgumentHelp("A file with the input.", valueName: "file"), completion: .file()) var input: String?
    @Option(
        help: ArgumentHelp("A directory with files for the merge.", valueName: "directory"), completion: .directory)
    var files: String?
    @Option(help: ArgumentHelp("A sample sheet, instead of --input.", valueName: "file"), completion: .file())
    var rows: String?
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    func options() throws(CoterieError) -> GatherRootOptions {
        guard let gather else { throw CoterieError(.badInput, "root: --gather is needed") }
        var options = GatherRootOptions(gather: gather)
        var given = try JobOptions(flags: [flags, records])
        given.hasRows = rows != nil
        guard leaf != nil || !given.sharders.isEmpty else { return options }
        guard let leaf else { throw CoterieError(.badInput, "root: --leaf is needed to submit a job") }
        given.leaf = leaf
        // The node sets this variable in every pod that was applied below the level of strict jobs.
        if given.strict == nil, environment(ContainerSpec.lenientVariable) != nil { given.strict = false }
        try given.check()
        guard !given.sharders.isEmpty else {
            throw CoterieError(
                .badInput, "a sharder is needed", hint: "--lines, --shards, --bytes, --index, --args or --grid")
        }
        options.spec = try given.spec(id: gather)
        options.spec?.sharesSlots = false
        (options.input, options.files) = (rows ?? input, files)
        return options
    }

    package func run() throws { try JobContainer.root(try options()).run() }
}

package struct LeafCommand: StrictCommand {
    package static let configuration = CommandConfiguration(
        commandName: "leaf", abstract: "The leaf container of a ScatterGather, as expand prints it.",
        usage: "coterie leaf --gather ID --root POD [--leaf CMD] [options]",
        discussion: """
            The leaf takes its command and limits from the job that the root has submitted.

            coterie expand -f cluster-configs/scatter-gather.yaml
            """)
    @Option(help: ArgumentHelp("The job's id.", valueName: "id")) var gather: String?
    @Option(help: ArgumentHelp("The name of the root's pod.", valueName: "pod")) var root: String?
    @Option(parsing: .unconditional, help: ArgumentHelp("The command for one shard.", valueName: "command"))
    var leaf: String?
    @Flag(help: "The command gets its shard as $1.") var args = false
    @Option(help: ExitCodeList.help, transform: ExitCodeList.init) var okExit: ExitCodeList?
    @Option(
        help: ArgumentHelp("Longest time of one attempt.", valueName: "duration"), transform: parsePositiveDuration)
    var shardTimeout: TimeSpan?
    @Option(
        help: ArgumentHelp("A directory with files for the command.", valueName: "directory"), completion: .directory)
    var files: String?
    @Flag(help: .hidden) var streamLeaf = false
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    func options() throws(CoterieError) -> GatherLeafOptions {
        guard let gather, let root else {
            throw CoterieError(.badInput, "leaf: --gather and --root are needed")
        }
        var options = GatherLeafOptions(gather: gather, root: root)
        options.files = files
        return options
    }

    package func run() throws { try JobContainer.leaf(try options()).run() }
}
