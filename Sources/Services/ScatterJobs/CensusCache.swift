// Keeps the last ``LeafCensus`` until the jobs, the pods or the nodes change.
import Model
import Scheduling
import Synchronization

/// A class, so that a read can fill it. Its users cannot tell whether it is empty, and so may share it.
public final class CensusCache: Sendable {
    private struct Entry {
        let marks: [ChangeMark]
        let census: LeafCensus
        var allotment: LeafAllotment?
    }

    private let last: Mutex<Entry?> = Mutex(nil)

    public init() {}

    public func census(_ jobs: ScatterJobMachine, _ scheduling: SchedulingMachine, nodes: [ScatterNode]) -> LeafCensus {
        entry(jobs, scheduling, nodes).census
    }

    public func allotment(_ jobs: ScatterJobMachine, _ scheduling: SchedulingMachine, nodes: [ScatterNode])
        -> LeafAllotment
    {
        let known: Entry = entry(jobs, scheduling, nodes)
        if let allotment = known.allotment { return allotment }
        let allotment = LeafAllotment(known.census)
        last.withLock { $0 = Entry(marks: known.marks, census: known.census, allotment: allotment) }
        return allotment
    }

    /// Derives outside the lock, so that the thread that runs Raft never waits for another.
    private func entry(_ jobs: ScatterJobMachine, _ scheduling: SchedulingMachine, _ nodes: [ScatterNode]) -> Entry {
        let marks: [ChangeMark] = [jobs.table.mark, scheduling.changeMark]
        if let known = last.withLock({ $0 }), known.marks == marks, known.census.nodes == nodes { return known }
        let entry = Entry(marks: marks, census: LeafCensus(jobs, scheduling, nodes: nodes))
        last.withLock { $0 = entry }
        return entry
    }

    /// Stops the program if a census that would be used again has other records than the machines.
    package func checkInvariants(_ jobs: ScatterJobMachine, _ scheduling: SchedulingMachine) {
        guard let known = last.withLock({ $0 }), known.marks == [jobs.table.mark, scheduling.changeMark] else { return }
        let pods: [PodRecord] = scheduling.pods
        for job in known.census.jobs {
            let own: [PodRecord] = pods.filter { $0.owner == .gather(job.record.id) }
            precondition(jobs[job.record.id] == job.record, "the census has the current jobs")
            precondition(job.pods.sorted { $0.name < $1.name } == own, "the census has the current pods")
        }
    }
}
