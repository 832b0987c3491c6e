// Answers queries for the times of a scatter job's finished shards. Those are stored with the results, which clients with
// only read permission may not fetch. So the agent reads them, and leaves out the shards' labels.
import API
import Client
import EventLoop
import Model
import NodeCore
import Wire

extension Agent {
    func answerShardTimings(of gather: String, for id: RequestID) {
        let client = ClusterClient(
            loop: loop, endpoints: [SocketAddress(host: .unix(path: directory.socketPath), port: 0)], key: nil,
            origin: "this node", timeout: .seconds(4))
        loop.spawn { [self] in
            defer { client.close() }
            do throws(CoterieError) {
                let api = ClusterAPI(client: client, loop: loop, caller: options.name) { self.seconds }
                clients.respond(id, .success(try await api.shardTimings(of: gather, withLabels: false).utf8))
            } catch { clients.respond(id, .failure(error)) }
        }
    }
}
