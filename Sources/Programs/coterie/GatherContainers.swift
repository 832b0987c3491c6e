// `coterie root` and `coterie leaf`: the containers of a scatter-gather job, with the options that `coterie expand`
// writes.
import ArgumentParser
import Client
import ScatterGather
import Model
import ScatterCore

struct RootCommand: StrictCommand {
    static let configuration = CommandConfiguration(
        commandName: "root", abstract: "The root container of a ScatterGather, as expand prints it.",
        usage: """
            coterie root --gather ID --leaf CMD (--lines N|--shards N|--bytes N|--index N|--args) [options]
            coterie root --pool ADDRESS
            """,
        discussion: """
            With --pool it serves jobs of any number of clients, on leaves that stay and without a Coterie cluster, as on Kubernetes. All have the \
            same key: --key.

            coterie expand -f cluster-configs/scatter-gather.yaml
            coterie root --pool 0.0.0.0:7630 --key pool.key
            """)
    @Option(help: ArgumentHelp("The job's id.", valueName: "id")) var gather: String?
    @Option(help: ArgumentHelp("Where to listen for leaves and clients.", valueName: "address")) var pool: String?
    @Option(
        parsing: .unconditional, help: ArgumentHelp("The command of the leaves, for people.", valueName: "command"))
    var leaf: String?
    @OptionGroup var flags: GatherFlags
    @Option(help: ArgumentHelp("A file with the input.", valueName: "file"), completion: .file()) var input: String?
    @Option(
        help: ArgumentHelp("A directory with files for the merge.", valueName: "directory"), completion: .directory)
    var files: String?
    @Flag(help: "A client feeds the job and takes its result.") var attached = false
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func options() throws(CoterieError) -> GatherRootOptions {
        guard let gather else { throw CoterieError(.badInput, "root: --gather or --pool is needed") }
        var options = GatherRootOptions(gather: gather, sharder: try flags.sharder())
        options.merge = flags.merge
        options.mergeFiles = flags.mergeFiles
        options.plan.shardTimeout = flags.shardTimeout
        options.plan.deadline = flags.deadline
        options.plan.retries = flags.retries
        options.plan.hedge = flags.hedge
        options.plan.minSuccess = flags.minSuccess
        options.unordered = flags.unordered
        options.input = input
        options.files = files
        options.attached = attached
        return options
    }

    /// Reads the words of a root's container.
    private static func read(_ words: [String]) throws(CoterieError) -> GatherRootOptions {
        guard words.count > 2, words[1] == "root", let command = try? RootCommand.parse(Array(words.dropFirst(2)))
        else {
            throw CoterieError(.badInput, "the root's command is one that this version does not know")
        }
        return try command.options()
    }

    func run() throws {
        if let pool {
            let address = try resolveAddress(pool, for: "--pool")
            guard let key = try Invocation.clientKey() else {
                throw CoterieError(.badInput, "a pool needs a key", hint: "--key FILE or COTERIE_KEY_FILE")
            }
            let options = GatherPoolOptions(listen: address, key: key, root: RootCommand.read)
            return try SuppliedRun.run { _, loop in SuppliedRun(GatherPool(loop: loop, options: options)) }
        }
        let options = try options()
        try SuppliedRun.run { client, loop in
            SuppliedRun(GatherRoot(loop: loop, options: options, transport: ClusterGatherTransport(client: client)))
        }
    }
}

struct LeafCommand: StrictCommand {
    static let configuration = CommandConfiguration(
        commandName: "leaf", abstract: "The leaf container of a ScatterGather, as expand prints it.",
        usage: """
            coterie leaf --gather ID --root POD --leaf CMD [options]
            coterie leaf --pool
            """,
        discussion: """
            With --pool it waits for jobs at the root that --address names.

            coterie expand -f cluster-configs/scatter-gather.yaml
            coterie leaf --pool --address pool.example:7630 --key pool.key
            """)
    @Option(help: ArgumentHelp("The job's id.", valueName: "id")) var gather: String?
    @Option(help: ArgumentHelp("The name of the root's pod.", valueName: "pod")) var root: String?
    @Option(parsing: .unconditional, help: ArgumentHelp("The command for one shard.", valueName: "command"))
    var leaf: String?
    @Flag(help: "Work for all jobs of a pool.") var pool = false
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

    func options() throws(CoterieError) -> GatherLeafOptions {
        if streamLeaf {
            throw CoterieError(.badInput, "--stream-leaf is not offered by this version", hint: "leave it out")
        }
        guard let gather, let root, let leaf else {
            throw CoterieError(.badInput, "leaf: --gather, --root and --leaf are needed, or --pool")
        }
        var options = GatherLeafOptions(gather: gather, root: root, leaf: leaf)
        options.arguments = args
        options.okExit = okExit?.codes ?? []
        options.shardTimeout = shardTimeout
        options.files = files
        return options
    }

    /// Reads the words of a leaf's container.
    private static func read(_ words: [String]) throws(CoterieError) -> GatherLeafOptions {
        guard words.count > 2, words[1] == "leaf", let command = try? LeafCommand.parse(Array(words.dropFirst(2)))
        else {
            throw CoterieError(.badInput, "the leaf's command is one that this version does not know")
        }
        return try command.options()
    }

    func run() throws {
        if pool {
            return try SuppliedRun.run { client, loop in
                SuppliedRun(GatherPoolLeaf(loop: loop, client: client, options: LeafCommand.read))
            }
        }
        let options = try options()
        try SuppliedRun.run { client, loop in
            SuppliedRun(GatherLeaf(loop: loop, options: options, transport: ClusterGatherTransport(client: client)))
        }
    }
}
