// The numbers under which containers hold jobs and leases. Every node can compute them, so that a new agent knows them again, and
// the leader can give back what the containers of a dead node held.
import Model
import Queues
import Scheduling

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
    /// Connections count from 1 and stay below this.
    fileprivate static let containerBit: UInt64 = 1 << 31

    /// The number of a container that ends with its agent, and so holds jobs as one of the agent's connections. It keeps 31
    /// bits of the container's own number, by which ``WorkerIndex`` finds the pod.
    public func holder(ofContainer number: UInt64) -> UInt64 {
        holder(ofConnection: ConnectionHolders.containerBit | (number >> 1) % ConnectionHolders.containerBit)
    }
}

/// Finds the numbers under which pods hold jobs, whether or not they outlive their agent.
struct WorkerIndex {
    private let queues: QueueMachine
    /// The agents whose connections hold jobs.
    private let runs: Set<ConnectionHolders>

    init(_ queues: QueueMachine) {
        self.queues = queues
        runs = Set(queues.connectionsWithJobs.compactMap(ConnectionHolders.init(of:)))
    }

    func holders(of pod: PodRecord) -> [UInt64] {
        pod.holders.flatMap { number in [number] + runs.map { $0.holder(ofContainer: number) } }
    }

    func isBusy(_ pod: PodRecord) -> Bool { holders(of: pod).contains(where: queues.holdsJobs) }
}
