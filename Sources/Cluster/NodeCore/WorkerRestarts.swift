// Notices container workers whose process keeps being replaced. The other nodes count that, because such a worker is
// mostly down while its orchestrator delays the next start, and the cluster forgets it meanwhile.
import Membership
import Model

struct WorkerRestarts: Sendable {
    private struct Worker: Sendable {
        /// ``GossipMeta/connectionRun`` of its latest process.
        var run: UInt32
        var seenAt: MonotonicTime
        var hasLeft: Bool = false
        var restarts: [MonotonicTime] = []
    }

    private static let window: TimeSpan = .seconds(1_800)
    /// Twice Kubernetes' longest delay of a restart.
    private static let calmTime: TimeSpan = .seconds(600)

    /// By name, which a container keeps across its restarts.
    private var workers: [String: Worker] = [:]

    mutating func saw(_ name: String, run: UInt32, now: MonotonicTime) {
        var worker: Worker = workers[name] ?? Worker(run: run, seenAt: now)
        if worker.run != run { worker.restarts.append(now) }
        worker.restarts.removeAll { now - $0 > WorkerRestarts.window }
        workers[name] = Worker(run: run, seenAt: now, restarts: worker.restarts)
    }

    mutating func left(_ name: String) { workers[name]?.hasLeft = true }

    mutating func forgetAbsent(now: MonotonicTime) {
        workers = workers.filter { now - $0.value.seenAt <= WorkerRestarts.calmTime }
    }

    /// The workers that have restarted more than once, the last time recently.
    func restarting(now: MonotonicTime) -> [(name: String, count: Int, since: MonotonicTime)] {
        workers.compactMap { name, worker in
            guard !worker.hasLeft, worker.restarts.count > 1, let first = worker.restarts.first,
                let last = worker.restarts.last, now - last <= WorkerRestarts.calmTime
            else { return nil }
            return (name, worker.restarts.count, first)
        }
    }
}

extension NodeCore {
    mutating func followRestarts() {
        let workers: [GossipMember] = membership.members.filter { $0.workerImage != nil }
        for member in workers where member.state == .left { health.workerRestarts.left(member.name) }
        for (name, present) in Dictionary(grouping: workers.filter(\.state.isPresent), by: \.name) {
            // Two processes with one name are a restart that gossip has not settled yet.
            guard present.count == 1, let run = GossipMeta(decoding: present[0].meta)?.connectionRun else { continue }
            health.workerRestarts.saw(name, run: run, now: now)
        }
        health.workerRestarts.forgetAbsent(now: now)
    }
}
