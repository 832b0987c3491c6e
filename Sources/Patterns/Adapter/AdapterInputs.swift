// The input files of the record adapter (`coterie adapter`). Several inputs can go into one output, for example a log
// file and its rotated predecessors, so inputs are grouped by output. Only a limited number is open at a time; the
// others have just a checkpoint (a saved read position). ``RecordConverter`` and ``RecordFilter`` share this code.
import PatternKit
import EventLoop
import Glibc
import Model
import Protocol
import Wire

/// An output file and the open input files that go into it, oldest first.
final class AdapterGroup {
    let name: String
    let path: String
    var inputs: [AdapterInput] = []
    var output: AppendedOutput?
    var writer: RecordWriter?
    /// The time of the next attempt after a failure.
    var retryAt = MonotonicTime.zero
    /// True while a filter runs for this output.
    var hasFilter: Bool = false
    /// What the filter has printed after its answer was acknowledged, until that is in the output.
    var lateLines: [UInt8] = []
    /// `setAsideInRow` counts the records that were moved to the `.failed` file because the `--filter` command fails on
    /// them. `stalls` counts the batches that were given up. Both are reset when the filter accepts a record.
    var setAsideInRow: Int = 0
    var stalls: BackOff = BackOff(first: .seconds(1), longest: .seconds(60))

    init(name: String, path: String) {
        self.name = name
        self.path = path
    }

    /// The file for the records that cannot be converted.
    var failedPath: String { "\(path.parentDirectory)/.\(name).failed" }
}

/// A record that was taken from an input's buffer.
struct TakenRecord {
    let record: AdapterRecord
    /// The line at which it begins.
    let line: UInt64
    /// Its bytes in the input, which end at `end`.
    let bytes: ArraySlice<UInt8>
    let end: InputPosition
    /// The input's count of invalid records when this one was taken.
    let skippedBefore: Int
}

/// All input files, grouped by output.
final class AdapterInputs {
    private let options: RecordAdapterOptions
    private let source: RecordSource
    private let loop: EventLoop
    private let checkpoints: CheckpointFile
    private let outputs: OutputHistory
    /// Nil until the first scan.
    private var unclaimed: UnclaimedCheckpoints?
    /// Nil with `--filter`.
    private var skippedRuns: SkippedRuns?
    /// The files whose skipped records are to be read again, until they are opened.
    private var rewound: Set<FileIdentity> = []
    let findings: AdapterFindings
    private let report: Report
    /// The open groups.
    private(set) var groups: [AdapterGroup] = []
    /// Groups that have changed and wait to be opened.
    private var waiting = FIFO<[FoundFile]>()
    /// The size and times that each closed file had when it was completely processed.
    private var finished: [FileIdentity: FileStamp] = [:]
    /// The lengths of the outputs according to the last run's checkpoints, until each output is opened.
    private var recordedLengths: [FileIdentity: UInt64] = [:]
    private let openLimit: Int
    private var problems = LastingProblems()
    /// The names of the files for which `--report` was suggested.
    private var hinted: Set<String> = []
    /// True once the adapter is stopping. Incomplete records are then processed without waiting for more bytes.
    var isFinishing: Bool = false
    /// True if a file could not be opened or read at the stop.
    private(set) var hasUnreadable: Bool = false
    private var reports: (since: MonotonicTime, made: Int, suppressed: Int)

    private static let reportsPerSecond = 20

    init(
        loop: EventLoop, options: RecordAdapterOptions, source: RecordSource, checkpoints: CheckpointFile,
        outputs: OutputHistory, findings: AdapterFindings, report: @escaping Report
    ) {
        self.findings = findings
        self.loop = loop
        self.options = options
        self.source = source
        self.checkpoints = checkpoints
        self.outputs = outputs
        self.report = report
        reports = (loop.now, 0, 0)
        // A group needs a descriptor for its output, and usually one or two for inputs.
        openLimit = max(1, min(128, (sysconf(Int32(_SC_OPEN_MAX)) - 32) / 4))
        for checkpoint in checkpoints.checkpoints.values {
            recordedLengths[checkpoint.output] = max(recordedLengths[checkpoint.output] ?? 0, checkpoint.outputOffset)
        }
        guard case .records = options.work else { return }
        let runs = SkippedRuns(options: options, source: source)
        do throws(CoterieError) {
            rewound = try runs.rewind(checkpoints)
            skippedRuns = runs
        } catch {
            report("adapter: skipped records cannot be read again: \(error.message)")
        }
    }

