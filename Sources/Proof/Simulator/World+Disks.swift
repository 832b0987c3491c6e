// The disks of nodes: how long a write takes, and what follows when it is done.
import Model
import NodeCore
import Wire

extension World {
    func diskStarted(_ i: Int, _ life: Int, _ thread: SimulatedStorage.Thread) {
        let isSlow = !isPeaceful && settings.diskFaults && traffic.chance(0.01)
        var delay = isSlow ? latency(20_000..<250_000) : latency(60..<900)
        if settings.slowOutgoing, !isPeaceful, isSlowAsOutgoing(i) {
            delay = .microseconds(Int64(2_000 + traffic.next() % 60_000))
        }
        if i >= settings.fastDisks { delay = delay + settings.syncTime }
        schedule(after: delay, .disk(i, life: life, thread))
        if let doom = hosts[i].doom, doom.life == life, hosts[i].storage?.isWritingLog ?? false {
            hosts[i].doom = nil
            let part = TimeSpan(nanoseconds: Int64(traffic.next() % UInt64(delay.nanoseconds)))
            schedule(after: part, .later { [weak self] in self?.meetDoom(i, doom) })
        }
    }

    /// During a change of the voters (a joint configuration), makes the disks of outgoing voters slow now and then. A
    /// leader that wrongly commits with the new voters alone is then caught.
    private func isSlowAsOutgoing(_ i: Int) -> Bool {
        guard let configuration = hosts[i].core?.raft?.configuration, configuration.outgoing.contains(hosts[i].id)
        else {
            return false
        }
        return traffic.chance(0.5)
    }

    func finishDisk(_ i: Int, _ thread: SimulatedStorage.Thread) throws {
        let host = hosts[i]
        guard !lasting.hungDisks.contains(i) else {
            return schedule(after: .milliseconds(500), .disk(i, life: host.life, thread))
        }
        // The failure is planted for this write only, so that the process can still open its files after a crash.
        let fails: Bool = lasting.failedDisks.contains(i)
        if fails { host.disks.journal.failingSyncs = 1 }
        defer { if fails { host.disks.journal.failingSyncs = 0 } }
        for outcome in host.storage?.finish(thread) ?? [] {
            switch outcome {
            case .input(let input):
                if case .snapshotInstalled = input { statistics.snapshotsInstalled += 1 }
                if case .persisted(let ticket) = input { try oracle.persisted(through: ticket, of: host) }
                if case .founded = input {
                    try oracle.persisted(through: .max, of: host)
                    try oracle.founded(host)
                }
                feed(i, input)
            case .chunk(let chunk, let to):
                if let effect = host.core?.snapshotFrame(chunk, to: to) { try perform(effect, i) }
            case .retry: schedule(after: .milliseconds(50), .diskRetry(i, life: host.life))
            }
        }
        if isPeaceful, !fails, host.storage?.hasFailed ?? false { restart(i) }
    }

    /// Restarts a process whose disk failed, as a supervisor does.
    func restart(_ i: Int) {
        crash(i, powered: true)
        schedule(after: .milliseconds(20), .start(i))
    }
}
