// The core of the Raft consensus algorithm: its state, its inputs and effects, and the dispatch of messages. Extensions
// in the `Raft+….swift` files hold one subject each: Election, Leader and Follower (replication), EarlyCommit,
// Persistence, Reads (linearizable reads), Snapshots, Stalls, ConfigurationChange and Recovery (damaged disks).
import Model

/// A member of a Raft group, as a step function: events and the time go in, effects come out. The type has no clock,
/// disk, network or thread of its own. A driver supplies events and carries out the effects:
///
///     var raft = Raft(id: id, recovered: journalContents, generator: generator, now: now)
///     try raft.handle(.message(from: peer, message), now: now)
///     _ = raft.propose([command], now: now)
///     for effect in raft.takeEffects() {
///         switch effect {
///         case .persist(let request): …       // write and sync, then handle .persisted(ticket: request.ticket)
///         case .send(let peer, let message): …
///         case .committed(let entries): …     // apply to the state machine
///         …
///         }
///     }
///
/// Call ``takeEffects()`` once after a burst of inputs. All proposals of the burst then share one disk write and one
/// message to each follower: group commit without a timer. ``RaftEffect`` states in which order effects must be
/// carried out.
///
/// The states of a member:
///
///               leader silent, or                    majority                  majority
///               its process died                     would vote                votes
///     follower ──────────────────────▶ preCandidate ──────────────▶ candidate ──────────────▶ leader
///        ▲                                  │                           │                        │
///        └──────────────────────────────────┴───────────────────────────┴────────────────────────┘
///                     a leader of this term, or any message of a higher term
///
/// Literature: Ongaro and Ousterhout, "In search of an understandable consensus algorithm" (2014), called "the paper"
/// in comments; Ongaro, "Consensus: bridging theory and practice" (2014), called "the thesis": pre-vote 9.6,
/// check-quorum 6.2, reads 6.4, leadership transfer 3.10, configuration changes 4, parallel write to the leader's
/// disk 10.2.1.
public struct Raft: Sendable {
    public enum Role: Hashable, Sendable, CaseIterable {
        case follower, preCandidate, candidate, leader
    }

    // MARK: Public state

    public let id: NodeID
    public let options: RaftOptions
    public internal(set) var role: Role = .follower
    public internal(set) var term: UInt64
    public internal(set) var vote: NodeID?
    public internal(set) var leader: NodeID?
    /// Index of the last entry known to be committed.
    public internal(set) var commitIndex: UInt64
    /// The highest commit index that a leader has named. It exceeds ``commitIndex`` while this node lacks entries.
    public internal(set) var leadersCommitIndex: UInt64 = 0
    /// The newest snapshot stored on this node.
    public internal(set) var snapshot: SnapshotMetadata
    /// Index of the last entry of this node's log that is on stable storage.
    public internal(set) var durableIndex: UInt64
    public var lastIndex: UInt64 { log.lastIndex }
    public var lastPosition: LogPosition { log.last }
    /// The position just before the first entry in memory.
    public var firstRetained: LogPosition { log.base }
    /// The configuration in force: the latest one in the log, even if it is not committed yet.
    public var configuration: RaftConfiguration { configurations[configurations.count - 1].configuration }
    public var isVoter: Bool { configuration.isVoter(id) }
    public var isLeader: Bool { role == .leader }
    /// Whether this leader has committed an entry of its own term. Only then does it know which entries are committed,
    /// and may answer reads.
    public var isReady: Bool { role == .leader && log.term(at: commitIndex) == term }
    public var transferTarget: NodeID? { transfer?.to }
    /// Set while this node still lacks entries that it acknowledged before its disk was damaged. Meanwhile it follows,
    /// but never leads, and votes under restrictions; see `Raft+Recovery.swift`.
    public internal(set) var recovery: LogRecovery?

    // MARK: Internal state

    /// A configuration and the index of the entry that brought it.
    struct ConfigurationPoint: Hashable, Sendable {
        var index: UInt64
        var configuration: RaftConfiguration
    }

    /// A persist request that the disk has not acknowledged yet.
    struct Outstanding: Sendable {
        var ticket: UInt64
        /// Once the ticket is acknowledged, the log is durable up to this index.
        var lastIndex: UInt64
        var since: MonotonicTime
    }

    /// A message that must not leave before the disk has acknowledged `ticket`.
    struct Held: Sendable {
        var ticket: UInt64
        var to: NodeID
        var message: RaftMessage
    }

    /// A handover of leadership in progress.
    struct Transfer: Sendable {
        var to: NodeID
        var deadline: MonotonicTime
        var isSent: Bool
    }

