// Some commands contain an error or status text together with a `Cause`, its machine-readable form. If the cluster's
// feature level is too low for the log to contain causes, they are removed and the command is still accepted: the text
// carries the same information.
import Model
import Queues
import ScatterJobs
import Scheduling

extension StateCommand {
    /// The form in which the log takes the command at this feature level.
    public func fitted(to level: Int) -> StateCommand { level < FeatureLevel.causes ? withoutCauses ?? self : self }

    /// This command with its causes removed. Nil if the command has no causes.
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
    /// This status with its causes removed. Each container's `updateCount` is cleared too, because it is also a cause:
    /// it says how many restarts were due to in-place updates.
    fileprivate var withoutCauses: PodStatus {
        var status: PodStatus = self
        status.recordedFindings = PodFindings()
        for index in status.containers.indices { status.containers[index].updateCount = 0 }
        return status
    }
}
