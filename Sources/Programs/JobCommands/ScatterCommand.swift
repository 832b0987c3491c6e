// `coterie scatter`: submits a scatter job that is described by flags instead of a manifest, sends its input, and shows its result.
import API
import ArgumentParser
import Client
import CommandKit
import EventLoop
import Glibc
import JobFiles
import Manifests
import Model
import ScatterClient
import ScatterCore
import ScatterJobs
import Synchronization
import Transport
import Wire

package struct ScatterCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "scatter",
        abstract: "Cut input into shards, run a command on each across the cluster, merge the results.",
        discussion: """
            Leaf and merge are lines for bash, which a failure anywhere in them fails: a shard on standard input, its result on standard output. \
            A leaf's exit code 0 is done, 75 is tried again \
            elsewhere, 64-74, 76-78, 126 and 127 are final. Results come in shard order, or through --merge. Progress goes to stderr \
            on a terminal. Once its input is stored, the job outlives this command; Ctrl-C and SIGTERM cancel it.

            coterie scatter --leaf 'grep ERROR' --ok-exit 0,1 --shards 12 --input big.log
            coterie scatter --files 'photos/*.jpg' --leaf 'convert "$1" -resize 50% "$COTERIE_OUT/${1##*/}"' --out small
            coterie scatter --files 'photos/**/*.jpg' --in-place --leaf 'convert "$1" "${1%.*}.png"'
            coterie scatter --rows samples.csv --file-column reads --cache --leaf 'echo "$sample"; wc -l < "$reads"'
            coterie scatter --each "$bams" --cache --leaf 'samtools flagstat "$sample.bam"'
            coterie scatter --csv --input orders.csv.gz --workdir . --leaf 'python3 score.py'
            coterie scatter --grid lr=0.1,0.01 --grid seed=1..5 --workdir . --leaf 'python3 train.py $lr $seed' --detach
            echo 'free software' | coterie scatter --to search --deadline 200ms
            """)
    private static let leafAdvice: String =
        #"give the command as one quoted word after --leaf, as in: --files '*.txt' --leaf 'wc -l "$1"'"#

    @OptionGroup var command: LeafFlags
    @Option(
        help: ArgumentHelp(
            "Instead of --leaf: send the input to this standing service, as one request or cut by --lines.",
            valueName: "name"))
    var to: String?
    @OptionGroup var flags: GatherFlags
    @OptionGroup var source: SourceFlags
    @OptionGroup var records: RecordFlags
    @OptionGroup var shipped: ShippedFileFlags
    @OptionGroup var output: ResultFlags
    @OptionGroup var submission: SubmissionFlags
    @Flag(help: "Print the shards, which would run and why, and the size of the upload. Runs and stores nothing.")
    var dryRun: Bool = false
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags
    /// Accepted only for a useful refusal, because other tools take the command in this place.
    @Argument(help: .private) var strayWords: [String] = []

    package init() {}

    package func run() throws {
        if let word = strayWords.first {
            let hint: String = command.leaf == nil ? Self.leafAdvice : "quote a value that has spaces or wildcards"
            throw CoterieError(
                .badInput, "scatter: unexpected argument \(word.debugDescription)", hint: hint)
        }
        for warning in try ignoredFlags(in: Invocation.options.rest) { writeWarning(warning) }
        if let to { return try StandingRequests(to: to, self).run() }
        var options = try JobOptions(flags: [command, flags, source, records, shipped, output, submission])
        if options.fromJob != nil {
            options.fromFiles = source.files
            options.hasShardFiles = false
        }
        guard options.leaf != nil else {
            throw CoterieError(.badInput, "scatter: there is no command to run", hint: Self.leafAdvice)
        }
        try options.checkUnderAnyRules()
        let spec: ScatterGatherSpec = try options.spec(id: String(hexadecimal(.random(in: 0 ... .max)).prefix(10)))
        let id: String = spec.name
        if let why = ScatterPods.violation(id: id) { throw CoterieError(.badInput, "--name \(id): \(why)") }
        // The event loop would take the place of a closed standard input, and be read as the job's input.
        if fcntl(0, F_GETFD) < 0 { _ = open("/dev/null", O_RDONLY) }
        let command = UnsafeTransfer(self)
        let hasAnswered = Mutex(false)
        do {
            // In a pod, keep trying to connect. On Kubernetes, this pod may start before the cluster's nodes.
            try Invocation.withClientAndLoop(givesUpOnNobody: environment("COTERIE_POD") == nil, waitsForNetwork: true)
            { [options] client, loop in
                client.prepareToDial()
                let support: ScatterSupport = try await ClusterAPI(client, loop).scatterSupport()
                hasAnswered.withLock { $0 = true }
                try await command.value.submit(id, options, in: support, client, loop)
            }
        } catch  where !hasAnswered.withLock({ $0 }) {
            // A mistake in the command is worth knowing without a cluster too.
            _ = try localParts(of: spec, options)
            throw error
        }
        if submission.detach, !dryRun { Invocation.show(["id": .string(id)]) { _ in id + "\n" } }
    }

    /// Reads the file of `--template`, and checks everything in it that can be checked without a cluster.
    private func readTemplate() throws -> ManifestFile? {
        guard let template = submission.template else { return nil }
        let file = ManifestFile(name: template, text: try readFile(template, limit: Limits.manifestBytes))
        _ = try LeafTemplateFile(name: file.name, text: file.text, cluster: nil)
        return file
    }

    /// What a job takes from this machine.
    private typealias LocalParts = (input: CommandLineInput, files: [TreeFile], template: ManifestFile?)

    /// Finds and checks the job's files. The checks depend on the job's rules, and so on the cluster. This call blocks.
    private func localParts(of spec: ScatterGatherSpec, _ options: JobOptions, without finished: FinishedWork? = nil)
        throws -> LocalParts
    {
        let warnings: [String] = try options.check()
        let input = try CommandLineInput(source, options, for: spec, without: finished)
        for warning in warnings + spec.commandWarnings { writeWarning(warning) }
        let files: [TreeFile] = try shipped.list(isStrict: spec.strict).files.filter { finished?.hasAdded($0) != true }
        return (input, files, try readTemplate())
    }

    private func submit(
        _ id: String, _ options: JobOptions, in support: ScatterSupport, _ client: ClusterClient,
        _ loop: EventLoop
    )
        async throws
    {
        let api = ClusterAPI(client, loop)
        var options: JobOptions = options
        support.chooseRules(for: &options).forEach(writeWarning)
        var spec: ScatterGatherSpec = try options.spec(id: id)
        let changesInputs: Bool = spec.inPlace && output.out == nil && !dryRun
        let inPlace: InPlaceCommand? =
            changesInputs && !submission.detach ? try InPlaceCommand(spec, source, output, client, loop) : nil
        if inPlace != nil { try PlaceRecord.requireDelivered(sourcesOf: spec) }
        if dryRun, spec.inPlace, output.out == nil { try InPlaceCommand.warnIfInterrupted(spec, source) }
        guard try await inPlace?.finishInterruptedRun() ?? true else { return }
        let (plan, files, templateFile): LocalParts = try await loop.blocking {
            [spec, options, finished = inPlace?.finished, command = UnsafeTransfer(self)] in
            Result { try command.value.localParts(of: spec, options, without: finished) }
        }.get()
        if let inPlace, inPlace.finished != nil, plan.matches.isEmpty { return try inPlace.endWithoutJob() }
        let root: String? = changesInputs ? try PlaceRecord.root(for: spec, inputs: plan.matches) : nil
        try plan.checkStandardInput(options, for: spec)
        // The input is first read here, after the cluster has answered, so that none is consumed if there is no
        // cluster.
        var begun: [UInt8] = []
        var hasPaused: Bool = false
        let sizing = ShardSizing(spec, clusterSlots: support.slots)
        if plan.sharder == nil, spec.fromJob != nil {
            spec.sharder = .bytes(UInt64(sizing.longPipeBytes))
        } else if plan.sharder == nil {
            (spec.sharder, begun, hasPaused) = await loop.blocking { plan.chooseSharder(sizing) }
        }
        var request = try await api.request(
            for: spec, template: templateFile, in: support, namesNodesDirectory: submission.here?.hasPrefix("/") == true
        ) { writeWarning($0) }
        try plan.open(for: &request, begun: begun)
        request.files = files
        guard !dryRun else { return try await api.plan(request).show() }
        request.leavesSharderOpen = plan.sharder == nil
        if hasPaused { request.growth = ShardGrowth(sizing) }
        request.readsAhead = true
        request.dialsAhead = submission.name == nil
        var display = try JobDisplay(output, client: client, loop: loop)
        display.cancelsOnSignal = true
        do {
            let job = try await api.submit(request)
            if let root, let tag = try await job.handle.remember(root: root) {
                try await inPlace?.begin(job.handle, tag: tag, inputs: plan.matches)
            }
            try await JobFollower(display).show(job.handle, upload: job.upload, detaches: submission.detach)
            if let clash = inPlace?.clash { throw clash }
        } catch let error as CoterieError where output.propagate {
            Invocation.fail(error, code: Model.ExitCode.ownFailure.rawValue)
        }
    }
}

extension ShippedFileFlags {
    func requireReadable() throws(CoterieError) {
        for path in file where access(path, R_OK) != 0 {
            throw CoterieError(.badInput, "cannot read the file \(path): \(errnoMessage())")
        }
    }

    func list(isStrict: Bool) throws(CoterieError) -> ProjectTree {
        try requireReadable()
        let tree = try ProjectTree(workdir: workdir, files: file, isStrict: isStrict)
        for warning in tree.warnings { writeWarning(warning) }
        return tree
    }
}
