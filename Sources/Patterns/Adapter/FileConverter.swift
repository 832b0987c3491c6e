// `coterie adapter --report` and `--convert CMD`: converts each input as a whole file. The output gets its name only
// after the conversion has succeeded, so readers never see half a file. An input counts as whole when it has not changed
// for a while (`settle`), and no program has it open for writing.
import PatternKit
import EventLoop
import Glibc
import Model
import Protocol
import Wire

final class FileConverter: AdapterEngine {
    enum Method {
        /// A shell command, from stdin to stdout.
        case command(String)
        case builtIn(ReportConversion)
    }

    /// A file that waits for its conversion.
    private struct Candidate {
        var input: FoundFile
        /// The time since which the output has been out of date.
        let since: MonotonicTime
        /// Do not convert the file before this time, because it has just changed, or the last attempt failed.
        var due: MonotonicTime
        var backOff: BackOff = BackOff(first: .seconds(1), longest: .seconds(60))
        var saidWaiting: Bool = false
    }

    /// A conversion, with its input and its temporary output.
    private struct Run {
        let input: FoundFile
        let source: Int32
        let target: Int32
        var child: ChildCommand?
        /// An error in the input that does not prevent the output from being published; nil if there is none.
        var fault: String?
        /// During the stop: how far the command had read and written, and when that last changed.
        var progress: (bytes: Int, at: MonotonicTime)?
    }

    private let loop: EventLoop
    private let options: RecordAdapterOptions
    private let method: Method
    private let checkpoints: CheckpointFile
    private let outputs: OutputHistory
    private let findings: AdapterFindings
    private let report: Report
    private let timer: LoopTimer
    /// A checksum of the options that affect the output. It is stored in checkpoints, so that a restart with different
    /// options converts the files again.
    private let recipe: UInt32
    /// The files that wait for conversion, by input name.
    private var candidates: [String: Candidate] = [:]
    private var order: ArraySlice<String> = []
    private var running: [String: Run] = [:]
    /// The warnings of each file's last conversion, which the next one does not repeat.
    private var warnings: [String: [String]] = [:]
    private var stopping: (since: MonotonicTime, done: (Bool) -> Void)?
    private var isComplete: Bool = true
    /// The checkpoints of outputs that were published despite an error. They stay in memory only, so that a restarted
    /// adapter converts the file again and reports the error too.
    private var faulty: [FileIdentity: Checkpoint] = [:]

    private static let runLimit: Int = 2
    private static let pollInterval: TimeSpan = .milliseconds(100)

    init(
        loop: EventLoop, options: RecordAdapterOptions, method: Method, checkpoints: CheckpointFile,
        outputs: OutputHistory, findings: AdapterFindings, report: @escaping Report
    ) {
        self.findings = findings
        self.loop = loop
        self.options = options
        self.method = method
        self.checkpoints = checkpoints
        self.outputs = outputs
        self.report = report
        timer = LoopTimer(loop: loop)
        let settings: String = "\(options.work) \(options.reading) \(options.series) \(options.shape)"
        // Options that are not given add nothing, so that the checkpoints of earlier releases stay valid.
        let output: [String?] = [options.outName.map { "\($0)" }, options.outDelimiter.map { "\($0)" }]
        let all: String = (options.isReport ? settings : "") + output.compactMap { $0 }.joined()
        recipe = all.isEmpty ? 0 : CRC32C.checksum(all.utf8)
    }

    // MARK: - Checkpoints

    /// The checkpoint of a converted file: a stored record of its size and times, which prevents a second conversion of
    /// the same content. It is keyed by name and not by inode, because one file may have several names.
    private func checkpoint(_ file: FoundFile) -> Checkpoint {
        Checkpoint(
            file: FileIdentity(name: file.name), offset: file.stamp.size, headLength: 0, headChecksum: recipe,
            output: file.identity, outputOffset: file.stamp.changed, modified: file.stamp.modified,
            name: lastComponent(file.name))
    }

    /// Converts a checkpoint of an earlier release, which was keyed by the input's device and inode instead of its
    /// name.
    private func upgradeCheckpoint(of file: FoundFile) {
        guard !options.isReport, let old = checkpoints.checkpoints[file.identity], old.name == file.name,
            old.offset == file.stamp.size, old.modified == file.stamp.modified
        else { return }
        checkpoints.save(checkpoint(file))
    }

    func isUnchanged(_ file: FoundFile) -> Bool {
        let key: FileIdentity = FileIdentity(name: file.name)
        return (faulty[key] ?? checkpoints.checkpoints[key]) == checkpoint(file)
    }

    /// Always false: this engine keeps no converted file open, so only a directory scan notices a change.
    func isReading(_ name: String) -> Bool { false }

    var backlog: (waiting: Int, unreadBytes: Int) { (running.count, 0) }

