// One node as a step function without I/O: membership, consensus, the replicated state, and the commands under way.
//
//                       ┌────────────────── NodeCore ───────────────────┐
//     datagrams ───────▶│ Membership ──▶ Reconciler (voters, pods)      │──▶ datagrams, frames
//     frames    ───────▶│ Raft ──▶ committed entries ──▶ ReplicatedState│──▶ disk writes
//     requests  ───────▶│ CommandRouter (from client to log)        │──▶ responses, events
//     timer     ───────▶└───────────────────────────────────────────────┘
//
// A driver feeds inputs with the current time, then carries out the effects:
//
//     core.handle(.request(id, request, .operator), now: now)
//     for effect in core.takeEffects() { … }
//
// `Node` drives it on libuv, `Simulator` in virtual time. The core reads no clock and uses no unseeded randomness, so a
// simulation with the same seed repeats exactly.
import Consensus
import Leases
import Membership
import Model
import Protocol
import Queues
import ScatterJobs
import Wire

/// The step function of a node: see the head of this file. The driver calls ``takeEffects()`` once after each burst of
/// inputs. Commands of one burst then share one log entry, one AppendEntries message per follower, and one sync.
public struct NodeCore: Sendable {
    public let options: NodeOptions
    public private(set) var now: MonotonicTime
    var effects: [NodeEffect] = []
    var generator: SeededGenerator

    // MARK: Parts

    public internal(set) var membership: Membership
    /// Nil until the node has joined or bootstrapped a cluster.
    public internal(set) var raft: Raft?
    var raftDatagrams = RaftDatagrams()
    var bootstrap: Bootstrap?
    var seedAnswers: [SeedAnswer]?
    var isAddressLost = false
    var health = NodeHealth()
    var fitness: FitnessNotes = FitnessNotes()
    var clocks: VoterClocks = VoterClocks()
    package internal(set) var state: ReplicatedState
    var router: CommandRouter
    var reconciler = Reconciler()
    package internal(set) var jobWatch: JobWatch = JobWatch()
    let censuses: CensusCache = CensusCache()
    var orders = AdminRequests()
    var podReports = PodReportQueue()
    var held = HeldRequests()
    var podReserves: PodReserves = PodReserves()
    var jobOutcomes: JobOutcomes = JobOutcomes()
    var logClock = LogClock()
    var realClock: RealClock

    /// Identifies the history of the cluster that this node belongs to; each recovery or restore starts a new history.
    /// Sent as the group id of every Raft message.
    public internal(set) var lineage: Lineage
    /// The history that this node is about to join, while it is being written to disk.
    var adopting: Lineage?
    /// The first entry of a new cluster, while it is being written to disk.
    var founding: RecoveredLog?
    /// The data that this node gossips about itself.
    var gossipMeta: GossipMeta
    /// The leader that the last `leader.change` event announced.
    var leaderTold: NodeID?
    /// Since when there has been a leader without a break.
    var leaderSince: MonotonicTime?
    /// When this process last lost its leader; nil if it has never had one.
    var leaderLost: MonotonicTime?
    /// The source of the leader's last heartbeat datagram, which tells the leader's process from a copy of it.
    var heartbeatSource: (address: SocketAddress, term: UInt64)?
    var backlog: Backlog = Backlog()
    /// The term of the last entry that this process has applied.
    var appliedTerm: UInt64 = 0
    /// When the last entry with commands was applied.
    var appliedAt = MonotonicTime.zero
    /// While true, committed entries go to `backlog` instead of being applied.
    var isPostponing = false
    var snapshots = SnapshotWork()
    var changes = ChangeNotes()
    var shutdown: Shutdown?
    package internal(set) var storageFailure: String?
    private var diskFullSince: MonotonicTime?
    /// Earliest time to tell a removed node again that it was removed.
    var tellRemovedAfter = MonotonicTime.zero
    var remindRemovedAfter: MonotonicTime = .zero
    /// Whether the driver was told to end the process, because this node may no longer take part in the cluster, for
    /// example after its removal.
    var isFenced = false
    /// Whether another process has this node's id or name. This process then ends without announcing its leave, because
    /// the members would attribute the announcement to the other process.
    var isDouble = false
    var history = HistoryGuard()
    var levels = LevelNotes()
    var termLeaders = TermLeaders()
    var termComparison = TermComparison()
    var queueMemory: QueueMemory
    package internal(set) var metrics = LogMetrics()
    var namedTubes = NamedTubes()
    var traces = Traces()

