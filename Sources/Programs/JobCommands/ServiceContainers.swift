// `coterie service-root` and `coterie service-leaf`: the containers of a standing service, which is a ScatterGather
// whose shards keep running and answer requests.
import ArgumentParser
import Client
import CommandKit
import EventLoop
import Manifests
import Model
import PatternKit
import StandingServices
import Transport

struct StandingFlags: ParsableArguments {
    @Option(help: ArgumentHelp("HOST:PORT to listen on.", valueName: "address")) var listen: String
    @Option(
        help: ArgumentHelp("The shards of the whole service.", valueName: "number"),
        transform: parseNumber(in: 1...ScatterGatherSpec.shardLimit))
    var shards: Int
    @Option(
        help: ArgumentHelp("The leaf pods that share them.", valueName: "number"),
        transform: parseNumber(in: 1...ScatterGatherSpec.parallelLimit))
    var leaves: Int
    @Option(
        help: ArgumentHelp("The replicas of each of those leaves (default 1).", valueName: "number"),
        transform: parseNumber(in: 1...StandingService.replicaLimit))
    var replicas: Int?
    @Option(
        help: ArgumentHelp("A directory with files for the commands.", valueName: "directory"), completion: .directory)
    var files: String?
    @OptionGroup var checks: StrictFlag

    func layout() throws(CoterieError) -> StandingLayout {
        try StandingLayout(shards: shards, leaves: leaves, replicas: replicas ?? 1)
    }

    /// Runs a container that needs no cluster.
    static func run(_ make: @escaping @Sendable (EventLoop) -> SuppliedRun) throws {
        raiseDescriptorLimit()
        try Invocation.runLoop { loop in _ = try await make(loop).untilEnd(loop) }
    }
}

package struct ServiceRootCommand: StrictCommand {
    package static let configuration = CommandConfiguration(
        commandName: "service-root", abstract: "The root container of a standing ScatterGather, as expand prints it.",
        discussion: """
            Serves HTTP: it sends each request to all shards, and merges their answers.

            coterie expand -f cluster-configs/search.yaml
            """)
    @OptionGroup var standing: StandingFlags
    @Option(help: ArgumentHelp("HOST:PORT of the leaves, with % for the number of each.", valueName: "address"))
    var leafAddress: String
    @Option(
        parsing: .unconditional, help: ArgumentHelp("The command for the answers to a request.", valueName: "command"))
    var merge: String?
    @Option(
        help: ArgumentHelp("How long a request waits for shards (default 10s).", valueName: "duration"),
        transform: parsePositiveDuration)
    var deadline: TimeSpan?
    @Option(
        help: ArgumentHelp("The share of shards that must answer, 0 to 1 (default 1).", valueName: "share"),
        transform: parseShare)
    var minSuccess: Double?
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        var options = StandingRootOptions(
            layout: try standing.layout(), leafAddress: leafAddress,
            listen: try resolveAddress(standing.listen, for: "--listen"))
        (options.merge, options.files) = (merge, standing.files.map(absolutePath))
        (options.deadline, options.minSuccess) = (deadline ?? options.deadline, minSuccess ?? options.minSuccess)
        options.isStrict = standing.checks.isStrict
        if let merge { try CheckedLine.refuseEscapes(in: [merge], isStrict: options.isStrict) }
        try StandingFlags.run { [options] loop in SuppliedRun(StandingRoot(loop: loop, options: options)) }
    }
}

package struct ServiceLeafCommand: StrictCommand {
    package static let configuration = CommandConfiguration(
        commandName: "service-leaf", abstract: "The leaf container of a standing ScatterGather, as expand prints it.",
        discussion: """
            Keeps a process for each of its shards. Its number is the end of $COTERIE_POD, as in search-leaf-2.

            coterie expand -f cluster-configs/search.yaml
            """)
    @OptionGroup var standing: StandingFlags
    @Option(parsing: .unconditional, help: ArgumentHelp("The command of each shard.", valueName: "command"))
    var leaf: String
    @Option(
        parsing: .unconditional,
        help: ArgumentHelp("A command that prepares each shard's directory, once.", valueName: "command"))
    var setup: String?
    @Option(
        parsing: .unconditional,
        help: ArgumentHelp("A request that a shard must answer before it serves.", valueName: "text"))
    var warmup: String?
    @Flag(help: "Each request and answer is a 4-byte big-endian length and that many bytes.") var frames = false
    @Flag(help: "Each line of a request begins with an id, which its answer repeats.") var tagged = false
    @Option(
        help: ArgumentHelp("Restart a shard that needs longer for a request (default 1m).", valueName: "duration"),
        transform: parsePositiveDuration)
    var shardTimeout: TimeSpan?
    @Option(help: ArgumentHelp("HOST:PORT to listen on while all shards serve.", valueName: "address"))
    var ready: String?
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        guard let index = environment("COTERIE_POD")?.split(separator: "-").last.flatMap({ Int($0) }) else {
            throw CoterieError(
                .badInput, "service-leaf: COTERIE_POD must end with the number of this leaf",
                hint: "as in search-leaf-2")
        }
        var options = StandingLeafOptions(
            layout: try standing.layout(), index: index, command: leaf,
            listen: try resolveAddress(standing.listen, for: "--listen"))
        if let ready { options.ready = try resolveAddress(ready, for: "--ready") }
        (options.setup, options.warmup, options.files) = (setup, warmup, standing.files.map(absolutePath))
        (options.usesFrames, options.shardTimeout) = (frames, shardTimeout ?? options.shardTimeout)
        options.usesTags = tagged
        options.isStrict = standing.checks.isStrict
        for line in [leaf, setup ?? ""] { try CheckedLine.refuseEscapes(in: [line], isStrict: options.isStrict) }
        try StandingFlags.run { [options] loop in SuppliedRun(StandingLeaf(loop: loop, options: options)) }
    }
}
