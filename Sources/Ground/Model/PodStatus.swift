/// The state of a pod, as reported by its node.
public struct PodStatus: Hashable, Sendable {
    /// The `reason` of a pod whose node cannot enforce its resource limits.
    public static let limitNotEnforceable: String = "LimitNotEnforceable"
    /// The `reason` of a pod whose node does not share the submitter's directory, in which the pod's job must run
    /// (`--here`).
    public static let directoryNotShared: String = "DirectoryNotShared"
    /// The `reason` values of a pod whose specification its node finds unusable.
    public static let refusalReasons: Set<String> = [
        "InvalidAnnotation", "InvalidContainer", "InvalidDevice", "InvalidImage", "InvalidImageName", "InvalidMount",
        "InvalidName", "InvalidPod", "InvalidVolume",
    ]
    /// The `reason` values of a pod that cannot get its image.
    public static let imageFailureReasons: Set<String> = [
        "ErrImageNeverPull", "ImageNotAvailable", "ImagePullBackOff", "InvalidImage", "InvalidImageName",
    ]

    public enum Phase: String, Sendable, CaseIterable {
        case pending = "Pending"
        case running = "Running"
        case succeeded = "Succeeded"
        case failed = "Failed"

        public var isTerminal: Bool { self == .succeeded || self == .failed }
    }

    public var phase: Phase
    /// A single CamelCase word like Kubernetes' `reason`. Empty while all is well.
    public var reason: String
    public var message: String
    public var containers: [ContainerStatus]
    /// The kind of sandbox that runs the pod: `namespaces`, `none` or `oci`.
    public var sandbox: String
    /// When the node started the pod, in milliseconds since 1970.
    public var startedAt: UInt64?
    /// The problems that the node has found with the pod, as structured values. Empty in a status from an older
    /// release, and in the replicated state below feature level 4. To make decisions, use ``findings``, which parses
    /// `message` if this is empty.
    public var recordedFindings: PodFindings = PodFindings()

    public init(
        phase: Phase = .pending, reason: String = "", message: String = "", containers: [ContainerStatus] = [],
        sandbox: String = "", startedAt: UInt64? = nil
    ) {
        self.phase = phase
        self.reason = reason
        self.message = message
        self.containers = containers
        self.sandbox = sandbox
        self.startedAt = startedAt
    }
}

/// How a run of a container ended. Times are milliseconds since 1970.
public struct ContainerExit: Hashable, Sendable {
    /// The exit code. If a signal ended the container, 128 + signal.
    public var code: Int32
    public var reason: String
    public var startedAt: UInt64
    public var finishedAt: UInt64

    public init(code: Int32, reason: String, startedAt: UInt64, finishedAt: UInt64) {
        self.code = code
        self.reason = reason
        self.startedAt = startedAt
        self.finishedAt = finishedAt
    }
}

public struct ContainerStatus: Hashable, Sendable {
    public enum State: Hashable, Sendable {
        case waiting(reason: String)
        case running
        /// The container has ended. If a signal ended it, `exitCode` is 128 + signal.
        case terminated(exitCode: Int32, reason: String)
    }

    public var name: String
    public var state: State
    public var ready: Bool
    public var restartCount: Int
    /// How many of the restarts in `restartCount` were in-place updates. Zero from older releases, and in the
    /// replicated state below feature level 4.
    public var updateCount: Int = 0
    /// Whether this is an init container. Native sidecars count as such.
    public var isInit: Bool
    /// Start and end of the run that ``state`` describes, in milliseconds since 1970. The end is nil while the
    /// container runs.
    public var startedAt: UInt64?
    public var finishedAt: UInt64?
    /// How the previous run ended. While the container waits for its next start, that is the last run.
    public var lastExit: ContainerExit?

    public init(
        name: String, state: State, ready: Bool = false, restartCount: Int = 0, isInit: Bool = false,
        startedAt: UInt64? = nil, finishedAt: UInt64? = nil, lastExit: ContainerExit? = nil
    ) {
        self.name = name
        self.state = state
        self.ready = ready
        self.restartCount = restartCount
        self.isInit = isInit
        self.startedAt = startedAt
        self.finishedAt = finishedAt
        self.lastExit = lastExit
    }
}