    /// Throws if this version cannot read the snapshot's data.
    public init(options: NodeOptions, recovery: NodeRecovery, generator seed: SeededGenerator, now: MonotonicTime)
        throws(CoterieError)
    {
        self.options = options
        self.now = now
        lineage = recovery.lineage
        var generator = seed
        gossipMeta = GossipMeta(
            state: recovery.hasNeverBelonged ? .virgin : .member, expect: UInt8(clamping: options.expect),
            httpPort: options.httpPort,
            queuePort: options.queuePort, lineage: recovery.lineage, architecture: options.architecture,
            queueMemory: UInt64(options.queueMemory ?? 0), connectionRun: options.connectionHolders?.run ?? 0,
            level: options.highestLevel, keepsPods: options.keepsPods, capacity: options.capacity)
        // A worker node keeps no copies of data, so a former full member must first hand over its data. A new node has
        // no data, and is a worker at once.
        if options.isWorker {
            gossipMeta.role = recovery.hasNeverBelonged || options.wasWorker ? .worker : .becomingWorker
        }
        health.capacity = options.capacity
        queueMemory = QueueMemory(limit: options.queueMemory)
        membership = Membership(
            options: options.membership, id: options.id, name: options.name, address: options.address,
            tags: options.tags,
            meta: gossipMeta.encoded, version: options.version, cluster: options.cluster,
            incarnation: options.startCounter << GossipMember.changeBits, generator: generator.fork(), now: now)
        if let bytes = recovery.state {
            do { state = try ReplicatedState(decoding: bytes, highestLevel: options.highestLevel) } catch {
                throw CoterieError(
                    .failed, "the snapshot's state cannot be read: \(error)",
                    hint: "a newer release wrote it: start that one, or a later one")
            }
        } else {
            state = ReplicatedState()
        }
        state.appliedIndex = max(state.appliedIndex, recovery.log.snapshot.index)
        snapshots.stateBytes = state.queues.memoryBytes
        realClock = RealClock(state.queues, now: now)
        if recovery.hasNeverBelonged {
            bootstrap = Bootstrap(
                id: options.id, expect: options.expect, kept: recovery.promise, startCounter: options.startCounter)
        } else {
            raft = Raft(
                id: options.id, options: options.raft, recovered: recovery.log, generator: generator.fork(), now: now)
        }
        router = CommandRouter(
            session: SessionID(using: &generator), idsAfter: options.startCounter << 32,
            timeout: options.clientReturn, bodyBytes: QueueMemory.underWay(of: options.queueMemory))
        self.generator = generator
        if let fence = recovery.fence { resumeFence(fence) }
    }

    // MARK: - Inputs

