// The `gather` commands that read or complete what a job has stored.
import API
import ArgumentParser
import Client
import CommandKit
import EventLoop
import JobFiles
import Model
import ScatterClient
import ScatterCore
import ScatterJobs
import Wire

extension ClusterAPI {
    /// Opens a job. Throws for a job of an older release, whose input and results the cluster does not store.
    func storedJob(_ id: String) async throws(CoterieError) -> JobHandle {
        guard let handle = try await job(id) else {
            throw CoterieError(
                .failed, "the input and the results of gather \(id) are not kept, because an older release ran it",
                hint: "run its scatter command again")
        }
        WaitNotices(handle)
        return handle
    }
}

package struct GatherRetry: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "retry",
        abstract: "Run the shards of an ended job that have no result, and print the whole result.",
        discussion: """
            Finished shards do not run again, and changed settings stay for later retries. --workdir and --file replace all files of the job. With --merge alone, a job that \
            succeeded runs only its merge.

            coterie gather retry 4f2a91c07e --leaf 'python3 fixed.py' --workdir . > result
            coterie gather retry align --memory 8GiB --shard-timeout 2h
            """)
    @Argument(help: "The job's id.") var id: String
    @Option(
        parsing: .unconditional, help: ArgumentHelp("Another command for the missing shards.", valueName: "command"))
    var leaf: String?
    @Option(parsing: .unconditional, help: ArgumentHelp("Another command for all results.", valueName: "command"))
    var merge: String?
    @OptionGroup var settings: RetryFlags
    @Option(
        help: ArgumentHelp(
            "Whether shards continue from their checkpoints. A retry that changes what they run must say so. "
                + "keep also accepts the loss of output that was written before a checkpoint.",
            valueName: "choice"))
    var checkpoints: CheckpointChoice?
    @OptionGroup var shipped: ShippedFileFlags
    @OptionGroup var output: ResultFlags
    @Flag(help: "Return at once; prints the job's id.") var detach = false
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let command = UnsafeTransfer(self)
        let changes = try settings.changes()
        try shipped.requireReadable()
        try Invocation.withClientAndLoop(waitsForNetwork: true) { client, loop in
            let command = command.value
            let api = ClusterAPI(client, loop)
            var display = try JobDisplay(command.output, client: client, loop: loop)
            display.cancelsOnSignal = true
            if !command.detach { try await client.awaitJob(command.id) }
            let handle = try await api.storedJob(command.id)
            defer { handle.close() }
            // Refuse if the job has succeeded but its stored results are incomplete or unreliable: no shard would run,
            // and the output would be wrong.
            if handle.job.state == .succeeded, command.merge == nil, !command.detach,
                let refusal = handle.job.retryRefusal
            {
                throw CoterieError(.notFound, refusal.message, hint: refusal.hint)
            }
            let tree: ProjectTree = try command.shipped.list(isStrict: handle.job.spec.strict)
            var request = RetryRequest(leaf: command.leaf, merge: command.merge, files: tree.files, changes: changes)
            request.keepsCheckpoints = command.checkpoints?.keeps
            if try await !api.retry(handle, request, onWarning: writeWarning) {
                writeError("coterie: gather \(handle.id) has succeeded, so nothing runs again")
            } else if handle.job.steering.startsNoShards {
                writeError("coterie: enough shards of gather \(handle.id) have succeeded, so none runs again")
            }
            guard !command.detach else {
                handle.job.sourceWarnings().forEach(writeWarning)
                return Invocation.show(["id": .string(handle.id)]) { _ in handle.id + "\n" }
            }
            try await JobFollower(display).show(handle)
        }
    }
}

