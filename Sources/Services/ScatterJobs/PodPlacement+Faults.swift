// What a node tells a job's root about the causes for which attempts are lost.
import Model
import Scheduling

extension PodPlacement {
    /// Fills in ``nodeFaults`` and ``podEnds``.
    public mutating func addFaults(of job: ScatterJob, pods: [PodRecord], among census: LeafCensus?) {
        for pod in pods where pod.status.phase == .failed || pod.status.reason == PodRecord.nodeUnusable {
            if !pod.status.message.isEmpty { podEnds[pod.name] = pod.status.message }
        }
        let nodes: [ScatterNode] = census?.nodes ?? []
        let troubled: [ScatterNode] = nodes.filter { !$0.isPresent || $0.view.ailment != nil }
        guard !troubled.isEmpty else { return }
        let used: Set<String> = Set(
            job.history.attempts.lazy.filter { $0.state == .running || $0.state == .lost && !$0.startsOver }.map(\.node)
        )
        for node in troubled where used.contains(node.view.name) {
            let name: String = node.view.name
            if node.isPresent {
                nodeFaults[name] = node.view.ailment.map { "node \(name) was unhealthy: \($0)" }
            } else if !nodes.contains(where: { $0.isPresent && $0.view.name == name }) {
                nodeFaults[name] = "node \(name) went down"
            }
        }
    }
}
