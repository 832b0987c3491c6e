// The path of a command: from the node that it entered, to the leader, into the Raft log, and back with its result.
//
//     entry node            leader
//     OwnedCommands ──────▶ LeaderCommands ──▶ log entry ──▶ applied ──▶ result, by the leader's reply or the
//                 (forward)      ▲                              │        entry node's own log
//                                └─────── ParkedCommands ◀──────┘ a reserve or acquire that found nothing and may wait
//                           woken by a put or a freed lease
//
// For example, `coterie queue reserve --wait 10s` enters at node A while B leads. A forwards the reserve. B finds no
// ready job and parks the reserve. A put arrives, and B writes the put and the reserve into the same log entry. When
// the entry is committed, B sends the job to A, and A answers the client.
//
// The entry node *owns* the command until it is answered. Every new leader gets the command again, which is harmless
// because ``SessionTable`` lets a command apply only once. A leader keeps its part in memory only: when it steps down,
// it forgets everything, and the owners send again.
//
// The router knows neither Raft nor the network. ``NodeCore`` tells it who leads, carries out its effects, and writes
// the commands that have gathered (the next batch) to the log.
import Model
import Protocol
import Queues
import Wire

/// All commands and reads under way at this node.
struct CommandRouter: Sendable {
    enum Effect: Sendable {
        /// The result of a command that entered at this node.
        case answer(CommandOrigin, Result<StateResult, CoterieError>)
        /// Send a frame, unless the node's address is unknown.
        case send(FrameKind, [UInt8], to: NodeID)
        /// Ask Raft to confirm the read: this node leads.
        case confirm(read: UInt64)
        /// Answer the read from the applied state, or with the error.
        case serve(LinearizableReads.Reader, CoterieError?)
    }

    /// The facts about the rest of the node that the router needs.
    struct Surroundings: Sendable {
        enum Leader: Hashable, Sendable {
            /// There is none, or its address is unknown.
            case unknown
            case other(NodeID)
            /// This node leads. A leader is ready once it has applied an entry of its term.
            case here(isReady: Bool)
        }
        var leader: Leader
        /// Whether clients may have seen results of entries that are not applied here yet. That can happen even on the
        /// leader, because a follower may learn of a commit first.
        var isBehindAnswers: Bool
        /// The error with which new commands are refused, because the disk is full or the log is out of reach.
        var refusal: CoterieError?
        /// How many bytes of jobs the cluster has memory for; nil for no limit.
        var queueMemory: Int?
        /// The error with which puts are refused, to keep the reserved disk space of the voters' journals free.
        var putRefusal: CoterieError?
        var now: MonotonicTime
    }

    private(set) var owned: OwnedCommands
    private(set) var leading: LeaderCommands
    private(set) var reads = LinearizableReads()
    private var lastID: UInt64
    /// Since when no leader is known; nil while there is one.
    private var leaderlessSince: MonotonicTime? = .zero
    /// The effects for the node to carry out, in order. The node empties the list with ``removeEffects()``.
    private(set) var effects: [Effect] = []

    init(session: SessionID, idsAfter: UInt64, timeout: TimeSpan, bodyBytes: Int) {
        owned = OwnedCommands(session: session, bodyLimit: bodyBytes)
        leading = LeaderCommands(timeout: timeout)
        lastID = idsAfter
    }

    mutating func removeEffects() { effects.removeAll(keepingCapacity: true) }

    /// A new id for a request that another node answers. The id is unique across all restarts of this node.
    mutating func takeID() -> UInt64 {
        lastID += 1
        return lastID
    }

    /// Whether any command waits for the result of an entry. If not, results need not be collected while applying.
    var expectsResults: Bool { !leading.isEmpty || owned.hasForwarded }

    var nextDeadline: MonotonicTime {
        var deadline = MonotonicTime.distantFuture
        if !owned.isEmpty || !reads.isEmpty { deadline = min(owned.nextSweep, reads.nextSweep) }
        if !leading.parked.isEmpty { deadline = min(deadline, leading.parked.nextDeadline) }
        return deadline
    }

    // MARK: - From clients

    /// Submits a command of the node itself, or of an operator's admin request.
    mutating func submit(_ command: StateCommand, origin: CommandOrigin, now: MonotonicTime) {
        submit(owned.wrap(command), origin: origin, now: now)
    }

    mutating func submit(_ command: ClientCommand, origin: CommandOrigin, now: MonotonicTime) {
        guard !owned.add(command, from: origin, id: takeID(), now: now) else { return }
        let error = CoterieError(.busy, "this node has too many commands under way", hint: "try again")
        effects.append(.answer(origin, .failure(error)))
    }

