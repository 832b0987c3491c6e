// The commands that this node holds as leader:
//
//     early ──leader is ready──▶ gathered ──▶ in the log ──applied──▶ gone
//                                   ▲                         │
//                                   └──── woken ── parked ◀───┘ found nothing and may wait
//
// Everything here is in memory only. A leader that steps down forgets it, and the nodes at which the commands entered
// send them again.
//
// A new leader is *ready* once it has applied an entry of its own term; commands that arrive before that are *early*.
// *Gathered* commands wait for the next log entry. A *parked* command is a reserve that waits for a job, or an acquire
// that waits for a lease.
import Model
import Protocol
import Queues

struct LeaderCommands: Sendable {
    private struct Held: Sendable {
        enum Stage: Sendable {
            /// Gathered for the next log entry, or in the log and not applied yet.
            case proposed(waitUntil: MonotonicTime?)
            /// Waits for a job or a lease.
            case parked(ParkedCommands.ID)
        }
        var origins: [LeaderOrigin]
        var stage: Stage
        /// See ``StateCommand/addedBytes``.
        var addedBytes = 0
        /// For an acquire: since when its client has waited for the lease, counted over all its requests.
        var since = MonotonicTime.zero
    }

    /// A command that another node has forwarded to this one.
    struct Forwarded: Sendable {
        var command: ClientCommand
        var from: NodeID
        /// The number that the other node gave the command.
        var id: UInt64
        var waitUntil: MonotonicTime?
    }

    struct Answer: Sendable {
        var origins: [LeaderOrigin]
        var result: Result<StateResult, CoterieError>
    }

    static let parkedLimit = 200_000
    static let earlyLimit = 65_536

    private var held: [CommandIdentity: Held] = [:]
    /// Size of the job bodies in ``held``, which are not in the state yet.
    private(set) var bodyBytes = 0
    private(set) var gathered: GatheredCommands
    private(set) var parked = ParkedCommands()
    private(set) var leaseWaiters = LeaseWaiters()
    /// The pods that get a free lease before those that have waited longer, during the rollout of an election.
    var favouredPods: Set<String> = []
    /// Commands that other nodes forwarded before this leader was ready, oldest first. Those that need a ready leader
    /// stay here until then. The others are proposed at once.
    private var early: [Forwarded] = []
    /// The retries of abandoned reserves that may still be held. Their origins know them by the first reserve's key.
    private var retries: [CommandIdentity] = []
    private let timeout: TimeSpan

    init(timeout: TimeSpan) {
        self.timeout = timeout
        gathered = GatheredCommands(timeout: timeout)
    }

    /// Number of commands that are gathered or in the log.
    var proposedCount: Int { held.count - parked.count }
    var earlyCount: Int { early.count }
    var isEmpty: Bool { held.isEmpty && gathered.isEmpty && early.isEmpty }

    func holds(_ key: CommandIdentity) -> Bool { held[key] != nil }

    func hasProposed(_ key: CommandIdentity) -> Bool {
        if case .proposed = held[key]?.stage { true } else { false }
    }

    // MARK: - Arriving

    /// Keeps a command for the time when this leader is ready. Returns false if there are too many.
    mutating func keepEarly(_ item: Forwarded) -> Bool {
        guard early.count < LeaderCommands.earlyLimit else { return false }
        early.append(item)
        return true
    }

    /// Removes and returns the early commands that can be taken now. See ``ClientCommand/needsReadyLeader``.
    mutating func takeEarly(isReady: Bool) -> [Forwarded] {
        guard !early.isEmpty else { return [] }
        let all = early
        early = isReady ? [] : all.filter { $0.command.needsReadyLeader }
        return isReady ? all : all.filter { !$0.command.needsReadyLeader }
    }

