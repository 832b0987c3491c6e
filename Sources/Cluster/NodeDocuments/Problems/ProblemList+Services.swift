// Services whose selector matches nothing. If a selector matches pods that are not ready, their workload has the
// problem.
import Model
import NodeCore
import Scheduling

extension ProblemList {
    /// How long a new Service may select no pod before that is a problem, in milliseconds. A Service is often applied
    /// before its workload.
    private static let serviceGrace: UInt64 = 60_000

    var serviceProblems: [Problem] {
        let services: [ServiceRecord] = state.scheduling.services.filter {
            !$0.spec.selector.isEmpty && time.hasLasted(since: $0.createdMilliseconds, ProblemList.serviceGrace)
        }
        guard !services.isEmpty else { return [] }
        // A workload's template counts as a pod, because the workload may be scaled to zero, or be replacing its only
        // pod.
        let specs: [PodSpec] = state.scheduling.workloads.map(\.definition.template) + state.scheduling.pods.map(\.spec)
        var byLabel: [[String]: [PodSpec]] = [:]
        for spec in specs { for (key, value) in spec.labels { byLabel[[key, value], default: []].append(spec) } }
        return services.compactMap { service in
            let labels: [[String]] = service.spec.selector.map { [$0, $1] }
                .filter { ![ServiceSpec.leaderLabel, PodSpec.namespaceLabel].contains($0[0]) }
                .sorted { $0[0] < $1[0] }
            let candidates: [PodSpec] = labels.map { byLabel[$0] ?? [] }.min { $0.count < $1.count } ?? specs
            guard !candidates.contains(where: service.spec.selects) else { return nil }
            func text(_ labels: [[String]]) -> String {
                labels.map { $0.joined(separator: "=") }.joined(separator: ", ")
            }
            let unknown: [[String]] = labels.filter { byLabel[$0] == nil }
            return Problem(
                kind: .emptyService, object: ("Service", service.spec.name), source: .services,
                message: "Service \(service.spec.name) selects no pod",
                lastError: unknown.isEmpty
                    ? "no pod of its namespace has all of the labels \(text(labels))"
                    : "no pod has the label\(unknown.count == 1 ? "" : "s") \(text(unknown))",
                remedy: "correct its selector, apply its workload, or delete it",
                command: ["describe", "service", service.spec.name])
        }
    }
}

extension ServiceRecord {
    /// The creation time in milliseconds. The value is clamped, because it comes from a client and may be arbitrary.
    fileprivate var createdMilliseconds: UInt64 { min(seconds, UInt64(UInt32.max)) * 1_000 }
}
