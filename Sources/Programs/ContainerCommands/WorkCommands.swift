// `coterie work` and `coterie worker`, the container that a WorkQueue runs.
import ArgumentParser
import Client
import CommandKit
import PatternKit
import Protocol
import QueueCommands
import WorkQueue
import Model
import Queues

/// The options that both commands have.
struct WorkerFlags: ParsableArguments {
    @Option(
        help: ArgumentHelp("Jobs at the same time (default 1).", valueName: "number"),
        transform: parseNumber(in: 1...WorkerOptions.concurrencyLimit))
    var concurrency: Int?
    @Flag(help: "Take a job only if the tubes named before its own have none ready.") var strictOrder: Bool = false
    @Option(
        help: ArgumentHelp(
            "How long a job waits after its first failure; doubles with each further one (default: the tube's backoff, or 1s).",
            valueName: "duration"),
        transform: parseDuration)
    var backoff: TimeSpan?
    @Option(
        help: ArgumentHelp(
            "How long running commands may continue when the worker is stopped (default 20s).", valueName: "duration"),
        transform: parseDuration)
    var grace: TimeSpan?
    @Option(
        help: ArgumentHelp(
            "Run the command in this directory (default: a scratch directory that is deleted).", valueName: "dir"))
    var workdir: String?
    @Option(
        help: ArgumentHelp("End a job's command after this time; that is a failed attempt.", valueName: "duration"),
        transform: parsePositiveDuration)
    var timeLimit: TimeSpan?
    @Option(
        help: ArgumentHelp(
            "Keep the command running: it reads jobs and answers each, as lines with an id, plain lines or frames.",
            valueName: "tagged|lines|frames"))
    var stream: String?
    @OptionGroup var checks: StrictFlag

    func options(tube: String, command: [String]) throws(CoterieError) -> WorkerOptions {
        let tubes = tubeNames(in: tube)
        for name in tubes { try checkTube(name) }
        guard tubes.count <= QueueLimits.reserveTubes, Set(tubes).count == tubes.count else {
            throw CoterieError(.badInput, "name each tube once, and at most \(QueueLimits.reserveTubes) tubes")
        }
        var options = WorkerOptions(tubes: tubes, command: command)
        if let concurrency { options.concurrency = concurrency }
        options.hasStrictOrder = strictOrder
        if let backoff { options.firstDelay = backoff }
        if let grace { options.grace = grace }
        options.directory = workdir
        options.isStrict = checks.isStrict
        try CheckedLine.refuseEscapes(in: command, isStrict: options.isStrict)
        options.timeLimit = timeLimit
        options.stream = stream.flatMap(WorkerOptions.Stream.init)
        if let stream, options.stream == nil {
            throw CoterieError(.badInput, "--stream \(stream): unknown framing", hint: "tagged, lines or frames")
        }
        return options
    }
}

package struct WorkCommand: UserProgramCommand {
    package static let configuration = CommandConfiguration(
        commandName: "work", abstract: "Run a command for each job of a tube, on this machine.",
        usage: "coterie work TUBE[,TUBE…] [OPTIONS] -- COMMAND…",
        discussion: """
            The job is the command's standard input and the file $WORK_ITEM_FILE. Exit 0 deletes it; 64-74, 76-78, 126 and 127 bury it; \
            anything else gives it back, later and later. The reservation is kept alive while the command runs. One word is a line for \
            the shell, in which any failure counts. What the command writes to $WORK_RESULT_FILE is the job's result. Ctrl-C lets running commands finish.

            coterie work images --concurrency 4 --workdir . -- 'convert - small-$COTERIE_ITEM.png'
            coterie work images --until-empty --time-limit 5m -- ./resize.sh
            """)
    @Argument(help: "The tube, or several with commas between them.") var tube: String
    @Argument(parsing: .postTerminator, help: "The command, behind --.") package var command: [String] = []
    @OptionGroup var flags: WorkerFlags
    @Flag(help: "Exit when no tube has a ready or delayed job.") var untilEmpty = false
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let options = try flags.options(tube: tube, command: command)
        let untilEmpty = untilEmpty
        try SuppliedRun.run(givesUpOnNobody: true) { client, loop in
            try await client.checkReachable()
            var options = options
            options.stopsWhenEmpty = untilEmpty
            options.ifKilled = try Invocation.returnCommand()
            let worker = Worker(loop: loop, options: options, service: ClusterAccess(client))
            return SuppliedRun(AnnouncedWorker(worker, tube: options.tubes.joined(separator: ", ")))
        }
    }
}

/// A worker that tells a person when it begins and what it has done.
private final class AnnouncedWorker: SuppliedContainer, ProgressSource {
    private let worker: Worker
    private let tube: String
    var onExit: ((Int32) -> Void)?

    init(_ worker: Worker, tube: String) {
        self.worker = worker
        self.tube = tube
    }

    func start() throws(CoterieError) {
        worker.onExit = { [self] code in
            writeError("coterie: work: \(AnnouncedWorker.summary(worker))")
            onExit?(code)
        }
        try worker.start()
        writeError("coterie: work: waiting for jobs of tube \(tube); Ctrl-C ends it")
    }

    func stop(_ done: @escaping () -> Void) { worker.stop(done) }

    var activeNotices: ActiveNotices { worker.activeNotices }
    var flows: [FlowAccount] { worker.flows }

    private static func summary(_ worker: Worker) -> String {
        let parts = [(worker.buried, "buried"), (worker.released, "given back")]
        let rest = parts.filter { $0.0 > 0 }.map { ", \($0.0) \($0.1)" }.joined()
        return "\(worker.deleted) job\(worker.deleted == 1 ? "" : "s") done\(rest)"
    }
}

package struct WorkerCommand: UserProgramCommand {
    package static let configuration = CommandConfiguration(
        commandName: "worker", abstract: "The worker container of a WorkQueue.",
        usage: "coterie worker --tube TUBE[,TUBE…] [OPTIONS] -- COMMAND…",
        discussion: "coterie worker --tube images --concurrency 2 -- /app/resize")
    @Option(help: "The tube, or several with commas between them.") var tube: String
    @Argument(parsing: .postTerminator, help: "The command for each job, behind --.") package var command: [String] = []
    @OptionGroup var flags: WorkerFlags
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let options = try flags.options(tube: tube, command: command)
        try SuppliedRun.run { client, loop in
            var options = options
            // The WorkQueue pattern names the working directory in this variable.
            options.directory = options.directory ?? environmentVariable("COTERIE_WORKDIR")
            return SuppliedRun(Worker(loop: loop, options: options, service: ClusterAccess(client)))
        }
    }
}
