// The part of `coterie logs KIND/NAME` and `-l` that reads, from their nodes, the pods that send nothing to the log store.
// With `--follow` it keeps listing the pods, because a rollout replaces them, often under the same names.
import CentralLogs
import Client
import CommandKit
import EventLoop
import Model
import Protocol
import Wire

final class LiveLogs {
    /// A selected container, as one listing of the pods shows it.
    private struct Target: Equatable {
        let pod: String
        let container: String
        let uid: String
        let node: String
        /// Nil until the pod's node has reported the container.
        let status: JSONValue?

        var name: String { pod + "/" + container }
        var isRunning: Bool { status?["state"]?["running"] != nil }
        var hasStarted: Bool { status.map { $0["state"]?["waiting"] == nil || $0.int("restartCount") > 0 } ?? false }
    }

    /// What is known about one `POD/CONTAINER`, across the pods that have had this name.
    private final class Log {
        /// The times of the last lines that were shown from the log store, and from a node.
        var lastStored: String = ""
        var lastLive: String = ""
        /// By node, because the clock of a replacement's node may be behind.
        var cursors: [String: LogCursor] = [:]
        var isBeingRead: Bool = false
        /// The container as it was when its log was read to the end. Only a change of it can bring more lines.
        var finished: Target?
        /// The uid of the pod in which the container had started before this command. Only there is history left out.
        var initialUID: String?
        var lastError: String?
    }

    private static let listingInterval: TimeSpan = .milliseconds(500)

    private let request: StoredLogs.Request
    private let client: ClusterClient
    private let loop: EventLoop
    private let startTime: String = wallClockText(ago: .zero)
    private var logs: [String: Log] = [:]
    private(set) var hasShown: Bool = false
    /// Whether a log has broken off.
    private(set) var isCut: Bool = false

    init(_ request: StoredLogs.Request, _ client: ClusterClient, _ loop: EventLoop) {
        self.request = request
        self.client = client
        self.loop = loop
    }

    /// Whether a stored line of `POD/CONTAINER` is shown from its node instead.
    func covers(_ name: String, at time: String) -> Bool {
        logs[name].map { $0.isBeingRead || time <= $0.lastLive } ?? false
    }

    func noteStored(_ name: String, at time: String) { log(named: name).lastStored = time }

    /// With `--follow`, returns at once and continues in the background.
    func show() async throws(CoterieError) {
        for target in try await targets() {
            if target.hasStarted { log(named: target.name).initialUID = target.uid }
            let shown: LoopFuture<Void> = start(target, isFirst: target.hasStarted || !request.follows)
            if !request.follows { try await shown.value() }
        }
        if request.follows { loop.spawn { [self] in await follow() } }
    }

    private func follow() async {
        var isFailing: Bool = false
        while true {
            await loop.sleep(LiveLogs.listingInterval)
            do throws(CoterieError) {
                for target in try await targets() where target.status != nil {
                    let log: Log = log(named: target.name)
                    if !log.isBeingRead, log.finished != target { _ = start(target, isFirst: false) }
                }
                isFailing = false
            } catch {
                if !isFailing { writeError("coterie: cannot look for new pods: \(error.message); trying again") }
                isFailing = true
            }
        }
    }

    private func log(named name: String) -> Log {
        if let known = logs[name] { return known }
        let log: Log = Log()
        logs[name] = log
        return log
    }

    // MARK: - Selecting

    private func targets() async throws(CoterieError) -> [Target] {
        let query: LogQuery = try LogQuery(request.query)
        var targets: [Target] = []
        for pod in try await client.query(.pods).list("items") {
            let row: PodRow = PodRow(document: pod)
            let spec: JSONValue = pod["spec"] ?? .null
            let containers: [JSONValue] = spec.list("initContainers") + spec.list("containers")
            guard query.selects(LiveLogs.source(of: row)), !LiveLogs.shipsToStore(containers) else { continue }
            let statuses: [JSONValue] = row.status.list("initContainerStatuses") + row.containers
            for name in containers.map({ $0.string("name") }) where request.container ?? name == name {
                targets.append(
                    Target(
                        pod: row.name, container: name, uid: pod["metadata"]?.string("uid") ?? "", node: row.node,
                        status: statuses.first { $0.string("name") == name }))
            }
        }
        return targets
    }

