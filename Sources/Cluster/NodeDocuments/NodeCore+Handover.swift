// The data and work that remain on a node that is being drained or removed, according to the replicated state.
import Membership
import Model
import NodeCore
import ScatterJobs
import Scheduling
import Wire

extension NodeCore {
    /// The fields of the `handover` document, which lists the data and pods that remain on a node. Covers only the
    /// fields that can be computed without reading the node's disk.
    public func handoverMembers(of id: NodeID) -> JSONMembers {
        let roster: Roster = roster
        let data: DepartingData = roster.departure(of: id, from: state.scatter)
        let pods: [PodRecord] = state.scheduling.pods(on: id).filter { !$0.status.phase.isTerminal }
        let workers = WorkerIndex(state.queues)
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
        func fitsElsewhere(_ pod: PodRecord) -> Bool {
            scatterNodes.contains { $0.view.id != id && $0.isUsable && $0.view.selects(pod.spec) }
        }
        func isTied(_ pod: PodRecord) -> Bool {
            guard case .gather(let job) = pod.owner else { return pod.isPinned || !fitsElsewhere(pod) }
            return census?.hasOtherNodes(job, than: id) != true
        }
        // The roots whose leaves still need them to store results.
        let roots: [PodRecord] = pods.filter { pod in
            guard let job = pod.gather, !isWorking(pod) else { return false }
            return state.scheduling.pods(ownedBy: .gather(job)).contains {
                $0.name != pod.name && $0.node != nil && !$0.status.phase.isTerminal
            }
        }
        let jobs: [ScatterJob] = Set(pods.filter(isWorking).compactMap(\.gather)).compactMap { state.scatter[$0] }
        let podNames: Set<String> = Set(pods.map(\.name))
        let shards: Int = jobs.reduce(0) { $0 + $1.status.runningShards.count { podNames.contains($0.pod) } }
        return .pairs([
            "id": .string(id.description), "name": .string(displayName(id)),
            "running": .bool(membership.member(id)?.state.isPresent ?? false),
            "joined": .bool(roster.meta(of: id)?.state != .virgin), "cordoned": .bool(state.scheduling.isCordoned(id)),
            "emptying": .bool(state.scheduling.has(.emptying, id)), "homes": JSONValue(roster.homes.count { $0 != id }),
            "jobBytes": JSONValue(data.bytes), "soleJobBytes": JSONValue(data.soleBytes),
            "soleJobs": .strings(data.soleJobs), "pods": names { _ in true }, "working": names(where: isWorking),
            "queueJobs": .object(
                pods.filter(workers.isBusy).map {
                    JSONValue.Member($0.name, .array(heldJobs(of: $0).map { JSONValue($0) }))
                }),
            "tied": names(where: isTied), "runningShards": JSONValue(shards),
            "neededRoots": JSONValue(roots.count), "tiedRoots": JSONValue(roots.count { !fitsElsewhere($0) }),
            "stopWaitMilliseconds": .int(jobs.map(\.leafStopWait.milliseconds).max() ?? 0),
            "hasCheckpoints": .bool(jobs.contains { $0.spec.checkpoint != nil }),
        ])
    }
}
