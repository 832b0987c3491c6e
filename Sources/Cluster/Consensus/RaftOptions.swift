import Model

/// All settings of the protocol, with the reasons for their defaults. The defaults suit busy machines: a wake-up that
/// is 10 ms late or a disk sync that takes 200 ms must not depose a leader.
public struct RaftOptions: Hashable, Sendable {
    /// Time between two heartbeats of a leader.
    public var heartbeat: TimeSpan = .milliseconds(50)
    /// Time between two heartbeats to a learner that is up to date. The time is longer if ``learnersPerHeartbeat`` does
    /// not allow all learners a heartbeat within it; see ``Raft/learnerRound``.
    public var learnerHeartbeat: TimeSpan = .seconds(1)
    /// Maximum number of learners that get their regular heartbeat along with one heartbeat to the voters. The learners
    /// take turns.
    public var learnersPerHeartbeat = 10
    /// A follower starts an election after a random time in this range without a message from the leader. The minimum
    /// is five heartbeats, and the range is wide enough that two followers seldom start at the same time.
    public var electionTimeoutMin: TimeSpan = .milliseconds(250)
    public var electionTimeoutMax: TimeSpan = .milliseconds(400)
    /// After evidence that the leader's process ended, the followers ask for votes within this window, one
    /// after another.
    public var evidenceWindow: TimeSpan = .milliseconds(10)
    /// How long a leader with nothing else to send waits before it tells the followers a new commit index.
    public var commitNotice: TimeSpan = .milliseconds(1)
    /// Maximum size of one AppendEntries message, in bytes (see ``LogEntry/cost``) and in entries. A single entry is
    /// always allowed.
    public var maxAppendBytes = 256 << 10
    public var maxAppendEntries = 4_096
    /// Maximum number and size of messages to one follower that are not acknowledged yet.
    public var maxInflightMessages = 256
    public var maxInflightBytes = 8 << 20
    /// Proposals that exceed this size of uncommitted entries are refused, so that a leader without a quorum does not
    /// grow without bound.
    public var maxUncommittedBytes = 64 << 20
    /// Maximum number of reads that wait for confirmation of leadership.
    public var maxPendingReads = 65_536
    /// How long a leader waits for the acknowledgement of a snapshot chunk before it sends the chunk again, unless
    /// the stream breaks. A stream loses nothing else, so this is long.
    public var snapshotRetry: TimeSpan = .seconds(30)
    /// Maximum number and size of entries that the log keeps although a snapshot covers them, so that a follower that
    /// is a little behind needs no snapshot.
    public var trailingEntries = 16_384
    public var trailingBytes = 8 << 20

    /// The id of the process that this node runs in. A leader writes it into the first entry of its term, so that two
    /// leaders of the same term can be told apart. A term can have two leaders if a data directory was copied and both
    /// copies voted.
    public var run: RunID?

    public init() {}

    /// A leader whose own sync takes this long hands over leadership, because its disk hangs (etcd-io/etcd#15247,
    /// hashicorp/raft#666).
    public var diskStallLimit: TimeSpan { max(.seconds(1), electionTimeoutMax * 4) }
}
