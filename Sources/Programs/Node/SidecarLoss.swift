// What a pod's status says when its log sidecar or adapter has not passed everything on. The pod's phase does not depend
// on its sidecars, so a Job that succeeded stays complete.
import Model

enum SidecarLoss {
    /// - Parameter reported: the container that has told of a loss while it ran.
    static func messages(_ status: PodStatus, spec: PodSpec, pod: String, reported: String?) -> [String] {
        spec.allContainers.compactMap { container in
            let see: String = "(see coterie logs \(pod) -c \(container.name))"
            if container.name == reported { return "the log sidecar \(container.name) has lost lines \(see)" }
            let words: [String] = Array((container.command + container.arguments).prefix(2))
            guard status.phase.isTerminal, container.restartAlways, words.count == 2,
                words[0].split(separator: "/").last == "coterie", ["sidecar", "adapter"].contains(words[1]),
                case .terminated(let code, _)? = status.containers.first(where: { $0.name == container.name })?.state,
                code != 0
            else { return nil }
            let (role, work): (String, String) =
                words[1] == "adapter" ? ("adapter", "converted all files") : ("log sidecar", "sent all lines")
            guard code == 137 else { return "the \(role) \(container.name) has not \(work) \(see)" }
            return "the \(role) \(container.name) was killed and may not have \(work) "
                + "(raise terminationGracePeriodSeconds, or its memory limit)"
        }
    }
}
