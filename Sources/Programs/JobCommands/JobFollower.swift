// Follows a scatter job from the command line, for `scatter` and for `gather attach`, `result` and `retry`. Shows the
// job's progress and why it waits, passes the results to a ``ResultPrinter``, reacts to signals, and exits with the
// job's exit code.
import API
import Client
import CommandKit
import EventLoop
import Glibc
import JobFiles
import Model
import ScatterClient
import ScatterCore
import ScatterGather
import ScatterJobs
import Transport
import Wire

struct JobDisplay {
    let flags: ResultFlags
    let client: ClusterClient
    let loop: EventLoop
    /// That of `--out`.
    let folder: OutputFolder?
    /// Whether SIGINT and SIGTERM cancel the job. Otherwise they only end this process.
    var cancelsOnSignal = false
    /// Whether the output continues after the results that an earlier client has acknowledged.
    var resumes = false
    /// Whether results are acknowledged as they are written, so that the cluster may delete them to make room for later
    /// ones.
    var acknowledgesParts = true
    /// Whether to wait for the job's end.
    var follows = true
    /// Whether to print the results of the shards even if the job has a merge.
    var isUnmerged = false
    /// Whether this command may go on to submit a job for the rest of this one's work.
    var isFollowedByJob: Bool = false
    /// Tells the shards that such a job runs again if they are repeatable. Their output then comes from that job.
    var edits: InputEdits?

    init(_ flags: ResultFlags, client: ClusterClient, loop: EventLoop) throws(CoterieError) {
        self.flags = flags
        self.client = client
        self.loop = loop
        folder = try flags.out.map { path throws(CoterieError) in try OutputFolder(path: path) }
    }
}

final class JobFollower {
    /// The most stages and nodes that the progress display shows.
    private static let progressLines: Int = 13

    /// Whether all results that the job has are delivered, whatever its outcome.
    private(set) var hasDelivered: Bool = false
    var clash: CoterieError? { printer.clash }

    private let display: JobDisplay
    private let loop: EventLoop
    private let line = ProgressLine()
    private let printer: ResultPrinter
    private var isEnding = false
    /// The warnings about checkpoints that were shown while the job ran.
    private var checkpointNotices: CheckpointNotices = CheckpointNotices()
    private var saidCacheNotices: Int = 0
    private lazy var restarts: RestartNotices = RestartNotices(display.client, loop: loop) { [weak self] in
        self?.say($0)
    }

    init(_ display: JobDisplay) {
        (self.display, loop) = (display, display.loop)
        printer = ResultPrinter(display, line: line)
    }

    private func say(_ text: String) { line.report("scatter: \(text)") }

