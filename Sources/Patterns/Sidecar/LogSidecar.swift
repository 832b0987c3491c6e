// The log sidecar (`coterie sidecar logs`): reads the logs of the pod's other containers and sends them to log servers.
// Directory events only make this faster: a scan every second finds what they miss. Files are identified by device,
// inode and first bytes, so rotation by renaming neither loses nor repeats lines.
import PatternKit
import Client
import EventLoop
import Glibc
import Model
import Protocol
import Wire

public final class LogSidecar: SuppliedContainer, ProgressSource {
    private let loop: EventLoop
    private let options: LogSidecarOptions
    private let client: ClusterClient?
    private let report: Report
    private var pipelines: [LogPipeline] = []
    private var watchers: [String: DirectoryWatcher] = [:]
    private let rescanTimer: LoopTimer
    private let eventTimer: LoopTimer
    private let graceTimer: LoopTimer
    private var eventPending = false
    private var scanNeeded = false
    /// Names of the log files that are being written. A directory event for such a file triggers only a read, without a
    /// scan.
    private var currentNames = Set<String>()
    private var stopping: (() -> Void)?
    private var stopped = false
    private var problems = LastingProblems()
    /// Why the last scan could not read a directory.
    private var unreadable: String?
    /// The names of the pod's containers; nil until the node has told them.
    private var podContainers: [String]?
    /// Takes the lines that a TCP target has given up to the cluster's log store.
    private var fallback: ClusterLogSink?
    private var givenUp: [UInt8] = []
    private static let givenUpLimit: Int = 16 << 20
    /// True once the stopping sidecar has given up on its targets and sends the remaining lines to the cluster's log
    /// store.
    private var isRescuing: Bool = false
    /// The sinks that wait for the names of the pod's workloads.
    private var unnamed: [HTTPLogSink] = []
    private var nextRequest: MonotonicTime = .zero
    /// Called with the exit code when the sidecar has stopped: 1 if a line has not reached a target, otherwise 0.
    public var onExit: ((Int32) -> Void)?

    /// The client for the pod's own node; nil elsewhere, such as on Kubernetes.
    private var node: ClusterClient? {
        environmentVariable("COTERIE_ADDRESS")?.hasSuffix("/pod.sock") == true ? client : nil
    }

    /// - Parameter client: needed for the target `coterie:` and the name of the workload.
    public init(
        loop: EventLoop, options: LogSidecarOptions, client: ClusterClient? = nil,
        report: @escaping Report = reportToStandardError
    ) {
        self.client = client
        self.loop = loop
        self.options = options
        self.report = report
        rescanTimer = LoopTimer(loop: loop)
        eventTimer = LoopTimer(loop: loop)
        graceTimer = LoopTimer(loop: loop)
    }

    public func start() throws(CoterieError) {
        guard !options.targets.isEmpty, options.targets.count <= 8 else {
            throw CoterieError(.badInput, "between one and eight --to are needed")
        }
        guard Set(options.targets.map(\.description)).count == options.targets.count else {
            throw CoterieError(.badInput, "a --to is given twice")
        }
        try options.check()
        if let spool = options.spool, mkdir(spool, 0o700) != 0 && errno != EEXIST {
            throw CoterieError(.failed, "cannot make the spool directory \(spool): \(String(cString: strerror(errno)))")
        }
        let multiline: MultilineJoiner? = try options.recordBeginning().map(MultilineJoiner.init(begins:))
        var system = SystemRandomNumberGenerator()
        for target in options.targets {
            let name = String(decoding: target.description.utf8.map { isPlain($0) ? $0 : 95 }, as: UTF8.self)
            let checkpoints: CheckpointFile = try openCheckpoints(name)
            let sink: any LogSink
            switch target.kind {
            case .syslog, .lines:
                let store: ([LogRecord]) -> Void = { [weak self] in self?.store($0) }
                sink = StreamLogSink(
                    loop: loop, target: target, grace: options.grace, seed: system.next(),
                    store: node == nil ? nil : store, report: report)
            case .cluster:
                guard let client = node else {
                    throw CoterieError(
                        .badInput, "--to coterie: works only in a pod that a Coterie node runs",
                        hint: "elsewhere, such as on Kubernetes, name a log server")
                }
                sink = ClusterLogSink(loop: loop, client: client, report: report)
            case .http(let path), .otlp(let path):
                let http = try HTTPLogSink(
                    loop: loop, target: target, path: path, options: options,
                    refusedPath: options.spool.map { "\($0)/\(name).refused" }, seed: system.next(), report: report)
                if target.isOTLP && node != nil { unnamed.append(http) } else { http.workload = [:] }
                sink = http
            }
            pipelines.append(
                LogPipeline(
                    loop: loop, target: target, sink: sink, checkpoints: checkpoints, pod: options.pod,
                    spoolLimit: options.spoolLimit, multiline: multiline, report: report))
        }
        scan()
        rescanTimer.start(every: .seconds(1)) { [weak self] in self?.scan() }
    }

