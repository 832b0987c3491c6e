// What a driver tells a node at its start: settings, and the data that the node finds on its disk.
import Consensus
import Credentials
import Membership
import Model
import Protocol
import Queues
import Scheduling

/// The node's own settings.
public struct NodeOptions: Sendable {
    public var cluster: String
    public var id: NodeID
    public var name: String
    /// The address at which other nodes reach this one.
    public var address: SocketAddress
    public var tags: [String: String]
    /// The processor architecture by its Kubernetes name: `amd64`, `arm64`.
    public var architecture = ""
    /// The K of `--expect K`: bootstrap a cluster when K such nodes are there. 0: only join an existing cluster.
    public var expect: Int
    public var startCounter: UInt64
    public var httpPort: UInt16
    /// Whether the console answers only the agent's user and root without a token, who could also ask as operators.
    public var isConsolePrivate: Bool = false
    public var queuePort: UInt16
    public var version: String
    /// The highest feature level (version of the log's commands) that this node can apply. Tests of upgrades set other
    /// values.
    public var highestLevel = FeatureLevel.highest
    /// The lowest feature level at which this node works. Tests lower it to write the log of an old release.
    var oldestLevel: Int = FeatureLevel.oldest
    /// The path of the node's data, for commands in error messages.
    public var dataDirectory = "DIRECTORY"
    /// How many bytes of jobs this node has memory for; nil for no limit. See ``QueueMemory``.
    public var queueMemory: Int?
    /// The size limit of jobs from the queue port, whatever their tube's `job-size`; nil to follow that setting.
    public var queueJobBytes: Int?
    /// The range of ids under which client connections to this process reserve jobs; nil if the process serves no
    /// connections.
    public var connectionHolders: ConnectionHolders?
    /// How much memory and CPU the node has for pods; zero for no limit.
    public var capacity = ResourceAmounts()
    /// Whether this is a worker node, which runs pods but neither votes nor keeps copies of data.
    public var isWorker: Bool = false
    /// Whether the node's previous process already ran as a worker node that had handed over all its data.
    public var wasWorker: Bool = false
    /// The node's pods keep running when its process ends, and the next process takes them over.
    public var keepsPods = false
    /// The lease duration of singleton pods, which must never run twice at a time. Must be the same on all nodes.
    public var podLease = PodRecord.leaseLength
    /// The keys that this node was configured with. They apply until the cluster replaces a key.
    public var keys: KeyRegister?
    public var raft = RaftOptions()
    public var membership = MembershipOptions()
    /// Make a snapshot after this many applied entries, or after this many bytes of them.
    public var snapshotEntries = 50_000
    public var snapshotBytes = 64 << 20
    /// How much work the committed entries may cause in one turn, in the units of ``Backlog``.
    public var sliceWork: Int = 8_192
    /// While an entry is uncommitted, the leader waits this long before it writes the next one, so that commands
    /// gather.
    public var entryPause = TimeSpan.milliseconds(2)
    /// The longest time that a leader delays an entry for clients it has just answered, because they often send the
    /// next command at once (see ``GroupCommitDelay``). The driver's timers are about this precise. Zero: never delay.
    public var clientReturn = TimeSpan.milliseconds(1)
    /// Number of voters wanted in a cluster of fewer than five members, and of five or more.
    public var voterTargets = (small: 3, large: 5)
    /// A learner must have kept up with the log for this long before it can become a voter.
    public var promotionDelay = TimeSpan.seconds(5)
    /// A voter must have been dead for this long before a learner replaces it. At most one voter is replaced in this
    /// time.
    public var deadVoterGrace = TimeSpan.seconds(300)
    /// How long work in progress stays with a node that is declared dead without evidence that its process has ended.
    public var silentNodeGrace = TimeSpan.seconds(60)
    /// Whether the node had `up --through-ssh` when it started. Only for advice.
    public var hasTunnels: Bool = false
    /// The range of pod addresses that this node, as the leader, gives a cluster that has none. With `isChosen`, the
    /// range also replaces a different existing one.
    public var podNetwork: (range: CIDR, isChosen: Bool)?

    public init(
        cluster: String, id: NodeID, name: String, address: SocketAddress, tags: [String: String] = [:], expect: Int,
        startCounter: UInt64, httpPort: UInt16 = 0, queuePort: UInt16 = 0, version: String = "0"
    ) {
        self.cluster = cluster
        self.id = id
        self.name = name
        self.address = address
        self.tags = tags
        self.expect = expect
        self.startCounter = startCounter
        self.httpPort = httpPort
        self.queuePort = queuePort
        self.version = version
    }
}

/// The data that a node finds on its disk when it starts.
public struct NodeRecovery: Sendable {
    public var log: RecoveredLog
    /// Nothing was ever written here: the node has never belonged to a cluster.
    public var isVirgin: Bool
    public var promise: BootstrapPromise?
    /// The data of `log.snapshot`, if there is a snapshot.
    public var state: [UInt8]?
    /// Identifies the history of the cluster that the log belongs to. Each recovery or restore starts a new history.
    public var lineage: Lineage
    /// Set if the log conflicts with that of its cluster.
    public var fence: HistoryFence?

    public init(
        log: RecoveredLog, isVirgin: Bool, promise: BootstrapPromise?, state: [UInt8]?, lineage: Lineage = .original,
        fence: HistoryFence? = nil
    ) {
        self.fence = fence
        self.lineage = lineage
        self.log = log
        self.isVirgin = isVirgin
        self.promise = promise
        self.state = state
    }

    /// Whether the node has never belonged to a cluster. That includes a node that crashed while it bootstrapped one,
    /// after it wrote the term but before it wrote the first entry: no other node has heard of that cluster. Term 1
    /// without a vote identifies this case, because only a bootstrap writes it; elections begin with term 2.
    public var hasNeverBelonged: Bool {
        isVirgin
            || state == nil && log.snapshot.index == 0 && log.base == .zero && log.entries.isEmpty
                && log.hardState.term == 1 && log.hardState.vote == nil
    }
}
