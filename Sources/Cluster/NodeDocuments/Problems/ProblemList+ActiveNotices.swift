// The problems of running containers whose work does not progress. They come from notices, short reports in the pod's
// status. The containers that Coterie supplies, such as its sidecars, write notices themselves. The node writes one for
// a container that is throttled at its CPU limit.
import Model
import NodeCore
import Scheduling

extension ProblemList {
    func activeNotices(of container: ContainerStatus, in pod: PodRecord, _ notices: [ContainerNotice]) -> [Fault] {
        container.state == .running ? notices.compactMap { activeNotice($0, in: pod) } : []
    }

    private func activeNotice(_ notice: ContainerNotice, in pod: PodRecord) -> Fault? {
        func fault(_ kind: Problem.Kind, _ what: String, _ remedy: String) -> Fault {
            Fault(
                kind: kind, what: what, since: notice.since, error: notice.text, remedy: remedy,
                command: ["logs", pod.name, "-c", notice.container])
        }
        switch notice.kind {
        case .failed:
            return fault(
                .failingRequests, "cannot answer requests",
                "correct the cause; the next successful request ends this problem")
        case .cannotShip:
            // Wait for the grace period, because the log server may still be starting too.
            guard time.hasLasted(since: notice.since ?? 0) else { return nil }
            return fault(.cannotShip, "cannot ship its logs", "start the log server, or correct the sidecar's --to")
        case .cannotConvert:
            return fault(.cannotConvert, "cannot convert a file", "correct the file, or the adapter's options")
        case .noMaster:
            return fault(
                .noMaster, "has an ambassador without a Redis master",
                "start Redis, or correct the ambassador's --master, --discover or --sentinel")
        case .cannotWork:
            return fault(.cannotWork, "cannot take jobs", "correct the workers' command, image or permissions")
        case .cannotCampaign:
            return fault(.cannotCampaign, "cannot take part in its election", "correct what the elector's log shows")
        case .partialAnswers:
            var partial: Fault = fault(
                .partialAnswers, "gives partial answers", "repair that shard, raise the deadline, or add replicas")
            if let service = pod.spec.labels[StandingLabels.service] {
                let namespace: String = pod.spec.namespace == PodSpec.defaultNamespace ? "" : "." + pod.spec.namespace
                partial.command = ["logs", "statefulset/\(service)-leaf\(namespace)"]
            }
            return partial
        case .throttled:
            return Fault(
                kind: .throttled, what: "is held at its CPU limit", since: notice.since,
                error: "container \(notice.container): \(notice.text)",
                remedy: "raise the container's CPU limit, or add replicas", command: ["describe", "pod", pod.name])
        case .readinessProbe, .livenessProbe, .startupProbe, .crashLoop, .outOfMemory, .unsentLogs, .lostLines,
            .cannotVerify, .slowShard, .failingJobs, .noRecentSuccess:
            return nil
        }
    }
}
