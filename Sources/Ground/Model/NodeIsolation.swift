/// How a node separates pods from its host. The raw value is gossiped, in the spare bits of another byte.
public struct NodeIsolation: OptionSet, Hashable, Sendable {
    public let rawValue: UInt8

    public init(rawValue: UInt8) { self.rawValue = rawValue }

    /// `up --like-ssh` has given the node its setting.
    public static let runsPlainJobs: NodeIsolation = NodeIsolation(rawValue: 4)
    /// The node takes no other pods, because its host forbids the sandbox.
    public static let onlyPlainJobs: NodeIsolation = NodeIsolation(rawValue: 8)
    /// All pods run as the agent's user, who is not root.
    public static let sharesAccount: NodeIsolation = NodeIsolation(rawValue: 16)
    /// The node has `--sandbox none`.
    public static let unsandboxed: NodeIsolation = NodeIsolation(rawValue: 32)
    /// `up --hosts` has started the node, which therefore hides `~/.ssh` from other people's jobs.
    public static let hosted: NodeIsolation = NodeIsolation(rawValue: 64)
    /// The node's agent has just started, and does not know yet whether its host allows the sandbox.
    public static let untested: NodeIsolation = NodeIsolation(rawValue: 128)

    /// Whether the pod must wait until the node knows if it ``admits(_:)`` it. That says yes meanwhile, so that the restart
    /// of an agent changes nothing for the pods that run.
    public func postpones(_ pod: PodSpec) -> Bool { contains(.untested) && !pod.isOfPlainJob }

    public func admits(_ pod: PodSpec) -> Bool {
        pod.isOfPlainJob ? contains(.runsPlainJobs) : !contains(.onlyPlainJobs)
    }

    /// Why nodes do not admit the pod, as text that follows their names.
    public static func refusal(of pod: PodSpec, byOneNode isOne: Bool) -> String {
        pod.isOfPlainJob
            ? "\(isOne ? "was" : "were") not given --like-ssh with your current login (coterie up does that, through ssh)"
            : "\(isOne ? "has" : "have") no sandbox (only the owner's jobs run without one, if they have no image, "
                + "volumes or sidecars)"
    }
}
