// Everything that a client can read or watch, and the permission that each read needs. On the wire a query is a path: see
// `Query+Path.swift`.
import Model
import Queues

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
    /// Between two nodes, given by name or id. Only one of the two can answer.
    case roundTrip(String, String)
    case keys
    case credentials
    /// Fixes the replicated state for a download.
    case snapshot
    case snapshotPiece(id: UInt64, offset: Int)

    /// All queues. Only the leader knows the waiting workers, so other nodes ask it.
    case queues
    /// The same without asking another node.
    case localQueues
    case queueTotals
    /// The last hour of one queue, or of the busiest ones and the sum of all.
    case queueHistory(String?)
    case queue(String)
    case queueSettings(String)
    /// The jobs in one state, or in all, without their bodies.
    case queueJobs(String, state: JobState?, limit: Int)
    /// Without a state: a ready job, else a delayed one, else a buried one.
    case nextJob(String, state: JobState?)
    case job(UInt64)
    case jobStatistics(UInt64)
    case jobOutcome(UInt64)
    /// How this node's connections of the queue protocol use tubes.
    case tubeUse
    /// The workers and their jobs, after a number from an earlier answer.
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
    /// The values, which are sealed for a Secret.
    case configData(ConfigReference)
    case services
    case service(String)
    /// The recent requests of all standing services. With `isLocal`, the reports of this node's roots instead.
    case traffic(isLocal: Bool)
    case images

    case gathers
    case gather(String)
    /// With `isLocal`, the node asks no other node.
    case attempts(gather: String, after: Int, isLocal: Bool)
    /// The end of what each running shard has written to standard error.
    case runningErrors(gather: String)
    /// For watches: changes whenever the job's record does.
    case scatterRevision(String)
    /// The job's record, without the input segments and result batches that the client has.
    case scatterRecord(String, segments: Int, batches: Int)
    /// The caller's newest job that has the archive of files with this SHA-256.
    case ownArchive(digest: String)

    /// The containers of the calling pod.
    case ownPod
    /// The same, from a container whose work does not progress. An empty `text` withdraws the notice of this kind.
    case notice(container: String, ContainerNotice.Kind, text: String)
    /// The same, from the root of a standing service.
    case ownTraffic(ServiceTraffic)

    /// The parameters are those of `CentralLogs.LogQuery`.
    case storedLogs(parameters: String)
    /// Only for watches.
    case podLog(PodLogQuery)
    /// Only for watches.
    case events(after: UInt64, follows: Bool)
}

/// Selects lines from the log files on a pod's node.
public struct PodLogQuery: Hashable, Sendable {
    public var pod: String
    public var container: String?
    public var follows: Bool
    public var tail: Int?
    /// In the format of `LogTime`.
    public var since: String?
    public var isPrevious: Bool = false
    /// Follow the container that runs now, until it ends.
    public var attaches: Bool = false
    /// Another node has passed the query on. Prevents a circle between nodes that disagree about the pod's place.
    public var isForwarded: Bool = false

    public init(pod: String, container: String? = nil, follows: Bool = false, tail: Int? = nil, since: String? = nil) {
        (self.pod, self.container, self.follows, self.tail, self.since) = (pod, container, follows, tail, since)
    }
}

extension Query {
    public enum Permission: Hashable, Sendable {
        /// The answer concerns only the caller, or is public.
        case anybody
        case claim(Claim)
        /// This use of the queue that has the job.
        case queueOfJob(UInt64, Claim.QueueUse)
        /// `read`; but the pods of a scatter job log the standard error of its shards, which needs the permission for its data.
        case logsOfPod(String)
    }

    /// The switch has no default, so that a query without a permission does not compile.
    public var permission: Permission {
        switch self {
        case .version, .leader, .ownPod, .notice, .ownTraffic, .ownArchive: .anybody
        // Each problem is shown only to those who may read the object that has it.
        case .members, .problems: .claim(.members)
        case .status, .raft, .metrics, .roundTrip, .keys, .tubeUse, .reservations, .pods, .pod, .workloads, .workload,
            .workloadHistory, .volumeClaims, .volumeClaim, .configs, .config, .services, .service, .images, .gathers,
            .traffic, .storedLogs, .events:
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
        // The whole record has the values of the job's environment.
        case .scatterRevision(let id), .scatterRecord(let id, _, _): .claim(.gather(id, reports: true))
        // Only those need the values who may put them into a pod.
        case .configData: .claim(.pods)
        // A snapshot has the secrets of pods, and credentials name the ways in.
        case .snapshot, .snapshotPiece, .credentials: .claim(.admin)
        }
    }
}
