// Checks the rules of the cluster. The oracle sees every event of a simulation (a `World`), so it can compare what
// nodes do and say with the whole truth. There are three kinds of rules:
//
// - The log: one leader per term; a new leader has every committed entry; committed entries never differ; terms and
//   commit indexes never decrease; equal indexes give equal states. The oracle applies the log to a replica of its own
//   to compare.
// - Answers: a command is committed before it is answered, and executed once; every answer is the one that the log's
//   order gives; a read sees everything that was committed when it began. Together these rules make commands
//   linearizable, because the log's order is also checked against real time.
// - What clients rely on, judged by the answers alone: ids, tokens and leases are valid, and jobs stay until they are
//   deleted.
import Consensus
import Leases
import Model
import NodeCore
import PodCore
import Protocol
import Queues
import Scheduling
import Wire

struct ClusterOracle {
    struct Command: Hashable {
        var session: SessionID
        var sequence: UInt64
    }

    private struct Committed {
        var term: UInt64
        var checksum: UInt32
        /// The current term of the first node on which this entry was seen as committed. The entry was committed in
        /// that term or an earlier one.
        var seenIn: UInt64
    }

    private struct Vote: Hashable {
        var node: NodeID
        var term: UInt64
    }

    private struct Execution {
        var index: UInt64
        var reply: [UInt8]
    }

    private(set) var replica = SavedState()
    private var committed: [Committed] = []
    private var leaders: [UInt64: Int] = [:]
    private var votes: [Vote: NodeID] = [:]
    private var checksums: [LogPosition: UInt32] = [:]
    private var digests: [UInt64: UInt32] = [:]
    private var executions: [Command: Execution] = [:]
    private var bindings: [RunKey: NodeID] = [:]
    /// The last in-place update of each pod, by uid.
    private var podUpdates: [UInt64: UInt64] = [:]
    private var lastStamp: UInt64 = 0
    /// Committed configurations by log index.
    var committedConfigurations: [(index: UInt64, payload: [UInt8])] = []
    /// The voters that granted each pre-vote.
    var preVotes: [PreVote: Set<NodeID>] = [:]
    var jobs = JobLedger()
    var elections = ElectionLedger()
    var levels = LevelLedger()
    /// Puts that were refused definitively, and so must never be executed: see `World+FullQueues.swift`.
    var refusedPuts: Set<Command> = []

    var committedIndex: UInt64 { UInt64(committed.count) }

    // MARK: - The log

    mutating func started(_ host: SimulatedHost, _ recovery: NodeRecovery) throws {
        host.log = LogView(base: recovery.log.base.index, entries: recovery.log.entries)
        host.lastTerm = 0
        host.lastCommit = 0
        host.unsyncedVotes = []
        try checkDurableLog(of: host, recovery)
        host.unsyncedLogs = []
        host.servableSince = nil
        host.freeLease = nil
        host.configuration = nil
        host.comparedIndex = 0
        host.checkedLog = nil
        host.guessedTerm = nil
        try checkHardState(of: host, recovery)
        if recovery.log.snapshot.index > committedIndex {
            throw Violation(
                "node \(host.index) starts from a snapshot of \(recovery.log.snapshot.index), which was never committed"
            )
        }
    }

    /// A node must start with the term and vote that were on its disk. Only after damage may the disk report them as
    /// lost.
    private func checkHardState(of host: SimulatedHost, _ recovery: NodeRecovery) throws {
        defer { host.durable = recovery.log.hardState }
        if recovery.log.recovery?.isTermLost ?? false {
            guard host.mayLoseTerm else { throw Violation("node \(host.index) lost its term without damage") }
            return
        }
        let found = recovery.log.hardState
        let known = host.durable
        guard found.term > known.term || found.term == known.term && (known.vote == nil || found.vote == known.vote)
        else {
            throw Violation("node \(host.index) stored \(known) and reads \(found)")
        }
        guard let raft = host.core?.raft else { return }
        guard raft.term > found.term || raft.term == found.term && raft.vote == found.vote else {
            throw Violation("node \(host.index) starts in term \(raft.term) with another vote than \(found)")
        }
    }

