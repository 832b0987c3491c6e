// Answers queries for a scatter job's running shards. The job's root knows them, but clients with only read permission may
// not connect to the root, because it also serves the shards' input and output. So the agent queries the root. It passes on
// the end of standard error to those who may read the job's results.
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
    /// How long to wait for the root. The root itself waits up to two seconds for a leaf that does not answer.
    private static let rootTimeout: TimeSpan = .seconds(4)

    func answerRunningErrors(of gather: String, for id: RequestID, _ viewer: Authority) {
        let client = ClusterClient(
            loop: loop, endpoints: [SocketAddress(host: .unix(path: directory.socketPath), port: 0)], key: nil,
            origin: "this node", timeout: Agent.rootTimeout)
        loop.spawn { [self] in
            defer { client.close() }
            do throws(CoterieError) {
                let api = ClusterAPI(client: client, loop: loop, caller: options.name) { self.seconds }
                let running: [ShardActivity] = try await runningShards(of: gather, api)
                let longest = running.sorted { $0.milliseconds > $1.milliseconds }.prefix(Agent.runningShardLimit)
                let isShown: Bool = core.showsStandardError(ofJob: gather, to: viewer)
                var members: JSONMembers = .pairs([
                    "total": JSONValue(running.count),
                    "shards": .array(longest.map { $0.document(withStandardError: isShown) }),
                ])
                members.flag("stderrWithheld", !isShown)
                clients.respond(id, .success(JSONValue.object(members).utf8))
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
        deadline.start(after: Agent.rootTimeout) {
            handle.close(
                CoterieError(.deadline, "the root of gather \(gather) did not answer within \(Agent.rootTimeout)"))
        }
        var request = Inspection.Request()
        request.tailBytes = Agent.runningErrorBytes
        return try await root.running(request)
    }
}

extension ShardActivity {
    /// The running shard with the end of its standard error, as JSON. Time and text are null if the shard's leaf has
    /// not answered.
    fileprivate func document(withStandardError: Bool) -> JSONValue {
        let hasAnswered: Bool = milliseconds > 0
        let text: String =
            withStandardError ? String(ending: standardError.bytes, limit: standardError.bytes.count) : ""
        return [
            "shard": JSONValue(shard), "attempt": JSONValue(attempt), "node": .string(node),
            "milliseconds": hasAnswered ? JSONValue(milliseconds) : .null,
            "stderr": hasAnswered ? .string(text) : .null,
        ]
    }
}