    func isUnchanged(_ file: FoundFile) -> Bool { finished[file.identity] == file.stamp }
    func isReading(_ name: String) -> Bool { groups.contains { $0.name == name } }

    var backlog: (waiting: Int, unreadBytes: Int) {
        groups.flatMap(\.inputs).reduce((0, 0)) { ($0.0 + $1.unanswered, $0.1 + $1.file.unreadBytes) }
    }

    /// True if changed files cannot be opened until other groups are closed.
    var hasWaiting: Bool { !waiting.isEmpty }

    // MARK: - Opening and closing

    /// Updates the inputs after a scan of the watched directories.
    func reconcile(_ found: [FoundFile]) {
        problems.beginScan()
        reportSuppressed()
        var files = Dictionary(grouping: found, by: \.name)
        let present = Set(found.lazy.map(\.identity))
        if unclaimed == nil {
            unclaimed = UnclaimedCheckpoints(
                checkpoints.checkpoints.values.filter {
                    !present.contains($0.file) && $0.file != FileIdentity(name: $0.name)
                })
        }
        for file in unclaimed?.claim(found.lazy.map { ($0.identity, $0.name) }) ?? [] { checkpoints.remove(file) }
        for group in groups { update(group, files.removeValue(forKey: group.name) ?? [], present: present) }
        groups.removeAll { $0.inputs.isEmpty && $0.lateLines.isEmpty }
        // Groups that waited longest stay in front.
        let names = waiting.takeAll().map { $0[0].name } + found.lazy.filter { !self.isUnchanged($0) }.map(\.name)
        for name in names { if let group = files.removeValue(forKey: name) { waiting.append(group) } }
        let held = Set(groups.lazy.flatMap(\.inputs).map(\.file.identity))
        forget { !present.contains($0) && !held.contains($0) }
        skippedRuns?.remove { checkpoints.checkpoints[$0] == nil }
        for identity in finished.keys.filter({ !present.contains($0) }) { finished[identity] = nil }
        _ = openWaiting()
    }

    /// Removes the checkpoints of files that are gone. A restart truncates each output to the greatest length that its
    /// checkpoints record. So the remaining checkpoints of the same output inherit the length from the removed ones.
    private func forget(where isGone: (FileIdentity) -> Bool) {
        var lengths: [FileIdentity: UInt64] = [:]
        for (file, checkpoint) in checkpoints.checkpoints where isGone(file) {
            lengths[checkpoint.output] = max(lengths[checkpoint.output] ?? 0, checkpoint.outputOffset)
        }
        guard !lengths.isEmpty else { return }
        for var checkpoint in checkpoints.checkpoints.values.filter({ !isGone($0.file) }) {
            guard let length = lengths[checkpoint.output], length > checkpoint.outputOffset else { continue }
            checkpoint.outputOffset = length
            checkpoints.save(checkpoint)
        }
        checkpoints.remove { isGone($0) && unclaimed?.contains($0) != true }
        // An unclaimed checkpoint may outlive its output, and must not truncate a file that reuses the inode.
        for var checkpoint in checkpoints.checkpoints.values.filter({ isGone($0.file) }) {
            (checkpoint.output, checkpoint.outputOffset) = (FileIdentity(device: 0, inode: 0), 0)
            checkpoints.save(checkpoint)
        }
    }