    // MARK: - Waiting

    func reconcile(_ found: [FoundFile]) {
        var next: [String: Candidate] = [:]
        order = []
        for file in found {
            upgradeCheckpoint(of: file)
            guard !isUnchanged(file) else { continue }
            var candidate: Candidate =
                candidates[file.name] ?? Candidate(input: file, since: loop.now, due: loop.now + options.settle)
            update(&candidate, to: file)
            if stopping != nil { candidate.due = .zero }
            next[file.name] = candidate
            order.append(file.name)
        }
        candidates = next
        let present: Set<FileIdentity> = Set(found.lazy.map { FileIdentity(name: $0.name) })
        checkpoints.remove { !present.contains($0) }
        faulty = faulty.filter { present.contains($0.key) }
        warnings = warnings.filter { present.contains(FileIdentity(name: $0.key)) }
        pump()
    }

    private func update(_ candidate: inout Candidate, to file: FoundFile) {
        guard file != candidate.input else { return }
        // A file may be replaced so often that it never stays unchanged for `settle`. If it was renamed into place
        // after its last write, it counts as complete without that wait.
        let isRenamed: Bool = file.identity != candidate.input.identity && file.stamp.changed > file.stamp.modified
        let waited: TimeSpan = loop.now - candidate.since
        let isDue: Bool = stopping != nil || (isRenamed && file.stamp.size > 0 && waited >= options.settle)
        if !isDue, candidate.due > loop.now, candidate.due != .distantFuture, candidate.backOff.failures == 0,
            waited > options.settle * 10
        {
            explainWait(&candidate, "it keeps changing; if it is whole between the changes, lower --settle")
        }
        candidate.input = file
        candidate.due = isDue ? loop.now : loop.now + options.settle
        candidate.backOff.reset()
    }

    private func explainWait(_ candidate: inout Candidate, _ why: String) {
        if !candidate.saidWaiting { report("adapter: \(candidate.input.path) waits: \(why)") }
        candidate.saidWaiting = true
    }

    func pump() {
        if stopping != nil { endSilentRuns() }
        var soonest: MonotonicTime = .distantFuture
        order = order.drop { candidates[$0] == nil }
        for name in order where running[name] == nil {
            // `pump` is called again when a running conversion ends.
            if running.count >= FileConverter.runLimit { break }
            guard var candidate = candidates.removeValue(forKey: name),
                let file = FoundFile(path: candidate.input.path, name: name)
            else { continue }
            update(&candidate, to: file)
            candidates[name] = candidate
            if candidate.due <= loop.now { begin(candidate) }
            if running[name] == nil, let due = candidates[name]?.due { soonest = min(soonest, due) }
        }
        if let done = stopping?.done {
            guard !running.isEmpty || !candidates.isEmpty else {
                stopping = nil
                timer.close()
                return done(isComplete)
            }
            soonest = min(soonest, loop.now + FileConverter.pollInterval)
        }
        guard soonest != .distantFuture else { return }
        timer.start(after: soonest > loop.now ? soonest - loop.now : FileConverter.pollInterval) { [weak self] in
            self?.pump()
        }
    }

    private func waitForWriter(_ name: String) {
        guard var candidate = candidates[name] else { return }
        let why: String = "a program has it open for writing, or has just changed it"
        if let stopping, loop.now - stopping.since > .seconds(1) { return failed(candidate.input, why) }
        if loop.now - candidate.since >= options.settle { explainWait(&candidate, why) }
        candidate.due = loop.now + FileConverter.pollInterval
        candidates[name] = candidate
    }

    // MARK: - Converting

    private func outputPath(_ input: FoundFile) -> String { options.outputPath(for: input.name) }

    private func begin(_ candidate: Candidate) {
        let input: FoundFile = candidate.input
        let source: Int32 = open(input.path, O_RDONLY | O_CLOEXEC | O_NONBLOCK)
        guard source >= 0 else { return failed(input, cannotRead(input.path, errno)) }
        guard isWhole(source, input) else {
            close(source)
            return waitForWriter(input.name)
        }
        var run: Run
        do throws(CoterieError) {
            try ReplacedOutput.makeDirectories(for: input.name, in: options.out)
            run = Run(input: input, source: source, target: try ReplacedOutput.openTemporary(outputPath(input)))
        } catch {
            close(source)
            return failed(input, error.message)
        }
        do throws(CoterieError) {
            switch method {
            case .builtIn(let conversion):
                let (said, fault) = try conversion.run(source: source, path: input.path, target: run.target)
                run.fault = fault
                for line in said where warnings[input.name]?.contains(line) != true { report("adapter: \(line)") }
                warnings[input.name] = said.isEmpty ? nil : said
                end(run, error: nil)
            case .command(let command):
                run.child = try ChildCommand(
                    loop: loop, words: commandWords([command]),
                    line: CheckedLine(command: [command], isStrict: options.isStrict),
                    environment: ["COTERIE_INPUT": input.path],
                    input: .descriptor(source), output: .descriptor(run.target)
                ) { [weak self] code in self?.exited(input.name, code) }
                running[input.name] = run
            }
        } catch {
            end(run, error: error)
        }
    }

