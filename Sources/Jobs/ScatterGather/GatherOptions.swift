// The options of the root and the leaves of a scatter job.
import Client
import Model
import ScatterCore

public struct GatherRootOptions: Sendable {
    public var gather: String
    /// The job's specification from the command line; nil if a client has submitted the job to the cluster.
    public var spec: ScatterGatherSpec?
    /// A file in the pod that contains the input.
    public var input: String?
    /// A directory in the pod with the job's files.
    public var files: String?
    public var scratch = PlainContainer.directory ?? environmentVariable("TMPDIR") ?? "/tmp"
    public var node = environmentVariable("COTERIE_NODE") ?? ""
    /// A leaf that is silent for this long loses its shards, except the one that it is running: see ``SilentLeaves``.
    public var leafSilence = TimeSpan.seconds(6)

    /// Whether the cluster's leader places the job's pods on nodes. False for pods that the user has applied by hand.
    var isPlacedByLeader: Bool { spec == nil && !node.isEmpty }

    public init(gather: String, spec: ScatterGatherSpec? = nil) { (self.gather, self.spec) = (gather, spec) }
}

public struct GatherLeafOptions: Sendable {
    public var gather: String
    /// The name of the root's pod.
    public var root: String
    /// A directory in the pod with the job's files, for a leaf that was applied by hand.
    public var files: String?
    public var scratch = PlainContainer.directory ?? environmentVariable("TMPDIR") ?? "/tmp"
    public var name = ProgramIdentity.current.name
    public var node = environmentVariable("COTERIE_NODE") ?? ""
    /// After this long without a message from the root, the leaf connects again.
    public var rootSilence = TimeSpan.seconds(10)

    public init(gather: String, root: String) {
        self.gather = gather
        self.root = root
    }

    /// What every command of the leaf finds in its environment.
    var variables: [String: String] { ["COTERIE_JOB": gather, "COTERIE_NODE": node] }
}

/// Whether the path of a shipped file stays below the working directory.
func isShippable(_ path: String) -> Bool {
    path.utf8.count <= GatherLimits.pathBytes && !path.utf8.contains(0) && path.isPlainRelativePath
}
