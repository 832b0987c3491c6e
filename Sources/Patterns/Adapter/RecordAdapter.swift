// The record adapter (`coterie adapter`), after Burns and Oppenheimer's adapter pattern: watches files that an app
// writes in its own format, and writes them in a format that others can read. Directory events only make this faster. A
// scan every 0.9 seconds finds what they miss, because libuv reports neither lost events nor the first files of a new
// directory. Files are identified by device, inode and first bytes.
//
//     --watch globs ─scan─▶ inputs ─whole records─▶ engine ─▶ outputs of the same names in --out
//                                        checkpoints ◀──────────┘ (after each write)
import PatternKit
import EventLoop
import Glibc
import Model
import Protocol

/// Turns inputs into outputs, in one of three ways: logs with `--from` and `--to`, logs with `--filter`, or whole
/// files. All calls are made on the event loop.
protocol AdapterEngine: AnyObject {
    /// Updates the list of inputs after a scan, and processes them.
    func reconcile(_ found: [FoundFile])
    /// True if the file was processed as it is now.
    func isUnchanged(_ file: FoundFile) -> Bool
    /// True if the engine has the input of this name open, so that ``pump()`` reads new content without a directory
    /// scan.
    func isReading(_ name: String) -> Bool
    /// The items that are being converted, and the bytes that wait for that in the open inputs.
    var backlog: (waiting: Int, unreadBytes: Int) { get }
    /// Called when something may have been written to a known input.
    func pump()
    /// Processes the files that the last scan found, without waiting for them to stop changing. `done` is called when
    /// all work has ended, with false if some input was left unprocessed.
    func stop(after found: [FoundFile], _ done: @escaping (Bool) -> Void)
    /// Aborts the work that ``stop(after:_:)`` is still waiting for.
    func cancel()
}

public final class RecordAdapter: SuppliedContainer, ProgressSource {
    private let loop: EventLoop
    private let options: RecordAdapterOptions
    private let report: Report
    private let findings: AdapterFindings
    private var engine: (any AdapterEngine)?
    private var checkpoints: CheckpointFile?
    private var watchers: [String: DirectoryWatcher] = [:]
    private let rescanTimer: LoopTimer
    private let eventTimer: LoopTimer
    private var eventPending = false
    private var scanNeeded = false
    private var problems = LastingProblems()
    /// The earliest time of the next scan. Slow scans are spaced out, so that they take at most a fifth of the time.
    private var nextScan = MonotonicTime.zero
    private var outIdentity = FileIdentity(device: 0, inode: 0)
    /// For Prometheus: the paths of the last scan's inputs, by the names of their outputs.
    private var seriesSources: [String: String] = [:]
    private var stopped = false
    /// Called with the exit code when the adapter has stopped: 1 if some input could not be converted, otherwise 0.
    public var onExit: ((Int32) -> Void)?
    public var activeNotices: ActiveNotices { findings.activeNotices }
    public var flows: [FlowAccount] {
        var flow: FlowAccount = findings.account
        (flow.waiting, flow.unreadBytes) = engine?.backlog ?? (0, 0)
        return [flow]
    }

    public init(loop: EventLoop, options: RecordAdapterOptions, report: @escaping Report = reportToStandardError) {
        self.loop = loop
        self.options = options
        self.report = report
        findings = AdapterFindings(
            writers: WriterWatch(loop: loop, includesSubdirectories: options.isReport),
            account: FlowAccount(options.out, unit: options.takesWholeFiles ? "files" : "records"), report: report)
        rescanTimer = LoopTimer(loop: loop)
        eventTimer = LoopTimer(loop: loop)
    }

    public func start() throws(CoterieError) {
        guard !options.watch.isEmpty, options.watch.count <= RecordAdapterOptions.watchLimit else {
            throw CoterieError(.badInput, "between one and \(RecordAdapterOptions.watchLimit) --watch are needed")
        }
        try options.check()
        if mkdir(options.out, 0o755) != 0 && errno != EEXIST {
            throw CoterieError(.failed, "cannot make the directory \(options.out): \(String(cString: strerror(errno)))")
        }
        guard let out = directoryIdentity(options.out) else {
            throw CoterieError(.badInput, "--out \(options.out) is not a directory")
        }
        outIdentity = out
        for pattern in options.watch
        where directoryIdentity(options.isReport ? ReportSearch.root(of: pattern) : directory(ofPattern: pattern))
            == out
        {
            throw CoterieError(.badInput, "--watch \(pattern) would watch the adapter's own output in \(options.out)")
        }
        let checkpoints = try CheckpointFile(path: options.out + "/.coterie-adapter.checkpoints")
        self.checkpoints = checkpoints
        let outputs = try OutputHistory(options: options, checkpoints: checkpoints, report: report)
        switch options.work {
        case .records(let from, let to) where options.isReport:
            let conversion = ReportConversion(from: from, to: to, options: options)
            engine = FileConverter(
                loop: loop, options: options, method: .builtIn(conversion), checkpoints: checkpoints, outputs: outputs,
                findings: findings, report: report)
        case .records(let from, let to):
            engine = RecordConverter(
                loop: loop, options: options, from: from, to: to, checkpoints: checkpoints, outputs: outputs,
                findings: findings, report: report)
        case .filter(let command):
            engine = RecordFilter(
                loop: loop, options: options, command: command, checkpoints: checkpoints, outputs: outputs,
                findings: findings, report: report)
        case .convert(let command):
            engine = FileConverter(
                loop: loop, options: options, method: .command(command), checkpoints: checkpoints, outputs: outputs,
                findings: findings, report: report)
        }
        scan()
        rescanTimer.start(every: .milliseconds(900)) { [weak self] in
            guard let self else { return }
            if loop.now >= nextScan { scan() } else { engine?.pump() }
        }
    }