    /// In a pod of a node, a sidecar without `--spool` keeps its checkpoints in a directory that lasts as long as the pod.
    private func openCheckpoints(_ name: String) throws(CoterieError) -> CheckpointFile {
        if let spool = options.spool { return try CheckpointFile(path: "\(spool)/\(name).checkpoints") }
        guard environmentVariable("COTERIE_ADDRESS")?.hasSuffix("/pod.sock") == true else {
            return try CheckpointFile(path: nil)
        }
        let hasOwn: Bool = access(ContainerSpec.sidecarDirectory, W_OK) == 0
        let directory: String = hasOwn ? ContainerSpec.sidecarDirectory : environmentVariable("TMPDIR") ?? "/tmp"
        // The directory may be a volume that other sidecars share, and a target may be too long for a file's name.
        let hash: UInt64 = stableHash("\(options.pod)/\(options.ownContainer ?? "")/\(name)")
        do {
            return try CheckpointFile(path: "\(directory)/.coterie-\(hexadecimal(hash)).checkpoints")
        } catch {
            report("sidecar: \(error.message); after a restart it sends everything again, unless it has --spool")
            return try CheckpointFile(path: nil)
        }
    }

    /// Sends the remaining lines, including unfinished last lines, and waits as long as the targets keep confirming
    /// them. In a pod, the termination grace period limits that wait. A second call gives up at once.
    public func stop(_ done: @escaping () -> Void = {}) {
        guard stopping == nil, !stopped else {
            end()
            return done()
        }
        stopping = done
        finishPipelines()
    }

    private func finishPipelines() {
        scan()
        var left = pipelines.count
        if left == 0 { return end() }
        awaitProgress(for: options.grace)
        for pipeline in pipelines {
            pipeline.onProgress = { [weak self, grace = options.grace] in self?.awaitProgress(for: grace) }
            pipeline.onFinished = { [weak self] in
                left -= 1
                if left == 0 { self?.end() }
            }
        }
        for pipeline in pipelines { pipeline.finish(followingFor: options.grace) }
    }

    private func awaitProgress(for span: TimeSpan) {
        graceTimer.start(after: span) { [weak self] in
            guard let self else { return }
            if pipelines.contains(where: \.isAwaitingAnswer) { return awaitProgress(for: .milliseconds(100)) }
            report("sidecar: giving up, because nothing has arrived for \(options.grace); see --grace")
            rescue()
        }
    }