    /// Forgets the commands and reads whose origin matches, because nobody waits for them. A command that may be in the
    /// log still takes effect; one that only waits in the leader's memory for a job or lease is dropped.
    mutating func cancel(_ leader: Surroundings.Leader, _ matches: (CommandOrigin) -> Bool) {
        for gone in owned.cancel(matches) {
            if case .other(let leader) = leader, gone.mayBeLogged {
                var writer = ByteWriter()
                writer.u64(gone.id)
                gone.key.session.encode(into: &writer)
                writer.varint(gone.key.sequence)
                if gone.key.fingerprint != 0 { writer.u64(gone.key.fingerprint) }
                effects.append(.send(.forwardCancel, writer.bytes, to: leader))
            } else {
                leading.cancel(gone.key, .here(gone.id))
            }
        }
        reads.cancel { reader in
            switch reader {
            case .query(let id, _, _): matches(.request(id))
            case .local(let id): matches(.local(id))
            // A read for a permission check is not cancelled. ``HeldRequests`` forgets the request, and the result of
            // the read is ignored.
            case .permission: false
            }
        }
    }

    /// Ends the wait of an owned command: it is answered with what it got, or with nothing.
    mutating func endWait(of origin: CommandOrigin, now: MonotonicTime) { owned.endWait(of: origin, now: now) }

    private mutating func answer(
        _ id: UInt64, _ result: Result<StateResult, CoterieError>, now: MonotonicTime
    ) {
        if let origin = owned.end(id, with: result, now: now), origin != .own {
            effects.append(.answer(origin, result))
        }
    }

    // MARK: - To the leader

    /// Gives the unsent commands to the leader, and sends again what is overdue. If this node leads, the commands
    /// gather for the log.
    mutating func route(_ state: ReplicatedState, _ around: Surroundings) {
        sweep(state, around)
        switch around.leader {
        case .unknown: refuseNewCommands(around)
        case .other(let leader):
            for id in owned.takeUnsent() {
                guard let payload = owned.forward(id, now: around.now) else { continue }
                effects.append(.send(.forward, payload, to: leader))
            }
            perform(reads.askLeader(now: around.now), leader: leader)
        case .here(let isReady):
            // A new leader need not wait until it is ready before it takes commands. They are written together with the
            // first entry of its term, and share that entry's messages and disk sync. The exceptions are in
            // ``ClientCommand/needsReadyLeader``.
            for item in leading.takeEarly(isReady: isReady) { take(item, state, around) }
            refuseNewCommands(around)
            for id in owned.takeUnsent() {
                guard let (command, waitUntil) = owned.give(id, isReady: isReady) else { continue }
                take(command, from: .here(id), waitUntil: waitUntil, state, around)
            }
        }
    }

    private mutating func refuseNewCommands(_ around: Surroundings) {
        guard let refusal = around.refusal else { return }
        for id in owned.refusable { answer(id, .failure(refusal), now: around.now) }
    }

    private mutating func sweep(_ state: ReplicatedState, _ around: Surroundings) {
        let now = around.now
        for answer in leading.endWaits(state, isBehindAnswers: around.isBehindAnswers, now: now) {
            deliver(answer, now: now)
        }
        guard now >= min(owned.nextSweep, reads.nextSweep) else { return }
        let isLeaderless = leaderlessSince.map { now - $0 >= OwnedCommands.leaderTimeout } ?? false
        let isLeading = if case .here = around.leader { true } else { false }
        let found = owned.sweep(isLeaderless: isLeaderless, now: now)
        for id in found.hopeless { answer(id, .failure(.noLeader), now: now) }
        // Send overdue commands again. If this node leads, skip those that it still holds as proposed or parked. A
        // leader can have lost its own commands too, because Raft refuses proposals during a leadership transfer, and
        // the transfer may fail.
        owned.sendAgain(found.overdue.filter { !isLeading || !leading.holds($0.key) }.map(\.id))
        perform(reads.sweep(isLeading: isLeading, isLeaderless: isLeaderless, now: now))
    }

    // MARK: - At the leader

    /// Accepts a command of another node.
    private mutating func take(
        _ item: LeaderCommands.Forwarded, _ state: ReplicatedState, _ around: Surroundings
    ) {
        if let refusal = around.refusal, !leading.hasProposed(CommandIdentity(item.command)) {
            return reply(item.id, .failure(refusal), to: item.from)
        }
        take(item.command, from: .peer(item.from, item.id), waitUntil: item.waitUntil, state, around)
    }