    private static func shipsToStore(_ containers: [JSONValue]) -> Bool {
        let words: [Substring] = containers.flatMap { $0.list("command") + $0.list("args") }.compactMap(\.stringValue)
            .flatMap { $0.split { " ='\"\n".contains($0) } }
        return zip(words, words.dropFirst()).contains { $0 == "--to" && $1 == "coterie:" }
    }

    private static func source(of pod: PodRow) -> LogSource {
        var workloads: [String] = pod.owner.map { ["\($0.kind.lowercased())/\($0.name)"] } ?? []
        // A CronJob's Jobs are named after the CronJob, followed by a dash and a number.
        if let owner = pod.owner, owner.kind == "Job", let dash = owner.name.lastIndex(of: "-"),
            UInt64(owner.name[dash...].dropFirst()) != nil
        {
            workloads.append("cronjob/" + owner.name[..<dash])
        }
        let labels = (pod.document["metadata"]?["labels"]?.objectValue ?? []).map {
            ($0.key, $0.value.stringValue ?? "")
        }
        return LogSource(
            pod: pod.name, node: pod.node, workloads: workloads, labels: Dictionary(labels, uniquingKeysWith: { $1 }))
    }

    // MARK: - Reading

    /// - Parameter isFirst: the read shows the history that the user has asked for. Any other read continues a log.
    private func start(_ target: Target, isFirst: Bool) -> LoopFuture<Void> {
        let log: Log = log(named: target.name)
        log.isBeingRead = true
        return LoopFuture(on: loop) { [self] () throws(CoterieError) in
            defer { log.isBeingRead = false }
            do throws(CoterieError) {
                try await read(target, log, isFirst: isFirst)
                log.finished = target
            } catch {
                failed(target, log, error)
            }
        }
    }

    /// Whether the container ran before this command, and none of its lines was shown yet.
    private func isHistoryOpen(_ target: Target, _ log: Log) -> Bool {
        log.initialUID == target.uid && log.lastLive.isEmpty
    }

    private func read(_ target: Target, _ log: Log, isFirst: Bool) async throws(CoterieError) {
        let stored: String = log.lastStored
        var cursor: LogCursor = log.cursors[target.node] ?? LogCursor()
        var since: String = max(stored, cursor.time, request.since ?? "")
        var tail: Int? = isFirst || isHistoryOpen(target, log) ? request.tail : nil
        // A second read with `--tail 0` would leave out what was written since the first one.
        if tail == 0, !isFirst { (tail, since) = (nil, max(since, startTime)) }
        var query: PodLogQuery = PodLogQuery(
            pod: target.pod, container: target.container, follows: request.follows, tail: tail,
            since: since.isEmpty ? nil : since)
        // The container may have crashed, or been replaced in place, since the last read.
        query.spansRuns = !isFirst && !isHistoryOpen(target, log)
        let printer: LinePrinter = LinePrinter(
            prefix: target.name, showsTimes: request.showsTimes, until: request.until)
        printer.origin = .pairs(["pod": .string(target.pod), "container": .string(target.container)])
        cursor.beginRead(atTail: tail ?? 0 > 0)
        defer { log.cursors[target.node] = cursor }
        try await readLog(query, from: client) { all in
            let lines: LogLines = cursor.advance(over: all.selected(by: LogPeriod(after: stored)))
            guard !lines.bytes.isEmpty else { return }
            (hasShown, log.lastLive, log.lastError) = (true, cursor.time, nil)
            printer.show(lines)
        }
    }

    private func failed(_ target: Target, _ log: Log, _ error: CoterieError) {
        isCut = isCut || !log.lastLive.isEmpty
        // A pod that has not started, or has just been deleted, has nothing to show.
        let isAbsent: Bool = error.code == .notFound
        let isLasting: Bool = isAbsent ? !target.isRunning : error.code == .notAllowed
        if isLasting { log.finished = target }
        guard !isAbsent, log.lastError != error.message else { return }
        log.lastError = error.message
        writeError(
            "coterie: the log of \(target.name): \(error)" + (request.follows && !isLasting ? "; trying again" : ""))
    }
}