    public mutating func handle(_ input: NodeInput, now time: MonotonicTime) {
        now = max(now, time)
        nextDeadline = now
        guard history.fence == nil else { return handleFenced(input) }
        switch input {
        case .timer:
            backlog.timerFired()
            membership.handle(.timer, now: now)
            noteRoundTrip()
            raftInput(.timer)
        case .datagram(let bytes, let from): receive(datagram: bytes, from: from)
        case .refusedDatagram(let address): membership.handle(.refused(address), now: now)
        case .join(let seeds):
            // A seed address that answers late must not bring back a node that is stopping.
            if membership.member(options.id)?.state != .left { membership.handle(.join(seeds), now: now) }
        case .seedAnswers(let answers): seedAnswers = answers
        case .addressLost(let isLost): isAddressLost = isLost
        case .ailment(let ailment): health.observed = ailment
        case .lacksNftables(let isMissing): health.lacksNftables = isMissing
        case .hasTroubledFlows(let hasTrouble): health.hasTroubledFlows = hasTrouble
        case .isolation(let isolation): health.isolation = isolation
        case .cannotEnforce(let resources): health.unenforced = resources
        case .gpus(let count, let vendor): (health.capacity.gpus, health.capacity.gpuVendor) = (UInt64(count), vendor)
        case .linkTested(let test, let outcome):
            let isAlone: Bool = now - fitness.heardAt >= test.timeout
            if let next = fitness.links.tested(test, outcome, isAlone: isAlone) { effects.append(.testLink(next)) }
        case .streamFailed(let peer): streamFailed(to: peer)
        case .peerFenced(let peer): fitness.fenced.insert(peer)
        case .handedOver: health.hasHandedOver = true
        case .peerFrame(let kind, let payload, let from): receive(kind, payload, from: from)
        case .peerLost(let peer, let crashed):
            if crashed {
                raftDatagrams.forget(peer)
                membership.handle(.processDied(peer), now: now)
                raftInput(.peerProcessDied(peer))
                if let member = membership.member(peer) {
                    reconciler.connectionsEnded(of: member, now: now)
                    if !member.state.isPresent { reconciler.processEnded(peer, now: now) }
                }
            }
            streamFailed(to: peer)
            if peer == raft?.leader { router.leaderStreamBroke() }
        case .refusedAsDouble(let why, let member): refusedAsDouble(why, by: member)
        case .persisted(let ticket):
            fitness.disk.written(ticket, now: now)
            raftInput(.persisted(ticket: ticket))
            if traces.isOn, let raft { traces.synced(through: raft.durableIndex, now: now) }
        case .founded: foundingIsDurable()
        case .promisePersisted: bootstrap?.persisted(now: now)
        case .fencePersisted: break
        case .lineagePersisted:
            if raft == nil, let adopted = adopting { lineage = adopted }
            adopting = nil
        case .minute(let minute): clocks.ownMinute = minute
        case .wallClock(let milliseconds):
            clocks.setOwn(milliseconds, now: now)
            compareClocks()
        case .diskFull(let isFull): diskFullSince = isFull ? diskFullSince ?? now : nil
        case .storageFailed(let why):
            storageFailure = why
            effects.append(.log(.error, "the disk failed: \(why); this node writes nothing more"))
            raftInput(.storageFailed)
        case .snapshotStored(let metadata): snapshotStored(metadata)
        case .snapshotFailed: snapshots.failed(now: now)
        case .snapshotChunkStored(let snapshot, let next):
            raftInput(.snapshotChunkStored(snapshot: snapshot, nextOffset: next))
        case .snapshotInstalled(let metadata, let received): installed(metadata, received)
        case .snapshotRejected(let snapshot): raftInput(.snapshotRejected(snapshot: snapshot))
        case .snapshotSendFailed(let to): raftInput(.snapshotSendFailed(to: to))
        case .request(let id, let request, let authority): receive(request, id, authority)
        case .local(let id, let command, let authority): receive(command, local: id, authority)
        case .endWait(let id):
            router.endWait(of: .local(id), now: now)
            podReserves.endWait(of: .local(id), now: now)
        case .pauseReserves(let pod, let isPaused): pauseReserves(of: pod, isPaused)
        case .localRead(let id): startRead(.local(id))
        case .cancelLocal(let id): cancel { $0 == .local(id) }
        case .cancel(let id): cancel { $0 == .request(id) }
        case .connectionClosed(let connection):
            if traces.isOn { traces.connectionClosed(connection) }
            cancel { if case .request(let id) = $0 { id.connection == connection } else { false } }
        case .podReports(let reports):
            queue(reports)
        case .volumeReport(let report):
            // Drop the report if there is no leader: the driver repeats volume reports.
            if raft?.leader != nil { submit(.scheduling(.reportVolumes(report))) }
        case .containersEnded(let holders, let pod): release(holders, leases: pod)
        case .shutdown: beginShutdown()
        }
    }

    /// Releases the jobs, and optionally the leases, that ended containers held, without waiting for them to expire.
    private mutating func release(_ holders: [UInt64], leases: Bool) {
        for holder in holders {
            submit(.queue(.releaseHolder(holder)))
            guard leases else { continue }
            for lease in state.leases.held(by: LeaseHolder.id(ofContainer: holder)) {
                submit(.lease(.release(key: lease.key, token: lease.token)))
            }
        }
    }

    private mutating func receive(_ kind: FrameKind, _ payload: [UInt8], from: NodeID) {
        fitness.heardAt = now
        if !fitness.fenced.isEmpty { fitness.fenced.remove(from) }
        do throws(WireError) {
            switch kind {
            case .raft:
                let envelope = try RaftEnvelope(decoding: payload)
                if envelope.from == from { receive(envelope) }
            case .pushPull: membership.handle(.pushPull(payload, from: from), now: now)
            case .gossip: membership.handle(.streamed(payload, from: from), now: now)
            case .bootstrapAsk:
                let message = try Bootstrap.Message(decoding: payload)
                if bootstrap != nil {
                    bootstrap?.receive(message, from: from, isVirgin: raft == nil && founding == nil, now: now)
                } else if case .ask(let promise) = message {
                    sendBootstrap(.refused(attempt: promise.attempt, to: nil), to: from)
                }
            case .forward, .forwarded, .forwardCancel, .readIndex, .readIndexReply:
                try receiveCommandFrame(kind, payload, from: from)
            case .forwardAdmin: try receiveAdminRequest(payload, from: from)
            case .removed: wasRemoved(by: from)
            case .clockAsk, .clock: try receiveClock(kind, payload, from: from)
            case .termLeaders: try receiveTermLeaders(payload, from: from)
            case .traceAsk, .trace: try receiveTrace(kind, payload, from: from)
            case .hello, .welcome, .refused, .request, .response, .item, .end, .cancel, .missed, .dial, .listen,
                .incoming,
                .accept,
                .connected, .goodbye, .presenceAsk, .present:
                break
            }
        } catch {
            effects.append(.log(.warning, "a malformed \(kind) frame from \(from): \(error)"))
        }
    }