    private func update(_ group: AdapterGroup, _ found: [FoundFile], present: Set<FileIdentity>) {
        var known = group.inputs
        var inputs: [AdapterInput] = []
        for item in found {
            guard let index = known.firstIndex(where: { $0.file.identity == item.identity }) else {
                if let input = open(item, isReplacement: found.count == 1) { inputs.append(input) }
                continue
            }
            let input = known.remove(at: index)
            input.file.isGone = false
            input.file.path = item.path
            input.file.isCurrent = item.isCurrent
            input.verify(now: loop.now, isFinishing: isFinishing)
            // If the file was copied and truncated by log rotation, its checkpoint has moved to the copy. So a stale
            // file that still has a checkpoint was rewritten in place.
            let isRewritten: Bool = checkpoints.checkpoints[item.identity] != nil
            if let current = input.isStale ? open(item, isReplacement: isRewritten) : input { inputs.append(current) }
        }
        // A file that was found under another name continues there, from its checkpoint.
        known.removeAll { present.contains($0.file.identity) && $0.unanswered == 0 }
        for input in known {
            input.file.isGone = true
            input.file.isCurrent = false
            input.verify(now: loop.now, isFinishing: isFinishing)
        }
        known.removeAll { $0.unanswered == 0 && ($0.acknowledged.offset >= $0.file.size || $0.isStale) }
        group.inputs = known + inputs
    }

    /// - Parameter isReplacement: true if the file has no rotated predecessor. If such a file is read from its start
    ///   although its output exists, it counts as a replacement of an earlier input.
    private func open(_ item: FoundFile, isReplacement: Bool) -> AdapterInput? {
        do throws(CoterieError) {
            let checkpoint: Checkpoint? = checkpoints.checkpoints[item.identity]
            // A file that was truncated after the directory scan waits for the next scan, which looks for the copy that
            // log rotation made.
            if item.isCurrent, !item.isRewritten, checkpoint?.isOutdated(by: item.path) == true {
                hasUnreadable = isFinishing
                if isFinishing {
                    report("adapter: \(item.path) was truncated during the stop; the next start reads it")
                }
                return nil
            }
            guard
                let file = try TailedFile(
                    path: item.path, name: item.name, identity: item.identity, checkpoint: checkpoint)
            else { return nil }
            file.isCurrent = item.isCurrent
            file.grown = loop.now
            finished[item.identity] = nil
            let input = AdapterInput(file: file, checkpoint: checkpoint, source: source, options: options)
            if rewound.remove(item.identity) != nil, !item.isRewritten, file.bufferOffset == checkpoint?.offset {
                tell("\(item.path): the last records, which were skipped with other options, are read again")
                return input
            }
            guard file.bufferOffset == 0 else { return input }
            // Save a checkpoint at once, so that later scans recognize the file after a rotation.
            acknowledgeAll(input, output: nil)
            input.isReplacement =
                isReplacement && item.isCurrent && fileIdentity(options.outputPath(for: item.name)) != nil
            if input.isReplacement { suggestReports(for: item) }
            return input
        } catch {
            hasUnreadable = isFinishing
            findings.account.blocker = error.message
            if problems.isNew(error.message) { report("adapter: \(error.message)") }
            return nil
        }
    }

    private func suggestReports(for item: FoundFile) {
        if hinted.count >= 10_000 { hinted = [] }
        guard hinted.insert(item.name).inserted else { return }
        let remedy: String =
            if case .filter = options.work { "--report with --convert" } else { "--report" }
        tell(
            "\(item.path) was rewritten or replaced, and is read from its start as a log; "
                + "if it is a whole document that should replace its output, use \(remedy)")
    }

    /// Opens waiting groups, and closes idle groups to make room. Returns true if a group was opened.
    func openWaiting() -> Bool {
        if groups.count + waiting.count > openLimit { groups.removeAll(where: closes) }
        var opened = false
        while groups.count < openLimit, let files = waiting.popFirst() {
            let group = AdapterGroup(name: files[0].name, path: options.outputPath(for: files[0].name))
            group.inputs = files.compactMap { open($0, isReplacement: files.count == 1) }
            guard !group.inputs.isEmpty else { continue }
            groups.append(group)
            opened = true
        }
        return opened
    }