    /// A round of heartbeats that confirms leadership for the linearizable reads in `contexts`.
    struct ReadRound: Sendable {
        var round: UInt64
        var index: UInt64
        var contexts: [UInt64]
    }

    /// A snapshot that this follower is receiving in chunks.
    struct IncomingSnapshot: Sendable {
        var metadata: SnapshotMetadata
        var totalBytes: UInt64
        var checksum: UInt32
        var nextOffset: UInt64
        var isStoring: Bool
    }

    var generator: SeededGenerator
    var now: MonotonicTime
    var timing: RaftTiming
    var log: RaftLog
    /// Configurations in ascending order of index, beginning with the snapshot's. Truncating an entry removes its
    /// configuration.
    var configurations: [ConfigurationPoint]
    var effects: [RaftEffect] = []

    // Changes that the next persist request must contain, see Raft+Persistence.swift.
    var hardStateChanged = false
    var pendingReset: LogPosition?
    var pendingTruncate: UInt64?
    var pendingCompaction: UInt64?
    /// The disk has been asked to store entries up to this index, or already held them at the start.
    var requestedIndex: UInt64
    var lastTicket: UInt64 = 0
    var outstanding: [Outstanding] = []
    var held: [Held] = []
    var storageFailed = false

    // State after damage to the disk, see Raft+Recovery.swift.
    /// Whether this process started with a damaged disk. If so, it may have acknowledged entries before its restart
    /// that are now missing here, and that other nodes still count on.
    let isSalvaged: Bool
    /// Since its start, this process has verified that its log equals the leader's up to `agreedIndex`. `agreedTerm` is
    /// that leader's term.
    var agreedTerm: UInt64 = 0
    var agreedIndex: UInt64 = 0
    var inquiryNonce: UInt64 = 0
    /// Answers of other voters to this node's inquiry: who answered, which voters they named, and the highest
    /// term among them.
    var termsToldBy: [NodeID] = []
    var votersTold: [NodeID] = []
    var highestTermTold: UInt64 = 0
    var pendingRecovered = false

    /// Entries up to this index were passed to the driver as committed.
    var deliveredIndex: UInt64

    // State of followers and candidates.
    var electionTimeout: TimeSpan = .zero
    var electionDeadline: MonotonicTime
    var lastLeaderContact: MonotonicTime?
    /// The leader, if its process is known to have ended.
    var deadLeader: NodeID?
    /// Number of elections that may still use the short timeout after evidence of the leader's death.
    var fastAttempts = 0
    /// When this voter, having just started, next asks the other voters for a pre-vote without waiting for the election
    /// timeout. `.distantFuture` once it has heard a leader or taken part in an election.
    var firstPreVoteDue: MonotonicTime = .distantFuture
    /// Whether this node has already extended its timeouts because its own process was stalled, see `graceForOwnStall`.
    /// A message from a leader resets the flag.
    var stallGraceUsed = false
    /// Who has granted the current pre-vote.
    var votesFor: [NodeID] = []
    /// The nodes that have voted for this node in the current term. Nil if this node did not stand in this term's
    /// election, or has become a follower or the leader since.
    var ballots: [NodeID]?
    /// How long this candidate waits for votes, apart from the time that disk syncs take.
    var campaignTimeout: TimeSpan = .zero
    /// For each peer, the last pre-vote request that was refused only because the leader seemed alive.
    var deferredPreVotes: [(from: NodeID, request: VoteRequest, at: MonotonicTime)] = []
    var incoming: IncomingSnapshot?
    var snapshotSender: (id: NodeID, term: UInt64)?
    /// Until this time, a node that stepped down for lack of progress starts no election by itself.
    var standsAgainAt: MonotonicTime = .zero
    /// The entries that the leader reports to have on its own disk: the last index, and the leader's term.
    var leadersCopy = LogPosition.zero

    // State of leaders.
    var peers: [Progress] = []
    var heartbeatDue: MonotonicTime = .distantFuture
    /// Learners get their regular heartbeats in turn. This is the position, in the list of learners, of the one that is
    /// next.
    var nextLearner = 0
    /// When to tell idle followers of a new commit index.
    var commitNoticeDue: MonotonicTime = .distantFuture
    /// Until this time, the leader does not step down for a lost quorum. Set after its own process was stalled and
    /// could not read the followers' answers.
    var quorumGraceUntil: MonotonicTime = .zero
    /// Highest index that this leader has reported as durable on its own disk. Followers may already have
    /// committed up to here.
    var announcedIndex: UInt64 = 0
    var readRound: UInt64 = 0
    var activeReads: ReadRound?
    var waitingReads: [UInt64] = []
    var transfer: Transfer?
    /// Size of the entries that are not committed yet, limited by ``RaftOptions/maxUncommittedBytes``.
    var uncommittedBytes = 0

