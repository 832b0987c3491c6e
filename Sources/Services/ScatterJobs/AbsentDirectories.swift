// Tracks nodes on which a job's shared directory (`--here`) has gone missing: the node has run shards in that directory
// before, but now refuses the job's pods. Such a node has probably just rebooted and not mounted the directory yet. So
// its refused pods are recreated every `interval`, for up to `timeout`.
import Model
import Scheduling

struct AbsentDirectories: Sendable {
    static let timeout: TimeSpan = .seconds(600)
    static let interval: TimeSpan = .seconds(3)

    private struct Absence {
        var since: MonotonicTime
        /// When each refused pod was first seen, by its uid.
        var pods: [UInt64: MonotonicTime] = [:]
    }

    /// The nodes that lack the directory, by job id and node.
    private var absences: [String: [NodeID: Absence]] = [:]

    var isEmpty: Bool { absences.isEmpty }

    mutating func forget(allBut running: some Collection<String>) {
        absences = absences.filter { running.contains($0.key) }
    }

    /// Returns whether the job still waits for a node to get its directory back, and the uids of the refused pods to
    /// recreate.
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
        let awaited: [Absence] = current.values.filter { now - $0.since < AbsentDirectories.timeout }
        let due: [UInt64] = awaited.flatMap { $0.pods.filter { now - $0.value >= AbsentDirectories.interval }.keys }
        return (!awaited.isEmpty, due)
    }
}
