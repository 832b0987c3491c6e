// Shows readers the end of what running shards have written to standard error, as the record of attempts does for finished ones.
// A reader may not reach the job's root, which also hands out output and input, so the agent asks it and passes on only this.
import API
import Client
import EventLoop
import Model
import NodeCore
import ScatterClient
import ScatterCore
import Wire

extension Agent {
    private static let runningErrorBytes: Int = 1_024
    private static let runningShardLimit: Int = 100
    /// The root waits two seconds for a silent leaf.
    private static let rootPatience: TimeSpan = .seconds(4)

    func answerRunningErrors(of gather: String, for id: RequestID) {
        let client = ClusterClient(
            loop: loop, endpoints: [SocketAddress(host: .unix(path: directory.socketPath), port: 0)], key: nil,
            origin: "this node", timeout: Agent.rootPatience)
        loop.spawn { [self] in
            defer { client.close() }
            do throws(CoterieError) {
                let api = ClusterAPI(client: client, loop: loop, caller: options.name) { self.seconds }
                let running: [ShardActivity] = try await runningShards(of: gather, api)
                let longest = running.sorted { $0.milliseconds > $1.milliseconds }.prefix(Agent.runningShardLimit)
                let document: JSONValue = ["total": JSONValue(running.count), "shards": .array(longest.map(\.errors))]
                clients.respond(id, .success(document.utf8))
            } catch { clients.respond(id, .failure(error)) }
        }
    }

    private func runningShards(of gather: String, _ api: ClusterAPI) async throws(CoterieError) -> [ShardActivity] {
        guard let handle = try await api.job(gather) else {
            throw CoterieError(
                .conflict, "an earlier release runs gather \(gather), and cannot show its running shards")
        }
        let root = RootConnection(api, handle)
        let deadline = LoopTimer(loop: loop)
        defer {
            deadline.close()
            root.close()
            handle.close()
        }
        deadline.start(after: Agent.rootPatience) {
            handle.close(
                CoterieError(.deadline, "the root of gather \(gather) did not answer within \(Agent.rootPatience)"))
        }
        var question = Inspection.Question()
        question.tailBytes = Agent.runningErrorBytes
        return try await root.running(question)
    }
}

extension ShardActivity {
    /// Time and text are null if the shard's leaf has not answered.
    fileprivate var errors: JSONValue {
        let hasAnswered: Bool = milliseconds > 0
        let text: String = String(ending: standardError.bytes, limit: standardError.bytes.count)
        return [
            "shard": JSONValue(shard), "attempt": JSONValue(attempt), "node": .string(node),
            "milliseconds": hasAnswered ? JSONValue(milliseconds) : .null,
            "stderr": hasAnswered ? .string(text) : .null,
        ]
    }
}