    private mutating func take(
        _ command: ClientCommand, from origin: LeaderOrigin, waitUntil: MonotonicTime?, _ state: ReplicatedState,
        _ around: Surroundings
    ) {
        let answer = leading.take(
            command, from: origin, waitUntil: waitUntil, state, isBehindAnswers: around.isBehindAnswers,
            queueMemory: around.queueMemory, putRefusal: around.putRefusal, now: around.now)
        if let answer { deliver(answer, now: around.now) }
    }

    mutating func addTick() { leading.addTick() }

    /// Takes everything that has gathered, as the commands of one log entry or of several.
    mutating func takeEntries(now: MonotonicTime) -> [[ClientCommand]] { leading.takeEntries(now: now) }

    /// Why the log did not take the commands of an entry.
    enum Refusal {
        /// This node cannot append now, so the commands are sent again to the next leader.
        case notNow
        case busy(CoterieError)
        case never(CoterieError)
    }

    mutating func refused(_ commands: [ClientCommand], _ refusal: Refusal, now: MonotonicTime) {
        for command in commands {
            let origins = leading.refused(command)
            switch refusal {
            case .notNow: retryLater(origins, now: now)
            case .never(let error), .busy(let error):
                deliver(.init(origins: origins, result: .failure(error)), now: now)
            }
        }
    }

    /// Tells the nodes at which the commands entered that this leader has not written the commands to the log. Those
    /// nodes send them again to the next leader.
    private mutating func retryLater(_ origins: [LeaderOrigin], now: MonotonicTime) {
        for origin in origins {
            switch origin {
            case .here(let id): owned.refused(id, now: now)
            case .peer(let peer, let id): reply(id, .failure(.noLeader), to: peer)
            }
        }
    }

    private mutating func deliver(_ answer: LeaderCommands.Answer, now: MonotonicTime) {
        for origin in answer.origins {
            switch (origin, answer.result) {
            // Retry instead of reporting `busy`: an earlier attempt may be in the log, so a refusal could be wrong.
            case (.here(let id), .failure(let error)) where error.code == .busy && owned.outlivesRefusal(id):
                owned.refused(id, pause: .milliseconds(200), now: now)
            case (.here(let id), _): self.answer(id, answer.result, now: now)
            case (.peer(let peer, let id), _): reply(id, answer.result, to: peer)
            }
        }
    }

    private mutating func reply(_ id: UInt64, _ result: Result<StateResult, CoterieError>, to peer: NodeID) {
        let response: ClientResponse =
            switch result {
            case .success(let value): .success(value.encoded)
            case .failure(let error): .failure(error)
            }
        var writer = ByteWriter(capacity: 64)
        writer.u64(id)
        response.encode(into: &writer)
        effects.append(.send(.forwarded, writer.bytes, to: peer))
    }

    // MARK: - From the log

    /// Answers the commands of an applied entry: those that entered the cluster at this node, and those that this node
    /// holds as leader. The `informed` nodes already know of the commit. They usually get no reply, because they apply
    /// the entry themselves and answer their own clients.
    mutating func applied(
        _ results: [ReplicatedState.Applied], informed: [NodeID], _ state: ReplicatedState, now: MonotonicTime
    ) {
        // Iterate over indices, because copying each element would cost as much as the rest of this loop.
        for index in results.indices {
            if let id = owned.forwardedID(of: CommandIdentity(results[index].command)) {
                if case .queue(.reserved(let jobs)) = results[index].result, !jobs.isEmpty {
                    // Only the leader knows whether it is releasing these jobs: see ``AbandonedReserve``.
                    owned.awaitReply(id, now: now)
                } else {
                    answer(id, .success(results[index].result), now: now)
                }
            }
            guard let origins = leading.applied(results[index], state, now: now) else { continue }
            for origin in origins {
                switch origin {
                case .here(let id): answer(id, .success(results[index].result), now: now)
                case .peer(let peer, _) where !results[index].command.needsReadyLeader && informed.contains(peer): break
                case .peer(let peer, let id): reply(id, .success(results[index].result), to: peer)
                }
            }
        }
    }

    /// Releases jobs that were reserved after the client's wait had ended, so that the next worker gets them.
    private mutating func giveBack(_ result: StateResult, now: MonotonicTime) {
        guard case .queue(.reserved(let jobs)) = result else { return }
        for job in jobs { submit(job.release, origin: .own, now: now) }
    }

    mutating func jobsReady(_ count: Int, in tube: String) { leading.jobsReady(count, in: tube) }