    /// Starts from what the journal recovered. Precondition: the entries are contiguous from the base and reach
    /// the snapshot.
    public init(
        id: NodeID, options: RaftOptions = RaftOptions(), recovered: RecoveredLog, generator: SeededGenerator,
        now: MonotonicTime
    ) {
        self.id = id
        self.options = options
        timing = RaftTiming(options)
        self.generator = generator
        self.now = now
        let log = RaftLog(base: recovered.base, entries: recovered.entries)
        precondition(log.base.index <= recovered.snapshot.index, "no gap between snapshot and log")
        precondition(log.contains(recovered.snapshot.position), "the log reaches the snapshot")
        for (offset, entry) in recovered.entries.enumerated() {
            precondition(entry.index == recovered.base.index + 1 + UInt64(offset), "recovered entries are contiguous")
        }
        self.log = log
        snapshot = recovered.snapshot
        configurations = [
            ConfigurationPoint(index: recovered.snapshot.index, configuration: recovered.snapshot.configuration)
        ]
        for entry in recovered.entries where entry.kind == .configuration && entry.index > recovered.snapshot.index {
            // The configuration was validated before it was written to the journal.
            if let configuration = try? RaftConfiguration(decoding: entry.payload) {
                configurations.append(ConfigurationPoint(index: entry.index, configuration: configuration))
            }
        }
        // Take the term of the last entry if it is higher than the term in the hard state. The disk may have lost a
        // vote in that term, so the vote counts as used. No election needs it: the term has had its leader.
        let lastTerm = log.last.term
        term = max(recovered.hardState.term, lastTerm)
        vote = recovered.hardState.term >= lastTerm ? recovered.hardState.vote : id
        hardStateChanged = term != recovered.hardState.term
        commitIndex = max(recovered.snapshot.index, min(recovered.hardState.commit, log.lastIndex))
        deliveredIndex = recovered.snapshot.index
        durableIndex = log.lastIndex
        requestedIndex = log.lastIndex
        electionDeadline = .distantFuture
        recovery = recovered.recovery
        isSalvaged = recovered.recovery != nil
        resetElectionTimer()
        if isSalvaged { beginRecovery() }
        scheduleFirstPreVote()
    }

    /// Processes one event. If this throws a ``RaftViolation``, the state is still valid; the driver should log the
    /// error. After `conflictsWithCommitted` the sender's log contradicts an entry committed here, and the driver must
    /// also find out which of the two logs the cluster keeps.
    public mutating func handle(_ input: RaftInput, now: MonotonicTime) throws(RaftViolation) {
        self.now = max(self.now, now)
        switch input {
        case .timer: tick()
        case .message(let from, let message): try receive(message, from: from)
        case .persisted(let ticket): try persisted(through: ticket)
        case .storageFailed: failStorage()
        case .peerProcessDied(let peer): learnDeath(of: peer)
        case .peerDoubted(let peer): doubt(peer)
        case .streamBroke(let peer): streamBroke(to: peer)
        case .transfer(let to): startTransfer(to: to)
        case .resign: resign()
        case .readIndex(let context): read(context)
        case .snapshotChunkStored(let snapshot, let nextOffset): snapshotChunkStored(snapshot, nextOffset: nextOffset)
        case .snapshotInstalled(let metadata): snapshotInstalled(metadata)
        case .snapshotRejected(let snapshot): snapshotRejected(snapshot)
        case .snapshotSendFailed(let to): snapshotSendFailed(to: to)
        }
    }

    /// Appends commands to the leader's log and returns their consecutive indexes. A command is committed when
    /// `committed` delivers an entry with the same index and term. An entry with another term at that index means that
    /// the command was lost.
    public mutating func propose(_ payloads: [[UInt8]], now: MonotonicTime) -> Result<ClosedRange<UInt64>, ProposeError>
    {
        self.now = max(self.now, now)
        if let refusal = proposalRefusal { return .failure(refusal) }
        guard !payloads.isEmpty else { return .failure(.empty) }
        var cost = 0
        for payload in payloads {
            guard payload.count <= Limits.commandBytes else {
                return .failure(.tooLarge(bytes: payload.count, limit: Limits.commandBytes))
            }
            cost += payload.count + LogEntry.overhead
        }
        // Accept a proposal of any size if no other is waiting, so that a small limit cannot block it forever.
        guard uncommittedBytes == 0 || uncommittedBytes + cost <= options.maxUncommittedBytes else {
            return .failure(.overloaded(uncommittedBytes: uncommittedBytes, limit: options.maxUncommittedBytes))
        }
        let first = log.lastIndex + 1
        for payload in payloads { appendOwn(.command, payload) }
        return .success(first...log.lastIndex)
    }

