// Writes the committed results of a job: output to standard output, the standard error of each shard as a group of
// lines, and output files into `--out`. Acknowledges the written results to the cluster, so that `gather attach` can
// resume and the cluster can delete them.
import CPlatform
import CommandKit
import EventLoop
import Glibc
import JobFiles
import Model
import ScatterClient
import ScatterCore
import ScatterGather
import ScatterJobs

final class ResultPrinter {
    static let bufferBytes = 256 << 10

    private(set) var isPipeClosed = false
    /// Whether the cluster has already deleted part of the result to free disk space.
    private(set) var isIncomplete = false
    /// A problem with the output that fails a job with `--strict`, even though its whole result was delivered. Without
    /// `--strict`, the same problem is only a warning.
    private(set) var doubt: CoterieError?
    private(set) var equalFailures: EqualFailures = EqualFailures()
    /// Where the job's files go, if anywhere.
    private(set) var folder: OutputFolder?

    private let display: JobDisplay
    private let line: ProgressLine
    private var buffer: ArraySlice<UInt8> = []
    /// Two positions in the job's sequence of results: `buffered` is after the last complete result in the buffer, and
    /// `written` is after the last result that was written out.
    private var position = (buffered: 0, written: 0)
    private var results: JobResults?
    private var isWriting = false
    private var isWidened = false
    private var isStopped = false
    private var failuresSeen = 0
    /// Whether a report follows that lists the shards whose standard error was left out as a repeat.
    private var foldsFailures: Bool = false
    private var headerWarning: String?
    private var folderWarning: String?
    private var files = FileNotes()
    private var delivery: FileDelivery?
    private var hasNamedKeptFiles: Bool = false
    /// Whether a returned file could not get its name. Cached here, because another thread uses the output
    /// folder while it installs files.
    private var hasClash = false
    /// The warning about the first result whose shell did not find a program, and the number of such results.
    private var missingProgram: (warning: String, count: Int)?

    init(_ display: JobDisplay, line: ProgressLine) {
        self.display = display
        self.line = line
    }

    /// Call this before the first result.
    func openFolder(for handle: JobHandle) async throws(CoterieError) {
        folder = try await handle.folder(named: display.folder)
        delivery = folder.map { FileDelivery(to: $0, on: display.loop) }
    }

    /// Call this when files have been installed.
    private func checkFolder() {
        hasClash = clash != nil
        guard !hasNamedKeptFiles, let notice = folder?.inPlace?.notice else { return }
        hasNamedKeptFiles = true
        line.clear()
        writeWarning(notice)
    }

    /// The error if a returned file could not get its name, which fails the delivery.
    var clash: CoterieError? { folder?.clashes.error }

    /// Whether some output files have not been saved locally, so that the cluster must keep them.
    private var lacksFiles: Bool { folder == nil ? files.hasFiles : hasClash }

    func print(_ handle: JobHandle) async throws(CoterieError) {
        let isMerged = handle.job.spec.merge != nil && !display.isUnmerged
        let start = display.resumes && !isMerged ? handle.job.delivered : 0
        if start > 0 {
            let place = handle.job.spec.unordered ? "what was delivered" : "shard \(start - 1)"
            line.report("scatter: continuing after \(place); for all of it: coterie gather result \(handle.id)")
        }
        position = (start, start)
        foldsFailures = display.follows || handle.job.state.isTerminal
        try await openFolder(for: handle)
        let results = JobResults(handle, from: start, follows: display.follows, onlyNotes: isMerged)
        let reader = results.reader
        self.results = results
        if display.acknowledgesParts, handle.job.spec.merge == nil {
            handle.loop.spawn { [self] in await acknowledgeParts(handle) }
        }
        while let result = try await next(of: reader) {
            try await showNotes(of: result)
            if !isMerged, try await !isPrintedByNextJob(result) { try await results.pass(result, to: write) }
            position.buffered = reader.position
            if buffer.isEmpty, delivery?.hasPending != true { position.written = position.buffered }
        }
        try await flush()
        headerWarning = results.headerWarning
        if isMerged, let merged = try await results.merged() {
            headerWarning = results.headerWarning
            if merged.head.state == .done {
                let text: [UInt8] = try await merged.standardError()
                await show(text, of: "merge", on: merged.head.node)
                noteMissingProgram(in: text, of: "the merge", on: merged.head.node)
            }
            files.add(merge: merged.head)
            if let folder {
                try await merged.installFiles(in: folder, isMerge: true, on: display.loop)
                checkFolder()
            }
            try await merged.read(.output, write)
        }
        try await flush()
        let job = handle.job
        // Check whether the output folder has files that are not from this job. That is possible only if this command
        // has delivered the whole result, because an earlier command may otherwise have put files of this job there.
        if let folder, start == 0, reader.releasedCount == 0, !display.isUnmerged {
            (doubt, folderWarning) = try await handle.check(folder)
        }
        if let headerDoubt = job.doubt(about: headerWarning, code: .failed) {
            doubt = headerDoubt
            headerWarning = nil
        }
        // A client that resumes has had the removed results before, unless they were intermediate.
        isIncomplete = reader.releasedCount > 0 && !isMerged && (!display.resumes || job.spec.intermediate)
        let isWhole = !display.isUnmerged && !lacksFiles && doubt == nil && !isIncomplete
        if isWhole, results.awaitsAcknowledgement {
            let isSkim: Bool = await !display.loop.blocking(PipeReader.hasReadAll)
            display.client.endsSessionWithNextCommand = !display.isFollowedByJob
            await results.acknowledgeAll(upTo: position.written, isSkim: isSkim)
        } else if display.acknowledgesParts {
            await acknowledge()
        }
    }

