// The identity of a command, the party that waits for its result, and the jobs or leases that a command waits for.
import Leases
import Model
import Protocol
import ScatterJobs
import Queues
import Wire

/// The identity of a command, the same on every node.
struct CommandIdentity: Hashable, Sendable {
    var session: SessionID
    var sequence: UInt64
    /// A hash of the request. It keeps two different requests that use the same idempotency key from sharing an answer
    /// while both are under way.
    var fingerprint: UInt64

    init(session: SessionID, sequence: UInt64, fingerprint: UInt64 = 0) {
        self.session = session
        self.sequence = sequence
        self.fingerprint = fingerprint
    }

    init(_ command: ClientCommand) {
        self.init(session: command.session, sequence: command.sequence, fingerprint: command.fingerprint)
    }
}

/// The party at this node that gets the result of a command that entered the cluster here.
enum CommandOrigin: Hashable, Sendable {
    case request(RequestID)
    /// A connection of the queue protocol, by the number that the driver gave its command.
    case local(UInt64)
    /// An operator's admin request, such as `cordon`. Answered with `{"done":true}` instead of the command's result.
    case order(RequestID)
    /// The node itself. The result is ignored.
    case own
    /// The node itself, for ``PodReportQueue``, which sends the next reports after the answer.
    case podReports

    /// Whether the node itself issued the command, so that no client would repeat the command if the node dropped it.
    var isNode: Bool { self == .own || self == .podReports }
}

/// Where the leader sends the result of a command: to this node (`here`) if the command entered the cluster at the
/// leader, or to the node that forwarded it (`peer`). The number is that node's id for the command.
enum LeaderOrigin: Hashable, Sendable {
    case here(UInt64)
    case peer(NodeID, UInt64)
}

extension ClientCommand {
    /// Whether a leader must apply all entries of earlier leaders before it takes this command. Only then does it know
    /// whether the command must wait, and whether the jobs of a repeated reserve were released (``AbandonedReserve``).
    var needsReadyLeader: Bool { wait != nil || command.isReserve }
}

extension StateCommand {
    var isReserve: Bool {
        switch self {
        case .queue(.reserve), .queue(.reserveJob), .queue(.reserveAhead): true
        default: false
        }
    }

    /// Tubes in which a new job would end this command's wait.
    var waitedTubes: [String] { if case .queue(.reserve(let tubes, _, _)) = self { tubes } else { [] } }
    var waitedLease: String? { if case .lease(.acquire(let key, _, _, _)) = self { key } else { nil } }

    /// Approximate size of the job bodies that this command adds to the state; 0 if there are none.
    var addedBytes: Int { if case .queue(let command) = self, command.addsJobs { weight } else { 0 } }

    /// Approximate size in a log entry, in bytes.
    var weight: Int {
        switch self {
        case .queue(let command): command.weight
        case .scheduling: 4_096
        case .credential: 4_096
        case .scatter(let command): command.encoded.count
        case .lease, .level, .tick, .endSession: 128
        }
    }
}

extension QueueCommand {
    fileprivate var addsJobs: Bool {
        switch self {
        case .put, .putAwaited: true
        case .pipeline(let commands): commands.contains(where: \.addsJobs)
        default: false
        }
    }

    fileprivate var weight: Int {
        switch self {
        case .put(let jobs): jobs.reduce(64) { $0 + $1.body.count + $1.tube.utf8.count + 32 }
        case .putAwaited(let job): QueueCommand.put([job]).weight
        case .pipeline(let commands): commands.reduce(64) { $0 + $1.weight }
        case .complete(_, _, let result): 128 + result.count
        case .fail(_, _, let failure, _): 512 + failure.standardError.utf8.count
        default: 128
        }
    }
}

extension StateResult {
    /// Whether a reserve got no job, or an acquire got no lease. A client that is willing to wait should not get this
    /// result yet.
    var isEmptyHanded: Bool {
        switch self {
        case .queue(.reserved(let jobs)): jobs.isEmpty
        case .lease(.held): true
        default: false
        }
    }
}

extension ReplicatedState {
    /// Whether the command would have to wait: a reserve finds no ready job, or an acquire finds its lease taken.
    func mustWait(_ command: StateCommand) -> Bool {
        switch command {
        case .queue(.reserve(let tubes, _, _)): !queues.hasReady(tubes)
        case .lease(.acquire(let key, let holder, _, _)):
            leases.isTaken(key, for: holder)
        default: false
        }
    }

    /// Whether the command is an acquire of a lease that nobody holds.
    func isFreeLease(_ command: StateCommand) -> Bool { command.waitedLease.map(leases.isFree) ?? false }

    /// The result of a wait that ended without a job or lease.
    func emptyHanded(_ command: StateCommand) -> StateResult {
        guard let key = command.waitedLease else { return .queue(.reserved([])) }
        let none = LeaseView(key: key, holder: nil, token: 0, ttlMilliseconds: 0, expiresInMilliseconds: 0)
        return .lease(.held(leases.lease(key, now: milliseconds) ?? none))
    }
}

extension CoterieError {
    static var noLeader: CoterieError {
        CoterieError(
            .noLeader, "the cluster has no leader", hint: "a majority of its voters must be up: see coterie members")
    }
}
