// A node that has run shards in a job's directory, and now refuses it, has probably just booted. It is asked again for a while.
import Model
import Scheduling

struct AbsentDirectories: Sendable {
    static let patience: TimeSpan = .seconds(600)
    static let interval: TimeSpan = .seconds(3)

    private struct Absence {
        var since: MonotonicTime
        /// When each of the refused pods was first seen, by its uid.
        var pods: [UInt64: MonotonicTime] = [:]
    }

    /// By job and node.
    private var absences: [String: [NodeID: Absence]] = [:]

    mutating func forget(allBut running: some Collection<String>) {
        absences = absences.filter { running.contains($0.key) }
    }

    /// Returns whether the job waits for such a node, and the uids of the refused pods that are to be made again.
    mutating func review(_ job: LeafCensus.Job, _ nodes: [ScatterNode], now: MonotonicTime)
        -> (isAwaited: Bool, due: [UInt64])
    {
        guard job.leaf.here != nil else { return (false, []) }
        var current: [NodeID: Absence] = [:]
        for node in nodes.map(\.view) where job.record.status.nodes.contains(where: { $0.node == node.name }) {
            let pods: [PodRecord] = job.pods.filter { $0.node == node.id }
            let refused: [UInt64] = pods.filter { $0.status.reason == PodStatus.directoryNotShared }.map(\.uid)
            let earlier: Absence? = absences[job.record.id]?[node.id]
            guard !refused.isEmpty || earlier != nil && !pods.contains(where: { $0.status.phase == .running }) else {
                continue
            }
            current[node.id] = Absence(
                since: earlier?.since ?? now, pods: Dictionary(refused.map { ($0, earlier?.pods[$0] ?? now) }) { $1 })
        }
        absences[job.record.id] = current.isEmpty ? nil : current
        let awaited: [Absence] = current.values.filter { now - $0.since < AbsentDirectories.patience }
        let due: [UInt64] = awaited.flatMap { $0.pods.filter { now - $0.value >= AbsentDirectories.interval }.keys }
        return (!awaited.isEmpty, due)
    }
}
