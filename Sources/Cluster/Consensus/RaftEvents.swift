// The inputs and effects of ``Raft``, and its errors. ``RaftEffect`` states in which order a driver must carry
// out effects.
import Model

/// An event for ``Raft/handle(_:now:)``.
public enum RaftInput: Sendable {
    /// The time ``Raft/nextDeadline`` has come. Harmless if it is passed too early.
    case timer
    case message(from: NodeID, RaftMessage)
    /// All persist requests up to and including this ticket are on stable storage.
    case persisted(ticket: UInt64)
    /// The disk no longer accepts writes, because a write or sync failed. The failure is final: the node stops leading,
    /// voting and acknowledging.
    case storageFailed
    /// The peer's process has certainly ended: its connection broke, and a new one was refused. Do not report
    /// mere silence.
    case peerProcessDied(NodeID)
    /// Gossip no longer reaches the peer, or the peer says that it does not lead. Only learners need this hint: they
    /// hear too little from an idle leader to notice its silence soon.
    case peerDoubted(NodeID)
    /// A stream to or from the peer broke, or could not be opened, so messages may be lost.
    case streamBroke(NodeID)
    /// Hand leadership to this voter, or to the most advanced voter if nil.
    case transfer(to: NodeID?)
    /// Stop leading, and let the other voters stand first.
    case resign
    /// Request a linearizable read. `readReady` or `readFailed` answers with the same context. Works on leaders only;
    /// the caller on a follower forwards the request.
    case readIndex(context: UInt64)
    /// The chunk from `storeSnapshotChunk` is written. The file now has `nextOffset` bytes.
    case snapshotChunkStored(snapshot: LogPosition, nextOffset: UInt64)
    /// The received snapshot is complete, valid, and on stable storage under its final name.
    case snapshotInstalled(SnapshotMetadata)
    /// The received snapshot was invalid or could not be stored. The leader sends it again from the start.
    case snapshotRejected(snapshot: LogPosition)
    /// The driver could not carry out `sendSnapshot`: the file is gone, or the disk failed.
    case snapshotSendFailed(to: NodeID)
}

/// An action for the driver. ``Raft/takeEffects()`` returns them in order.
///
/// **Order contract.** A `send` never depends on a `persist` that is still unacknowledged: the core holds such messages
/// back until `.persisted`. So a driver may send at once and write in parallel. The driver must
/// 1. carry out `persist` requests in the order of their tickets, each completely or not at all, and acknowledge only
///    what is synced. Several requests may share one sync, and one acknowledgement with the last ticket;
/// 2. pass `committed` and `restoreSnapshot` to the state machine in the given order;
/// 3. keep the order of messages to the same peer if possible. Loss, delay, duplication and reordering cost time, but
///    never safety.
public enum RaftEffect: Sendable {
    case persist(PersistRequest)
    case send(to: NodeID, RaftMessage)
    /// Newly committed entries of all kinds. The entries are contiguous and start after the snapshot that the process
    /// loaded at its start. Each entry is delivered once per process, and so again after a restart.
    case committed([LogEntry])
    /// The reads may be answered from a state that has applied `index`.
    case readReady(contexts: [UInt64], index: UInt64)
    /// The reads must be repeated with the current leader.
    case readFailed(contexts: [UInt64])
    case leaderChanged(NodeID?, term: UInt64)
    case becameLeader(term: UInt64)
    case steppedDown(term: UInt64, reason: StepDownReason)
    /// The target did not take over in time, so this node continues to lead.
    case transferFailed(to: NodeID)
    /// A configuration came into force: appended (perhaps not committed yet), or restored by a truncation.
    case configurationChanged(RaftConfiguration, index: UInt64)
    /// Read the snapshot file from `offset` on, and send the bytes as ``InstallSnapshot`` with this term.
    case sendSnapshot(SnapshotSend)
    /// Write the chunk to the incoming snapshot; offset 0 starts a new file. Then report `.snapshotChunkStored`, or
    /// after the last chunk `.snapshotInstalled` or `.snapshotRejected`.
    case storeSnapshotChunk(InstallSnapshot)
    /// Replace the state machine's state with this stored snapshot.
    case restoreSnapshot(SnapshotMetadata)
    /// The node has received everything again that its damaged disk had lost. From now on it votes normally and may
    /// lead. `through` is the end of its log. This effect is only for diagnostics; the journal learns the fact from
    /// ``PersistRequest/recovered``.
    case recovered(through: LogPosition)
}

public enum StepDownReason: Hashable, Sendable {
    case higherTerm
    /// No majority answered within an election timeout.
    case lostQuorum
    /// A majority answers heartbeats, but streams to it do not work.
    case noProgress
    /// The node's own disk did not finish a sync in time.
    case diskStalled
    case storageFailed
    /// The committed configuration no longer contains this node.
    case removed
}