    /// Checks a node after each turn of its event loop, before the effects of that turn are carried out.
    mutating func observe(_ effects: [NodeEffect], of host: SimulatedHost, in world: World) throws {
        if host.isFenced { return try checkSilence(effects, of: host) }
        for effect in effects {
            switch effect {
            case .persist(let request), .found(let request):
                noteUnsynced(request, of: host)
                try host.log.take(request)
                // The first entry of a new cluster is recorded only once it is on disk, because no other node can have
                // seen it before: see ``founded(_:)``.
                let isFounding = if case .found = effect { true } else { false }
                for entry in request.entries {
                    if !isFounding { try record(entry, by: host.index) }
                    if entry.kind == .configuration { try checkOverlap(entry, of: host) }
                }
                if let state = request.hardState { host.unsyncedVotes.append((request.ticket, state)) }
            case .peerFrame(.raft, let payload, let to, _): try checkSent(payload, by: host, to: to, world)
            case .datagram(let bytes, _):
                guard let payload = NodeCore.raftMessage(in: bytes) else { break }
                try checkSent(payload, by: host, to: try RaftEnvelope(decoding: payload).to, world)
            case .peerFrame(.bootstrapAsk, let payload, _, _): try checkPromise(payload, by: host)
            default: break
            }
        }
        guard let now = host.core?.outline() else { return }
        if now.isLeader, now.hasBacklog, effects.isEmpty {
            // A new leader keeps its effects until it has applied the committed entries that wait. The invariants
            // describe the end of a turn, so finish the turn on a copy of the node, and check that.
            var finished = host.core
            _ = finished?.takeEffects()
            finished?.checkInvariants()
        } else {
            host.core?.checkInvariants()
        }
        for case .changed(let topics) in effects where !topics.isDisjoint(with: [.pods, .gathers]) {
            host.core?.checkIndexes()
        }
        guard now.hasRaft else { return }
        if now.term < host.lastTerm {
            throw Violation("node \(host.index): its term goes back from \(host.lastTerm) to \(now.term)")
        }
        if now.commitIndex < host.lastCommit { throw Violation("node \(host.index): its commit index goes back") }
        // A node that was paused may commit an entry and learn of a newer term in the same turn. The commit can be
        // checked against the node's term only if that term has not changed.
        let isOneTerm = now.term == host.lastTerm
        if now.isLeader, host.wasLeader, isOneTerm, now.commitIndex > host.lastCommit, let raft = host.core?.raft {
            try checkCommit(of: host, raft, world, inItsTerm: true)
        }
        host.lastTerm = now.term
        if now.isLeader {
            if let other = leaders[now.term], other != host.index {
                throw Violation("nodes \(other) and \(host.index) both lead term \(now.term)")
            }
            if leaders[now.term] == nil { world.statistics.leaders += 1 }
            leaders[now.term] = host.index
            if !host.wasLeader {
                try checkCompleteness(of: host, term: now.term)
                // Entries of earlier terms are committed only together with one of the leader's own.
                guard host.core?.raft?.lastPosition.term == now.term else {
                    throw Violation("node \(host.index) leads term \(now.term) without an entry of that term")
                }
            }
        }
        host.wasLeader = now.isLeader
        if !now.isLeader, now.commitIndex > committedIndex, let raft = host.core?.raft {
            // A follower can know of a commit before its leader does. It concludes that from having the entry on its
            // own disk and knowing that the leader has it too, without counting acknowledgements.
            try checkCommit(of: host, raft, world, inItsTerm: isOneTerm)
            world.statistics.earlyCommits += 1
        }
        host.configuration = host.core?.raft?.configuration
        try advance(host, to: now.commitIndex, term: now.term, world)
        if now.appliedIndex > committedIndex {
            throw Violation("node \(host.index) has applied what is not committed")
        }
        if now.hasBacklog ? now.appliedIndex >= now.commitIndex : now.appliedIndex != now.commitIndex {
            throw Violation("node \(host.index) has applied \(now.appliedIndex) of \(now.commitIndex)")
        }
        guard levels.level(at: now.appliedIndex) <= host.level else {
            throw Violation("node \(host.index) applies entries of a feature level that it does not know")
        }
        try checkConfiguration(of: host, snapshotIndex: now.snapshotIndex)
        try checkParked(of: host, now, world)
        // Compare the state at every 16th index, once in each run of a node's process.
        if now.appliedIndex > 0, now.appliedIndex % 16 == 0, now.appliedIndex != host.comparedIndex {
            host.comparedIndex = now.appliedIndex
            if let state = host.core?.encodedState {
                try compare(state, at: now.appliedIndex, of: host.index, world)
            }
        }
    }