    /// Sends the lines that some target has not received to the cluster's log store instead. The targets' checkpoints
    /// are left unchanged, so that a restarted sidecar can still deliver the lines.
    private func rescue() {
        let unfinished: [[FileIdentity: Checkpoint]] = pipelines.compactMap(\.unfinished)
        guard !isRescuing, let client = node, let first = unfinished.first,
            !options.targets.contains(where: { $0.kind == .cluster }),
            let checkpoints = try? CheckpointFile(path: nil), let store = try? LogTarget(text: "coterie:")
        else { return end() }
        for file in first.keys {
            let known: [Checkpoint] = unfinished.compactMap { $0[file] }
            guard known.count == unfinished.count, let earliest = known.min(by: { $0.offset < $1.offset }) else {
                continue
            }
            checkpoints.save(earliest)
        }
        isRescuing = true
        for pipeline in pipelines { _ = pipeline.close() }
        report("sidecar: the rest goes to the cluster's log store; read it with coterie logs --stored \(options.pod)")
        pipelines = [
            LogPipeline(
                loop: loop, target: store, sink: ClusterLogSink(loop: loop, client: client, report: report),
                checkpoints: checkpoints, pod: options.pod, spoolLimit: options.spoolLimit, multiline: nil,
                report: report)
        ]
        finishPipelines()
    }

    /// Sends records that a target has given up to the cluster's log store, unless that is a target itself.
    private func store(_ records: [LogRecord]) {
        guard let client = node, !options.targets.contains(where: { $0.kind == .cluster }) else { return }
        if givenUp.count < LogSidecar.givenUpLimit {
            for (index, record) in records.enumerated() { record.appendEntry(offset: UInt64(index), to: &givenUp) }
        } else {
            report(
                "sidecar: \(records.count) lines are lost, because the cluster's log store does not take them either")
        }
        let sink: ClusterLogSink = fallback ?? ClusterLogSink(loop: loop, client: client, report: report)
        fallback = sink
        sink.onReady = { [weak self] in self?.store([]) }
        guard sink.isReady, !givenUp.isEmpty else { return }
        sink.send(givenUp)
        givenUp = []
    }

    private func end() {
        guard !stopped else { return }
        stopped = true
        var isComplete: Bool = unreadable == nil && !isRescuing
        for pipeline in pipelines where !pipeline.close() { isComplete = false }
        pipelines = []
        fallback.take()?.close()
        for (_, watcher) in watchers { watcher.close() }
        watchers = [:]
        rescanTimer.close()
        eventTimer.close()
        graceTimer.close()
        onExit?(isComplete ? 0 : 1)
        stopping.take()?()
    }

    // MARK: - The pod's node

    /// Asks the node for the names of the pod's workloads and containers. Until the node answers, records are sent
    /// without the names of the workloads.
    private func askForWorkload() {
        let needsContainers: Bool = podContainers == nil && !options.containers.isEmpty
        guard !unnamed.isEmpty || needsContainers, loop.now >= nextRequest else { return }
        nextRequest = loop.now + .seconds(5)
        node?.query(.ownPod, deadline: .seconds(2)) { [weak self] result in
            guard let self else { return }
            let pod: JSONValue? = try? result.get()
            let workloads: [String] = (pod?["workloads"]?.arrayValue ?? []).compactMap(\.stringValue)
            for sink in unnamed { sink.workload = OTLP.attributes(workloads: workloads) }
            guard let containers = pod?["containers"]?.arrayValue else { return }
            unnamed = []
            podContainers = containers.compactMap { $0["name"]?.stringValue }
            if let missingContainer { report("sidecar: \(missingContainer)") }
        }
    }

    private var missingContainer: String? {
        guard let podContainers, let name = options.containers.first(where: { !podContainers.contains($0) }) else {
            return nil
        }
        return "--container \(name) names no container; the pod has \(podContainers.joined(separator: ", "))"
    }

    public var flows: [FlowAccount] {
        var names: Set<String> = []
        return pipelines.enumerated().map { index, pipeline in
            var flow: FlowAccount = pipeline.flow
            // Targets that differ only in their paths need different names.
            if !names.insert(flow.name).inserted { flow.name += " (\(index + 1))" }
            flow.blocker = flow.blocker ?? unreadable ?? missingContainer
            return flow
        }
    }

    public var activeNotices: ActiveNotices {
        var found: ActiveNotices = [:]
        found[.cannotShip] = pipelines.lazy.compactMap(\.failure).first
        if pipelines.contains(where: \.hasLoss) { found[.lostLines] = "its log says which" }
        return found
    }

