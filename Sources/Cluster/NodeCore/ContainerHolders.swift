// A holder number identifies the party that has reserved a job or holds a lease. This file computes the holder numbers
// of containers. Every node gets the same numbers, so that a restarted agent finds them again, and the leader can
// release what the containers of a dead node held.
import Model
import Queues
import Scheduling
import Wire

extension PodRecord {
    /// The number of a container by its place in the pod, init containers first.
    public func holder(ofContainer index: Int) -> UInt64 {
        ContainerHolder.number(hash: stableHash("\(uid)/\(generation)/\(index)"))
    }

    /// The numbers of all containers that may hold something.
    var holders: [UInt64] {
        spec.claims.isEmpty
            ? [] : (0..<spec.initContainers.count + spec.containers.count).map { holder(ofContainer: $0) }
    }
}

extension ConnectionHolders {
    /// This bit distinguishes containers from real connections, whose numbers count from 1 and stay below it.
    fileprivate static let containerBit: UInt64 = 1 << 31

    /// The holder number for a container that does not outlive its agent. Such a container is treated like one of the
    /// agent's client connections, so that its jobs are released when the agent ends. The result keeps 31 bits of the
    /// container's own number, by which ``WorkerIndex`` finds the pod.
    public func holder(ofContainer number: UInt64) -> UInt64 {
        holder(ofConnection: ConnectionHolders.containerBit | (number >> 1) % ConnectionHolders.containerBit)
    }
}

/// Finds the numbers under which pods hold jobs, whether or not they outlive their agent.
package struct WorkerIndex {
    private let queues: QueueMachine
    /// The agent processes whose connections hold jobs.
    private let runs: Set<ConnectionHolders>

    package init(_ queues: QueueMachine) {
        self.queues = queues
        runs = Set(queues.connectionsWithJobs.compactMap(ConnectionHolders.init(of:)))
    }

    package func holders(of pod: PodRecord) -> [UInt64] {
        pod.holders.flatMap { number in [number] + runs.map { $0.holder(ofContainer: number) } }
    }

    package func isBusy(_ pod: PodRecord) -> Bool { holders(of: pod).contains(where: queues.holdsJobs) }
}
