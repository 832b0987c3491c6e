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
            for unfit in document.list("unfitNodes") where unfit["proven"] != true && unfit["merge"] != true {
                let key: [String] = [document.string("id"), unfit.string("node")]
                guard !said.contains(key) else { continue }
                let since: MonotonicTime = earlier[key] ?? now
                if now - since >= AvoidedNodes.quietTime {
                    said.insert(key)
                    notices.append("gather \(key[0]) avoids node \(key[1]) for now: \(unfit.string("reason"))")
                } else {
                    listedSince[key] = since
                }
            }
        }
        return notices
    }
}