package struct GatherAttach: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "attach", abstract: "Continue the output of a job where its last client stopped.",
        discussion: "Ctrl-C ends only this command.\n\ncoterie gather attach 4f2a91c07e >> result")
    @Argument(help: "The job's id.") var id: String
    @OptionGroup var output: ResultFlags
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let id = id
        let output = UnsafeTransfer(output)
        try Invocation.withClientAndLoop(waitsForNetwork: true) { client, loop in
            var display = try JobDisplay(output.value, client: client, loop: loop)
            display.resumes = true
            try await client.awaitJob(id)
            try await JobFollower(display).show(ClusterAPI(client, loop).storedJob(id))
        }
    }
}

package struct GatherResult: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "result", abstract: "Print the result of a job, waiting for it if the job runs.",
        discussion: """
            Exits as scatter does. A job that failed or was cancelled gives the results of its finished shards.

            coterie gather result 4f2a91c07e > result
            coterie gather result 4f2a91c07e --shard 7
            coterie gather result 4f2a91c07e --failed --out reports
            """)
    @Argument(help: "The job's id.") var id: String
    @Option(
        help: ArgumentHelp("Only this shard.", valueName: "number"),
        transform: parseNumber(in: 0...ScatterGatherSpec.shardLimit))
    var shard: Int?
    @Flag(help: "Do not wait: print the shards that are finished now. Exits 6 if the job still runs.") var partial =
        false
    @Flag(help: "The results of the shards instead of the merge's.") var unmerged = false
    @Flag(
        help: "With --out: fetch the files of each failed shard's last attempt into failed-N, instead of the results.")
    var failed = false
    @Flag(help: "With --out: fetch the checkpoint of each unfinished shard into checkpoint-N, instead of the results.")
    var checkpoints: Bool = false
    @OptionGroup var output: ResultFlags
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func validate() throws {
        if checkpoints, output.out == nil || failed || unmerged || output.summary != nil || output.propagate {
            throw ValidationError("--checkpoints needs --out, and goes only with --shard")
        }
        guard failed else { return }
        guard output.out != nil else {
            throw ValidationError("--failed needs --out; for the output of failed shards: coterie gather logs \(id)")
        }
        guard !unmerged, output.summary == nil, !output.propagate else {
            throw ValidationError("--failed does not go with --unmerged, --summary or --propagate")
        }
    }

    package func run() throws {
        let command = UnsafeTransfer(self)
        try Invocation.withClientAndLoop(waitsForNetwork: true) { client, loop in
            try await command.value.run(client, loop)
        }
    }

    private func run(_ client: ClusterClient, _ loop: EventLoop) async throws {
        let api = ClusterAPI(client, loop)
        if !partial, shard == nil, !failed, !checkpoints { try await client.awaitJob(id) }
        let handle: JobHandle = try await api.storedJob(id)
        defer { handle.close() }
        if failed, let directory = output.out { return try await saveFailedFiles(of: handle, below: directory) }
        if checkpoints, let directory = output.out { return try await saveCheckpoints(of: handle, below: directory) }
        var display = try JobDisplay(output, client: client, loop: loop)
        (display.acknowledgesParts, display.follows) = (false, !partial && shard == nil)
        display.isUnmerged = unmerged || partial && !handle.job.state.isTerminal
        guard let shard else { return try await JobFollower(display).show(handle) }
        guard let result = try await ResultReader(handle, follows: false).result(of: shard) else {
            throw CoterieError(
                .notFound, "shard \(shard) of gather \(id) has no result", hint: "see: coterie gather shards \(id)")
        }
        let printer = ResultPrinter(display, line: ProgressLine())
        try await printer.openFolder(for: handle)
        try await printer.showNotes(of: result)
        try await result.read(.output, printer.write)
        try await printer.flush()
        if let warning = result.head.warning { writeWarning("\(result.head.name): \(warning)") }
        guard result.head.state == .done else {
            throw CoterieError(
                .failed, result.head.failure.summary(label: result.head.label),
                hint: result.failedAttempt.map { _ in "what it wrote: coterie gather logs \(id) --shard \(shard)" })
        }
        if let clash = printer.clash { throw clash }
    }

    /// Saves the files of failed shards below `directory`. Does not wait for a running job.
    private func saveFailedFiles(of handle: JobHandle, below directory: String) async throws(CoterieError) {
        let saved = try await handle.saveFailedFiles(below: directory, shard: shard, onWarning: writeWarning)
        guard !saved.isEmpty else {
            throw CoterieError(
                .notFound,
                shard.map { "shard \($0) of gather \(id) has not failed, or has left no files" }
                    ?? "no failed shard of gather \(id) has left files", hint: "only files in $COTERIE_OUT are kept")
        }
        GatherResult.show(folders: saved.map(\.folder))
    }

    private func saveCheckpoints(of handle: JobHandle, below directory: String) async throws(CoterieError) {
        handle.onBlocker = { [unowned handle] in handle.blocker.map { writeError("coterie: waiting: \($0)") } }
        let saved = try await handle.saveCheckpoints(below: directory, shard: shard)
        guard !saved.isEmpty else {
            throw CoterieError(
                .notFound,
                shard.map { "shard \($0) of gather \(id) has no checkpoint" }
                    ?? "no shard of gather \(id) has a checkpoint",
                hint: handle.job.spec.checkpoint == nil
                    ? "submit the job with --checkpoint" : "a shard that succeeds loses it")
        }
        GatherResult.show(folders: saved.map(\.folder))
    }

    private static func show(folders: [String]) {
        Invocation.show(["folders": .array(folders.map { .string($0) })]) { _ in folders.map { $0 + "\n" }.joined() }
    }
}