    /// Records what has become durable. A node must vote at most once per term, across all its restarts.
    mutating func persisted(through ticket: UInt64, of host: SimulatedHost) throws {
        logPersisted(through: ticket, of: host)
        while let (first, state) = host.unsyncedVotes.first, first <= ticket {
            host.unsyncedVotes.removeFirst()
            host.durable = state
            if host.isTermSpoiled, host.guessedTerm == nil { host.guessedTerm = state.term }
            // A node whose stored term was destroyed guesses a term. It marks its vote in that term as used, because it
            // may have voted there before the damage. That mark is not a real vote, so do not count it.
            guard host.guessedTerm != state.term else { continue }
            guard let vote = state.vote else { continue }
            let key = Vote(node: host.id, term: state.term)
            if let other = votes[key], other != vote {
                throw Violation("node \(host.index) votes twice in term \(state.term)")
            }
            votes[key] = vote
        }
    }

    /// Records the first entry of a new cluster, once it is on the disk of the node that bootstraps the cluster.
    mutating func founded(_ host: SimulatedHost) throws {
        for entry in host.log.entries { try record(entry, by: host.index) }
    }

    /// Checks that an index and term always identify the same entry.
    private mutating func record(_ entry: LogEntry, by host: Int) throws {
        let checksum = CRC32C.checksum(entry.payload)
        if let known = checksums[entry.position], known != checksum {
            throw Violation("there are two entries \(entry.position)")
        }
        checksums[entry.position] = checksum
    }

    private mutating func advance(_ host: SimulatedHost, to commit: UInt64, term: UInt64, _ world: World) throws {
        var index = host.lastCommit
        while index < commit {
            index += 1
            guard let entry = host.log[index] else {
                // The entry came with a snapshot.
                guard index <= committedIndex else {
                    throw Violation("node \(host.index) has committed \(index), which nobody has seen")
                }
                continue
            }
            let identity = Committed(
                term: entry.term, checksum: CRC32C.checksum(entry.payload), seenIn: term)
            if index <= committedIndex {
                let known = committed[Int(index - 1)]
                guard known.term == identity.term, known.checksum == identity.checksum else {
                    throw Violation(
                        "node \(host.index) commits \(entry.position), but \(index)@\(known.term) was committed")
                }
            } else {
                guard index == committedIndex + 1 else { throw Violation("entry \(committedIndex + 1) was left out") }
                committed.append(identity)
                if entry.kind == .configuration { committedConfigurations.append((entry.index, entry.payload)) }
                try apply(entry, world)
            }
        }
        host.lastCommit = commit
    }

    private func checkCompleteness(of host: SimulatedHost, term: UInt64) throws {
        // A leader must have the entries that were committed in earlier terms. Entries committed in later terms are not
        // required, because this node may already be deposed when the oracle first sees it as leader.
        for index in stride(from: committedIndex, to: host.log.base, by: -1) {
            let known = committed[Int(index - 1)]
            guard known.seenIn < term else { continue }
            guard let entry = host.log[index], entry.term == known.term else {
                throw Violation(
                    "node \(host.index) leads term \(term) without committed entry \(index)@\(known.term)")
            }
        }
    }

    mutating func snapshotMade(_ metadata: SnapshotMetadata, _ state: [UInt8], by host: Int) throws {
        guard metadata.index <= committedIndex, committed[Int(metadata.index - 1)].term == metadata.term else {
            throw Violation("node \(host) makes a snapshot of \(metadata.position), which is not committed")
        }
        try record(digest: CRC32C.checksum(state), at: metadata.index, of: host)
    }

    private mutating func compare(_ state: [UInt8], at index: UInt64, of host: Int, _ world: World) throws {
        world.statistics.digestsCompared += 1
        try record(digest: CRC32C.checksum(state), at: index, of: host)
    }

