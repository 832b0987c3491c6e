// What a pod's status says when its log sidecar or adapter has not passed everything on. The pod's phase does not depend
// on its sidecars, so a Job that succeeded stays complete.
import Model
import Scheduling

enum SidecarLoss {
    /// The messages about the pod's log sidecars and adapters that have lost data.
    /// - Parameter reported: the container that has reported a loss while it ran.
    static func messages(_ status: PodStatus, spec: PodSpec, pod: String, reported: String?) -> [String] {
        let sidecars: [ContainerSpec] = spec.containers(with: .sidecar)
        return spec.allContainers.compactMap { container in
            let see: String = "(see coterie logs \(pod) -c \(container.name))"
            if container.name == reported { return "the log sidecar \(container.name) has lost lines \(see)" }
            guard sidecars.contains(container), let code = failure(of: container, in: status) else { return nil }
            let (role, work): (String, String) =
                container.suppliedCommand == "adapter"
                ? ("adapter", "converted all files") : ("log sidecar", "sent all lines")
            guard code == 137 else { return "the \(role) \(container.name) has not \(work) \(see)" }
            return "the \(role) \(container.name) was killed and may not have \(work) "
                + "(raise terminationGracePeriodSeconds, or its memory limit)"
        }
    }

    /// A notice for each log sidecar that failed at the end of its pod, and so may not have sent everything. The pod's
    /// workload keeps these notices.
    static func unsentLogs(_ status: PodStatus, spec: PodSpec) -> [ContainerNotice] {
        spec.containers(with: .sidecar).filter { $0.suppliedCommand == "sidecar" && failure(of: $0, in: status) != nil }
            .map {
                ContainerNotice(container: $0.name, .unsentLogs, "the end of the logs goes to the cluster's log store")
            }
    }

    /// The exit code of a log sidecar or adapter that has failed at the end of its pod.
    private static func failure(of container: ContainerSpec, in status: PodStatus) -> Int32? {
        guard status.phase.isTerminal, ["sidecar", "adapter"].contains(container.suppliedCommand),
            case .terminated(let code, _)? = status.containers.first(where: { $0.name == container.name })?.state,
            code != 0
        else { return nil }
        return code
    }
}
