// The pods of one simulated node. Replaces `Node/PodAgent` and the container runtime. A pod runs for a while, then ends
// or keeps running, and dies with its node.
import Model
import Scheduling

final class SimulatedPods {
    struct Key: Hashable {
        var uid: UInt64
        var generation: UInt64
    }

    private struct Run {
        var name: String
        var isSingle = false
        var claims: [String] = []
        var status = PodStatus()
        var isGone = false
        var wasAskedToStop = false
    }

    /// The next event of a run.
    enum Step { case starts, ends, gone }

    private let id: NodeID
    private var runs: [Key: Run] = [:]
    /// Asks the world to call ``take(_:_:)`` after a while.
    var onStep: ((Key, Step) -> Void)?
    var onReports: (([PodReport]) -> Void)?
    /// Starts a linearizable read, which renews the leases of singleton pods (pods that must never run on two nodes at
    /// once). ``leasesAnswered(_:now:)`` must be called with the result.
    var onRead: (() -> Void)?
    /// Asks the world to call ``checkLeases(now:)`` at this time of the node's clock.
    var onLeases: ((MonotonicTime) -> Void)?
    private var assignedRecords: [PodRecord] = []
    private var leases: PodLeases
    private var leaseEnds: [Key: MonotonicTime] = [:]
    /// The time of the next check that is already scheduled through ``onLeases``.
    private var checkAt: MonotonicTime?
    /// Pods that were ended because their leases ran out, and that the agent has not reported yet.
    private var untold: [Key] = []

    /// - Parameter awaitsRead: start no pod before a linearizable read has confirmed the node's pods. An agent always waits
    ///   for that, and it is what keeps a copied node from running its original's pods.
    init(id: NodeID, leaseLength: TimeSpan, awaitsRead: Bool) {
        self.id = id
        leases = PodLeases(length: leaseLength, showsPods: awaitsRead)
    }

    /// Runs with live processes, for the check that a generation of a pod runs on one node only.
    var live: [Key] {
        runs.filter { !$0.value.isGone }.keys.sorted { ($0.uid, $0.generation) < ($1.uid, $1.generation) }
    }

    /// The pods whose containers have started and not ended.
    var running: [(key: Key, name: String)] {
        live.compactMap { key in runs[key].flatMap { $0.status.phase == .running ? (key, $0.name) : nil } }
    }

    /// Names of the running singleton pods, which must never run twice at a time.
    var liveSingles: [String] { runs.values.filter { !$0.isGone && $0.isSingle }.map(\.name).sorted() }

    /// The volume claims that running pods use.
    var liveClaims: [String] { runs.values.filter { !$0.isGone }.flatMap(\.claims).sorted() }

    func assigned(_ records: [PodRecord], now: MonotonicTime) {
        assignedRecords = records
        defer { checkLeases(now: now) }
        var wanted: Set<Key> = []
        for record in records {
            let key = Key(uid: record.uid, generation: record.generation)
            wanted.insert(key)
            if record.shouldStop {
                stop(key, record)
            } else if runs[key] == nil, !record.status.phase.isTerminal || record.statusNode != id {
                if !record.mustBeSingle, leases.haveShownPods {
                    start(key, record)
                } else if record.mayStillRun, leases.haveShownPods {
                    // The cluster waits for a pod that never started here. As in `PodAgent`, a report ends that wait.
                    report(key, name: record.name, status: PodStatus(), gone: false)
                }
            } else if record.isDoubted {
                report(key)
            }
        }
        for key in runs.keys.sorted(by: { ($0.uid, $0.generation) < ($1.uid, $1.generation) })
        where !wanted.contains(key) {
            guard let run = runs[key] else { continue }
            if run.isGone {
                runs[key] = nil
            } else if !run.wasAskedToStop {
                runs[key]?.wasAskedToStop = true
                onStep?(key, .gone)
            }
        }
    }

