// Reads at the two moments when a leader's state is outdated: after it was deposed unnoticed, and before it has
// committed an entry of its own. Both are so short that the clients of other worlds hardly ever meet them.
import Model

extension World {
    func provokeStaleRead() {
        guard !sides.contains(1), hosts.allSatisfy(\.isUp), let leader else { return }
        if chance(0.5) { readAtDeposedLeader(leader) } else { readAfterRestart() }
    }

    /// With its clock stopped and its links cut, nothing tells the leader of its successor.
    private func readAtDeposedLeader(_ leader: Int) {
        isolate(leader)
        suspend(leader)
        let end: MonotonicTime = hosts[leader].pausedUntil
        scheduleRead(at: end, on: leader)
        schedule(at: end + .milliseconds(50), .later { [weak self] in self?.heal() })
    }

    /// The stored commit index may lag, so the next leader can begin behind.
    private func readAfterRestart() {
        for host in hosts.indices {
            crash(host, powered: true)
            schedule(after: .milliseconds(10), .start(host))
            scheduleRead(at: now + .milliseconds(20), on: host)
        }
    }

    private func scheduleRead(at time: MonotonicTime, on host: Int) {
        schedule(
            at: time,
            .later { [weak self] in
                guard let self, !isPeaceful, hosts[host].isUp else { return }
                readLocally(clients[0], on: host)
            })
    }
}
