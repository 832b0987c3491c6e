// The options of a scatter-gather client.
import Client
import Model
import Scheduling

public struct GatherClientOptions: Sendable {
    public enum Input: Sendable {
        /// The job needs no input from the client: its shards have none (``ScatterGatherSpec/Sharder/index(_:)``), or
        /// the root has the input already.
        case none
        /// Reads from a descriptor and does not close it. `begun` holds bytes that were already read from it.
        case descriptor(Int32, begun: [UInt8] = [])
        case path(String)
    }

    /// The record and the pods of a new job, the root first (`Expansion.gather`).
    public struct Creation: Sendable {
        public var seed: GatherSeed
        public var pods: [PodSpec]
        /// True if the pods contain everything that the job needs. The job then continues without a client, also with a
        /// new root.
        public var isComplete: Bool

        public init(seed: GatherSeed, pods: [PodSpec], isComplete: Bool = false) {
            self.seed = seed
            self.pods = pods
            self.isComplete = isComplete
        }
    }

    public var id: String
    /// The job to create; nil if the job exists.
    public var creation: Creation?
    public var input = Input.none
    /// Files to send to the leaves (`--file PATH`). Each is named by the last part of its path.
    public var files: [String] = []
    /// The descriptor to which the result is written.
    public var output: Int32 = 1
    public var unordered = false
    /// Exit as soon as the root has all input.
    public var detach = false
    /// Only fetch the result. The job is fed by another client or needs none.
    public var fetch = false
    /// Exit with the leaf's exit code if a shard fails for good.
    public var propagate = false
    /// The job's root is that of a pool, which keeps no job when it is started anew. The client then brings the job again.
    public var bringsAgain = false
    /// How long the cluster may be unreachable before the client gives up and reports the outcome as unknown.
    public var patience = TimeSpan.seconds(120)
    public var scratch = environmentVariable("TMPDIR") ?? "/tmp"

    public init(id: String) { self.id = id }
}