/// Changes to write to stable storage. Apply them in this order: reset, truncate, append, compact.
public struct PersistRequest: Hashable, Sendable {
    /// Increases by one with each request.
    public var ticket: UInt64
    /// Term and vote, if they changed.
    public var hardState: HardState?
    /// Drop the whole log and continue after this position, because a snapshot replaced it.
    public var reset: LogPosition?
    /// Remove the entries from this index on, before appending.
    public var truncateFrom: UInt64?
    public var entries: [LogEntry]
    /// Entries up to this index may be deleted at any time, because a stored snapshot covers them.
    public var compactThrough: UInt64?
    /// The current commit index. Store it along with other data; it is never worth a sync of its own.
    public var commit: UInt64
    /// With this request, the log again contains everything that the node may have acknowledged before its disk was
    /// damaged. Once the request is durable, ``LogRecovery`` and the copies of damaged files may be deleted.
    public var recovered: Bool

    public init(
        ticket: UInt64, hardState: HardState? = nil, reset: LogPosition? = nil, truncateFrom: UInt64? = nil,
        entries: [LogEntry] = [], compactThrough: UInt64? = nil, commit: UInt64 = 0, recovered: Bool = false
    ) {
        self.ticket = ticket
        self.hardState = hardState
        self.reset = reset
        self.truncateFrom = truncateFrom
        self.entries = entries
        self.compactThrough = compactThrough
        self.commit = commit
        self.recovered = recovered
    }

    /// The request that a member that bootstraps the cluster writes before its first start.
    public static func founding(_ recovered: RecoveredLog) -> PersistRequest {
        PersistRequest(ticket: 0, hardState: recovered.hardState, entries: recovered.entries)
    }
}

/// The next chunk of a snapshot that a follower needs.
public struct SnapshotSend: Hashable, Sendable {
    public var to: NodeID
    public var term: UInt64
    public var metadata: SnapshotMetadata
    /// Position in the snapshot file, in bytes.
    public var offset: UInt64
}

/// The reason why a proposal was refused. Nothing has changed.
public enum ProposeError: Error, Hashable, Sendable, CustomStringConvertible {
    case notLeader(hint: NodeID?)
    /// Leadership is being transferred to the node `to`.
    case transferring(to: NodeID)
    /// Too many bytes are waiting to be committed. Try again later.
    case overloaded(uncommittedBytes: Int, limit: Int)
    case tooLarge(bytes: Int, limit: Int)
    case empty
    /// The previous configuration change, or the first entry of this leader's term, is not committed yet.
    case configurationInFlight
    case invalidConfiguration(String)

    public var description: String {
        switch self {
        case .notLeader(let hint): hint.map { "not the leader; it is \($0)" } ?? "not the leader, and none is known"
        case .transferring(let to): "leadership is being handed to \(to)"
        case .overloaded(let bytes, let limit): "\(bytes) bytes wait to be committed, the limit is \(limit)"
        case .tooLarge(let bytes, let limit): "a command of \(bytes) bytes is over the limit of \(limit)"
        case .empty: "nothing to propose"
        case .configurationInFlight: "an earlier configuration change is not committed yet"
        case .invalidConfiguration(let why): "invalid configuration: \(why)"
        }
    }
}

/// A message that a correct peer would never send. The Raft log did not change. Report the violation as an error: it
/// indicates a bug, a confused identity, or a disk that lost data.
public enum RaftViolation: Error, Hashable, Sendable, CustomStringConvertible {
    case twoLeaders(term: UInt64, other: NodeID)
    case conflictsWithCommitted(index: UInt64, from: NodeID)
    case commitBeyondLog(commit: UInt64, last: UInt64, from: NodeID)
    case matchBeyondLog(match: UInt64, last: UInt64, from: NodeID)
    case badEntries(from: NodeID, what: String)
    case unknownTicket(UInt64)

    public var description: String {
        switch self {
        case .twoLeaders(let term, let other): "\(other) also claims to lead term \(term)"
        case .conflictsWithCommitted(let index, let from):
            "\(from) sent an entry that conflicts with committed entry \(index)"
        case .commitBeyondLog(let commit, let last, let from):
            "\(from) says that entry \(commit) is committed and held here, but the log ends at \(last)"
        case .matchBeyondLog(let match, let last, let from):
            "\(from) claims entry \(match), but the log ends at \(last)"
        case .badEntries(let from, let what): "\(from) sent entries that are not a log: \(what)"
        case .unknownTicket(let ticket): "persist ticket \(ticket) was never given out"
        }
    }
}