    private mutating func record(digest: UInt32, at index: UInt64, of host: Int) throws {
        if index == replica.appliedIndex, digests[index] == nil { digests[index] = CRC32C.checksum(replica.encoded) }
        if let known = digests[index], known != digest { throw Violation("node \(host) has another state at \(index)") }
        digests[index] = digest
    }

    // MARK: - Commands in the log's order

    private mutating func apply(_ entry: LogEntry, _ world: World) throws {
        guard let applied = replica.apply(entry) else {
            throw Violation("committed entry \(entry.position) cannot be read")
        }
        world.recordedJournal?.append(entry, leadingTo: replica)
        if entry.index % 16 == 0 { digests[entry.index] = CRC32C.checksum(replica.encoded) }
        if let stamp = SavedState.stamp(of: entry) {
            // Log time is the timestamp that the leader puts on each entry. It stands still without a leader, and must
            // never run faster than the fastest clock.
            if stamp > world.latestLogTime { throw Violation("log time \(stamp) ms is ahead of all clocks") }
            lastStamp = max(lastStamp, stamp)
        }
        try checkLevel(entry, applied, world)
        try checkMemory(world)
        try checkScatterJobs(applied, world)
        var hasScheduling = false
        for item in applied {
            let command = Command(session: item.command.session, sequence: item.command.sequence)
            switch item.command.command {
            case .tick, .endSession, .level(.raise): continue
            case .scheduling: hasScheduling = true
            case .queue, .lease, .credential, .level, .scatter: break
            }
            if item.isReplay {
                world.statistics.replays += 1
                // A late copy of a command whose session has ended or moved on.
                if case .stale = item.result { continue }
                guard executions[command]?.reply == item.result.encoded else {
                    throw Violation(
                        "command \(command.sequence) of \(command.session) gets \(item.result) at \(item.index) as an earlier answer"
                    )
                }
                continue
            }
            if let earlier = executions[command] {
                throw Violation(
                    "command \(command.sequence) of \(command.session) is executed at \(earlier.index) and again at \(item.index)"
                )
            }
            if refusedPuts.contains(command) { throw Violation("a put was refused, and is executed at \(item.index)") }
            // A command whose wait goes on has no result yet.
            if item.command.wait != nil, ClusterOracle.isEmptyHanded(item.result) { continue }
            executions[command] = Execution(index: item.index, reply: item.result.encoded)
            switch (item.command.command, item.result) {
            case (.queue(let queue), .queue(let result)): try jobs.executed(queue, result, at: lastStamp)
            case (.lease(let lease), .lease(let result)): try elections.executed(lease, result, at: lastStamp)
            default: break
            }
        }
        if hasScheduling {
            for pod in replica.pods {
                guard let node = pod.node else { continue }
                if pod.isReady, pod.spec.isBroken {
                    throw Violation("\(pod.name) counts as ready with a broken sidecar")
                }
                if let update = pod.pendingUpdate, podUpdates.updateValue(update, forKey: pod.uid) != update {
                    world.statistics.podsUpdated += 1
                }
                let key = RunKey(pod)
                if let other = bindings[key], other != node {
                    throw Violation("pod \(pod.name) generation \(pod.generation) is bound to two nodes")
                }
                if bindings[key] == nil { world.statistics.podsBound += 1 }
                bindings[key] = node
            }
        }
    }

    func isExecuted(_ command: Command) -> Bool { executions[command] != nil }

    static func isEmptyHanded(_ result: StateResult) -> Bool {
        switch result {
        case .queue(.reserved(let jobs)): jobs.isEmpty
        case .lease(.held): true
        default: false
        }
    }

    // MARK: - Answers to clients

    /// Checks a node's response to a client at the moment it is sent.
    func check(
        _ response: ClientResponse, to operation: SimulatedOperation, of client: SimulatedClient,
        by host: SimulatedHost,
        in world: World
    ) throws {
        guard case .success(let bytes) = response else { return }
        switch operation.kind {
        case .query(let path):
            guard let core = host.core, path != "status" else { return }
            guard core.appliedIndex >= operation.seenIndex else {
                throw Violation(
                    "node \(host.index) answers \(path) from index \(core.appliedIndex), but \(operation.seenIndex) was committed before"
                )
            }
        case .command(let command, let lane, let sequence):
            if case .endSession = command { return }
            var reader = ByteReader(bytes)
            let result = try StateResult(decoding: &reader)
            if isRefusedForDeletedSource(command, result) { return }
            try check(
                result, session: client.lanes[lane].id, sequence: sequence, waits: operation.waitUntil != nil,
                seenIndex: operation.seenIndex, by: host)
        }
    }

