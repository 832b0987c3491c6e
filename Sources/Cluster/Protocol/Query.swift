// Everything that a client can read or watch, and the permission that each read needs. On the wire a query is a path: see
// `Query+Path.swift`.
import Model
import Queues
import ScatterJobs

/// A read. The answer is a JSON document, or a stream of them for a watch.
public enum Query: Hashable, Sendable {
    case status
    case problems
    case members
    case leader
    case version
    case raft
    case metrics
    case usage(UsageQuery)
    /// The round-trip time between two nodes, given by name or id. Only one of these two nodes can answer.
    case roundTrip(String, String)
    case keys
    case credentials
    /// Takes a snapshot of the replicated state, which the client then downloads in pieces.
    case snapshot
    case snapshotPiece(id: UInt64, offset: Int)

    /// All queues. Only the leader knows the waiting workers, so other nodes ask it.
    case queues
    /// All queues, answered from this node's state without asking the leader.
    case localQueues
    case queueTotals
    /// The statistics of the last hour for one queue or, without a name, for the busiest queues and the sum of all
    /// queues.
    case queueHistory(String?)
    case queue(String)
    case queueSettings(String)
    /// The jobs of a queue in one state, or in all, without their bodies.
    case queueJobs(String, state: JobState?, limit: Int)
    /// The next job of a queue in the given state. Without a state: a ready job, else a delayed job, else a buried job.
    case nextJob(String, state: JobState?)
    case job(UInt64)
    case jobStatistics(UInt64)
    case jobOutcome(UInt64)
    /// How this node's connections of the queue protocol use tubes.
    case tubeUse
    /// The workers and the jobs that they have reserved. `after` is a cursor from an earlier answer.
    case reservations(after: UInt64)

    case elections
    case election(String)

    case pods
    case pod(String)
    case workloads(kind: String)
    case workload(kind: String, name: String)
    case workloadHistory(kind: String, name: String)
    case volumeClaims
    case volumeClaim(String)
    case configs(ConfigReference.Kind)
    case config(ConfigReference)
    /// The values of a ConfigMap or Secret. A Secret's values are encrypted.
    case configData(ConfigReference)
    case services
    case service(String)
    /// Statistics of the recent requests to all standing services (scatter-gather services whose shards keep running
    /// and answer requests). With `isLocal`, the raw reports of the root pods on this node instead.
    case traffic(isLocal: Bool)
    /// What the supplied containers and the Services have taken, delivered and dropped.
    case flows(FlowScope)
    case images

    case gathers
    case selectedGathers(JobFilter)
    /// Like `selectedGathers`, but only the ids of the caller's own jobs.
    case ownGathers(JobFilter)
    case gather(String)
    /// The state of a scatter job and the lease of one leaf.
    case leaf(String, gather: String)
    /// The attempts to run the shards of a scatter job. With `isLocal`, the node asks no other node.
    case attempts(gather: String, after: Int, isLocal: Bool)
    /// The running shards. Those who may read the job's results also get the end of their standard error.
    case runningErrors(gather: String)
    /// The nodes and durations of a scatter job's finished shards.
    case shardTimings(gather: String)
    /// The encoded ``AttemptHistory`` of a scatter job.
    case attemptHistory(String, withLogs: Bool)
    /// The encoded ``CheckpointList`` of a scatter job.
    case checkpoints(String, from: Int, isSingle: Bool)
    /// The revision of a scatter job, for watches: it changes whenever the job's record changes.
    case scatterRevision(String)
    /// A scatter job's record, without the parts that the client already has: the first `segments` parts of the input
    /// and the first `batches` batches of results.
    case scatterRecord(String, segments: Int, batches: Int)
    /// The caller's newest job whose archive of uploaded files has this SHA-256.
    case ownArchive(digest: String)

    /// The containers of the calling pod.
    case ownPod
    /// Like `ownPod`, but also shows that the calling root or leaf of a scatter job is not stuck.
    case ownHeartbeat
    /// Like `ownPod`, but also reports that the container has a process which SIGKILL does not end.
    case ownUnkillable(container: String)
    /// Like `ownPod`, but also reports a notice that a container's work does not progress. An empty `text` withdraws
    /// the notice of this kind.
    case notice(container: String, ContainerNotice.Kind, text: String)
    /// Like `ownPod`, but also reports the request statistics of the calling root of a standing service.
    case ownTraffic(ServiceTraffic)
    /// Like `ownPod`, but also reports the account of one of a container's flows.
    case ownFlow(container: String, FlowAccount)

