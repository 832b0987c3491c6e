// The part of `coterie logs` that reads the cluster's log store. The logs of running pods that send nothing to the
// store are read from their nodes.
import CentralLogs
import Client
import CommandKit
import EventLoop
import Model
import Protocol
import Wire

final class StoredLogs {
    /// What to show.
    struct Request: Sendable {
        var pod: String?
        var workload: String?
        var selector: String?
        var container: String?
        /// In the format of ``Model/LogTime``.
        var since: String?
        var until: String?
        var tail: Int?
        var follows = false
        var showsTimes = false

        var query: String {
            let all: KeyValuePairs<String, String?> = [
                "pod": pod, "workload": workload, "selector": selector, "container": container, "since": since,
                "until": until,
            ]
            return all.compactMap { name, value in value.map { "\(name)=\(percentEncoded($0))" } }
                .joined(separator: "&")
        }
    }

    /// With `--follow`, at least this many lines are remembered to drop duplicates, because the two replicas of a line
    /// may arrive at different times.
    private static let remembered = 100_000

    private let request: Request
    private let client: ClusterClient
    private let loop: EventLoop
    private var recent: (newer: Set<Int>, older: Set<Int>) = ([], [])
    private var reportedNodes: Set<String> = []
    /// By `POD/CONTAINER`: the time of the last line shown from the log store (`lastStored`), and of the last line read
    /// directly from the pod's node (`lastLive`).
    private var lastStored: [String: String] = [:]
    private var lastLive: [String: String] = [:]
    private var watched: Set<String> = []
    private var marks = ""
    /// Whether a line was shown.
    private(set) var hasShown = false
    /// Whether the log of a running pod has broken off.
    private(set) var isCut: Bool = false
    /// A message that is printed on standard error before the first line.
    var notice: String?

    init(_ request: Request, _ client: ClusterClient, _ loop: EventLoop) {
        self.request = request
        self.client = client
        self.loop = loop
    }

    /// Shows the lines that are stored now.
    func showHistory() async throws(CoterieError) {
        guard let tail = request.tail else { return try await showAll(marks: nil) }
        var (lines, cursor): ([JSONValue], String?) = ([], nil)
        repeat {
            let page = try await page("last=1&limit=\(min(max(tail - lines.count, 1), LogQuery.largestLimit))", cursor)
            if cursor == nil { marks = page.string("marks") }
            lines += page.list("lines")
            cursor = page["next"]?.stringValue
        } while cursor != nil && lines.count < tail
        show(stored: lines.prefix(tail).reversed())
    }

    /// Shows the lines that arrive from now on, until the process is interrupted.
    func follow() async throws(CoterieError) {
        while true {
            await loop.sleep(.milliseconds(500))
            do { try await showAll(marks: marks) } catch {
                guard [.unavailable, .noCluster, .deadline, .busy].contains(error.code) else { throw error }
                if reportedNodes.insert("").inserted { writeError("coterie: \(error.message); trying again") }
            }
        }
    }

    private func showAll(marks old: String?) async throws(CoterieError) {
        var (first, cursor, isWhole): (JSONValue?, String?, Bool) = (nil, nil, true)
        repeat {
            let page = try await page("limit=\(LogQuery.largestLimit)" + (old.map { "&marks=" + $0 } ?? ""), cursor)
            first = first ?? page
            isWhole = isWhole && page["missing"] == first?["missing"]
            show(stored: page.list("lines"))
            cursor = page["next"]?.stringValue
        } while cursor != nil
        // `marks` is the position from which the next poll continues. If a node failed between two pages, keep the old
        // position, so that the next poll asks for the same lines again.
        if isWhole || old == nil { marks = first?.string("marks") ?? "" }
    }

    private func page(_ parameters: String, _ cursor: String?) async throws(CoterieError) -> JSONValue {
        let all: String = request.query + "&" + parameters + (cursor.map { "&after=" + $0 } ?? "")
        let page: JSONValue = try await client.query(.storedLogs(parameters: all))
        guard notice == nil || !page.list("lines").isEmpty else { return page }
        for node in page.list("missing").compactMap(\.stringValue) where reportedNodes.insert(node).inserted {
            writeError("coterie: \(node) does not answer; lines without a copy on another node are missing")
        }
        return page
    }

    private func show(stored lines: [JSONValue]) {
        var out = ""
        for line in lines {
            let name = line.string("pod") + "/" + line.string("container")
            let time = line.string("time")
            guard !watched.contains(name), time > lastLive[name] ?? "" else { continue }
            if request.follows {
                let hash: Int = "\(name) \(time) \(line.int("offset"))".hashValue
                guard !recent.older.contains(hash), recent.newer.insert(hash).inserted else { continue }
                if recent.newer.count >= StoredLogs.remembered { recent = ([], recent.newer) }
            }
            lastStored[name] = time
            if let notice, !hasShown { writeError("coterie: \(notice)") }
            hasShown = true
            if Invocation.options.json {
                out += line.text() + "\n"
                continue
            }
            if request.pod == nil || request.container == nil {
                out += "[\(request.pod == nil ? name : line.string("container"))] "
            }
            out += (request.showsTimes ? time + " " : "") + line.string("text") + "\n"
        }
        if !out.isEmpty { writeOut(out) }
    }

    // MARK: - Pods without a sidecar

    /// Shows the logs of the selected pods that send nothing to the log store, by reading them from the pods' nodes.
    /// With `--follow`, returns at once and continues in the background.
    func showRunningPods() async throws(CoterieError) {
        let query = try LogQuery(request.query)
        for pod in try await client.query(.pods).list("items") {
            let row = PodRow(document: pod)
            let spec: JSONValue = pod["spec"] ?? .null
            let containers: [JSONValue] = spec.list("initContainers") + spec.list("containers")
            let words = containers.flatMap { $0.list("command") + $0.list("args") }.compactMap(\.stringValue)
                .flatMap { $0.split { " ='\"\n".contains($0) } }
            let isShipped: Bool = zip(words, words.dropFirst()).contains { $0 == "--to" && $1 == "coterie:" }
            guard !isShipped, query.selects(StoredLogs.source(of: row)) else { continue }
            for container in containers.map({ $0.string("name") }) where request.container ?? container == container {
                let shown = LoopFuture(on: loop) { [self] () throws(CoterieError) in await watch(row.name, container) }
                if !request.follows { try await shown.value() }
            }
        }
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

    private func watch(_ pod: String, _ container: String) async {
        let name: String = pod + "/" + container
        let stored: String = lastStored[name] ?? ""
        let since: String = max(stored, request.since ?? "")
        let log = PodLogQuery(
            pod: pod, container: container, follows: request.follows, tail: request.tail,
            since: since.isEmpty ? nil : since)
        let printer = LinePrinter(
            prefix: name, showsTimes: request.showsTimes, until: request.until)
        printer.origin = .pairs(["pod": .string(pod), "container": .string(container)])
        watched.insert(name)
        defer { watched.remove(name) }
        do {
            try await readLog(log, from: client) { all in
                let lines: LogLines = all.selected(by: LogPeriod(after: stored))
                guard let time = lines.lastTime else { return }
                (hasShown, lastLive[name]) = (true, time)
                printer.show(lines)
            }
        } catch {
            isCut = isCut || lastLive[name] != nil
            // A pod that has not started, or has just been deleted, has nothing to show.
            if error.code != .notFound { writeError("coterie: the log of \(name): \(error)") }
        }
    }
}
