// What each container is to its pod. Manifests usually list a sidecar under `containers`, where Kubernetes would stop it
// together with the application. Coterie knows its own helpers, so they are sidecars in either list.

public enum ContainerRole: String, Hashable, Sendable {
    /// Runs once, before the main containers.
    case initializer = "init"
    /// Starts before the main containers, and stops after them.
    case sidecar
    /// The pod ends when all of these have.
    case main = "app"
}

extension PodSpec {
    /// The roles of ``allContainers``.
    public var roles: [ContainerRole] {
        let application: String? = application?.name
        return initContainers.map { $0.restartAlways ? .sidecar : .initializer }
            + containers.map { $0.isHelper && application ?? $0.name != $0.name ? .sidecar : .main }
    }

    public func containers(with role: ContainerRole) -> [ContainerSpec] {
        zip(allContainers, roles).filter { $1 == role }.map(\.0)
    }

    /// The container for which the pod exists: its queue worker, or else the first entry of `containers` that is none of
    /// Coterie's helpers. For connections and jobs, all others are its sidecars, in whichever list they stand.
    package var application: ContainerSpec? {
        containers.first { $0.suppliedCommand == "worker" } ?? containers.first { !$0.isHelper }
            ?? containers.first(where: \.mayCarryRequests)
    }
}

extension ContainerSpec {
    /// The subcommand, such as `sidecar`, if the container runs the program `coterie`; otherwise nil.
    package var suppliedCommand: String? {
        let words: [String] = command + arguments
        return words.first?.split(separator: "/").last == "coterie" ? words.dropFirst().first : nil
    }

    fileprivate var isHelper: Bool { ["ambassador", "elector", "sidecar", "adapter"].contains(suppliedCommand) }

    package var isSuppliedAmbassador: Bool { suppliedCommand == "ambassador" }

    /// False for Coterie's log sidecar and adapter, which only read what the application has written.
    package var mayCarryRequests: Bool { !["sidecar", "adapter"].contains(suppliedCommand) }
}
