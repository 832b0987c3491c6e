// `coterie scatter`: submits a scatter job that is described by flags instead of a manifest, sends its input, and shows its result.
import API
import ArgumentParser
import Client
import EventLoop
import Glibc
import JobFiles
import Manifests
import Model
import ScatterClient
import ScatterCore
import ScatterGather
import ScatterJobs
import Transport
import Wire

struct ScatterCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "scatter",
        abstract: "Cut input into shards, run a command on each across the cluster, merge the results.",
        discussion: """
            At most one sharder: --lines, --shards, --bytes, --index, --args, --files or --grid. Leaf and merge are lines for \
            /bin/sh -c: a shard on standard input, its result on standard output. A leaf's exit code 0 is done, 75 is tried again \
            elsewhere, 64-74, 76-78, 126 and 127 are final. Results come in shard order, or through --merge. Progress goes to stderr \
            on a terminal. Once its input is stored, the job outlives this command; Ctrl-C and SIGTERM cancel it.

            coterie scatter --leaf 'grep ERROR' --ok-exit 0,1 --shards 12 --input big.log
            coterie scatter --files 'photos/*.jpg' --leaf 'convert "$1" -resize 50% "$COTERIE_OUT/${1##*/}"' --out small
            coterie scatter --csv --input orders.csv.gz --workdir . --leaf 'python3 score.py'
            coterie scatter --grid lr=0.1,0.01 --grid seed=1..5 --workdir . --leaf 'python3 train.py $lr $seed' --detach
            echo 'free software' | coterie scatter --to search --deadline 200ms
            """)
    @Option(parsing: .unconditional, help: ArgumentHelp("The command for one shard.", valueName: "command"))
    var leaf: String?
    @Option(
        help: ArgumentHelp(
            "Instead of --leaf: send the input to this standing service, as one request or cut by --lines.",
            valueName: "name"))
    var to: String?
    @OptionGroup var flags: GatherFlags
    @OptionGroup var source: ScatterInputFlags
    @OptionGroup var shipped: ShippedFileFlags
    @OptionGroup var output: ResultFlags
    @Option(help: ArgumentHelp("The job's id (default: a random one).", valueName: "name")) var name: String?
    @Option(help: "What the pods see as their root file system.") var image: String = ImageReference.host
    @Option(
        help: ArgumentHelp("A pod template for the leaves: image, volumes, Secrets, sidecars.", valueName: "file"),
        completion: .file())
    var template: String?
    @Option(help: ArgumentHelp("KEY=VALUE of the nodes that may run leaves; may be repeated.", valueName: "tag"))
    var on: [String] = []
    @Option(help: ArgumentHelp("Cores that a shard reserves, and may use.", valueName: "number"), transform: parseCores)
    var cpus: UInt64?
    @Option(help: ArgumentHelp("Memory that a leaf reserves, and may use.", valueName: "size"), transform: parseSize)
    var memory: UInt64?
    @Flag(help: "Return when the input is stored; prints the job's id.") var detach = false
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        for warning in try ignoredFlags(in: Invocation.options.rest) { writeError("coterie: scatter: \(warning)") }
        if let to { return try ServiceRequests(to: to, self).run() }
        guard let leaf else { throw CoterieError(.badInput, "scatter: --leaf or --to is needed") }
        let id = name ?? String(hexadecimal(.random(in: 0 ... .max)).prefix(10))
        if let why = ScatterPods.violation(id: id) { throw CoterieError(.badInput, "--name \(id): \(why)") }
        if detach, output.out != nil {
            throw CoterieError(
                .badInput, "--out does not go with --detach",
                hint: "fetch the files later: coterie gather result ID --out DIR")
        }
        let input = try source.plan(flags)
        var spec = try flags.spec(id: id, leaf: leaf, sharder: input.sharder ?? .lines(1))
        (spec.image, spec.nodeSelector) = (image, try parsePairs(on, for: "--on"))
        spec.resources = ResourceAmounts(memoryBytes: min(memory ?? 0, 1 << 50), cpuMilli: cpus ?? 0)
        (spec.grid, spec.shardsAreFiles) = (source.grid, !source.files.isEmpty)
        for warning in spec.warnings { writeError("coterie: scatter: \(warning)") }
        let files = try shipped.list()
        let template: ManifestFile? = try readTemplate()
        let command = UnsafeTransfer(self)
        // A pod of Kubernetes may start before the pool to which it brings a job.
        try Invocation.withClientAndLoop(givesUpOnNobody: environment("COTERIE_POD") == nil) { [spec] client, loop in
            try await command.value.submit(spec, input, files, template, client, loop)
        }
        if detach { Invocation.show(["id": .string(id)]) { _ in id + "\n" } }
    }

    /// Reports the errors that need no cluster.
    private func readTemplate() throws -> ManifestFile? {
        guard let template else { return nil }
        let file = ManifestFile(name: template, text: try readFile(template, limit: Limits.manifestBytes))
        for note in try LeafTemplateFile(name: file.name, text: file.text, cluster: nil).notes {
            writeError("coterie: \(note)")
        }
        return file
    }

    private func submit(
        _ spec: ScatterGatherSpec, _ plan: ScatterInput, _ files: [TreeFile], _ templateFile: ManifestFile?,
        _ client: ClusterClient, _ loop: EventLoop
    )
        async throws
    {
        let api = ClusterAPI(client, loop)
        let support = try await api.scatterSupport()
        if support.isPool, templateFile != nil {
            throw CoterieError(
                .badInput, "the leaves of a pool are running already, so they cannot take --template",
                hint: "put it into spec.template of the ScatterGather that the pool is expanded from")
        }
        if support.isPool, image != ImageReference.host || memory != nil {
            writeError("coterie: scatter: --image and --memory do not change the leaves of a pool, which run already")
        }
        // No input is read before a cluster has answered.
        var (spec, begun): (ScatterGatherSpec, [UInt8]) = (spec, [])
        if plan.sharder == nil { (spec.sharder, begun) = await loop.blocking { plan.chooseSharder() } }
        guard support.isDurable else {
            try spec.requireOnlyLegacyOptions(
                needsMore: plan.format != .lines || source.decompress || shipped.workdir != nil || output.out != nil
                    || templateFile != nil)
            var options = GatherClientOptions(id: spec.name)
            if Sharder.readsInput(spec.sharder) {
                options.input = plan.path.map { .path($0) } ?? .descriptor(0, begun: begun)
            }
            (options.files, options.unordered, options.detach) = (shipped.file, spec.unordered, detach)
            (options.propagate, options.bringsAgain) = (output.propagate, support.isPool)
            return try await LegacyScatterRun.submit(spec, options, summary: output.summary, client, loop)
        }
        // The leaves of a pool are not on its node.
        if support.isPool { spec.sharesSlots = false }
        var template: LeafTemplate?
        if let templateFile { template = try await api.leafTemplate(templateFile) }
        template?.constrain(&spec)
        let keepsCopy = support.isPool && !plan.isRegularFile
        var request = SubmitRequest(spec, input: try plan.open(spec, begun: begun, keepsCopy: keepsCopy, on: loop))
        (request.files, request.template) = (files, template)
        var display = try JobDisplay(output, client: client, loop: loop)
        display.cancelsOnSignal = true
        let run = JobRun(display)
        while true {
            do {
                let job = try await api.submit(request)
                return try await run.show(job.handle, upload: job.upload, detaches: detach)
            } catch let error as CoterieError where support.isPool && error.code == .notFound && run.wasLost {
                writeError("coterie: scatter: the pool has lost gather \(spec.name), so it is submitted again")
                request.skipped = run.delivered
                if !keepsCopy { request.input = try plan.open(spec, begun: [], keepsCopy: false, on: loop) }
            } catch let error as CoterieError where output.propagate {
                Invocation.fail(error, code: Model.ExitCode.ownFailure.rawValue)
            }
        }
    }
}

/// The files for the working directories of a job.
struct ShippedFileFlags: ParsableArguments {
    @Option(
        help: ArgumentHelp("A project to ship as the working directory; honours .gitignore.", valueName: "directory"),
        completion: .directory)
    var workdir: String?
    @Option(
        help: ArgumentHelp(
            "A file or folder for the working directories of leaves and merge; may be repeated.", valueName: "file"),
        completion: .file())
    var file: [String] = []

    func list() throws(CoterieError) -> [TreeFile] {
        for path in file where access(path, R_OK) != 0 {
            throw CoterieError(.badInput, "cannot read the file \(path): \(errnoMessage())")
        }
        let tree = try ProjectTree(workdir: workdir, files: file)
        for warning in tree.warnings { writeError("coterie: scatter: \(warning)") }
        return tree.files
    }
}

@Sendable private func parseCores(_ text: String) throws -> UInt64 {
    guard let cores = Double(text), (0.01...1_024).contains(cores) else {
        throw ValidationError("not a number from 0.01 to 1024")
    }
    return UInt64((cores * 1_000).rounded())
}