    /// Shows the job's progress and results, and then closes the handle. Throws ``Invocation/Exit`` unless the job
    /// succeeded.
    func show(_ handle: JobHandle, upload: LoopFuture<[String]>? = nil, detaches: Bool = false) async throws {
        signal(SIGPIPE, SIG_IGN)
        var watchers: [SignalWatcher] = []
        defer {
            for watcher in watchers { watcher.close() }
            handle.close()
            line.clear()
        }
        for number in [SIGINT, SIGTERM] + (JobFollower.isIgnored(SIGHUP) ? [] : [SIGHUP]) {
            watchers.append(
                try SignalWatcher(loop: loop, signal: number) { [self] in
                    loop.spawn { await self.interrupt(handle, by: number) }
                })
        }
        let notices = WaitNotices(handle, freesRoom: display.acknowledgesParts && !detaches) { [self] in say($0) }
        let uploaded = LoopFuture(on: loop) { () throws(CoterieError) in
            do throws(CoterieError) {
                var warnings: [String] = try await upload?.value() ?? []
                // Skip warnings about data that the job takes from another job. The job's record has them too, so
                // they are shown when the job ends. A client that detaches does not see the end, and prints them now.
                if !warnings.isEmpty, !detaches, !handle.job.chain.sources.isEmpty,
                    let later = try? await handle.outline().sourceWarnings()
                {
                    warnings.removeAll(where: later.contains)
                }
                warnings.forEach(writeWarning)
            } catch {
                // A conflict means that the job has ended for another reason and takes no more input. Keep the handle
                // open then, so that the job's own reason is reported.
                if error.code != .conflict || detaches { handle.close(error) }
                throw error
            }
        }
        do throws(CoterieError) {
            if detaches { return try await uploaded.value() }
            try await handle.refresh()
            await restarts.report(handle.job.history.restarts, of: handle.id)
            if display.follows { handle.follow(beginsWithRecords: true) }
            if display.follows, !handle.job.state.isTerminal {
                loop.spawn { [self] in await showProgress(handle, notices) }
            }
            try await printer.print(handle)
            // If all input is submitted, wait for the upload in order to print its warnings. Otherwise do not wait,
            // because the upload may be blocked on its input. If the job was cancelled, a failed upload may be the
            // cause, so give the upload a moment to report its error.
            if handle.job.isSubmitted || handle.deletionReason != nil { try await uploaded.value() }
            if handle.job.state == .cancelled, upload != nil {
                await loop.sleep(.milliseconds(100))
                try handle.checkOpen()
            }
        } catch {
            while isEnding { await loop.sleep(.seconds(1)) }
            if printer.isPipeClosed { await end(handle, code: 141, cancels: display.cancelsOnSignal, isQuiet: true) }
            if error.code != .notFound, handle.job.isSubmitted, !handle.job.state.isTerminal {
                say("gather \(handle.id) may still run: coterie gather attach \(handle.id)")
            }
            throw error
        }
        while isEnding { await loop.sleep(.seconds(1)) }
        let code = try await conclude(handle)
        try handle.endDelivery(into: printer.folder, isLast: !display.isFollowedByJob && !display.isUnmerged)
        hasDelivered = true
        if let error = printer.clash ?? (code == 0 ? printer.doubt : nil) { throw error }
        if code != 0 { throw Invocation.Exit(code: code) }
    }

    private static func isIgnored(_ number: Int32) -> Bool {
        let old = signal(number, SIG_IGN)
        signal(number, old)
        return unsafeBitCast(old, to: Int.self) == 1
    }

    /// Says how the job ended, and returns the exit code.
    private func conclude(_ handle: JobHandle) async throws(CoterieError) -> Int32 {
        let job = handle.job
        await restarts.report(job.history.restarts, of: job.id)
        let progress = job.progress(now: handle.logTime)
        let details: [Int: GatherReport.Details] = await GatherReport.details(of: handle)
        let leafExit: Int32? = details.sorted { $0.key < $1.key }.lazy.compactMap(\.value.head.facts.exitCode).first
        let end = GatherEnd(
            state: job.state, progress: progress, leafExit: leafExit,
            deadlinePassed: job.end.deadlinePassed,
            message: job.state == .failed ? job.end.failure?.error : nil)
        if !job.chain.sources.isEmpty, display.follows {
            PipelineReport.reuse(in: await EarlierStages(before: job.id, display.client).documents().dropLast())
                .forEach(say)
        }
        sayCacheNotices(of: job)
        if let reused = progress.reused, progress.total > 0 {
            say("reused \(reused) of \(progress.total) shards from the cache")
        }
        if progress.reused == 0, !job.cacheDifference.isEmpty { say("nothing is reused: \(job.cacheDifference)") }
        // A shard's "not found" error normally gets a hint to ship the missing program with the job. Leave the hint out
        // if the leaf command uses bash syntax: /bin/sh reports that as "not found" too, and the user was warned at
        // submission. Also leave it out for `--here` jobs, which use the host's files.
        let needsBash: Bool = job.spec.foreignConstruct(in: job.spec.leaf) != nil
        func applies(_ text: String) -> Bool { !needsBash && job.spec.here == nil || text != GatherReport.shippingHint }
        printer.warnings(job).filter { applies($0) && !checkpointNotices.hasShown($0) }.forEach(writeWarning)
        let report: [String] = GatherReport.end(
            end, id: job.id, details: details, setupOutput: job.end.setupOutput, equal: printer.equalFailures)
        (report + printer.hints(job)).filter(applies).forEach(say)
        UnshippedFile.advice(for: job, labels: details.values.map(\.head.label)) { access($0, F_OK) == 0 }.map(say)
        if job.state == .failed, job.awaitsSources || job.failures.contains(where: { $0.cause == .cancelled }) {
            (try? await display.client.query(.gather(job.id))).flatMap(GatherReport.withoutCancelled).map(say)
        }
        if job.state == .failed, job.isSubmitted, !job.hasLastingFailure {
            await adviseOnRetry(handle)
        }
        try writeSummary(progress, job)
        if !job.state.isTerminal {
            say("gather \(job.id) still runs: \(job.done.count) of \(progress.total) shards are done")
        }
        return printer.isIncomplete || job.state == .failed && handle.loss != nil
            ? Model.ExitCode.notFound.rawValue : end.exitCode(propagate: display.flags.propagate)
    }

