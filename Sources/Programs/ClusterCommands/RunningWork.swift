// The shards that `down` or `drain` is about to stop on one or more nodes, and how long they may take to end.
import Client
import CommandKit
import EventLoop
import Model
import NodeFiles
import Wire

package struct RunningWork: Equatable, Sendable {
    /// A node that hangs must not keep a command from stopping it.
    private static let answerTimeout: TimeSpan = .seconds(2)
    /// How long an agent gets to stop: a pod's default grace period, and `margin` for the agent's own end.
    private static let agentTime: (least: TimeSpan, margin: TimeSpan) = (.seconds(40), .seconds(10))

    /// The running shards that the jobs' roots have reported. Those that have only just started are missing.
    package var shards: Int64 = 0
    /// The longest time between SIGTERM and SIGKILL among the jobs that have leaves there.
    package var waitMilliseconds: Int64 = 0
    /// Whether some of those jobs have checkpoints.
    package var hasCheckpoints: Bool = false

    package init() {}

    /// The work of several nodes together.
    package init(_ parts: [RunningWork]) {
        shards = parts.reduce(0) { $0 + $1.shards }
        waitMilliseconds = parts.map(\.waitMilliseconds).max() ?? 0
        hasCheckpoints = parts.contains(where: \.hasCheckpoints)
    }

    /// Empty if the node does not answer.
    package init(on node: NodeID, asking client: ClusterClient) async {
        let order: JSONValue = ["verb": "handover", "node": .string(node.description)]
        guard let answer = try? await client.admin(order, deadline: RunningWork.answerTimeout) else { return }
        shards = answer.int("runningShards")
        waitMilliseconds = answer.int("stopWaitMilliseconds")
        hasCheckpoints = answer["hasCheckpoints"] == true
    }

    /// Asks the agents of this machine that use these data directories.
    package init(inDirectories directories: [String], loop: EventLoop) async {
        var parts: [RunningWork] = []
        for directory in directories {
            guard let node = DataDirectory.nodeID(in: directory) else { continue }
            let client: ClusterClient = RunningWork.client(of: directory, loop: loop)
            parts.append(await RunningWork(on: node, asking: client))
            client.close()
        }
        self.init(parts)
    }

    private static func client(of directory: String, loop: EventLoop) -> ClusterClient {
        let socket: SocketAddress = SocketAddress(host: .unix(path: directory + "/agent.sock"), port: 0)
        return ClusterClient(loop: loop, endpoints: [socket], key: nil, origin: directory, timeout: answerTimeout)
    }

    /// Has these agents stop their shards with checkpoints, and returns when those have ended. Storing needs the other
    /// nodes too, so call this for all of them before any is stopped.
    package func saveCheckpoints(inDirectories directories: [String], loop: EventLoop) async {
        guard hasCheckpoints else { return }
        let order: JSONValue = ["verb": "save-checkpoints", "milliseconds": .int(agentTimeout.milliseconds)]
        let calls: [LoopFuture<Void>] = directories.map { directory in
            LoopFuture(on: loop) {
                let client: ClusterClient = RunningWork.client(of: directory, loop: loop)
                defer { client.close() }
                // The request has a long deadline, so ask only an agent that answers at all.
                guard (try? await client.admin(["verb": "log-level"], deadline: RunningWork.answerTimeout)) != nil
                else { return }
                _ = try? await client.admin(order, deadline: agentTimeout)
            }
        }
        for call in calls { try? await call.value() }
    }

    /// In whole seconds, as templates give it.
    package var wait: TimeSpan { .seconds((waitMilliseconds + 999) / 1_000) }

    /// How long an agent with this work may take to stop before it is killed.
    package var agentTimeout: TimeSpan { max(RunningWork.agentTime.least, wait + RunningWork.agentTime.margin) }

    /// Tells the user what ends, if anything does.
    package func announce() {
        guard shards > 0 else { return }
        let subject: String = shards == 1 ? "1 running shard, which has" : "\(shards) running shards, which have"
        let sequel: String = hasCheckpoints ? "continue from a checkpoint or start over" : "start over"
        writeError("coterie: stopping \(subject) up to \(wait) to end, and will \(sequel)")
    }
}