    /// Returns true if the group can be closed, and records which of its files are completely processed. The next scan
    /// reopens the group if any file is not.
    private func closes(_ group: AdapterGroup) -> Bool {
        let hasFailed = loop.now < group.retryAt
        guard !group.hasFilter, group.lateLines.isEmpty else { return false }
        guard group.inputs.allSatisfy({ ($0.readStamp != nil || hasFailed) && $0.unanswered == 0 && !$0.file.isGone })
        else { return false }
        for input in group.inputs where input.file.buffer.isEmpty || input.isHeld {
            guard input.readStamp == input.verified, input.readStamp?.size == input.file.readOffset else { continue }
            finished[input.file.identity] = input.readStamp
        }
        return true
    }

    /// Opens the output if it is not open, and opens it again if its path now leads to another file or none. True if it
    /// opened a file.
    func openOutput(of group: AdapterGroup) throws(CoterieError) -> Bool {
        if let output = group.output, output.isInPlace { return false }
        group.output = nil
        // Opening cuts off what a crash has left beyond the checkpoints, so it comes before any renaming.
        let found = try AppendedOutput(path: group.path) { recordedLengths.removeValue(forKey: $0) }
        let isRenamed: Bool = try outputs.prepareToContinue(outputOf: group.name, head: found.head)
        group.output = isRenamed ? try AppendedOutput(path: group.path, recorded: { _ in nil }) : found
        return true
    }

    /// Renames a CSV output whose header lacks the `added` columns, and opens a new one for the records of `input`.
    func beginOutput(of group: AdapterGroup, for input: AdapterInput, added: [String]) throws(CoterieError) {
        group.output = nil
        let names: String = added.prefix(10).joined(separator: ", ")
        try outputs.keep(options.outputName(for: group.name), because: "has no column for \(names)")
        _ = try openOutput(of: group)
        // The checkpoint must name the new output, so that a restart cuts off a batch that was not acknowledged.
        guard let output = group.output, var checkpoint = checkpoints.checkpoints[input.file.identity] else { return }
        (checkpoint.output, checkpoint.outputOffset) = (output.identity, output.length)
        if let error = checkpoints.save(checkpoint) { throw error }
    }

    /// Appends the filter's late lines. They stay with the group until that succeeds, because no record brings them back.
    func writeLateLines(of group: AdapterGroup) throws(CoterieError) {
        guard !group.lateLines.isEmpty else { return }
        _ = try openOutput(of: group)
        if let error = group.output?.append(group.lateLines) { throw error }
        group.lateLines = []
        if let input = group.inputs.last { acknowledge(input, to: input.acknowledged, output: group.output) }
    }

    /// The content of a Prometheus output, if the adapter can continue it.
    func earlierSeries(of group: AdapterGroup) throws(CoterieError) -> [UInt8] {
        let content: [UInt8] = readPrefix(ofFile: group.path, limit: 16 << 20)
        return try outputs.prepareToContinue(outputOf: group.name, head: content) ? [] : content
    }

    // MARK: - Reading

    /// Reads up to 64 KiB more of a file. The result says whether more bytes may follow those in the buffer. Nil if
    /// there is nothing to process now.
    func read(_ input: AdapterInput, in group: AdapterGroup) -> AdapterInput.Ending? {
        let file = input.file
        let stamp = file.stamp
        input.verify(now: loop.now, isFinishing: isFinishing)
        let step = input.isStale ? .truncated : file.read(limit: 65_536)
        input.readStamp = stamp
        switch step {
        case .read:
            file.grown = loop.now
            input.readStamp = nil
            input.isHeld = false
            if input.rejoinLine() {
                tell(
                    "\(file.path):\(file.line + 1): the line went on after its beginning was taken for the last record; "
                        + "the whole line follows it in the output; raise --settle")
            }
            return .open
        case .end:
            guard !file.buffer.isEmpty else { return nil }
            return ending(of: input, in: group, stamp: stamp)
        case .truncated: return nil
        case .failed(let why):
            let problem = "cannot read \(file.path): \(why)"
            hasUnreadable = isFinishing
            findings.account.blocker = problem
            if problems.isNew(problem) { report("adapter: \(problem)") }
            return nil
        }
    }

