// The options of a scatter-gather client.
import Client
import Model
import ScatterGather
import Scheduling

struct GatherClientOptions: Sendable {
    enum Input: Sendable {
        /// The job needs no input from the client: its shards have none (``ScatterGatherSpec/Sharder/index(_:)``), or
        /// the root has the input already.
        case none
        /// Reads from a descriptor and does not close it. `begun` holds bytes that were already read from it.
        case descriptor(Int32, begun: [UInt8] = [])
        case path(String)
    }

    /// The record and the pods of a new job, the root first (`Expansion.gather`).
    struct Creation: Sendable {
        var definition: GatherDefinition
        var pods: [PodSpec]
        /// True if the pods contain everything that the job needs. The job then continues without a client, also with a
        /// new root.
        var isComplete: Bool

        init(definition: GatherDefinition, pods: [PodSpec], isComplete: Bool = false) {
            self.definition = definition
            self.pods = pods
            self.isComplete = isComplete
        }
    }

    var id: String
    /// The job to create; nil if the job exists.
    var creation: Creation?
    var input = Input.none
    /// Files to send to the leaves (`--file PATH`). Each is named by the last part of its path.
    var files: [String] = []
    /// The descriptor to which the result is written.
    var output: Int32 = 1
    var unordered = false
    /// Exit as soon as the root has all input.
    var detach = false
    /// Only fetch the result. The job is fed by another client or needs none.
    var fetch = false
    /// Exit with the leaf's exit code if a shard fails for good.
    var propagate = false
    /// Whether to submit the job again if it is no longer known. Set for a pool (a root and leaves that stay up on
    /// Kubernetes), which loses its jobs when it restarts.
    var bringsAgain = false
    /// How long the cluster may be unreachable before the client gives up and reports the outcome as unknown.
    var timeout = TimeSpan.seconds(120)
    var scratch = environmentVariable("TMPDIR") ?? "/tmp"

    init(id: String) { self.id = id }
}