    // MARK: - Effects

    /// Returns the effects that other nodes wait for: disk writes and messages. A follower can thus store and
    /// acknowledge new entries before it applies the committed ones. ``takeEffects()`` applies those; call it soon
    /// after.
    public mutating func takeUrgentEffects() -> [NodeEffect] {
        guard history.fence == nil, let raft, !raft.isLeader else { return [] }
        routeCommands()
        isPostponing = true
        _ = drainRaft()
        isPostponing = false
        defer { effects.removeAll(keepingCapacity: true) }
        return effects
    }

    /// Whether committed entries wait to be applied by ``takeEffects()``.
    public var hasBacklog: Bool { !backlog.isEmpty }

    /// Returns all effects since the last call. First applies a slice of the committed entries, and writes the gathered
    /// commands to the log.
    public mutating func takeEffects() -> [NodeEffect] {
        guard history.fence == nil else {
            nextDeadline = .distantFuture
            defer { effects.removeAll() }
            return effects
        }
        applyBacklog()
        updateBootstrap()
        reconcile()
        settleWithheldReserves()
        jobOutcomes.follow(state.scheduling)
        jobOutcomes.countDroppedJobs(in: state.queues, now: now)
        for report in jobOutcomes.takeNews(state.queues, now: now) { podReports.add(report, dueAt: now) }
        // Applying an entry can wake waiting commands, which are proposed in the next round. The loop ends early when a
        // round applies nothing; eight rounds are a safety limit.
        for _ in 0..<8 {
            routeCommands()
            guard drainRaft() else { break }
        }
        endSlice()
        drainMembership()
        updateGossipMeta()
        drainMembership()
        freePurgedJobs()
        compareTermLeaders()
        watchQueueMemory()
        watchVoterDisks()
        followFaults()
        maybeMakeSnapshot()
        advanceShutdown()
        publishChanges()
        nextDeadline = reckonDeadline()
        precondition(router.effects.isEmpty, "a turn leaves no effect of the router undone")
        precondition(raft?.isLeader ?? false || router.leading.isEmpty, "only a leader holds commands for the log")
        defer { effects.removeAll(keepingCapacity: true) }
        return effects
    }

    /// The time at which the driver must pass in `.timer`; now, if inputs wait for ``takeEffects()``. Stored rather
    /// than computed: a getter that computes it would make the driver copy the whole core.
    public private(set) var nextDeadline = MonotonicTime.zero

    private func reckonDeadline() -> MonotonicTime {
        var deadline = min(membership.nextDeadline, raft?.nextDeadline ?? .distantFuture)
        deadline = min(deadline, bootstrap?.nextDeadline ?? .distantFuture)
        deadline = min(deadline, router.nextDeadline, reconciler.nextRun)
        deadline = min(deadline, nextProposal, nextFreeing, podReports.nextDeadline)
        if held.hasReady || hasBacklog || changes.hasReplayed && !isReplaying { deadline = now }
        if isCurrentLeader, !isBelowFloor, let due = logClock.nextTick(state, now: now) {
            deadline = min(deadline, due)
        }
        if changes.pods, let since = leaderSince {
            deadline = min(deadline, max(now + .milliseconds(20), since + .milliseconds(200)))
        }
        if let shutdown { deadline = min(deadline, shutdown.deadline) }
        return deadline
    }

    mutating func drainMembership() {
        for effect in membership.takeEffects() {
            switch effect {
            case .datagram(let bytes, let to): effects.append(.datagram(bytes, to: to))
            case .pushPull(let bytes, let to, let address):
                effects.append(.peerFrame(.pushPull, bytes, to: to, address: address))
            case .streamed(let bytes, let to, let address):
                effects.append(.peerFrame(.gossip, bytes, to: to, address: address))
            case .event(let event): memberEvent(event)
            case .left: shutdown?.hasLeft = true
            }
        }
    }

    /// The error with which this node refuses commands while its disk is full, or nil. The refusals begin only after
    /// two seconds. That gives a leader with a full disk time to hand over to a node with space, after which commands
    /// succeed again.
    var fullDisk: CoterieError? {
        guard let since = diskFullSince, now - since >= .seconds(2) else { return nil }
        return CoterieError(
            .busy, "the disk of node \(options.name) is full, and no other node leads",
            hint: "free some space: it resumes by itself")
    }

    /// The node's name if gossip knows it, else its id.
    package func displayName(_ id: NodeID) -> String { membership.displayName(id) }
}
