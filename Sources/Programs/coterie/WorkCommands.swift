// `coterie work` and `coterie worker`, the container that a WorkQueue runs.
import ArgumentParser
import PatternKit
import WorkQueue
import Model

/// The options that both commands have.
struct WorkerFlags: ParsableArguments {
    @Option(
        help: ArgumentHelp("Jobs at the same time (default 1).", valueName: "number"),
        transform: parseNumber(in: 1...WorkerOptions.concurrencyLimit))
    var concurrency: Int?
    @Option(
        help: ArgumentHelp(
            "How long a job waits after its first failure; doubles with each further one (default 1s).",
            valueName: "duration"),
        transform: parseDuration)
    var backoff: TimeSpan?
    @Option(
        help: ArgumentHelp(
            "How long running commands may go on when the worker is stopped (default 20s).", valueName: "duration"),
        transform: parseDuration)
    var grace: TimeSpan?

    func options(tube: String, command: [String]) throws(CoterieError) -> WorkerOptions {
        try checkTube(tube)
        var options = WorkerOptions(tube: tube, command: command)
        if let concurrency { options.concurrency = concurrency }
        if let backoff { options.firstDelay = backoff }
        if let grace { options.grace = grace }
        return options
    }
}

struct WorkCommand: CommandRunner {
    static let configuration = CommandConfiguration(
        commandName: "work", abstract: "Run a command for each job of a tube, on this machine.",
        usage: "coterie work TUBE [--concurrency N] [--backoff D] [--grace D] -- COMMAND…",
        discussion: """
            The job is the command's standard input and the file $WORK_ITEM_FILE. Exit 0 deletes it; 64-74, 76-78, 126 and 127 bury it; \
            anything else gives it back, later and later. The reservation is kept alive while the command runs. One word is a line for \
            /bin/sh -c. Ctrl-C lets running commands finish.

            coterie work images --concurrency 4 -- 'convert - small.png'
            """)
    @Argument(help: "The tube.") var tube: String
    @Argument(parsing: .postTerminator, help: "The command, behind --.") var command: [String] = []
    @OptionGroup var flags: WorkerFlags
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        let options = try flags.options(tube: tube, command: command)
        try SuppliedRun.run(givesUpOnNobody: true) { client, loop in
            try await client.checkReachable()
            var options = options
            options.ifKilled = try Invocation.returnCommand()
            let worker = Worker(loop: loop, options: options, service: ClusterAccess(client))
            let tube = options.tube
            var hasEnded = false
            return SuppliedRun(
                start: {
                    try worker.start()
                    writeError("coterie: work: waiting for jobs of tube \(tube); Ctrl-C ends it")
                },
                stop: { done in
                    worker.stop {
                        if !hasEnded { writeError("coterie: work: \(WorkCommand.summary(worker))") }
                        hasEnded = true
                        done()
                    }
                })
        }
    }

    private static func summary(_ worker: Worker) -> String {
        let parts = [(worker.buried, "buried"), (worker.released, "given back")]
        let rest = parts.filter { $0.0 > 0 }.map { ", \($0.0) \($0.1)" }.joined()
        return "\(worker.deleted) job\(worker.deleted == 1 ? "" : "s") done\(rest)"
    }
}

struct WorkerCommand: CommandRunner {
    static let configuration = CommandConfiguration(
        commandName: "worker", abstract: "The worker container of a WorkQueue.",
        usage: "coterie worker --tube TUBE [--concurrency N] [--backoff D] [--grace D] -- COMMAND…",
        discussion: "coterie worker --tube images --concurrency 2 -- /app/resize")
    @Option(help: "The tube.") var tube: String
    @Argument(parsing: .postTerminator, help: "The command for each job, behind --.") var command: [String] = []
    @OptionGroup var flags: WorkerFlags
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        let options = try flags.options(tube: tube, command: command)
        try SuppliedRun.run { client, loop in
            SuppliedRun(Worker(loop: loop, options: options, service: ClusterAccess(client)))
        }
    }
}
