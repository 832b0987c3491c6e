// Machine-readable reasons why something has failed or waits. Code makes decisions by the cause and not by the message
// that comes with it, so messages can be reworded.

/// A cause, identified by its name. Names are stored and sent, so they never change. A name from a newer release is
/// kept, and equals no cause of this release.
public struct Cause: Hashable, Sendable {
    public static let nameBytes: Int = 64

    public let name: String

    public init(name: String) { self.name = name }

    /// Any cause that no rule needs to distinguish.
    public static let other = Cause(name: "other")

    // MARK: - Commands and jobs

    public static func exited(_ code: Int32) -> Cause { Cause(name: "exit-\(code)") }
    public static func signalled(_ number: Int32) -> Cause { Cause(name: "signal-\(number)") }
    public static let timedOut = Cause(name: "timedOut")
    public static let cancelled = Cause(name: "cancelled")
    public static let outOfMemory = Cause(name: "outOfMemory")
    /// A stream leaf (one long-running command that answers a job's shards in order) has skipped an answer or added
    /// one, so its answers no longer match the shards.
    public static let misalignedAnswers = Cause(name: "misalignedAnswers")
    /// The job's client stopped responding before it had sent all input.
    public static let clientGone = Cause(name: "clientGone")
    /// No node can enforce the limits of the job's leaves.
    public static let limitsNotEnforceable = Cause(name: "limitsNotEnforceable")
    /// A job from which this one takes data is still running.
    public static let sourceRunning = Cause(name: "sourceRunning")
    /// A job from which this one takes data has failed, or cannot provide its results.
    public static let sourceUnusable = Cause(name: "sourceUnusable")
    /// A user has capped the job's running shards at zero.
    public static let held: Cause = Cause(name: "held")

    // MARK: - Storage space

    /// Too few nodes have free storage for a write at present.
    public static let noRoom = Cause(name: "noRoom")
    /// The job's input would not fit even if the nodes freed all the storage that they can.
    public static let inputNeverFits = Cause(name: "inputNeverFits")
    /// A file system is full, as opposed to a configured storage budget.
    public static let diskFull = Cause(name: "diskFull")

    // MARK: - Placing pods

    /// The scheduler has found no node that can take the pod.
    public static let noNodeFits = Cause(name: "noNodeFits")
    /// The pod must run on the node that has the data of its PersistentVolumeClaim.
    public static let tiedToNode = Cause(name: "tiedToNode")
    /// The node with the data of the pod's PersistentVolumeClaim has left the cluster.
    public static let claimLost = Cause(name: "claimLost")
    public static let nodeDown = Cause(name: "nodeDown")
    public static let nodeCordoned = Cause(name: "nodeCordoned")

    // MARK: - Other errors

    public static let programNotStarted = Cause(name: "programNotStarted")
    public static let containerNotRunning = Cause(name: "containerNotRunning")
    /// There is no route to the host or its network.
    public static let unreachable = Cause(name: "unreachable")
    /// No node answers, and the hint suggests starting a local cluster.
    public static let noNodeAnswers = Cause(name: "noNodeAnswers")
    /// The client's connection to its node has broken.
    public static let connectionLost: Cause = Cause(name: "connectionLost")
    /// The client has waited for the network as long as it may.
    public static let networkLost: Cause = Cause(name: "networkLost")
    public static let invalidGrid = Cause(name: "invalidGrid")
}

/// Why a pod or a job waits.
public struct WaitReason: Hashable, Sendable {
    public var text: String
    public var cause: Cause

    public init(_ text: String, cause: Cause = .other) {
        self.text = text
        self.cause = cause
    }

    /// Pairs texts with their causes. Older releases recorded no causes, so missing causes are derived from the texts.
    public static func list(_ texts: [String], causes: [Cause]) -> [WaitReason] {
        guard causes.count == texts.count else {
            return texts.map { WaitReason($0, cause: LegacyWording.cause(ofWait: $0)) }
        }
        return zip(texts, causes).map { WaitReason($0, cause: $1) }
    }
}