    /// Accepts a command, for the first time or sent again. Returns an answer if the command needs no log entry. If
    /// `isBehindAnswers` is true, a command is never answered with "nothing found" from `state`, but goes through the
    /// log. Set it when `state` may lag behind results that clients have already seen. `queueMemory` limits the bytes
    /// of all jobs.
    mutating func take(
        _ command: ClientCommand, from origin: LeaderOrigin, waitUntil: MonotonicTime?, _ state: ReplicatedState,
        isBehindAnswers: Bool, queueMemory: Int?, putRefusal: CoterieError? = nil, now: MonotonicTime
    ) -> Answer? {
        let key = CommandIdentity(command)
        if held[key] != nil {
            let isOver = (waitUntil ?? now) <= now && !isBehindAnswers && !state.isFreeLease(command.command)
            return takeAgain(key, from: origin, waitUntil: waitUntil, endsWait: isOver, state, now: now)
        }
        if let reply = state.earlierReply(to: command) {
            guard let abandoned = AbandonedReserve(session: command.session, reply: reply),
                holds(abandoned.firstRelease) || state.hasSession(abandoned.session)
            else { return Answer(origins: [origin], result: .success(reply)) }
            let retry: ClientCommand = abandoned.retry(of: command)
            if !holds(CommandIdentity(retry)) { retries = retries.filter(holds) + [CommandIdentity(retry)] }
            // Until the releases are applied, the queue only seems empty.
            return take(
                retry, from: origin, waitUntil: waitUntil, state,
                isBehindAnswers: isBehindAnswers || holds(abandoned.firstRelease), queueMemory: queueMemory, now: now)
        }
        let since = leaseWaiters.arrive(command.command, now: now)
        if let lease = command.command.waitedLease, let waitUntil, waitUntil > now, state.isFreeLease(command.command),
            leaseWaiters.isContended(lease, now: now), parked.count < LeaderCommands.parkedLimit
        {
            held[key] = Held(origins: [origin], stage: .parked(parked.add(command, until: waitUntil)), since: since)
            leaseFreed(lease, now: now)
            return nil
        }
        if let waitUntil, waitUntil > now || !isBehindAnswers, state.mustWait(command.command) {
            guard waitUntil > now else {
                return Answer(origins: [origin], result: .success(state.emptyHanded(command.command)))
            }
            guard parked.count < LeaderCommands.parkedLimit else {
                let error = CoterieError(.busy, "too many waiting clients", hint: "try again later")
                return Answer(origins: [origin], result: .failure(error))
            }
            held[key] = Held(origins: [origin], stage: .parked(parked.add(command, until: waitUntil)), since: since)
            return nil
        }
        let added = command.command.addedBytes
        if added > 0, let queueMemory, state.queues.memoryBytes + bodyBytes >= queueMemory {
            return Answer(origins: [origin], result: .failure(QueueMemory.refusal(limit: queueMemory)))
        }
        if added > 0, let putRefusal { return Answer(origins: [origin], result: .failure(putRefusal)) }
        bodyBytes += added
        held[key] = Held(origins: [origin], stage: .proposed(waitUntil: waitUntil), addedBytes: added, since: since)
        gathered.add(command)
        // Add the reserves that wait for these jobs to the same log entry, so that delivery costs no second round.
        if case .queue(.put(let jobs)) = command.command { grant(jobs) }
        if case .queue(.putAwaited(let job)) = command.command { grant([job]) }
        return nil
    }

    /// Handles a repetition of a command that this leader already holds. The repetition may have less time left to
    /// wait.
    private mutating func takeAgain(
        _ key: CommandIdentity, from origin: LeaderOrigin, waitUntil: MonotonicTime?, endsWait: Bool,
        _ state: ReplicatedState, now: MonotonicTime
    ) -> Answer? {
        guard var known = held[key] else { return nil }
        if !known.origins.contains(origin) { known.origins.append(origin) }
        switch known.stage {
        case .proposed: known.stage = .proposed(waitUntil: waitUntil)
        case .parked(let id) where endsWait:
            held[key] = nil
            return parked.remove(id).map {
                Answer(origins: known.origins, result: .success(state.emptyHanded($0.command.command)))
            }
        case .parked(let id): parked.setDeadline(id, waitUntil ?? now)
        }
        held[key] = known
        return nil
    }