    /// Only the delivery of its files shows whether a shard is repeatable.
    private func isPrintedByNextJob(_ result: StoredResult) async throws(CoterieError) -> Bool {
        let shard: Int = result.head.shard
        guard result.size(of: .output) > 0, display.edits?.outdates(shard: shard) == true else { return false }
        try await flush()
        return folder?.inPlace?.record?.repeatable.contains(shard) == true
    }

    /// Reads the next result. If that fails, the files of the earlier results are still installed.
    private func next(of reader: ResultReader) async throws(CoterieError) -> StoredResult? {
        do { return try await reader.next(beforeWaiting: flush) } catch {
            try? await delivery?.flush()
            throw error
        }
    }

    /// Warnings about the result, such as unreturned files or a missing program.
    func warnings(_ job: ScatterJob) -> [String] {
        let missing: String? = missingProgram.map { $0.warning + ($0.count > 1 ? " (\($0.count) such results)" : "") }
        let remedy: String? = missing != nil && job.failures.isEmpty ? GatherReport.shippingHint : nil
        let discarded: String? = job.end.failure?.cause == .noProduct ? nil : files.warning(job: job.id)
        return [headerWarning, folderWarning, discarded, missing, remedy].compactMap { $0 } + job.warnings
    }

    /// What else the user should know beside the job's outcome.
    func hints(_ job: ScatterJob) -> [String] {
        var hints: [String] = folder == nil ? files.reminder(job: job.id).map { [$0] } ?? [] : []
        if job.spec.inPlace, folder == nil, files.hasFiles {
            hints.append("nothing is put in place, because no folder is recorded for this job on this machine")
        }
        if let skipped = delivery?.skipped, skipped > 0, !display.isFollowedByJob {
            hints.append("the files of \(skipped) of the shards were put in place before; --out DIR fetches them again")
        }
        if job.spec.resources.memoryBytes > 0,
            job.failures.contains(where: { $0.cause == .exited(128 + SIGKILL) || $0.cause == .signalled(SIGKILL) })
        {
            hints.append("a shard was killed, probably because it exceeded its memory limit; raise --memory")
        }
        if job.hasFailedFast, job.settledCount < job.shardCount || !job.inputEnded {
            let early: String = job.isSubmitted ? "" : ", before it had all its input, so it cannot be retried"
            hints.append("--fail-fast has stopped the job at its first failure" + early)
        }
        if isIncomplete, job.spec.intermediate {
            hints.append("its intermediate results have been removed to make room: \(ScatterJobMachine.rerunAdvice)")
        } else if isIncomplete {
            hints.append("a part of the result was delivered before, and has been removed to make room")
        }
        if job.spec.merge != nil, !display.isUnmerged, job.end.merged?.done.isEmpty != false, !job.done.isEmpty,
            job.state.isTerminal
        {
            hints.append("the merge has no result; for those of the shards: coterie gather result \(job.id) --unmerged")
        }
        return hints
    }

