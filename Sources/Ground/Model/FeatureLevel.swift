/// The feature level from which a cluster has each feature. During an upgrade two releases run side by side, and the log
/// keeps to what both can apply. See docs/internals/raft.md, "Feature levels".
///
/// A released number never changes: nodes would apply stored logs differently. The levels up to ``oldest`` matter only for
/// stored entries, bytes and jobs. `FeatureLevelTests` names every other use of them.
public enum FeatureLevel {
    /// The highest level whose log this release can apply. Releases before the first level count as level 0.
    public static let highest: Int = 8
    /// The lowest level at which a cluster works. One that has stored a lower level first rises to this one.
    public static let oldest: Int = 7
    /// The release whose highest level is ``oldest``. No older one runs beside this release.
    public static let oldestRelease: String = "0.7.0"
    /// What a client counts as if its handshake names no level, as those up to release 0.7.0 do.
    public static let unstated: Int = 7
    /// The largest feature level that decoders accept from the network or the disk.
    public static let limit: Int = 10_000

    // MARK: Release 0.1.0

    /// Credentials, workloads, volume claims, ConfigMaps, Secrets, images, Services, and changes of the level itself.
    public static let clusterObjects: Int = 1
    /// Pods with claims, requests, or literal values of environment variables.
    public static let extendedPods: Int = 1

    // MARK: Release 0.2.0

    /// Scatter jobs are replicated, and nodes store their input and results.
    public static let replicatedJobs: Int = 2
    /// Pods get addresses of their own.
    public static let podNetwork: Int = 2
    /// Pods with file modes, pull secrets, gRPC probes or probe headers.
    public static let podModesAndProbes: Int = 2
    /// The pods that were stored at level 0 are migrated.
    public static let migratedPods: Int = 2
    /// A silent node keeps its running work for a grace period, and its pinned pods for good.
    public static let silentNodes: Int = 2
    /// Log entries carry real time, so that delays also pass without a leader.
    public static let realTime: Int = 2
    /// Queues have pipelines, counted tokens, attempts, failures and outcomes.
    public static let queueOutcomes: Int = 2
    /// A lease can be revoked.
    public static let leaseRevocation: Int = 2
    /// An expired credential is dropped only to make room.
    public static let keptCredentials: Int = 2
    /// Nodes report their volumes, and the cluster records deleted claims.
    public static let volumeReports: Int = 2
    /// Templates follow the current values of their ConfigMaps and Secrets, also through a rollback.
    public static let currentConfigValues: Int = 2
    /// A CronJob continues after the clock is set back.
    public static let cronRewind: Int = 2

    // MARK: Release 0.3.0

    /// A command carries the fingerprint of its request.
    public static let fingerprints: Int = 3
    /// A restored cluster awaits its nodes.
    public static let awaitedNodes: Int = 3
    /// Pods with GPUs or a shared directory.
    public static let hostResources: Int = 3
    /// `dnsPolicy` and file modes also apply to pods that use the host's network or file system.
    public static let hostPodSettings: Int = 3
    /// Changed files of ConfigMaps and Secrets are updated in place.
    public static let fileUpdates: Int = 3
    /// Rollouts count an election's followers as available.
    public static let electionRollouts: Int = 3
    /// A CronJob's schedule can be a period.
    public static let cronPeriods: Int = 3
    /// A WorkQueue can serve several tubes.
    public static let severalTubes: Int = 3
    /// Jobs store cache keys, and reuse results.
    public static let resultCache: Int = 3
    /// A job can have a second archive of files.
    public static let fileLayers: Int = 3
    /// Folders, rows and grids of files are shards, and their files keep their attributes.
    public static let folderShards: Int = 3
    /// Nodes report a job's template, so that clients can compare jobs.
    public static let jobComparison: Int = 3
    /// Results that a retry needs are released only for the job's own stream, or once the job is abandoned.
    public static let retryProtection: Int = 3
    /// Nodes spread job data, reuse each other's, and ask each other for room.
    public static let contentSharing: Int = 3

    // MARK: Release 0.4.0