    /// Removes an origin that no longer waits for this command. A command that is already in the log still takes
    /// effect.
    mutating func cancel(_ asked: CommandIdentity, _ origin: LeaderOrigin) {
        early.removeAll { CommandIdentity($0.command) == asked && .peer($0.from, $0.id) == origin }
        let key: CommandIdentity = retries.first { held[$0]?.origins.contains(origin) == true } ?? asked
        guard var known = held[key] else { return }
        known.origins.removeAll { $0 == origin }
        held[key] = known
        if case .parked(let id) = known.stage, known.origins.isEmpty {
            _ = parked.remove(id)
            held[key] = nil
        }
    }

    // MARK: - To the log

    mutating func addTick() { gathered.addTick() }

    mutating func takeEntries(now: MonotonicTime) -> [[ClientCommand]] {
        precondition(parked.count <= held.count, "every parked command is held")
        return gathered.takeEntries(now: now)
    }

    /// Forgets a command that Raft has refused to append, and returns the parties that wait for it. Does nothing if the
    /// command is parked. That happens if a copy logged by an earlier leader was applied meanwhile and found no job or
    /// lease.
    mutating func refused(_ command: ClientCommand) -> [LeaderOrigin] {
        let key = CommandIdentity(command)
        guard hasProposed(key), let gone = held.removeValue(forKey: key) else { return [] }
        bodyBytes -= gone.addedBytes
        return gone.origins
    }

    /// Handles an applied command, and returns the parties that get its result. An empty list means that all of them
    /// have stopped waiting. Nil means that there is nothing to answer: this leader does not hold the command, or the
    /// command goes on waiting for a job or lease.
    mutating func applied(_ applied: ReplicatedState.Applied, _ state: ReplicatedState, now: MonotonicTime)
        -> [LeaderOrigin]?
    {
        let key = CommandIdentity(applied.command)
        guard !held.isEmpty, var known = held.removeValue(forKey: key) else { return nil }
        bodyBytes -= known.addedBytes
        known.addedBytes = 0
        if known.origins.isEmpty, !applied.isReplay { releaseJobs(of: applied) }
        // The result `stale` means that the client's session had already given up this acquire, so it was not executed.
        // The lease is still free, so wake the next waiter.
        if case .stale = applied.result, let lease = applied.command.command.waitedLease, state.leases.isFree(lease) {
            leaseFreed(lease, now: now)
        }
        guard case .proposed(let waitUntil) = known.stage else {
            // An earlier leader has logged this command. If the command got a job or lease, it no longer needs to be
            // parked here.
            if case .parked(let id) = known.stage, !applied.result.isEmptyHanded {
                _ = parked.remove(id)
                return known.origins
            }
            held[key] = known
            return nil
        }
        guard let waitUntil, applied.command.wait != nil, applied.result.isEmptyHanded, !known.origins.isEmpty else {
            gathered.answered(now: now)
            return known.origins
        }
        guard waitUntil > now else { return known.origins }
        gathered.stays(key.session)
        // Check the state again before parking. A job or lease may have become free since the command was proposed, and
        // its wake-up has missed this command.
        if state.mustWait(applied.command.command) {
            known.stage = .parked(parked.add(applied.command, until: waitUntil))
            held[key] = known
        } else {
            held[key] = known
            gathered.add(applied.command)
        }
        return nil
    }

    /// Releases jobs that were reserved for a client that is gone, so that the next worker gets them. The releases are
    /// never passed to the next leader, which may have given the reply to a repeated reserve before they arrive.
    private mutating func releaseJobs(of applied: ReplicatedState.Applied) {
        guard let abandoned = AbandonedReserve(session: applied.command.session, reply: applied.result) else { return }
        for release in abandoned.releases {
            held[CommandIdentity(release)] = Held(origins: [], stage: .proposed(waitUntil: nil))
            gathered.add(release)
        }
    }

    // MARK: - Waking

    private mutating func grant(_ jobs: [NewJob]) {
        guard parked.hasTubeWaiters else { return }
        var byTube: [String: Int] = [:]
        for job in jobs where job.delayMilliseconds == 0 { byTube[job.tube, default: 0] += 1 }
        for (tube, count) in byTube.sorted(by: { $0.key < $1.key }) { jobsReady(count, in: tube) }
    }

