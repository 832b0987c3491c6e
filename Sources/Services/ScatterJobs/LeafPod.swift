// What a node tells a job's root about the pod of one leaf, as part of a ``PodPlacement``.
import Model
import Scheduling
import Wire

public struct LeafPod: Equatable, Sendable {
    public var node: String
    /// Differs for each start of a pod with this name, but not when only a container restarts. Nil until the pod starts.
    public var start: String?
    /// How often the container that keeps the leaf from working has ended, and how it did the last time.
    public var exits: Int = 0
    public var lastExit: String = ""
    /// Why the pod has not started.
    public var obstacle: String = ""

    public init(node: String, start: String?) { (self.node, self.start) = (node, start) }

    /// Nil unless the pod is a leaf that runs or is to run on a node.
    init?(_ pod: PodRecord, of job: ScatterJob, name: (NodeID) -> String) {
        guard ScatterPods.isLeaf(pod.name, of: job.id), let node = pod.node, !pod.shouldStop,
            !pod.status.phase.isTerminal
        else { return nil }
        self.init(node: name(node), start: pod.status.startedAt.map { "\(pod.uid).\(pod.generation).\($0)" })
        let isPending: Bool = pod.status.phase == .pending
        if isPending { obstacle = pod.status.message }
        // Once the leaf has started, it works without its sidecars.
        for container in pod.status.containers where isPending || !container.isInit {
            let count: Int = container.restartCount - container.updateCount + (container.isBackingOff ? 1 : 0)
            guard count > exits, let exit = container.lastExit else { continue }
            let end: String =
                exit.reason == "OOMKilled" ? "was killed at its memory limit" : "ended with exit code \(exit.code)"
            (exits, lastExit) = (count, "the container \(container.name) \(end)")
        }
    }

    var document: JSONValue {
        var members: JSONMembers = .pairs(["node": .string(node)])
        members.text("start", start)
        if exits > 0 { members.value("exits", JSONValue(exits)) }
        members.text("lastExit", unlessEmpty: lastExit)
        members.text("obstacle", unlessEmpty: obstacle)
        return .object(members)
    }

    init(document: JSONValue) {
        self.init(node: document["node"]?.stringValue ?? "", start: document["start"]?.stringValue)
        exits = Int(clamping: max(0, document["exits"]?.intValue ?? 0))
        lastExit = document["lastExit"]?.stringValue ?? ""
        obstacle = document["obstacle"]?.stringValue ?? ""
    }
}

extension PodPlacement {
    public mutating func addLeaves(of job: ScatterJob, pods: [PodRecord], name: (NodeID) -> String) {
        guard job.watchesStarts else { return }
        for pod in pods { leafPods[pod.name] = LeafPod(pod, of: job, name: name) }
    }
}
