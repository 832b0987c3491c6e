// The services that a node offers on behalf of each of its pods. A client dials them as `POD/SERVICE`.

/// A service that the pod's node offers, not the pod. Pods cannot offer services whose names begin with `@`.
public enum PodService: Hashable, Sendable {
    /// Runs a command in a container. Client and node exchange ``ExecMessage``.
    case exec
    /// Sends the log of a container. Client and node exchange frames of ``LogFrame``.
    case log
    /// A connection to this port on the pod's localhost, without any framing.
    case port(UInt16)

    public static let mark = "@"
    private static let portMark = "@port-"

    public var name: String {
        switch self {
        case .exec: "@exec"
        case .log: "@log"
        case .port(let number): PodService.portMark + String(number)
        }
    }

    /// Parses a service name. Nil if the name belongs to a service of the pod's containers.
    public init?(_ name: String) {
        if name == PodService.exec.name {
            self = .exec
        } else if name == PodService.log.name {
            self = .log
        } else if name.hasPrefix(PodService.portMark), let number = UInt16(name.dropFirst(PodService.portMark.count)) {
            self = .port(number)
        } else {
            return nil
        }
    }
}
