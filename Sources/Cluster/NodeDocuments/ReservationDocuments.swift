// The workers and their jobs, as the console shows them: the reservations of the recent past, with the pod and the node
// of each worker.
import Model
import NodeCore
import Queues
import Scheduling
import ScatterJobs
import Wire

extension NodeCore {
    /// `{"next","missed","columns":[…],"reservations":[[…]]}`. Times are in milliseconds before the answer, so that no
    /// two clocks need to agree. A running reservation has null as its end.
    public mutating func reservationsDocument(after: UInt64, now: MonotonicTime) -> JSONValue {
        let excerpt: ReservationExcerpt = watchReservations(after: after, now: now)
        let all = excerpt.ended + excerpt.running
        let workers = self.workers(of: Set(all.map(\.holder)))
        func ago(_ time: MonotonicTime) -> JSONValue { .double(Double((now - time).nanoseconds / 1_000) / 1_000) }
        return [
            "next": JSONValue(excerpt.next), "missed": JSONValue(excerpt.missed),
            "columns": ["job", "tube", "node", "pod", "bytes", "began", "ended", "outcome", "turn"],
            "reservations": .array(
                all.map { item in
                    let worker = workers[item.holder]
                    return [
                        JSONValue(item.job), .string(item.tube), JSONValue(worker?.node), JSONValue(worker?.pod),
                        JSONValue(item.bytes), ago(item.began), item.end.map { ago($0.at) } ?? .null,
                        .string(item.end?.how.rawValue ?? "running"),
                        // The start time serves as an id that distinguishes several reservations of one job.
                        JSONValue(item.began.nanoseconds / 1_000),
                    ]
                }),
        ]
    }

    func heldJobs(of pod: PodRecord) -> [UInt64] {
        WorkerIndex(state.queues).holders(of: pod).flatMap(state.queues.jobs(heldBy:)).sorted()
    }

    /// The node and pod of each holder. A holder is the number under which a connection or a container has reserved
    /// jobs. A connection's number identifies its agent, and a container's number its pod.
    func workers(of holders: Set<UInt64>) -> [UInt64: (node: String?, pod: String?)] {
        guard !holders.isEmpty else { return [:] }
        var workers: [UInt64: (node: String?, pod: String?)] = [:]
        var nodes: [ConnectionHolders: String] = [:]
        for member in membership.members {
            guard let run = GossipMeta(decoding: member.meta)?.connectionRun, run > 0 else { continue }
            nodes[ConnectionHolders(run: run)] = member.name
        }
        for holder in holders {
            if let run = ConnectionHolders(of: holder), let node = nodes[run] { workers[holder] = (node, nil) }
        }
        let index = WorkerIndex(state.queues)
        for pod in state.scheduling.pods {
            for holder in index.holders(of: pod) where holders.contains(holder) {
                workers[holder] = (pod.node.map { displayName($0) }, pod.name)
            }
        }
        return workers
    }

    /// The pod in which the root of a gather (scatter job) runs or ran; nil for an unknown gather.
    public func rootPod(ofGather id: String) -> String? {
        state.scatter[id].map { ScatterPods.rootName($0.id) } ?? state.scheduling.gather(id)?.pods.first
    }
}