    /// Checks the answer to one command.
    func check(
        _ result: StateResult, session: SessionID, sequence: UInt64, waits: Bool, seenIndex: UInt64,
        by host: SimulatedHost
    ) throws {
        // The text is a computed property, so that it is only built for a violation.
        var answer: String { "node \(host.index) answers command \(sequence) of \(session) with \(result)" }
        // A waiting reserve or acquire that times out is answered without a log entry, so there is nothing to compare.
        // A delayed duplicate of the command may still get a job, which its node then releases.
        if waits, ClusterOracle.isEmptyHanded(result) { return }
        guard let execution = executions[Command(session: session, sequence: sequence)] else {
            throw Violation("\(answer) before it is committed")
        }
        guard execution.index > seenIndex else {
            throw Violation("\(answer), executed at \(execution.index), before it was asked")
        }
        guard execution.reply != result.encoded else { return }
        var reader = ByteReader(execution.reply)
        guard let abandoned = AbandonedReserve(session: session, reply: try StateResult(decoding: &reader)),
            isExecuted(Command(session: abandoned.session, sequence: 1))
        else { throw Violation("\(answer), which is not what the log gives") }
        try check(
            result, session: abandoned.session, sequence: AbandonedReserve.retrySequence, waits: waits,
            seenIndex: seenIndex, by: host)
    }

    // MARK: - The clients' view

    mutating func putAcknowledged(_ numbers: [UInt64], _ inserted: [InsertedJob]) throws {
        try jobs.putAcknowledged(numbers, inserted)
    }
    mutating func reserved(_ job: ReservedJob, askedAt: MonotonicTime) throws {
        try jobs.reserved(job, askedAt: askedAt)
    }
    mutating func deleteAsked(_ job: UInt64) { jobs.deleteAsked.insert(job) }
    mutating func deleteAcknowledged(_ job: UInt64, at time: MonotonicTime) throws {
        try jobs.deleteAcknowledged(job, at: time)
    }
    func isDeleted(_ job: UInt64) -> Bool { jobs.deleted[job] != nil }
    func isDeleteAsked(_ job: UInt64) -> Bool { jobs.deleteAsked.contains(job) }
    func anyAcknowledgedJob(using generator: inout SeededGenerator) -> UInt64? {
        jobs.anyAcknowledged(using: &generator)
    }

    /// Checks the answer to a command that used a job's lease.
    func leaseUsed(job: UInt64, lease: UInt64, _ ending: Ending) throws {
        guard case .result(let result) = ending else { return }
        switch result {
        case .queue(.done), .queue(.buried), .queue(.notFound), .queue(.leaseExpired): break
        default: throw Violation("a command on job \(job) was answered with \(result)")
        }
    }

    func newestToken(of key: String) -> UInt64 { elections.newest[key] ?? 0 }

    mutating func granted(
        _ key: String, token: UInt64, to client: Int, until: MonotonicTime, now: MonotonicTime
    ) throws { try elections.granted(key, token: token, to: client, until: until, now: now) }

    mutating func renewed(_ key: String, client: Int, until: MonotonicTime) throws {
        elections.renewed(key, client: client, until: until)
    }
    mutating func clockJumped(by span: TimeSpan) { elections.clockJumped(by: span) }
    mutating func gaveUp(_ key: String, client: Int) { elections.gaveUp(key, client: client) }

    // MARK: - End of the run

    mutating func checkEnd(_ world: World) throws {
        for host in world.hosts {
            guard let core = host.core else { continue }
            guard core.appliedIndex == replica.appliedIndex else {
                throw Violation("node \(host.index) is not at the end")
            }
            try compare(core.encodedState, at: core.appliedIndex, of: host.index, world)
        }
        try jobs.checkEnd()
    }
}