    /// Processes everything that is complete, then calls `done`. A second call gives up what is left.
    public func stop(_ done: @escaping () -> Void = {}) {
        guard !stopped else {
            engine?.cancel()
            return done()
        }
        stopped = true
        for (_, watcher) in watchers { watcher.close() }
        watchers = [:]
        rescanTimer.close()
        eventTimer.close()
        guard let engine else { return done() }
        engine.stop(after: find(engine)) { [self] isComplete in
            self.engine = nil
            checkpoints = nil
            findings.writers.close()
            onExit?(isComplete ? 0 : 1)
            done()
        }
    }

    // MARK: - Finding files

    private func scan() {
        guard !stopped, let engine else { return }
        scanNeeded = false
        watch()
        let began = ContinuousClock.now
        let found = find(engine)
        let spent = Int((ContinuousClock.now - began) / .milliseconds(1))
        nextScan = loop.now + .milliseconds(5) * spent
        findings.keep(found)
        engine.reconcile(found)
        reportVanished(found)
    }

    /// Warns about Prometheus outputs whose input has disappeared, because their old series still look current. The
    /// output is kept, since the input may only be missing briefly while it is replaced.
    private func reportVanished(_ found: [FoundFile]) {
        guard case .records(_, .prometheus) = options.work else { return }
        let sources: [String: String] = Dictionary(
            found.map { (options.outputName(for: $0.name), $0.path) }, uniquingKeysWith: { $1 })
        for (name, path) in seriesSources where sources[name] == nil && fileIdentity("\(options.out)/\(name)") != nil {
            report(
                "adapter: \(path) is gone; its last series stay in \(options.out)/\(name) until you remove that file")
        }
        seriesSources = sources
    }

    private func watch() {
        let wanted = Set(options.watch.flatMap { watchedDirectories(of: $0) })
        // A pattern that names a directory is skipped here, because `search` watches such directories for `--report`.
        for pattern in options.watch where directoryIdentity(pattern) == nil {
            for path in watchedDirectories(of: pattern) { findings.writers.watch(path) }
        }
        for path in watchers.keys.filter({ !wanted.contains($0) }) { watchers.removeValue(forKey: path)?.close() }
        for path in wanted.sorted()
        where watchers[path] == nil && watchers.count < 256 && directoryIdentity(path) != outIdentity {
            watchers[path] = try? DirectoryWatcher(loop: loop, path: path) { [weak self] name in self?.event(name) }
        }
    }

    /// Handles a directory event. Writes come in bursts, so it waits for a millisecond, and one read then takes many
    /// records.
    private func event(_ name: String?) {
        if name.map({ engine?.isReading($0) != true }) ?? true { scanNeeded = true }
        guard !eventPending, !stopped else { return }
        eventPending = true
        eventTimer.start(after: .milliseconds(1)) { [weak self] in
            guard let self, !stopped else { return }
            eventPending = false
            if scanNeeded && loop.now >= nextScan { scan() } else { engine?.pump() }
        }
    }

    /// Finds the input files. Among the files of one output, rotated files come before the file that is being written.
    private func find(_ engine: any AdapterEngine) -> [FoundFile] {
        let found: [FoundFile] = search(engine)
        guard options.outName != nil else { return found }
        var owners: [String: FoundFile] = [:]
        return found.filter { file in
            let output: String = options.outputName(for: file.name)
            let owner: FoundFile = owners[output] ?? file
            owners[output] = owner
            guard owner.name != file.name else { return true }
            let problem: String =
                "\(file.path) is left out: \(owner.path) has the same output; use {name} in --out-name"
            cannotTake(problem)
            return false
        }
    }

    /// Notes why some input cannot be read. Every scan finds the problem again while it lasts.
    private func cannotTake(_ problem: String) {
        findings.account.blocker = problem
        if problems.isNew(problem) { report("adapter: \(problem)") }
    }

    private func search(_ engine: any AdapterEngine) -> [FoundFile] {
        var search = FileSearch(patterns: options.watch)
        problems.beginScan()
        findings.account.blocker = nil
        for problem in search.problems() { cannotTake(problem) }
        var found: [FoundFile] = []
        if options.isReport {
            var reports = ReportSearch(excluding: outIdentity)
            for pattern in options.watch { reports.add(pattern) }
            for problem in reports.problems where problems.isNew(problem) { report("adapter: \(problem)") }
            for directory in reports.directories { findings.writers.watch(directory) }
            return reports.found
        } else if options.takesWholeFiles {
            found = search.matchingFiles()
        } else if let checkpoints {
            found = search.filesWithRotated(checkpoints, isUnchanged: engine.isUnchanged)
        }
        var identities: [String: FileIdentity?] = [:]
        var owners: [String: FileIdentity?] = [:]
        return found.filter { file in
            let path = file.path.parentDirectory
            let directory = identities[path] ?? directoryIdentity(path)
            identities[path] = directory
            guard directory != outIdentity else { return false }
            if let owner = owners[file.name], owner != directory {
                let problem =
                    "\(file.path) is left out: another input has the same name, and outputs are named as inputs"
                    + "; --report keeps subdirectories"
                cannotTake(problem)
                return false
            }
            owners[file.name] = directory
            return true
        }
    }
}

/// Nil if there is no directory at this path.
func directoryIdentity(_ path: String) -> FileIdentity? {
    var info = stat()
    guard stat(path, &info) == 0, info.st_mode & S_IFMT == S_IFDIR else { return nil }
    return FileIdentity(info)
}
