// Simulates planned changes during scatter jobs. An operator cordons one node at a time and empties it, which moves its
// stored job data (blobs) to other nodes. The cluster also has a worker node, which never votes or keeps copies, and a
// node on which the jobs' program is not installed.
import Model
import NodeCore
import NodeDocuments
import Protocol
import ScatterJobs
import Scheduling
import Wire

extension World {
    func isWorker(_ host: Int) -> Bool { settings.hasPlannedChanges && host == 3 }
    func lacksProgram(_ host: Int) -> Bool { settings.hasPlannedChanges && !isCalm && host == 1 }

    func changePlans() throws {
        guard let leader = hosts.firstIndex(where: { $0.core?.raft?.isReady ?? false }), isWorking(leader),
            let core = hosts[leader].core
        else { return }
        if let worker = hosts.first(where: { isWorker($0.index) }), core.raft?.configuration.isVoter(worker.id) == true
        {
            throw Violation("the worker \(worker.name) votes")
        }
        for host in hosts {
            let state: JSONValue = .object(core.handoverMembers(of: host.id))
            guard state["cordoned"] == true else { continue }
            if state["emptying"] == true, state["soleJobBytes"] == 0, settings.isHealthy {
                try checkEmptied(host, core)
            }
            if isPeaceful || chance(0.4) { tell(leader, .scheduling(.cordon(host.id, false))) }
            return
        }
        guard !isPeaceful, let host = hosts.randomElement(using: &generator) else { return }
        // A drain interrupts shards, which must not happen in a simulation without faults.
        let orders: [SchedulingCommand] =
            [.cordon(host.id, true), .mark(host.id, .emptying, true)] + (settings.isHealthy ? [] : [.drain(host.id)])
        if let order = orders.randomElement(using: &generator) { tell(leader, .scheduling(order)) }
    }

    /// Checks a node that the leader reports as emptied and ready for removal: it must not hold the only copy of any
    /// blob.
    private func checkEmptied(_ host: SimulatedHost, _ core: NodeCore) throws {
        statistics.emptiedNodes += 1
        for job in core.scatterJobs.jobs {
            let others: [SimulatedContent] = hosts.indices.filter { $0 != host.index }.map { scatter.stores[$0] }
            guard
                job.blobs.contains(where: { blob in !blob.isReleased && !others.contains { $0.has(blob, of: job.key) } }
                )
            else { continue }
            throw Violation("gather \(job.id): \(host.name) counts as empty, and has the only copy of a blob")
        }
    }
}
