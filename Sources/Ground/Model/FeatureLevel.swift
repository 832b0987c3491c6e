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

    // MARK: Release 0.2.0

    /// The pods that were stored at level 0 are migrated.
    public static let migratedPods: Int = 2
    /// A silent node keeps its running work for a grace period, and its pinned pods for good.
    public static let silentNodes: Int = 2
    /// Queues have pipelines, counted tokens, attempts, failures and outcomes.
    public static let queueOutcomes: Int = 2
    /// An expired credential is dropped only to make room.
    public static let keptCredentials: Int = 2
    /// Nodes report their volumes, and the cluster records deleted claims.
    public static let volumeReports: Int = 2
    /// Templates follow the current values of their ConfigMaps and Secrets, also through a rollback.
    public static let currentConfigValues: Int = 2
    /// A CronJob continues after the clock is set back.
    public static let cronRewind: Int = 2

    // MARK: Release 0.3.0

    /// Changed files of ConfigMaps and Secrets are updated in place.
    public static let fileUpdates: Int = 3
    /// Rollouts count an election's followers as available.
    public static let electionRollouts: Int = 3
    /// Results that a retry needs are released only for the job's own stream, or once the job is abandoned.
    public static let retryProtection: Int = 3

    // MARK: Release 0.4.0

    /// Failures and waits have a ``Cause`` beside their text.
    public static let causes: Int = 4
    /// Nodes can be marked as workers, or as emptying, finishing or unreached.
    public static let nodeMarks: Int = 4
    /// A workload records its last pod with unsent logs.
    public static let unsentLogs: Int = 4
    /// Creating an existing credential with a later expiry time renews it.
    public static let credentialRenewal: Int = 4

    // MARK: Release 0.5.0

    /// A job refers to the files of its sources instead of copying them, and may have the options `each` and `after`.
    public static let sourceReferences: Int = 5
    /// A job records its submission time and warnings.
    public static let provenance: Int = 5

    // MARK: Release 0.6.0

    /// A node that lacks room moves its copies to others, and results go only when a write waits.
    public static let clusterRoom: Int = 6
    /// A job may be intermediate, and one with `each` knows the header of its first stage.
    public static let wholePipelines: Int = 6
    /// A job that was cancelled because its client was gone can be resumed by that client.
    public static let resumedJobs: Int = 6
    /// The jobs of a cluster's owner can run with the `PATH` and the home directory of the owner's ssh login.
    public static let loginEnvironment: Int = 6
    /// A pod that is updated in place counts for its rollout only once its node has confirmed that update.
    public static let confirmedUpdates: Int = 6

    // MARK: Release 0.7.0

    /// A job's record stays until it expires, or until a full table needs its place.
    public static let jobPlaces: Int = 7
    /// A job's record keeps its slow attempts.
    public static let attemptHistory: Int = 7
    /// A job's history counts the losses of its shards, and nodes let a shard run with fewer neighbours.
    public static let separation: Int = 7
    /// Stored results say when their attempts started, which CPU time they took, and where reused ones came from.
    public static let resultDetails: Int = 7
    /// The jobs of a cluster's owner can run as plain processes of the ssh account.
    public static let plainJobs: Int = 7
    /// A running job can be updated, and a retry can settle for the results that it has.
    public static let jobUpdates: Int = 7
    /// Workloads record their changes with a verdict, and have `minReadySeconds` and `progressDeadlineSeconds`.
    public static let rolloutVerdicts: Int = 7

    // MARK: Release 0.8.0

    /// No leaf turns off the buffers of a command with a checkpoint, so the cache may reuse the results of such a job.
    public static let bufferedCheckpoints: Int = 8
    /// Only a checkpoint with new content is progress, and a time limit after such progress uses no retry.
    public static let checkpointProgress: Int = 8
    /// The values of a job's variables are stored sealed.
    public static let sealedVariables: Int = 8
    /// What a job's public document says about its sources quotes none of their standard error.
    public static let unquotedSources: Int = 8
    /// Pods and workloads record whether a client without `admin` has decided what they run.
    public static let guestWork: Int = 8
    /// Jobs and workloads are strict unless they say otherwise, and a strict job runs under the checked shell.
    public static let strictByDefault: Int = 8
    /// The root and the leaves of a new job send their node heartbeats, and are replaced without them.
    public static let heartbeats: Int = 8
    /// A root reports slow leaves, and the starts of leaves and roots that come to nothing are bounded.
    public static let watchedStarts: Int = 8
    /// A job may return what its shards change in their working directories.
    public static let inPlaceJobs: Int = 8
    /// A client may commit cached results before the input, and ask the cache about a job that it does not create.
    public static let heldResults: Int = 8
    /// A worker may reserve jobs ahead.
    public static let jobsAhead: Int = 8
    /// All nodes take a client's writes as holders, and pass shipped files and images on to each other. Roots and
    /// leaves take compressed messages.
    public static let directTransfers: Int = 8
    /// A client may add values to a running job, and a stream leaf may answer in pieces.
    public static let jobValues: Int = 8
    /// Every change is on trial and can be opened again, an undo restores ConfigMaps, and a drain moves old pods.
    public static let judgedRollouts: Int = 8
    /// A rollout lets a pod finish its queue jobs, and a job that is cut keeps a record of that.
    public static let finishedJobs: Int = 8
    /// A buried job gives up its deduplication key to a later put.
    public static let buriedKeys: Int = 8
}
