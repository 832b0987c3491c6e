// The leaves that run a shard but have no connection to this root. Each keeps its shard until it is back, the cluster has taken
// its pod away, or the grace period for silent nodes is over.
import EventLoop
import Model
import ScatterCore
import ScatterJobs
import Wire

final class SilentLeaves {
    /// A younger shard is not reported to the cluster, because little is lost if it starts again.
    static let youngShard = TimeSpan.milliseconds(500)
    private static let pollInterval = TimeSpan.milliseconds(250)

    /// The leaf's shard is not awaited any longer.
    var onLost: ((LeafID) -> Void)?

    private let loop: EventLoop
    private let gather: String
    private let transport: any GatherTransport
    private var leaves: [LeafID: (running: RunningShard, since: MonotonicTime)] = [:]
    private var isPolling = false

    init(loop: EventLoop, gather: String, transport: any GatherTransport) {
        (self.loop, self.gather, self.transport) = (loop, gather, transport)
    }

    subscript(leaf: LeafID) -> RunningShard? { leaves[leaf]?.running }

    func add(_ leaf: LeafID, _ running: RunningShard) {
        leaves[leaf] = (running, loop.now)
        guard !isPolling else { return }
        isPolling = true
        loop.spawn { [self] in
            while !leaves.isEmpty {
                if let document = try? await transport.gather(gather) { expire(by: document) }
                await loop.sleep(SilentLeaves.pollInterval)
            }
            isPolling = false
        }
    }

    /// The pod asks for work on a new connection, so it has offered every shard that it still has.
    func returned(pod: String) {
        if !leaves.isEmpty { release { running, _ in running.pod == pod } }
    }

    func close() { leaves = [:] }

    /// Leaves that are not pods of the job, such as those of a pool, are not in its document and get no grace period.
    private func expire(by document: JSONValue) {
        let grace = TimeSpan.milliseconds(document["graceMilliseconds"]?.intValue ?? 0)
        release { running, since in
            document["podNodes"]?[running.pod]?.stringValue != running.node || loop.now - since >= grace
        }
    }

    private func release(where isOver: (RunningShard, MonotonicTime) -> Bool) {
        for leaf in leaves.filter({ isOver($0.value.running, $0.value.since) }).keys.sorted() {
            leaves[leaf] = nil
            onLost?(leaf)
        }
    }
}