    func hasWriter(_ file: TailedFile) -> Bool {
        findings.hasWriter(file.hasWriter, name: file.name, path: file.path, size: file.size)
    }

    /// Decides how to treat the bytes at a file's end that are not yet known to be a whole record. Nil means to wait.
    private func ending(of input: AdapterInput, in group: AdapterGroup, stamp: FileStamp) -> AdapterInput.Ending? {
        let file = input.file
        var now = timespec()
        clock_gettime(CLOCK_REALTIME, &now)
        let age = (now.tv_sec * 1_000_000_000 + now.tv_nsec - Int(clamping: stamp.modified)) / 1_000_000
        let quiet = max(loop.now - file.grown, .milliseconds(1) * min(max(age, 0), 86_400_000))
        // After a rename, the writer may still write to the old file for a moment.
        if file.isGone || (!file.isCurrent && group.inputs.last !== input) {
            return isFinishing || quiet > .seconds(1) || file.hasWriter == false ? .final : nil
        }
        guard !input.isHeld, isFinishing || quiet >= options.settle else { return nil }
        // Wait while a writer has the file open. A program that buffers its output can pause in the middle of a line
        // for any length of time.
        if let last = file.buffer.last, !Lines.isEnding(last), hasWriter(file) {
            if !input.saidWaiting {
                tell("\(file.path): the last line waits for its end, or for its writer to close the file")
            }
            input.saidWaiting = true
            return nil
        }
        return .settled
    }

    /// Takes the whole records out of the buffer. What is not a record is reported, and added to the input's `failed`,
    /// which the caller must write before it acknowledges the input.
    func take(from input: AdapterInput, in group: AdapterGroup, ending: AdapterInput.Ending) -> [TakenRecord] {
        var taken: [TakenRecord] = []
        let file = input.file
        let buffer = file.buffer
        var at = 0
        var position: InputPosition = input.position
        while at < buffer.count {
            let line: UInt64 = position.line + 1
            let wasRejecting: Bool = input.reader.isRejecting
            let (step, end) = next(input, buffer, from: at, line: line, ending: ending)
            for note in input.reader.notes.take() { tell("\(file.path):\(line): \(note)") }
            if case .more = step { break }
            let piece: FailedRecords.Piece = FailedRecords.Piece(
                offset: position.offset, bytes: buffer[at..<end], beginsRecord: !wasRejecting,
                endsRecord: !input.reader.isRejecting)
            position.offset += UInt64(end - at)
            position.line += UInt64(Lines.count(buffer, in: at..<end))
            position.checksum = CRC32C.checksum(buffer[at..<end], continuing: position.checksum)
            at = end
            switch step {
            case .record(let record, _):
                taken.append(
                    TakenRecord(
                        record: record, line: line, bytes: piece.bytes, end: position, skippedBefore: input.skipped))
            case .bad(let error, _):
                input.failed.pieces.append(piece)
                skip(line: line, of: input, in: group, error.message)
            case .skip, .more: if wasRejecting { input.failed.pieces.append(piece) }
            }
        }
        input.consume(to: position)
        if ending != .open && file.buffer.isEmpty { input.mayContinueLine = true }
        return taken
    }

    private func next(
        _ input: AdapterInput, _ buffer: [UInt8], from at: Int, line: UInt64, ending: AdapterInput.Ending
    ) -> (step: RecordStep, end: Int) {
        var step = input.reader.next(buffer, from: at, isLast: ending == .final)
        if case .more = step, ending == .final { step = .skip(end: buffer.count) }
        if case .more = step, ending == .settled {
            var reader = input.reader
            step = reader.next(buffer, from: at, isLast: true)
            if case .bad(let error, _) = step {
                tell("\(input.file.path):\(line): waiting for the rest of the last record: \(error.message)")
                step = .more
            }
            if case .more = step { input.isHeld = true } else { input.reader = reader }
        }
        switch step {
        case .record(_, let end), .skip(let end), .bad(_, let end): return (step, end)
        case .more: return (step, at)
        }
    }

