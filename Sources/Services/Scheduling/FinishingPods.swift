// A pod that its workload replaces or no longer needs first finishes its queue jobs, however long they take. Its node gives
// it no further ones meanwhile. Deleting the pod or draining its node cuts the jobs after the grace period.
import Model

extension PodSpec {
    package var takesJobs: Bool { claims.contains { if case .queue = $0 { true } else { false } } }
}

extension PodRecord {
    /// Whether the pod is stopped or updated only when it has no queue job left.
    package var isFinishingJobs: Bool { mayFinishJobs && (deleting || pendingUpdate != nil) }

    /// What such a pod waits for. `jobs` is empty if their ids are unknown.
    package func waitText(forJobs jobs: [UInt64] = []) -> String {
        let named: String = jobs.prefix(3).map { "job \($0)" }.joined(separator: ", ") + (jobs.count > 3 ? ", …" : "")
        return "waits for its queue jobs to finish\(jobs.isEmpty ? "" : " (\(named))"), "
            + "unless you cut them with `coterie delete pod \(name)`"
    }
}

extension WorkloadRecord {
    /// A grace period in either manifest limits the wait. A singleton cannot wait, because its lease ends when it is deleted.
    func letsFinishJobs(_ pod: PodRecord) -> Bool {
        pod.spec.takesJobs && pod.status.phase == .running && !pod.leaving && !pod.mustBeSingle
            && !definition.setsGracePeriod
            && [pod.spec, definition.template].allSatisfy { $0.terminationGracePeriod == PodSpec.defaultGracePeriod }
    }
}