    // MARK: - Finding files

    private func scan() {
        guard !stopped else { return }
        scanNeeded = false
        watch()
        var search = FileSearch(patterns: options.files)
        problems.beginScan()
        let unreadable =
            search.problems() + [directoryProblem(options.logsDirectory, mode: R_OK | X_OK)].compactMap { $0 }
        self.unreadable = unreadable.first
        for problem in unreadable where problems.isNew(problem) { report("sidecar: \(problem)") }
        let logs = findContainerLogs()
        currentNames = []
        for pipeline in pipelines {
            let files: [FoundLog] = pipeline.findFiles(with: &search)
            currentNames.formUnion((logs + files).lazy.filter { $0.age == 0 }.map { lastComponent($0.path) })
            pipeline.reconcile(logs + files, covers: covers)
        }
        askForWorkload()
    }

    private func watch() {
        let wanted = Set(options.files.flatMap { watchedDirectories(of: $0) } + [options.logsDirectory])
        for path in watchers.keys.filter({ !wanted.contains($0) }) { watchers.removeValue(forKey: path)?.close() }
        for path in wanted.sorted() where watchers[path] == nil && watchers.count < 256 {
            // Watching fails if the directory does not exist yet. A later scan tries again.
            watchers[path] = try? DirectoryWatcher(loop: loop, path: path) { [weak self] name in self?.event(name) }
        }
    }

    /// Handles a directory event. Writes come in bursts, so it waits for 3 ms, and one read then takes many lines.
    private func event(_ name: String?) {
        if name.map({ !currentNames.contains($0) }) ?? true { scanNeeded = true }
        guard !eventPending, !stopped else { return }
        eventPending = true
        eventTimer.start(after: .milliseconds(3)) { [weak self] in
            guard let self, !stopped else { return }
            eventPending = false
            if scanNeeded { scan() } else { for pipeline in pipelines { pipeline.pump() } }
        }
    }

    private func findContainerLogs() -> [FoundLog] {
        var found: [FoundLog] = []
        for name in directoryEntries(options.logsDirectory) {
            guard let (container, age) = LogSidecar.containerLog(name), wants(container) else { continue }
            let path = options.logsDirectory + "/" + name
            guard let identity = fileIdentity(path) else { continue }
            found.append(FoundLog(container: container, path: path, identity: identity, isCRI: true, age: age))
        }
        return found.sorted { ($0.container, $1.age) < ($1.container, $0.age) }
    }

    /// True if the options select the log of this name, which is that of a container or of a plain file.
    private func covers(_ name: String) -> Bool {
        if options.containers.contains(name) { return true }
        // The name of a container has no dot.
        if options.files.isEmpty { return wants(name) && !name.contains(".") }
        return options.files.contains { pattern in
            fnmatch(lastComponent(pattern), name, 0) == 0
                && !matches(of: PatternKit.directory(ofPattern: pattern)).isEmpty
        }
    }

    private func wants(_ container: String) -> Bool {
        options.containers.isEmpty ? container != options.ownContainer : options.containers.contains(container)
    }

    /// Parses `NAME.log` or `NAME.log.N`. Nil for other names.
    static func containerLog(_ file: String) -> (container: String, age: Int)? {
        if file.hasSuffix(".log") { return file.utf8.count > 4 ? (String(file.dropLast(4)), 0) : nil }
        guard let dot = file.lastIndex(of: "."), let age = Int(file[file.index(after: dot)...]), age > 0,
            age < 1_000_000
        else { return nil }
        let rest = file[..<dot]
        return rest.hasSuffix(".log") && rest.utf8.count > 4 ? (String(rest.dropLast(4)), age) : nil
    }

    private func isPlain(_ byte: UInt8) -> Bool {
        (byte | 32 >= 97 && byte | 32 <= 122) || (byte >= 48 && byte <= 57) || byte == 45 || byte == 46
    }
}