    /// Suggests `gather retry` if a retry can still produce the whole result. Otherwise says that the job cannot be
    /// retried.
    private func adviseOnRetry(_ handle: JobHandle) async {
        do { try await handle.checkRetry() } catch {
            guard error == handle.loss || error.code == .conflict else { return }
            let isReported: Bool = handle.job.end.failure?.error.contains(error.message) ?? false
            return say(isReported ? "the job cannot be retried" : "the job cannot be retried: \(error)")
        }
        guard !handle.job.hasInheritedFailures else {
            return say(
                "some shards have failed in an earlier stage: correct that, and \(ScatterJobMachine.rerunAdvice); "
                    + ScatterJobMachine.keepGoingAdvice)
        }
        let out: String = display.flags.out.map { " --out " + shellQuoted($0) } ?? ""
        let limits: String = handle.job.raisedLimits.map { " " + $0 }.joined()
        // A retry cannot get corrected data from the sources, and the cache keeps the finished shards anyway.
        let hasSourceData: Bool = handle.job.chain.input != nil || !handle.job.chain.files.isEmpty
        if hasSourceData, handle.job.spec.cache, limits.isEmpty {
            return say("correct that, and \(ScatterJobMachine.rerunAdvice)")
        }
        say("finished shards are kept; run the rest with: coterie gather retry \(handle.id)\(limits)\(out)")
        if (try? await handle.checkpoints().shards.contains { $0.stored != nil }) == true {
            say("they continue from their checkpoints; if those are the cause, add --checkpoints drop")
        }
        guard hasSourceData || handle.job.spec.shardsAreFiles else { return }
        // The same command would be applied once more to the files that it has changed.
        let again: String = handle.job.spec.inPlace ? "submit a job for that file alone" : "submit the job again"
        let remedy: String = hasSourceData ? ScatterJobMachine.rerunAdvice : again
        say("a retry uses the stored input; if you correct an input file, \(remedy) instead")
    }

    private func writeSummary(_ progress: GatherProgress, _ job: ScatterJob, state: GatherState? = nil)
        throws(CoterieError)
    {
        guard let path = display.flags.summary else { return }
        try writeFileDurably(
            path, Array((progress.document(id: job.id, state: state ?? job.state).text() + "\n").utf8), mode: 0o644)
    }

    // MARK: - Signals

    private func interrupt(_ handle: JobHandle, by signal: Int32) async {
        if isEnding { Invocation.end(128 + signal) }
        let cancels = display.cancelsOnSignal && signal != SIGHUP
        await end(
            handle, code: signal == SIGHUP ? 129 : Model.ExitCode.interrupted.rawValue, cancels: cancels, isQuiet: false
        )
    }