    var proposalRefusal: ProposeError? {
        guard role == .leader else { return .notLeader(hint: leader) }
        if let transfer { return .transferring(to: transfer.to) }
        return nil
    }

    /// Returns the effects since the last call. First builds what is shared by all inputs since then: heartbeats for
    /// reads, AppendEntries messages, one persist request, and the newly committed entries.
    public mutating func takeEffects() -> [RaftEffect] {
        if role == .leader {
            startReadRound()
            sendAppends()
            announceOwnCopy()
        }
        requestPersistence()
        deliverCommitted()
        defer { effects.removeAll(keepingCapacity: true) }
        return effects
    }

    /// When the driver must pass the next `.timer`; ``MonotonicTime/distantFuture`` if never.
    public var nextDeadline: MonotonicTime {
        if storageFailed { return .distantFuture }
        return min(protocolDeadline, role == .leader ? commitNoticeDue : firstPreVoteDue)
    }

    /// The time of the next heartbeat, or of the timeout of a leadership transfer or an election. If that time is long
    /// past, this process was stalled.
    private var protocolDeadline: MonotonicTime {
        switch role {
        case .leader: min(heartbeatDue, transfer?.deadline ?? .distantFuture)
        case .follower, .preCandidate, .candidate: electionDeadline
        }
    }

    private mutating func deliverCommitted() {
        guard commitIndex > deliveredIndex else { return }
        effects.append(.committed(log.slice(deliveredIndex + 1, through: commitIndex)))
        deliveredIndex = commitIndex
    }

    // MARK: Timer

    private mutating func tick() {
        guard !storageFailed else { return }
        graceForOwnStall()
        switch role {
        case .leader: leaderTick()
        case .follower, .preCandidate, .candidate:
            if now >= electionDeadline { electionTimedOut() } else if now >= firstPreVoteDue { sendFirstPreVote() }
        }
    }

    /// After a stall, expired timers fire before the messages that arrived meanwhile are read. So a process that wakes
    /// up late assumes that it was stalled itself, and extends the timeouts by two heartbeats. Only one such extension
    /// is allowed until it hears from a leader again.
    private mutating func graceForOwnStall() {
        let due = protocolDeadline
        guard !stallGraceUsed, due != .distantFuture, now > due + options.heartbeat * 2 else { return }
        stallGraceUsed = true
        let grace = now + options.heartbeat * 2
        electionDeadline = max(electionDeadline, grace)
        quorumGraceUntil = grace
    }

    // MARK: Messages

