// The time between SIGTERM and the end of a container worker whose pod has a known grace period. Kubernetes picks the
// pods to delete without knowing which are busy, so the worker lets its running shards finish first.
import Client
import EventLoop
import Model
import Node
import Wire

struct WorkerFinish {
    private static let pollInterval: TimeSpan = .milliseconds(250)
    private static let answerTimeout: TimeSpan = .seconds(1)
    /// What the last requests and the agent's own end may take.
    private static let margin: TimeSpan = .seconds(6)

    let agent: Agent
    let dataDirectory: String
    let gracePeriod: TimeSpan
    let loop: EventLoop

    /// Returns when the node has no leaves, or when it is time to stop those that are left.
    func run() async {
        let latest: MonotonicTime = loop.now + gracePeriod - WorkerFinish.margin
        let socket: SocketAddress = SocketAddress(host: .unix(path: dataDirectory + "/agent.sock"), port: 0)
        let client: ClusterClient = ClusterClient(
            loop: loop, endpoints: [socket], key: nil, origin: "this node", timeout: WorkerFinish.answerTimeout)
        defer { client.close() }
        func ask(_ verb: String) async -> JSONValue? {
            try? await client.admin(["verb": .string(verb), "node": .string(agent.ready.id.description)])
        }
        var hasCordoned: Bool = false
        agent.dismissLeaves()
        for round in 0... {
            guard let state = await ask("handover"), !state.list("working").isEmpty else { break }
            let left: TimeSpan = latest - loop.now - .milliseconds(state.int("stopWaitMilliseconds"))
            guard left > .zero else {
                agent.log(.warning, "stopping the running shards, because the pod's grace period is about to end")
                break
            }
            if round == 0 { agent.log(.info, "waiting up to \(left.milliseconds / 1_000)s for running shards") }
            // Without a cordon, the leader would replace each leaf that ends.
            if state["cordoned"] != true {
                hasCordoned = true
                _ = await ask("cordon")
            }
            await loop.sleep(WorkerFinish.pollInterval)
        }
        // A cordon would outlast this node in the cluster's state, and keep a restarted container idle.
        if hasCordoned { _ = await ask("uncordon") }
    }
}
