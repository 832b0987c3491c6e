// Causes only repeat what the texts beside them say. So below their feature level a command loses them, instead of being refused.
import Model
import Queues
import ScatterJobs
import Scheduling

extension StateCommand {
    /// The form in which the log takes the command at this feature level.
    public func fitted(to level: Int) -> StateCommand { level < Cause.featureLevel ? withoutCauses ?? self : self }

    /// Nil if the command has none.
    var withoutCauses: StateCommand? {
        switch self {
        case .scatter(let command): return command.withoutCauses.map { .scatter($0) }
        case .scheduling(.report(var reports)):
            guard reports.contains(where: { $0.status.withoutCauses != $0.status }) else { return nil }
            for index in reports.indices { reports[index].status = reports[index].status.withoutCauses }
            return .scheduling(.report(reports))
        case .scheduling(.explain(var explanations)):
            guard explanations.contains(where: { !$0.causes.isEmpty }) else { return nil }
            for index in explanations.indices { explanations[index].causes = [] }
            return .scheduling(.explain(explanations))
        case .queue(.fail(let id, let lease, var failure, let delay)):
            guard failure.recordedCause.take() != nil else { return nil }
            return .queue(.fail(id: id, lease: lease, failure, delayMilliseconds: delay))
        default: return nil
        }
    }
}

extension PodStatus {
    /// The count of updates is the cause of some restarts.
    fileprivate var withoutCauses: PodStatus {
        var status: PodStatus = self
        status.recordedFindings = PodFindings()
        for index in status.containers.indices { status.containers[index].updateCount = 0 }
        return status
    }
}