    private func end(_ handle: JobHandle, code: Int32, cancels: Bool, isQuiet: Bool) async -> Never {
        isEnding = true
        LoopTimer(loop: loop).start(after: display.client.hasLostNetwork ? .milliseconds(200) : .seconds(5)) { [self] in
            if cancels {
                say(
                    "the cluster did not confirm that the job is cancelled (repeat that with: coterie gather cancel \(handle.id))"
                )
            }
            Invocation.end(code)
        }
        var progress = handle.job.progress(now: handle.logTime)
        if cancels {
            do {
                try await display.client.schedule(.cancelGather(id: handle.id))
                if !isQuiet { say(GatherReport.cancelled(progress, id: handle.id)) }
                progress.cancelRest()
                try writeSummary(progress, handle.job, state: .cancelled)
                if !isQuiet {
                    await EarlierStages(before: handle.id, display.client).stillRunning().map(say)
                }
            } catch { say("the job could not be cancelled: \(error.message)") }
        } else if !isQuiet {
            await printer.stop(handle)
            if !handle.job.state.isTerminal { say("gather \(handle.id) continues: coterie gather attach \(handle.id)") }
        }
        line.clear()
        Invocation.end(code)
    }

    // MARK: - Progress

    private func sayCacheNotices(of job: ScatterJob) {
        job.cacheNotices.dropFirst(saidCacheNotices).forEach(say)
        saidCacheNotices = job.cacheNotices.count
    }

    private func showProgress(_ handle: JobHandle, _ notices: WaitNotices) async {
        let began = loop.now
        var (rate, rates): (WorkRate, [String: WorkRate]) = (WorkRate(now: began), [:])
        var (said, turns): ([WaitReason], Int) = ([], 0)
        let pipeline = PipelineWatch(of: handle.id, client: display.client, loop: loop, say: say)
        defer { pipeline.stop() }
        while true {
            await loop.sleep(.milliseconds(250))
            guard (try? handle.checkOpen()) != nil, !handle.job.state.isTerminal, !isEnding else { return }
            let job = handle.job
            turns += 1
            sayCacheNotices(of: job)
            await restarts.report(job.history.restarts, of: job.id)
            for warning in checkpointNotices.fresh(job.checkpoints.warnings) {
                line.clear()
                writeWarning(warning)
            }
            if line.isShown {
                rate.add(done: UInt64(job.settledCount), now: loop.now)
                for share in job.status.nodes {
                    rates[share.node, default: WorkRate(now: began)].add(done: UInt64(share.done), now: loop.now)
                }
                let text =
                    GatherReport.progress(
                        job.progress(now: handle.logTime), rate: rate, knowsTotal: job.inputEnded)
                    + (job.isHeld ? ", held" : "")
                var stages: [String] = pipeline.documents.dropLast(job.awaitsSources ? 0 : 1).map(PipelineReport.line)
                if !job.awaitsSources { stages.append(stages.isEmpty ? text : "\(job.id)  \(text)") }
                let lines: [String] =
                    stages.suffix(JobFollower.progressLines)
                    + GatherReport.nodes(
                        job.status.nodes, rates: rates, limit: max(0, JobFollower.progressLines - stages.count))
                if let first = lines.first { line.show(first, more: Array(lines.dropFirst())) }
            }
            // Start with the reasons for waiting that the job's record has. The record does not say why pods have no
            // node, so that reason comes from an occasional query for the job's document.
            var blockers: [WaitReason] = job.waits
            let lacksLeaves: Bool = !job.spec.sharesSlots && job.status.running < job.spec.parallel
            if blockers.isEmpty {
                guard turns % (job.status.running == 0 ? 4 : 20) == 0,
                    let document = try? await display.client.query(.gather(job.id))
                else { continue }
                // The record lists the shards of a stuck root or leaf as running.
                blockers = [WaitReason](inGather: document).filter {
                    job.status.running == 0 || lacksLeaves || $0.isAboutSilentPod
                }
            }
            blockers = blockers.filter {
                notices.isDue($0.cause, text: $0.text) && !(line.isShown && $0.cause == .sourceRunning)
            }
            if !blockers.isEmpty, blockers != said { say(GatherReport.waiting(blockers, id: job.id)) }
            said = blockers
        }
    }
}
