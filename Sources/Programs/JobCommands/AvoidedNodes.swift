// Decides when to tell the user that a running job keeps its shards from a node. A job of long shards reaches its final
// warning only after hours, and the node could be repaired meanwhile.
import CommandKit
import Model
import Wire

struct AvoidedNodes {
    /// A root that looks for a missing program suspects each node for a moment, which is no news.
    static let quietTime: TimeSpan = .seconds(2)

    /// Since when each node has been listed without a notice, by its job and name.
    private var listedSince: [[String]: MonotonicTime] = [:]
    private var said: Set<[String]> = []

    /// Whether a notice will be due if a node is still listed after ``quietTime``.
    var isPending: Bool { !listedSince.isEmpty }

    /// Names each node once for each job. Call it regularly with the jobs' documents.
    mutating func notices(about documents: [JSONValue], now: MonotonicTime) -> [String] {
        let earlier: [[String]: MonotonicTime] = exchange(&listedSince, with: [:])
        var notices: [String] = []
        for document in documents where !GatherText.isOver(document) {
            for (node, text) in AvoidedNodes.reasons(in: document) {
                let key: [String] = [document.string("id"), node]
                guard !said.contains(key) else { continue }
                let since: MonotonicTime = earlier[key] ?? now
                if now - since >= AvoidedNodes.quietTime {
                    said.insert(key)
                    notices.append("gather \(key[0]) \(text)")
                } else {
                    listedSince[key] = since
                }
            }
        }
        return notices
    }

    /// The workers with another image count as one node without a name, because a rollout keeps changing them.
    private static func reasons(in job: JSONValue) -> [(node: String, text: String)] {
        let unfit: [JSONValue] = job.list("unfitNodes").filter { $0["proven"] != true && $0["merge"] != true }
        return unfit.map { ($0.string("node"), "avoids node \($0.string("node")) for now: \($0.string("reason"))") }
            + (job["idleWorkers"].map { [("", "does not use all workers: \($0.string("message"))")] } ?? [])
    }
}