    /// Proposes the first `count` commands that wait for this tube.
    mutating func jobsReady(_ count: Int, in tube: String) {
        guard parked.hasTubeWaiters else { return }
        for id in parked.first(count, forTube: tube) { wake(id) }
    }

    /// Proposes the parked acquire whose client has waited longest. If a client that has waited even longer is between
    /// two requests, the lease is kept free for that client instead.
    mutating func leaseFreed(_ lease: String, now: MonotonicTime) {
        let waiters = parked.all(forLease: lease).map { (since: held[$0.key]?.since ?? now, id: $0.id) }
        let favoured = waiters.filter {
            guard case .lease(.acquire(_, _, let info, _))? = parked.command($0.id) else { return false }
            return info["pod"].map(favouredPods.contains) ?? false
        }
        if let first = favoured.min(by: { $0 < $1 }) { return wake(first.id) }
        guard let first = waiters.min(by: { $0 < $1 }) else { return }
        guard leaseWaiters.keep(lease, from: first.since, now: now) else { return wake(first.id) }
        parked.look(by: leaseWaiters.nextDeadline)
    }

    private mutating func wake(_ id: ParkedCommands.ID) {
        guard let item = parked.remove(id) else { return }
        held[CommandIdentity(item.command)]?.stage = .proposed(waitUntil: item.until)
        gathered.add(item.command)
    }

    /// Ends the parked commands whose wait time has run out, and returns their answers.
    mutating func endWaits(_ state: ReplicatedState, isBehindAnswers: Bool, now: MonotonicTime) -> [Answer] {
        guard now >= parked.nextDeadline else { return [] }
        // A woken acquire goes through the log, so it need not wait until `state` has caught up.
        for lease in leaseWaiters.expire(now: now) where state.leases.isFree(lease) { leaseFreed(lease, now: now) }
        guard !isBehindAnswers else {
            parked.postpone(until: now + .milliseconds(2))
            return []
        }
        defer { parked.look(by: leaseWaiters.nextDeadline) }
        return parked.expired(now: now).compactMap { id in
            // The wait has run out while the lease is free, but kept for another waiter. Answering that the lease is
            // held would be wrong, so let the acquire go through the log.
            if let command = parked.command(id), state.isFreeLease(command) {
                wake(id)
                return nil
            }
            guard let command = parked.remove(id)?.command,
                let gone = held.removeValue(forKey: CommandIdentity(command))
            else { return nil }
            leaseWaiters.waitEnded(command.command, since: gone.since, now: now)
            return Answer(origins: gone.origins, result: .success(state.emptyHanded(command.command)))
        }
    }

    // MARK: - The end of a leadership

    /// Forgets everything. Returns the origins of the commands that certainly reached no log.
    mutating func stopLeading() -> [LeaderOrigin] {
        let proposed = gathered.commands.map { CommandIdentity($0) }.filter(hasProposed).flatMap {
            held[$0]?.origins ?? []
        }
        let waiting = parked.all.flatMap { held[CommandIdentity($0)]?.origins ?? [] }
        let neverLogged =
            early.map { LeaderOrigin.peer($0.from, $0.id) } + proposed
            + waiting.filter { if case .here = $0 { true } else { false } }
        self = LeaderCommands(timeout: timeout)
        return neverLogged
    }

    /// Checks all invariants of the leader's commands, for simulations and tests.
    func checkInvariants() {
        var parkedIDs: Set<ParkedCommands.ID> = []
        for command in held.values {
            guard case .parked(let id) = command.stage else { continue }
            precondition(parkedIDs.insert(id).inserted, "each parked command is held once")
            precondition(!command.origins.isEmpty, "somebody waits for each parked command")
        }
        precondition(parkedIDs.count == parked.count, "every parked command is held")
        precondition(bodyBytes == held.values.reduce(0) { $0 + $1.addedBytes }, "job bodies are those of held commands")
        parked.checkInvariants()
    }
}