package struct GatherShards: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "shards",
        abstract: "List the finished shards of a job, with node, exit code, time and peak memory; or those that run.",
        discussion: "coterie gather shards 4f2a91c07e --failed\ncoterie gather shards 4f2a91c07e --running")
    @Argument(help: "The job's id.") var id: String
    @Flag(help: "Only those that failed.") var failed = false
    @Flag(help: "Those that run now instead.") var running = false
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func validate() throws {
        if failed, running { throw ValidationError("--failed does not go with --running") }
    }

    /// - Parameter checkpoints: nil for a job without them.
    private static func showRunning(_ root: RootConnection, _ checkpoints: CheckpointList?) async throws(CoterieError) {
        defer { root.close() }
        let running: [ShardActivity] = try await root.running()
        var table = Table(
            ["SHARD", "STATE", "NODE", "ATTEMPT", "TIME"] + (checkpoints == nil ? [] : CheckpointList.titles) + [
                "INPUT"
            ])
        let entries: [Int: ShardCheckpoint] = Dictionary((checkpoints?.shards ?? []).map { ($0.shard, $0) }) { $1 }
        for attempt in running {
            let time: String = attempt.isSilent ? "-" : age(milliseconds: Int64(attempt.milliseconds))
            table.add(
                ["\(attempt.shard)", attempt.state, attempt.node, "\(attempt.attempt)", time]
                    + (checkpoints?.cells(of: entries[attempt.shard]) ?? []) + [attempt.label])
        }
        var members: JSONMembers = .pairs(["shards": .array(running.map(\.document))])
        members.value("checkpoints", checkpoints.map { .array($0.documents) })
        Invocation.show(.object(members)) { _ in table.text() }
        for node in Set(running.filter(\.isSilent).map(\.node)).sorted() where !Invocation.options.json {
            writeError("coterie: a leaf on node \(node) does not answer; see: coterie members")
        }
    }

    package func run() throws {
        let id = id
        let failed = failed
        let running = running
        try Invocation.withClientAndLoop(waitsForNetwork: true) { client, loop in
            let api = ClusterAPI(client, loop)
            let handle = try await api.storedJob(id)
            defer { handle.close() }
            let checkpoints: CheckpointList? = handle.job.spec.checkpoint == nil ? nil : try await handle.checkpoints()

            if running, !Invocation.options.json { handle.job.checkpoints.warnings.forEach(writeWarning) }
            if handle.job.isHeld { writeError("coterie: " + GatherReport.waiting(handle.job.waits, id: id)) }
            if running { return try await GatherShards.showRunning(RootConnection(api, handle), checkpoints) }
            let reader = ResultReader(handle, follows: false, onlyNotes: failed)
            var heads: [ShardResult] = []
            while let head = try await reader.next()?.head { if !failed || head.state != .done { heads.append(head) } }
            if reader.releasedCount > 0 {
                writeError("coterie: \(reader.releasedCount) delivered shards have been removed to make room")
            }
            heads.sort { $0.shard < $1.shard }
            let history: AttemptHistory = try await handle.history()
            guard !Invocation.options.json else {
                var members: JSONMembers = .pairs(["shards": .array(heads.map(\.document))])
                if !history.ended.isEmpty { members.value("history", history.document) }
                members.value("checkpoints", checkpoints.map { .array($0.documents) })
                return Invocation.print(.object(members))
            }
            writeOut(GatherShards.table(heads))
            GatherShards.show(history, of: failed ? Set(heads.map(\.shard)) : nil)
            checkpoints?.show(only: failed ? Set(heads.map(\.shard)) : nil)
        }
    }

    private static func table(_ heads: [ShardResult]) -> String {
        func time(_ milliseconds: Int) -> String {
            milliseconds < 60_000 ? "\(milliseconds)ms" : SlowAttempt.text(milliseconds: UInt64(milliseconds))
        }
        var table = Table(
            "SHARD", "STATE", "NODE", "EXIT", "ATTEMPTS", "TIME", "MEMORY", "CPU", "START", "REUSED", "INPUT", "ERROR")
        for head in heads {
            let facts: AttemptFacts = head.facts
            table.add(
                "\(head.shard)", "\(head.state)", head.node, facts.exitCode.map { "\($0)" } ?? "-", "\(head.attempts)",
                time(facts.milliseconds), facts.peakMemory > 0 ? "\(facts.peakMemory >> 20)MiB" : "-",
                facts.timing?.cpuMilliseconds.map(time) ?? "-",
                facts.timing.map { LogTime.seconds(milliseconds: UInt64($0.startedAt)) } ?? "-",
                head.source.map { "\($0.job)/\($0.shard)" } ?? "-", head.label, head.error)
        }
        return table.text()
    }

    /// On standard error, because programs read the table of shards.
    /// - Parameter shards: nil for all.
    private static func show(_ history: AttemptHistory, of shards: Set<Int>?) {
        let attempts: [SlowAttempt] = history.ended.filter { shards?.contains($0.shard) ?? true }
        guard !attempts.isEmpty else { return }
        var table = Table("SHARD", "RUN", "ATTEMPT", "STATE", "NODE", "START", "TIME", "ERROR")
        for attempt in attempts {
            table.add(
                "\(attempt.shard)", "\(attempt.run + 1)", "\(attempt.number)", attempt.state.rawValue, attempt.node,
                attempt.startText, attempt.durationText, attempt.error)
        }
        let omitted: String = history.omitted > 0 ? ", without \(history.omitted) that are not kept" : ""
        writeErrorBytes(Array("\nSlow attempts that ended without a result\(omitted):\n\(table.text())".utf8))
    }
}

extension ShardResult {
    fileprivate var failure: GatherFailure { GatherFailure(shard: shard, node: node, attempts: attempts, error: error) }

    fileprivate var document: JSONValue {
        let document: JSONValue = [
            "shard": JSONValue(shard), "state": .string("\(state)"), "node": .string(node), "input": .string(label),
            "exitCode": facts.exitCode.map { JSONValue($0) } ?? .null, "attempts": JSONValue(attempts),
            "milliseconds": JSONValue(facts.milliseconds), "peakMemoryBytes": JSONValue(facts.peakMemory),
            "outputBytes": JSONValue(facts.outputBytes), "stderrBytes": JSONValue(facts.errorBytes),
            "error": .string(error), "discarded": .string(facts.leftover),
        ]
        return document.adding(details)
    }
}