    /// Lines from the cluster's log store. The parameters are those of `CentralLogs.LogQuery`.
    case storedLogs(parameters: String)
    /// The log of a pod. This query can only be watched.
    case podLog(PodLogQuery)
    /// The events after the given number. This query can only be watched.
    case events(after: UInt64, follows: Bool)
}

/// Selects lines from the log files on a pod's node.
public struct PodLogQuery: Hashable, Sendable {
    public var pod: String
    public var container: String?
    public var follows: Bool
    public var tail: Int?
    /// The earliest time of the lines to return, in the format of `LogTime`.
    public var since: String?
    public var isPrevious: Bool = false
    /// Include the container's earlier runs.
    public var spansRuns: Bool = false
    /// Follow the container that runs now, until it ends.
    public var attaches: Bool = false
    /// Another node has passed the query on. The flag prevents a forwarding loop between nodes that disagree about
    /// where the pod runs.
    public var isForwarded: Bool = false

    public init(pod: String, container: String? = nil, follows: Bool = false, tail: Int? = nil, since: String? = nil) {
        self.pod = pod
        self.container = container
        self.follows = follows
        self.tail = tail
        self.since = since
    }
}

extension Query {
    public enum Permission: Hashable, Sendable {
        /// The answer concerns only the caller, or is public.
        case anybody
        case claim(Claim)
        /// The caller needs permission for this kind of use of the queue that contains the job.
        case queueOfJob(UInt64, Claim.QueueUse)
        /// A pod's logs need the permission `read`. The logs of a scatter job's pods contain the standard error of the
        /// job's shards, so they need the permission for that job's data instead.
        case logsOfPod(String)
    }

    /// The switch has no default, so that a query without a permission does not compile.
    public var permission: Permission {
        switch self {
        case .version, .leader, .ownPod, .ownHeartbeat, .ownUnkillable, .notice, .ownTraffic, .ownFlow, .ownArchive:
            .anybody
        // The list of problems needs little permission, because it shows a client only the problems of objects that the
        // client may read.
        case .members, .problems: .claim(.members)
        case .status, .raft, .metrics, .roundTrip, .keys, .tubeUse, .reservations, .pods, .pod, .workloads, .workload,
            .workloadHistory, .volumeClaims, .volumeClaim, .configs, .config, .services, .service, .images, .gathers,
            .selectedGathers, .traffic, .flows, .storedLogs, .events:
            .claim(.read)
        case .podLog(let log): .logsOfPod(log.pod)
        case .usage(let usage): .claim(usage.claim)
        case .queueHistory(let name): .claim(.queue(name ?? "*", .stats))
        case .queues, .localQueues, .queueTotals: .claim(.queue("*", .stats))
        case .queue(let name), .queueSettings(let name), .queueJobs(let name, _, _): .claim(.queue(name, .stats))
        case .nextJob(let name, _): .claim(.queue(name, .read))
        case .jobStatistics(let id): .queueOfJob(id, .stats)
        case .job(let id), .jobOutcome(let id): .queueOfJob(id, .read)
        case .elections: .claim(.election("*", .observe))
        case .election(let name): .claim(.election(name, .observe))
        case .gather(let id), .attempts(let id, _, _), .runningErrors(let id): .claim(.gather(id, reports: false))
        case .attemptHistory(let id, let withLogs): .claim(.gather(id, reports: withLogs))
        case .checkpoints(let id, _, _): .claim(.gather(id, reports: true))
        case .ownGathers: .claim(.jobs)
        case .shardTimings(let id), .leaf(_, let id): .claim(.gather(id, reports: false))
        // The whole record needs the stronger permission, because it contains the values of the job's environment.
        case .scatterRevision(let id), .scatterRecord(let id, _, _): .claim(.gather(id, reports: true))
        // The values of ConfigMaps and Secrets need the permission `pods`, because only clients that create pods have a
        // use for them.
        case .configData: .claim(.pods)
        // These queries need `admin`: a snapshot contains the secrets of pods, and the list of credentials shows who
        // can access the cluster.
        case .snapshot, .snapshotPiece, .credentials: .claim(.admin)
        }
    }
}
