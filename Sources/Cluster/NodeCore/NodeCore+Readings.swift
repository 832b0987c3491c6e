// What `NodeDocuments` reads from the parts of the core, so that the parts themselves stay internal.
import Membership
import Model
import Wire

extension NodeCore {
    package var commandMetrics: CommandMetrics { router.owned.metrics }
    package var readTimes: Histogram { router.reads.times }
    package var requestsUnderWay: Int { router.owned.count + router.reads.count }
    package var requestsWaiting: Int { router.leading.parked.count }
    package var waitingByTube: [String: Int] { router.leading.parked.countsByTube }
    package var queueMemoryDocument: JSONValue { queueMemory.document(used: state.queues.memoryBytes) }

    /// The minute of the voters' clocks, or else of this node's.
    package var agreedMinute: UInt64 { clocks.minute(now: now) ?? clocks.ownMinute ?? 0 }

    /// Whether this node cannot follow the log.
    package var isOutdated: Bool { fitness.refusal != nil }

    package var downSince: [NodeID: MonotonicTime] { reconciler.downSince }
    package var imagesSince: [String: MonotonicTime] { reconciler.imagesSince }
    package var restartingWorkers: [(name: String, count: Int, since: MonotonicTime)] {
        health.workerRestarts.restarting(now: now)
    }

    /// The nodes that cannot report on their pods, each with the reason.
    package var silentNodes: [NodeID: String] {
        var nodes: [NodeID: String] = [:]
        for id in reconciler.downSince.keys where fitness.outages.timeCutOff(id).elapsed >= options.silentNodeGrace {
            if membership.member(id)?.state.isPresent != true {
                nodes[id] = "it is down, and no other node can take the pod"
            }
        }
        for id in fitness.verdict.detached { nodes[id] = roster.reason(for: id) }
        return nodes
    }
}