    mutating func leaseFreed(_ lease: String, now: MonotonicTime) { leading.leaseFreed(lease, now: now) }

    mutating func favour(_ pods: Set<String>) { leading.favouredPods = pods }

    // MARK: - Frames from other nodes

    /// Handles a command that another node has forwarded in the belief that this node leads.
    mutating func receive(_ item: LeaderCommands.Forwarded, _ state: ReplicatedState, _ around: Surroundings) {
        switch around.leader {
        case .here(isReady: true): take(item, state, around)
        // This node leads but is not ready yet. Keep the command, so that the sender need not send it again a round
        // trip later.
        case .here(isReady: false) where leading.keepEarly(item): break
        case .here, .other, .unknown: reply(item.id, .failure(.noLeader), to: item.from)
        }
    }

    /// The leader's response to a forwarded command.
    mutating func receive(_ response: ClientResponse, for id: UInt64, now: MonotonicTime) throws(WireError) {
        switch response {
        case .success(let bytes):
            var reader = ByteReader(bytes)
            let result = try StateResult(decoding: &reader)
            if owned.isTooLate(result, for: id) { return giveBack(result, now: now) }
            answer(id, .success(result), now: now)
        case .failure(let error) where error.code == .noLeader: owned.refused(id, now: now)
        case .failure(let error) where error.code == .busy && owned.outlivesRefusal(id):
            owned.refused(id, pause: .milliseconds(200), now: now)
        case .failure(let error): answer(id, .failure(error), now: now)
        }
    }

    /// Cancels a forwarded command, because its client no longer waits.
    mutating func cancel(_ key: CommandIdentity, from peer: NodeID, _ id: UInt64) {
        leading.cancel(key, .peer(peer, id))
    }

    // MARK: - Reads

    mutating func read(
        _ reader: LinearizableReads.Reader, isLeading: Bool, refusal: CoterieError? = nil, now: MonotonicTime
    ) {
        if let refusal { return effects.append(.serve(reader, refusal)) }
        perform(reads.begin(takeID(), reader, isLeading: isLeading, now: now))
    }

    /// Handles another node's request to confirm its read.
    mutating func read(from peer: NodeID, _ id: UInt64, isLeading: Bool, now: MonotonicTime) {
        perform(isLeading ? reads.begin(takeID(), from: peer, id, now: now) : [.reply(peer, id, index: nil)])
    }

    mutating func readsConfirmed(_ ids: [UInt64], index: UInt64, appliedIndex: UInt64, now: MonotonicTime) {
        perform(reads.confirmed(ids, index: index))
        serveReads(appliedIndex: appliedIndex, now: now)
    }

    mutating func readsRefused(_ ids: [UInt64], now: MonotonicTime) { perform(reads.refused(ids, now: now)) }

    mutating func serveReads(appliedIndex: UInt64, now: MonotonicTime) {
        perform(reads.serve(appliedIndex: appliedIndex, now: now))
    }

    private mutating func perform(_ wishes: [LinearizableReads.Effect], leader: NodeID? = nil) {
        for wish in wishes {
            switch wish {
            case .confirm(let id): effects.append(.confirm(read: id))
            case .ask(let id):
                guard let leader else { continue }
                var writer = ByteWriter()
                writer.u64(id)
                effects.append(.send(.readIndex, writer.bytes, to: leader))
            case .reply(let peer, let id, let index):
                var writer = ByteWriter()
                writer.u64(id)
                writer.bool(index != nil)
                writer.u64(index ?? 0)
                effects.append(.send(.readIndexReply, writer.bytes, to: peer))
            case .serve(let reader, let error): effects.append(.serve(reader, error))
            }
        }
    }

    // MARK: - Leaders come and go

    mutating func leaderAppeared() {
        leaderlessSince = nil
        owned.leaderAppeared()
        reads.leaderChanged()
    }

    mutating func leaderVanished(now: MonotonicTime) {
        if leaderlessSince == nil { leaderlessSince = now }
        owned.leaderVanished(now: now)
    }

    /// The stream to the leader broke, so frames in either direction may be lost. Sends all commands and reads again.
    mutating func leaderStreamBroke() {
        owned.leaderStreamBroke()
        reads.leaderChanged()
    }

    mutating func stopLeading(now: MonotonicTime) {
        reads.stopLeading()
        retryLater(leading.stopLeading(), now: now)
    }

    /// Checks all invariants of the router, for simulations and tests.
    func checkInvariants() {
        precondition(effects.isEmpty, "the node has carried out all effects")
        owned.checkInvariants()
        leading.checkInvariants()
    }
}
