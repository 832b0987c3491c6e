// What is still on a node that gives up its data or its work, as far as the replicated state tells.
import Membership
import Model
import ScatterJobs
import Scheduling
import Wire

extension NodeCore {
    /// The other nodes that can take over this one's data.
    public var homes: [SocketAddress] { roster.homes.filter { $0 != options.id }.compactMap(membership.address) }

    public func isWorker(_ id: NodeID) -> Bool { roster.isWorker(id) }
    public func givesUpCopies(_ id: NodeID) -> Bool { roster.givesUpCopies(id) }
    public func isUnreached(_ id: NodeID) -> Bool { state.scheduling.has(.unreached, id) }

    /// The members of a `handover` document that need no look at the node's disk.
    public func handoverMembers(of id: NodeID) -> [JSONValue.Member] {
        let roster: Roster = roster
        let data: DepartingData = roster.departure(of: id, from: state.scatter)
        let pods: [PodRecord] = state.scheduling.pods(on: id).filter { !$0.status.phase.isTerminal }
        let workers: WorkerIndex = WorkerIndex(state.queues)
        let census: LeafCensus? = leafCensus
        func names(where isListed: (PodRecord) -> Bool) -> JSONValue {
            .array(pods.filter(isListed).map { .string($0.name) })
        }
        func isWorking(_ pod: PodRecord) -> Bool {
            switch pod.owner {
            case .gather(let job): pod.name != ScatterPods.rootName(job)
            case .pattern("Job", _): true
            default: workers.isBusy(pod)
            }
        }
        func isTied(_ pod: PodRecord) -> Bool {
            let fitsElsewhere: Bool = scatterNodes.contains {
                $0.view.id != id && $0.isUsable && $0.view.selects(pod.spec)
            }
            guard case .gather(let job) = pod.owner else { return pod.isPinned || !fitsElsewhere }
            return census?.hasOtherNodes(job, than: id) != true
        }
        return [
            .init("id", .string(id.description)), .init("name", .string(displayName(id))),
            .init("running", .bool(membership.member(id)?.state.isPresent ?? false)),
            .init("joined", .bool(roster.meta(of: id)?.state != .virgin)),
            .init("cordoned", .bool(state.scheduling.isCordoned(id))),
            .init("emptying", .bool(state.scheduling.has(.emptying, id))),
            .init("homes", JSONValue(roster.homes.count { $0 != id })),
            .init("jobBytes", JSONValue(data.bytes)), .init("soleJobBytes", JSONValue(data.soleBytes)),
            .init("soleJobs", .array(data.soleJobs.map { .string($0) })),
            .init("pods", names { _ in true }), .init("working", names(where: isWorking)),
            .init("tied", names(where: isTied)),
        ]
    }
}