    /// True if the open file is unchanged since the scan and has no writer. If another file has taken its path in the
    /// meantime, the open file still counts as unchanged, because its content is the same.
    private func isWhole(_ source: Int32, _ input: FoundFile) -> Bool {
        var info = stat()
        let isReplaced: Bool = fileIdentity(input.path) != input.identity
        // Write events for the path of a replaced file describe the new file, so they must not be used here.
        let leased: Bool? = isOpenForWriting(source) ?? (isReplaced ? false : nil)
        guard !findings.hasWriter(leased, name: input.name, path: input.path, size: input.stamp.size),
            fstat(source, &info) == 0, FileIdentity(info) == input.identity
        else { return false }
        var stamp = FileStamp(info)
        if fileIdentity(input.path) != input.identity { stamp.changed = input.stamp.changed }
        return stamp == input.stamp
    }

    private func exited(_ name: String, _ code: Int32) {
        guard let run = running.removeValue(forKey: name) else { return }
        let why: String = code >= 128 ? "was ended by signal \(code - 128)" : "ended with \(code)"
        end(run, error: code == 0 ? nil : CoterieError(.failed, "the command \(why)"))
        pump()
    }

    /// Publishes or discards the output.
    private func end(_ run: Run, error: CoterieError?) {
        let input: FoundFile = run.input
        let path: String = outputPath(run.input)
        let wasWhole: Bool = isWhole(run.source, input)
        close(run.source)
        close(run.target)
        guard wasWhole else {
            ReplacedOutput.discard(path)
            return waitForWriter(input.name)
        }
        do throws(CoterieError) {
            if let error { throw error }
            try outputs.prepareToReplace(outputOf: input.name)
            try ReplacedOutput.commit(path)
        } catch {
            ReplacedOutput.discard(path)
            return failed(input, error.message, isLasting: error.code == .badInput)
        }
        if candidates[input.name]?.input == input { candidates[input.name] = nil }
        findings.set(fault: run.fault, of: input.name)
        findings.account.delivered += 1
        let converted: Checkpoint = checkpoint(input)
        faulty[converted.file] = run.fault == nil ? nil : converted
        guard run.fault == nil else { return checkpoints.remove(converted.file) }
        if let error = checkpoints.save(converted) { report("adapter: \(error)") }
    }

    /// Reports a failed conversion and schedules a retry, at intervals that grow up to a minute. With `isLasting`, the
    /// input itself is invalid, so the retry waits until the file changes.
    private func failed(_ input: FoundFile, _ why: String, isLasting: Bool = false) {
        guard var candidate = candidates[input.name], candidate.input == input else { return }
        let problem: String = "adapter: \(input.path) is not converted: \(why)"
        findings.set(fault: "\(input.path): \(why)", of: input.name)
        // Count each version of a file once, however often it is tried.
        findings.account.fail("\(input.path): \(why)", count: candidate.backOff.failures == 0 ? 1 : 0)
        guard stopping == nil else {
            isComplete = false
            candidates[input.name] = nil
            return report(problem)
        }
        let delay: TimeSpan = candidate.backOff.next()
        candidate.due = isLasting ? .distantFuture : loop.now + delay
        candidates[input.name] = candidate
        report(problem + (isLasting ? "; its output stays as it is" : "; tried again in \(delay)"))
    }

    // MARK: - The stop

    func stop(after found: [FoundFile], _ done: @escaping (Bool) -> Void) {
        stopping = (loop.now, done)
        reconcile(found)
    }

    func cancel() {
        guard stopping != nil else { return }
        for run in running.values { abort(run, "the adapter was stopped twice") }
        for candidate in candidates.values { failed(candidate.input, "the adapter was stopped twice") }
        pump()
    }

    private func endSilentRuns() {
        for (name, run) in running {
            // The command shares the offsets of both descriptors with this process, so the offsets show its progress.
            let bytes: Int = lseek(run.source, 0, SEEK_CUR) + lseek(run.target, 0, SEEK_CUR)
            if let progress = run.progress, progress.bytes == bytes {
                guard loop.now - progress.at >= options.grace else { continue }
                abort(run, "the command made no progress for \(options.grace); see --grace")
            } else {
                running[name]?.progress = (bytes, loop.now)
            }
        }
    }

    private func abort(_ run: Run, _ why: String) {
        run.child?.kill()
        run.child?.forget()
        running[run.input.name] = nil
        end(run, error: CoterieError(.failed, why))
    }
}
