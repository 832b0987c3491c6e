// The time between SIGTERM and the end of a container worker whose pod has a known grace period. Kubernetes picks the
// pods to delete without knowing which are busy, so the worker lets its running shards finish first. It also keeps a
// root that no other worker could take, because the shards on other deleted workers need it to store their results.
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

    /// A root leaves only once another worker has been usable for this long. A deleted one seems usable for a moment,
    /// before its cordon and before its end.
    private static let cordonTime: TimeSpan = .seconds(3)
    /// How long a worker without leaves keeps a root while its requests fail.
    private static let silenceLimit: TimeSpan = .seconds(20)

    let agent: Agent
    let dataDirectory: String
    let gracePeriod: TimeSpan
    let loop: EventLoop

    /// Returns when the node has no work left, or when it is time to stop those that are left.
    func run() async {
        let latest: MonotonicTime = loop.now + gracePeriod - WorkerFinish.margin
        var (tiedAt, stopWait): (MonotonicTime, TimeSpan) = (loop.now, .seconds(2))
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
            // One late answer, as in a throttled container, must not cost the shards.
            let state: JSONValue? = await ask("handover")
            if let state {
                if state.int("tiedRoots") > 0 { tiedAt = loop.now }
                let keepsRoot: Bool = state.int("neededRoots") > 0 && loop.now - tiedAt < WorkerFinish.cordonTime
                guard keepsRoot || !state.list("working").isEmpty else { break }
                stopWait = .milliseconds(state.int("stopWaitMilliseconds"))
            } else if !agent.hasLeaves, loop.now - tiedAt >= WorkerFinish.silenceLimit || round == 0 {
                break
            }
            let left: TimeSpan = latest - loop.now - stopWait
            guard left > .zero else {
                agent.log(.warning, "stopping the running shards, because the pod's grace period is about to end")
                break
            }
            if round == 0 { agent.log(.info, "waiting up to \(left.milliseconds / 1_000)s for running shards") }
            // Without a cordon, the leader would replace each leaf that ends.
            if let state, state["cordoned"] != true {
                hasCordoned = true
                _ = await ask("cordon")
            }
            await loop.sleep(WorkerFinish.pollInterval)
        }
        // A cordon would outlast this node in the cluster's state, and keep a restarted container idle.
        if hasCordoned { _ = await ask("uncordon") }
    }
}