    /// Stops between two writes, and records how far the output has come.
    func stop(_ handle: JobHandle) async {
        isStopped = true
        for _ in 0..<100 where isWriting { await handle.loop.sleep(.milliseconds(10)) }
        if display.acknowledgesParts { await acknowledge() }
    }

    /// Tells the cluster how far the output has been written. Does nothing if output files were not fetched, because
    /// the cluster would delete them together with the acknowledged results.
    private func acknowledge() async {
        if !lacksFiles { await results?.acknowledge(upTo: position.written) }
    }

    private func acknowledgeParts(_ handle: JobHandle) async {
        while (try? handle.checkOpen()) != nil {
            await handle.loop.sleep(.milliseconds(250))
            await acknowledge()
        }
    }

    // MARK: - Standard error and files

    func showNotes(of result: StoredResult) async throws(CoterieError) {
        let head = result.head
        let text: [UInt8] = head.facts.errorBytes > 0 ? try await result.standardError() : []
        var isRepeat: Bool = false
        if head.state != .done {
            failuresSeen += 1
            let output: String = await result.failedOutputText()
            let isNew: Bool = equalFailures.add(
                head.shard, label: head.label, error: head.error, standardError: text, output: output)
            isRepeat = !isNew && foldsFailures
        }
        if !text.isEmpty, !isRepeat {
            // Avoid printing standard error twice. The final report quotes it for the first few failed shards, so it is
            // skipped here for those, unless it is too long to be quoted in full.
            let isInReport =
                head.state != .done && failuresSeen <= GatherReport.told
                && text.count <= GatherFailure.standardErrorBytes && text.count { $0 == 10 } <= GatherReport.lines
                && display.follows
            if !isInReport {
                try await flush()
                await show(text, of: "shard \(head.shard)", on: head.node)
            }
            if head.state == .done { noteMissingProgram(in: text, of: head.name, on: head.node) }
        }
        files.add(head)
        guard let delivery else { return }
        try await delivery.add(result)
        checkFolder()
    }

    private func noteMissingProgram(in standardError: [UInt8], of who: String, on node: String) {
        guard ResultDoubt(standardError: standardError) == .missingProgram else { return }
        let warning: String = missingProgram?.warning ?? ResultDoubt.missingProgram.warning(about: who, on: node)
        missingProgram = (warning, (missingProgram?.count ?? 0) + 1)
    }

    private func show(_ standardError: [UInt8], of part: String, on node: String) async {
        guard !standardError.isEmpty else { return }
        line.clear()
        ProgressLine.makeRoom()
        let text: [UInt8] = ShardMessages.text(of: standardError, prefix: "[\(part) on \(node)] ")
        // A pipe's reader may pause, and the job would lose a client whose loop waits for it. A terminal also has the
        // progress line, which must not be drawn meanwhile.
        if isTerminal(2) { writeErrorBytes(text) } else { await display.loop.blocking { writeErrorBytes(text) } }
    }

    // MARK: - Standard output

    func write(_ bytes: ArraySlice<UInt8>) async throws(CoterieError) {
        if buffer.count + bytes.count > ResultPrinter.bufferBytes { try await flush() }
        let isLarge: Bool = bytes.count > ResultPrinter.bufferBytes
        if buffer.isEmpty, isLarge { buffer = bytes } else { buffer.append(output: bytes) }
        if !isWidened, isLarge {
            isWidened = true
            coterie_widen_pipe(1)
        }
    }

    /// Writes on another thread, because the reader of the output may be slow. A shard's files appear before its output.
    func flush() async throws(CoterieError) {
        while isStopped { await display.loop.sleep(.seconds(1)) }
        if let delivery, delivery.hasPending {
            isWriting = true
            defer { isWriting = false }
            try await delivery.flush()
            checkFolder()
        }
        guard !buffer.isEmpty else { return position.written = position.buffered }
        let bytes = buffer
        let reached = position.buffered
        buffer = []
        isWriting = true
        line.output(isAtLineStart: false)
        let code = await display.loop.blocking { writeAll(1, bytes) }
        isWriting = false
        if bytes.last == 10 { line.output(isAtLineStart: true) }
        isPipeClosed = code == EPIPE
        if let code { throw CoterieError(.failed, "cannot write the result: \(errnoText(code))") }
        position.written = reached
    }
}