    private mutating func receive(_ message: RaftMessage, from: NodeID) throws(RaftViolation) {
        guard from != id, !storageFailed else { return }
        if isTermLost {
            receiveWithoutTerm(message, from: from)
            return
        }
        switch message {
        // Ignore the old leader while this candidate writes its own vote to disk. An answer would carry the higher term
        // and depose the leader before this candidate can ask for votes. The other voters would then start competing
        // elections.
        case .append where isOvertaking(message), .heartbeat where isOvertaking(message): break
        case .preVote(let request): receivePreVote(request, from: from)
        case .vote(let request): receiveVote(request, from: from)
        case .preVoteResponse(let response): receivePreVoteResponse(response, from: from)
        case .voteResponse(let response): receiveVoteResponse(response, from: from)
        case .append(let append):
            guard try hearLeader(from, term: append.term) else {
                sendNow(
                    from,
                    .appendResponse(
                        AppendResponse(term: term, outcome: .rejected(rejected: append.previous.index, hint: log.last)))
                )
                return
            }
            try receiveAppend(append, from: from)
        case .heartbeat(let heartbeat):
            guard try hearLeader(from, term: heartbeat.term) else {
                sendNow(from, .heartbeatResponse(HeartbeatResponse(term: term, round: 0)))
                return
            }
            if heartbeat.round != 0 {
                sendNow(from, .heartbeatResponse(HeartbeatResponse(term: term, round: heartbeat.round)))
            }
            if isSalvaged { return receiveCommitAfterDamage(heartbeat.commit, from: from) }
            guard heartbeat.commit <= log.lastIndex else {
                // The disk lost entries that this node had acknowledged. The leader sends them again.
                sendNow(from, .appendResponse(AppendResponse(term: term, outcome: .shortened(last: log.last))))
                throw .commitBeyondLog(commit: heartbeat.commit, last: log.lastIndex, from: from)
            }
            commitIndex = max(commitIndex, heartbeat.commit)
            learnLeadersCopy(heartbeat.durable)
        case .installSnapshot(let chunk):
            guard try hearLeader(from, term: chunk.term) else {
                sendNow(
                    from, .installSnapshotResponse(InstallSnapshotResponse(term: term, snapshot: .zero, nextOffset: 0)))
                return
            }
            let position = chunk.metadata.position
            if position.index <= commitIndex, log.contradicts(position) {
                throw .conflictsWithCommitted(index: position.index, from: from)
            }
            leadersCommitIndex = max(leadersCommitIndex, position.index)
            receiveSnapshotChunk(chunk, from: from)
        case .timeoutNow(let request):
            guard try hearLeader(from, term: request.term) else { return }
            if canCampaign { startElection(isTransfer: true) }
        case .appendResponse(let response):
            guard hearFollower(from, term: response.term), let i = peerIndex(from) else { return }
            try receiveAppendResponse(response, peer: i)
        case .heartbeatResponse(let response):
            guard hearFollower(from, term: response.term), let i = peerIndex(from) else { return }
            receiveHeartbeatResponse(response, peer: i)
        case .installSnapshotResponse(let response):
            guard hearFollower(from, term: response.term), let i = peerIndex(from) else { return }
            receiveSnapshotResponse(response, peer: i)
        case .inquiry(let inquiry): answer(inquiry, from: from)
        case .inquiryResponse(let response): receiveInquiryResponse(response, from: from)
        }
    }

    private func isOvertaking(_ message: RaftMessage) -> Bool {
        role == .candidate && message.term < term && isStoringVote
    }

    /// Handles the term of a leader's message. A message of this or a newer term makes this node a follower of the
    /// sender. Returns false for an older term. The caller must then reply with the newer term, otherwise a deposed
    /// leader would never learn of it.
    private mutating func hearLeader(_ from: NodeID, term messageTerm: UInt64) throws(RaftViolation) -> Bool {
        if messageTerm < term { return false }
        if messageTerm == term && role == .leader {
            // Two nodes lead the same term, so a voter must have forgotten its vote. Start a new term, which deposes
            // both.
            becomeFollower(term: term + 1, leader: nil)
            throw .twoLeaders(term: messageTerm, other: from)
        }
        if messageTerm == term, let leader, leader != from { throw .twoLeaders(term: term, other: from) }
        if messageTerm > term || role != .follower { becomeFollower(term: messageTerm, leader: from) }
        setLeader(from)
        lastLeaderContact = now
        firstPreVoteDue = .distantFuture
        deadLeader = nil
        fastAttempts = 0
        stallGraceUsed = false
        electionDeadline = now + leaderTimeout
        return true
    }

    /// Handles the term of a follower's response. Returns true if this node leads that term. A newer term deposes
    /// this leader.
    private mutating func hearFollower(_ from: NodeID, term messageTerm: UInt64) -> Bool {
        if messageTerm > term {
            becomeFollower(term: messageTerm, leader: nil)
            return false
        }
        guard messageTerm == term, role == .leader else { return false }
        if let i = peerIndex(from) { peers[i].lastContact = now }
        return true
    }

    // MARK: Roles

    mutating func becomeFollower(term newTerm: UInt64, leader newLeader: NodeID?, reason: StepDownReason = .higherTerm)
    {
        if newTerm > term {
            term = newTerm
            vote = nil
            hardStateChanged = true
        }
        if role == .leader {
            role = .follower
            leaveLeadership()
            effects.append(.steppedDown(term: newTerm, reason: reason))
            resetElectionTimer()
        }
        role = .follower
        votesFor = []
        ballots = nil
        setLeader(newLeader)
    }

    mutating func setLeader(_ newLeader: NodeID?) {
        guard leader != newLeader else { return }
        leader = newLeader
        effects.append(.leaderChanged(newLeader, term: term))
    }

    /// Stops taking part after a failed write or sync. The node stays silent until the process restarts.
    mutating func failStorage() {
        guard !storageFailed else { return }
        if role == .leader {
            handOver()
            becomeFollower(term: term, leader: nil, reason: .storageFailed)
        }
        storageFailed = true
        role = .follower
        held = []
        setLeader(nil)
    }
}
