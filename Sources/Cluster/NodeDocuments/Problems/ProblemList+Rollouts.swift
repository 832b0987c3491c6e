// The problem of a rollout that is stalled or has failed.
import Model
import NodeCore
import Scheduling
import Wire

extension ProblemList {
    var rolloutProblems: [Problem] {
        state.scheduling.workloads.compactMap { record in
            guard let change = troubledChange(of: record) else { return nil }
            let advice: RolloutAdvice = self.state.scheduling.advice(for: record, revision: revisionName)
            let state: String =
                change.verdict.state == .failed ? "has failed to roll out" : "is stalled in the rollout of"
            let error: String? = self.state.scheduling.lastError(of: change.verdict)
            return Problem(
                kind: .badRollout, object: (record.id.kind, record.name), source: .pods,
                message: "\(record.id.kind) \(record.name) \(state) change \(change.number) (\(change.summary))",
                since: change.milliseconds == 0 ? nil : change.milliseconds,
                lastError: change.verdict.reason + (error.map { "; " + $0 } ?? ""), remedy: advice.remedy,
                command: advice.command)
        }
    }

    /// Nil also for a first release that is only stalled, because the problems of its pods say all about it.
    func troubledChange(of record: WorkloadRecord) -> WorkloadChange? {
        guard let change = record.history.open, change.verdict.isInTrouble else { return nil }
        return change.cause != .create || change.verdict.state == .failed ? change : nil
    }
}
