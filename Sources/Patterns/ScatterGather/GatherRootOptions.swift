// The options of the root and the leaves of a scatter-gather job.
import Client
import Glibc
import Model
import ScatterCore

public struct GatherRootOptions: Sendable {
    public var gather: String
    /// The merge command, run by `/bin/sh -c`. Nil concatenates the results.
    public var merge: String?
    public var mergeFiles = false
    public var sharder: ScatterGatherSpec.Sharder
    public var plan = GatherOptions()
    public var unordered = false
    /// A file in the pod that contains the input.
    public var input: String?
    /// A directory whose files are put into the working directory of the merge.
    public var files: String?
    /// A client feeds the job and takes the result. The job waits for the client and does not continue without it.
    public var attached = false
    public var scratch = environmentVariable("TMPDIR") ?? "/tmp"
    public var node = environmentVariable("COTERIE_NODE") ?? ""
    /// The client that creates the job sets this variable if it wants to know what each node does.
    static let nodesVariable = "COTERIE_GATHER_NODES"
    public var tellsNodes = environmentVariable(nodesVariable) != nil

    /// How long a new root of a detached job waits for its client, which has most likely left for good.
    static let orphanPatience = TimeSpan.seconds(10)
    /// Maximum input of unfinished shards. While shards are waiting for leaves, no input beyond this is read.
    public var inputLimit: UInt64 = 64 << 20
    /// Maximum size of the results in memory. Further results go to disk.
    public var resultMemory = 32 << 20
    /// Maximum size of output that the client has not taken yet. Beyond that, no new shards are given out.
    public var backlogLimit: UInt64 = 256 << 20
    /// How long a job continues without its client.
    public var clientPatience = TimeSpan.seconds(60)
    /// How long a result is kept for a client that fetches it.
    public var retention = TimeSpan.seconds(600)
    /// A leaf that is silent for this long counts as lost.
    public var leafSilence = TimeSpan.seconds(6)

    public init(gather: String, sharder: ScatterGatherSpec.Sharder) {
        self.gather = gather
        self.sharder = sharder
    }
}

public struct GatherLeafOptions: Sendable {
    public var gather: String
    /// The name of the root's pod.
    public var root: String
    /// The command for each shard, run by `/bin/sh -c`.
    public var leaf: String
    /// The command gets its shard as `$1` instead of on stdin.
    public var arguments = false
    /// Exit codes that count as success besides 0.
    public var okExit: [Int32] = []
    public var shardTimeout: TimeSpan?
    /// A directory whose files are put into every working directory.
    public var files: String?
    public var scratch = environmentVariable("TMPDIR") ?? "/tmp"
    public var name = ProgramIdentity.current.name
    public var node = environmentVariable("COTERIE_NODE") ?? ""
    /// The time between SIGTERM and SIGKILL for a command that has run too long.
    public var grace = TimeSpan.seconds(2)
    /// After this long without a message from the root, the leaf connects again.
    public var rootSilence = TimeSpan.seconds(10)

    public init(gather: String, root: String, leaf: String) {
        self.gather = gather
        self.root = root
        self.leaf = leaf
    }
}

/// The environment of leaf and merge commands: `PATH`, `HOME`, `LANG` and the variables documented in
/// docs/reference/scatter-jobs.md. Nothing else is passed on from the container's own environment.
func gatherEnvironment(home: String, _ added: [String: String]) -> [String] {
    var variables = [
        "PATH": environmentVariable("PATH") ?? "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
        "HOME": home,
        "LANG": environmentVariable("LANG") ?? "C.UTF-8",
    ]
    variables.merge(added) { $1 }
    return variables.sorted { $0.key < $1.key }.map { "\($0.key)=\($0.value)" }
}

/// Whether the path of a shipped file stays below the working directory.
func isShippable(_ path: String) -> Bool {
    path.utf8.count <= GatherLimits.pathBytes && !path.utf8.contains(0) && path.isPlainRelativePath
}