    /// Failures and waits have a ``Cause`` beside their text.
    public static let causes: Int = 4
    /// Nodes can be marked as workers, or as emptying, finishing or unreached.
    public static let nodeMarks: Int = 4
    /// A workload records its last pod with unsent logs.
    public static let unsentLogs: Int = 4
    /// Creating an existing credential with a later expiry time renews it.
    public static let credentialRenewal: Int = 4
    /// A job can take its input or files from other jobs.
    public static let chains: Int = 4
    /// A job refers to the results that it reuses, instead of copying them.
    public static let cacheReferences: Int = 4
    /// A job's record holds the number of its unfinished direct shards.
    public static let directShards: Int = 4
    /// Nodes accept a stream for a job's data before the job exists.
    public static let earlyStreams: Int = 4
    /// Leaves in a shared directory hold leases.
    public static let leafLeases: Int = 4

    // MARK: Release 0.5.0

    /// A job refers to the files of its sources instead of copying them, and may have the options `each` and `after`.
    public static let sourceReferences: Int = 5
    /// A job records its submission time and warnings.
    public static let provenance: Int = 5
    /// Nodes let only the cluster key or a node's socket change the list of ssh hosts.
    public static let hostList: Int = 5

    // MARK: Release 0.6.0

    /// Voters tell each other their wall clocks.
    public static let clockComparison: Int = 6
    /// A node that lacks room moves its copies to others, and results go only when a write waits.
    public static let clusterRoom: Int = 6
    /// A job may be intermediate, and one with `each` knows the header of its first stage.
    public static let wholePipelines: Int = 6
    /// Nodes send the logs of containers as streams of bytes.
    public static let logStreams: Int = 6
    /// Only the first node hashes a new blob. The others check its CRC32C.
    public static let blobChecksums: Int = 6
    /// A job that was cancelled because its client was gone can be resumed by that client.
    public static let resumedJobs: Int = 6
    /// The jobs of a cluster's owner can run with the `PATH` and the home directory of the owner's ssh login.
    public static let loginEnvironment: Int = 6
    /// A pod that is updated in place counts for its rollout only once its node has confirmed that update.
    public static let confirmedUpdates: Int = 6
    /// A job is pinned to one image of the container workers.
    public static let workerImages: Int = 6

    // MARK: Release 0.7.0

    /// A job's record stays until it expires, or until a full table needs its place.
    public static let jobPlaces: Int = 7
    /// The scatter jobs of all runs of a CronJob have one owner.
    public static let cronJobOwners: Int = 7
    /// A command renews a credential only if it still exists.
    public static let renewCommand: Int = 7
    /// A job's record says whether its owner may not have seen the result that was delivered.
    public static let skimmedResults: Int = 7
    /// A job's record keeps its slow attempts.
    public static let attemptHistory: Int = 7
    /// A job's history counts the losses of its shards, and nodes let a shard run with fewer neighbours.
    public static let separation: Int = 7
    /// Stored results say when their attempts started, which CPU time they took, and where reused ones came from.
    public static let resultDetails: Int = 7
    /// The jobs of a cluster's owner can run as plain processes of the ssh account.
    public static let plainJobs: Int = 7
    /// A job's record keeps a checkpoint of each unfinished shard.
    public static let checkpoints: Int = 7
    /// A running job can be updated, and a retry can settle for the results that it has.
    public static let jobUpdates: Int = 7
    /// Workloads record their changes with a verdict, and have `minReadySeconds` and `progressDeadlineSeconds`.
    public static let rolloutVerdicts: Int = 7

    // MARK: Release 0.8.0

    /// No leaf turns off the buffers of a command with a checkpoint, so the cache may reuse the results of such a job.
    public static let bufferedCheckpoints: Int = 8
    /// The values of a job's variables are stored sealed.
    public static let sealedVariables: Int = 8
    /// What a job's public document says about its sources quotes none of their standard error.
    public static let unquotedSources: Int = 8
    /// Pods and workloads record whether a client without `admin` has decided what they run.
    public static let guestWork: Int = 8
}
