// Tells a waiting user why slow shards start over.
import Client
import EventLoop
import Model
import ScatterClient
import ScatterCore
import ScatterJobs
import Wire

final class RestartNotices {
    /// A lost host restarts all its shards at once, and a few of them tell the story.
    private static let namedAtOnce: Int = 3

    private let client: ClusterClient
    private let loop: EventLoop
    private let say: (String) -> Void
    /// By job, the number of restarts that need no notice any more.
    private var told: [String: Int] = [:]

    init(_ client: ClusterClient, loop: EventLoop, say: @escaping (String) -> Void) {
        self.client = client
        self.loop = loop
        self.say = say
    }

    /// The restarts that the first call for a job sees are older than this client, and are not reported.
    /// - Parameter isStage: whether the notices name the job, because it is an earlier stage of a pipeline.
    func report(_ count: Int, of id: String, isStage: Bool = false) async {
        guard let known = told.updateValue(count, forKey: id), count > known else { return }
        var history: AttemptHistory? = try? await client.history(of: id, withLogs: true)
        if history == nil { history = try? await client.history(of: id, withLogs: false) }
        let new: [SlowAttempt] = (history?.attempts ?? []).filter { (known + 1...count).contains($0.restart) }
        let named: ArraySlice<SlowAttempt> = new.sorted { $0.restart < $1.restart }.prefix(RestartNotices.namedAtOnce)
        let stage: String = isStage ? "in gather \(id), " : ""
        for attempt in named {
            let lines: [String] =
                attempt.state == .failed ? ShardMessages.lines(of: Array(attempt.standardError.utf8)) : []
            let last: String? = lines.last { !$0.allSatisfy(\.isWhitespace) }
            say(stage + attempt.restartText + (last.map { " (\($0.clipped(200)))" } ?? ""))
        }
        // An attempt that has returned with its leaf is counted, but has no record of a restart any more.
        let restarted: Int = history?.omitted == 0 ? new.count : count - known
        guard case let others = restarted - named.count, others > 0 else { return }
        say("\(others) more \(others == 1 ? "shard starts" : "shards start") again; see: coterie gather shards \(id)")
    }

    func report(_ job: JSONValue, isStage: Bool = false) {
        let count = Int(clamping: job["restarts"]?["count"]?.intValue ?? 0)
        loop.spawn { [self] in await report(count, of: job["id"]?.stringValue ?? "", isStage: isStage) }
    }
}