    private func start(_ key: Key, _ record: PodRecord) {
        var run = Run(
            name: record.name, isSingle: record.mustBeSingle, claims: record.spec.volumeClaims.map { $0.name })
        if record.statusNode == id, record.status.phase == .running, record.owner == nil,
            record.spec.restartPolicy == .never
        {
            run.status = PodStatus(phase: .failed, reason: "NodeRestarted")
            run.isGone = true
            runs[key] = run
            return report(key)
        }
        runs[key] = run
        onStep?(key, .starts)
        // The pods of a scatter job end when their programs do: see ``SimulatedRoot`` and ``SimulatedLeaf``.
        if case .gather = record.owner { return }
        if record.spec.restartPolicy == .never { onStep?(key, .ends) }
    }

    /// Ends the pods whose leases are over, as `coterie-init` does, even while the agent is paused.
    func endLeases(now: MonotonicTime) {
        for (key, end) in leaseEnds where end <= now {
            leaseEnds[key] = nil
            guard let run = runs[key], !run.isGone else { continue }
            runs[key]?.status = PodStatus(phase: .failed, reason: "SandboxLost")
            runs[key]?.isGone = true
            untold.append(key)
        }
    }

    /// Reports the pods whose leases ended, and asks for renewals, as the agent does. Call it only while the agent is
    /// not paused.
    func checkLeases(now: MonotonicTime) {
        endLeases(now: now)
        let ended = untold.sorted { ($0.uid, $0.generation) < ($1.uid, $1.generation) }
        untold = []
        for key in ended { report(key) }
        if leases.ask(for: assignedRecords, now: now) { onRead?() }
        if let due = checkAt, due <= now { checkAt = nil }
        guard let next = [leases.nextAsk, leaseEnds.values.min()].compactMap({ $0 }).min(),
            checkAt.map({ next < $0 }) ?? true
        else { return }
        checkAt = next
        onLeases?(next)
    }

    func leasesAnswered(_ records: [PodRecord]?, now: MonotonicTime) throws {
        let isFirst: Bool = !leases.haveShownPods
        for (record, end) in leases.answered(records) where !record.shouldStop {
            // The leader counts the last lease from the mark, and then gives the pod to another node.
            guard !record.mayStillRun else { throw Violation("\(record.name) gets a lease after it was given up") }
            let key = Key(uid: record.uid, generation: record.generation)
            if let run = runs[key] {
                if !run.isGone { leaseEnds[key] = end }
            } else if !record.status.phase.isTerminal || record.statusNode != id {
                leaseEnds[key] = end
                start(key, record)
            }
        }
        if isFirst, let records { assigned(records, now: now) } else { checkLeases(now: now) }
    }

    private func stop(_ key: Key, _ record: PodRecord) {
        guard let run = runs[key] else {
            runs[key] = Run(name: record.name, status: record.status, isGone: true, wasAskedToStop: true)
            return report(key)
        }
        if run.isGone {
            runs[key]?.wasAskedToStop = true
            return report(key)
        }
        guard !run.wasAskedToStop else { return }
        runs[key]?.wasAskedToStop = true
        onStep?(key, .gone)
    }

    func take(_ key: Key, _ step: Step) {
        guard let run = runs[key], !run.isGone else { return }
        switch step {
        case .starts:
            guard run.status.phase == .pending, !run.wasAskedToStop else { return }
            let container = ContainerStatus(name: "main", state: .running, ready: true)
            runs[key]?.status = PodStatus(phase: .running, containers: [container])
        case .ends:
            guard !run.wasAskedToStop else { return }
            runs[key]?.status = PodStatus(phase: .succeeded)
            runs[key]?.isGone = true
        case .gone:
            if !run.status.phase.isTerminal { runs[key]?.status = PodStatus(phase: .failed, reason: "Stopped") }
            runs[key]?.isGone = true
        }
        report(key)
    }

    private func report(_ key: Key) {
        guard let run = runs[key] else { return }
        report(key, name: run.name, status: run.status, gone: run.isGone && run.wasAskedToStop)
    }

    private func report(_ key: Key, name: String, status: PodStatus, gone: Bool) {
        onReports?([
            PodReport(name: name, uid: key.uid, generation: key.generation, node: id, status: status, gone: gone)
        ])
    }
}
