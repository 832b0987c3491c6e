// The part of `coterie logs` that reads the cluster's log store. ``LiveLogs`` reads the pods that send nothing there.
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
    let live: LiveLogs
    private var marks = ""
    /// Whether a stored line was shown.
    private(set) var hasShown = false
    /// A message that is printed on standard error before the first line.
    var notice: String?

    init(_ request: Request, _ client: ClusterClient, _ loop: EventLoop) {
        self.request = request
        self.client = client
        self.loop = loop
        live = LiveLogs(request, client, loop)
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
            guard !live.covers(name, at: time) else { continue }
            if request.follows {
                let hash: Int = "\(name) \(time) \(line.int("offset"))".hashValue
                guard !recent.older.contains(hash), recent.newer.insert(hash).inserted else { continue }
                if recent.newer.count >= StoredLogs.remembered { recent = ([], recent.newer) }
            }
            live.noteStored(name, at: time)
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
}