    /// Copies each invalid last record that still waits for its rest, because the input may end with the pod. The
    /// checkpoint stays before the record, since its writer may yet complete it.
    func setAsideUnfinished() throws(CoterieError) {
        for group in groups {
            for input in group.inputs where input.isHeld && !input.file.buffer.isEmpty {
                let rest: [UInt8] = input.file.buffer
                try FailedRecords.append(rest.last == 10 ? rest : rest + [10], to: group.failedPath)
                tell("\(input.file.path): its last record is unfinished; a copy is in \(group.failedPath)")
            }
        }
    }

    /// Rejects a record that was read well but cannot be converted, or of which `--records` finds such a part.
    func reject(_ taken: TakenRecord, of input: AdapterInput, in group: AdapterGroup, reasons: [String]) {
        let offset: UInt64 = taken.end.offset - UInt64(taken.bytes.count)
        input.failed.pieces.append(FailedRecords.Piece(offset: offset, bytes: taken.bytes))
        for why in reasons { skip(line: taken.line, of: input, in: group, why) }
    }

    /// Reports an invalid record. It is counted once it is acknowledged, because a failed write makes it be read again.
    private func skip(line: UInt64, of input: AdapterInput, in group: AdapterGroup, _ why: String) {
        input.skipped += 1
        tell(error: "\(input.file.path):\(line): skipped: \(why); set aside in \(group.failedPath)")
    }

    /// Saves that `input` is processed up to `position`, and how long the output is at this point. Without an output, the
    /// length in the last checkpoint stays.
    func acknowledge(_ input: AdapterInput, to position: InputPosition, output: AppendedOutput?) {
        let runStart: Checkpoint? = startOfSkippedRun(in: input)
        input.converted = nil
        input.acknowledged = position
        findings.account.failed += input.skipped
        input.skipped = 0
        var checkpoint: Checkpoint = input.checkpoint(at: position)
        if let output {
            checkpoint.output = output.identity
            checkpoint.outputOffset = output.length
        } else if let last = checkpoints.checkpoints[checkpoint.file], last.name == checkpoint.name {
            checkpoint.output = last.output
            checkpoint.outputOffset = last.outputOffset
        }
        if let error = checkpoints.save(checkpoint) { tell("\(error)") }
        do throws(CoterieError) { try skippedRuns?.record(from: runStart, to: checkpoint) } catch { tell("\(error)") }
    }

    /// Where the records begin that were skipped since the last converted one; nil if there are none.
    private func startOfSkippedRun(in input: AdapterInput) -> Checkpoint? {
        guard let skippedRuns else { return nil }
        if let (end, skipped) = input.converted { return input.skipped > skipped ? input.checkpoint(at: end) : nil }
        let last: Checkpoint = input.checkpoint(at: input.acknowledged)
        return skippedRuns.start(ofRunTo: last) ?? (input.skipped > 0 ? last : nil)
    }

    /// Acknowledges everything that was taken from the buffer.
    func acknowledgeAll(_ input: AdapterInput, output: AppendedOutput?) {
        guard !input.reader.isSkipping else { return }
        acknowledge(input, to: input.position, output: output)
    }

    // MARK: - Messages

    /// Reports why input was not delivered, and keeps that as the account's last error.
    func tell(error: String) {
        findings.account.lastError = error
        tell(error)
    }

    /// Reports something about the data, at a limited rate.
    func tell(_ message: String) {
        if loop.now - reports.since >= .seconds(1) {
            reportSuppressed()
            reports = (loop.now, 0, 0)
        }
        reports.made += 1
        if reports.made <= AdapterInputs.reportsPerSecond {
            report("adapter: \(message)")
        } else {
            reports.suppressed += 1
        }
    }

    func reportSuppressed() {
        if reports.suppressed > 0 {
            report("adapter: \(reports.suppressed) more messages about the data are not shown")
        }
        reports.suppressed = 0
    }
}
