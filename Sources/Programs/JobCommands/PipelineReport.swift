// Describes the stages of a pipeline from their documents, and decides when a stage's wait is worth a message. It performs
// no I/O.
import Model
import ScatterJobs
import Wire

struct PipelineReport {
    private struct Stage {
        var settled: Int
        var changedAt: MonotonicTime
        var said: Set<String> = []
    }

    /// Shards always queue for slots, so that is only mentioned when nothing has finished for this long.
    private static let slotTimeout: TimeSpan = .seconds(60)

    private var stages: [String: Stage] = [:]

    /// A line such as `4f2a91c07e  3 of 8 done, 2 running, 1 reused  sort "$1"`.
    static func line(_ document: JSONValue) -> String {
        let counts = GatherProgress(document: document)
        let waits: [WaitReason] = [WaitReason](inGather: document)
        let numbers: [(count: Int, name: String)] = [
            (counts.running, "running"), (Int(clamping: document.int("reused")), "reused"),
            (counts.failed + counts.timedOut, "failed"),
        ]
        var parts: [String] = waits.isEmpty || counts.hasBegun ? ["\(counts.successful) of \(counts.total) done"] : []
        parts += numbers.filter { $0.count > 0 }.map { "\($0.count) \($0.name)" }
        if waits.contains(where: { $0.cause == .sourceRunning }) {
            let sources: [JSONValue] = document.list("sources").filter { $0["state"] == "running" }
            parts.append("waits for " + sources.map { $0.string("id") }.joined(separator: ", "))
        } else if !waits.isEmpty {
            parts.append("waits: " + waits.map(\.text).joined(separator: "; "))
        }
        return "\(document.string("id"))  \(parts.joined(separator: ", "))  \(document.string("leaf").prefix(48))"
    }

    /// The cache hits of each of these stages that uses the cache.
    static func reuse(in documents: [JSONValue]) -> [String] {
        documents.filter { $0["reused"] != nil && GatherProgress(document: $0).total > 0 }.map {
            "stage \($0.string("id")) took \($0.int("reused")) of \(GatherProgress(document: $0).total) shards from the cache"
        }
    }

    /// What is new about the waits of these stages. That a stage waits for its source is no news.
    mutating func notices(about documents: [JSONValue], now: MonotonicTime) -> [String] {
        documents.compactMap { document in
            let id: String = document.string("id")
            let waits: [WaitReason] = [WaitReason](inGather: document).filter { $0.cause != .sourceRunning }
            if document["cap"] == nil, let notice = slotNotice(of: id, GatherProgress(document: document), now: now) {
                return notice
            }
            let topic: String = waits.map {
                $0.cause == .noRoom ? ScatterJobMachine.advisedDeletion(in: $0.text) : $0.text
            }.joined()
            return !waits.isEmpty && stages[id]?.said.insert(topic).inserted == true
                ? GatherReport.waiting(waits, id: id) : nil
        }
    }

    /// Says once that a job's shards wait for slots. Call it regularly.
    mutating func slotNotice(of id: String, _ counts: GatherProgress, now: MonotonicTime) -> String? {
        let settled: Int = counts.total - counts.running - counts.pending
        var stage: Stage = stages[id] ?? Stage(settled: settled, changedAt: now)
        defer { stages[id] = stage }
        if stage.settled != settled || counts.running == 0 || counts.pending == 0 {
            (stage.settled, stage.changedAt) = (settled, now)
        }
        guard now - stage.changedAt >= PipelineReport.slotTimeout, stage.said.insert("slots").inserted else {
            return nil
        }
        return
            "gather \(id) waits: \(counts.pending) of \(counts.total) shards have no free slot, and none of the \(counts.running) running "
            + "has finished for a minute (see them with: coterie gather shards \(id) --running)"
    }
}
