// Which command is meant, who waits for its result, and what a command wishes for.
import Leases
import Model
import Protocol
import ScatterJobs
import Queues
import Wire

/// The identity of a command, the same on every node.
struct CommandKey: Hashable, Sendable {
    var session: SessionID
    var sequence: UInt64
    /// Keeps two different requests under one idempotency key from sharing an answer while both are under way.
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

/// The party at this node that gets the result of an owned command.
enum CommandOrigin: Hashable, Sendable {
    case request(RequestID)
    /// A connection of the queue protocol, by the number that the driver gave its command.
    case local(UInt64)
    /// An operator's order, such as `cordon`. Answered with `{"done":true}` instead of the command's result.
    case order(RequestID)
    /// The node itself. The result is ignored.
    case own
    /// The node itself, for ``PodReportQueue``, which sends the next reports after the answer.
    case podReports

    /// Whether nobody would repeat the command if this node gave it up.
    var isNode: Bool { self == .own || self == .podReports }
}

/// The party that gets the result from the leader: an owned command of the leader itself, or one of another node.
enum LeaderOrigin: Hashable, Sendable {
    case here(UInt64)
    case peer(NodeID, UInt64)
}

extension StateCommand {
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
    /// Whether a reserve or an acquire came back with nothing. A client that waits should not get this result yet.
    var isEmptyHanded: Bool {
        switch self {
        case .queue(.reserved(let jobs)): jobs.isEmpty
        case .lease(.held): true
        default: false
        }
    }
}

extension ReplicatedState {
    /// Whether the command would find nothing.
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
