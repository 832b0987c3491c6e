// Serves one client of the Redis ambassador: takes its requests and sends each to a server. Each request has a slot in
// a queue, which keeps the replies in order. RedisReplies.swift handles the replies, and RedisReads.swift the choice of
// replicas.
//
//     client ── requests ──▶ slots ──▶ master connection (writes, transactions, blocking, state)
//        ▲                     │  └──▶ replica connections (reads)
//        └── replies in order ─┘  or, after SUBSCRIBE, MONITOR …: a pipe to the master
import EventLoop
import Model

final class RedisSession {
    enum Mode {
        case commands
        /// The connection will become a tunnel (a raw pipe) to the master once all earlier requests have been answered.
        /// The value holds the client's bytes to send through the tunnel first.
        case draining([UInt8])
        case tunnel(RedisTunnel)
        /// No more requests are read. The connection closes when all slots have been answered.
        case ending
        case closed
    }

    unowned let owner: RedisAmbassador
    let loop: EventLoop
    let topology: RedisTopology
    let id: UInt64
    let client: ByteStream
    private let acceptedAt: MonotonicTime
    var mode = Mode.commands
    private var parser = RESPRequestParser()
    var router = RedisRouter()
    var state = RedisConnectionState()
    var slots = RedisSlots()
    var master: RedisUpstream?
    /// The server that the tunnel leads to.
    private(set) var tunnelServer: RedisServer?
    var masterRetry: LoopTimer?
    /// A timer that runs while the master fails its health checks and has not answered a request of this client.
    var masterDeadline: LoopTimer?
    var masterBackOff = BackOff(first: .milliseconds(20), longest: .milliseconds(500))
    /// Since when a request has been waiting for a master that cannot be reached.
    var masterMissing: MonotonicTime?
    var lastFailure = CoterieError(.unavailable, "no Redis master is known")
    var replicas: [RedisUpstream] = []
    var outgoing: [UInt8] = []
    /// The connection that gets the body of a streamed command. Nil: the body is dropped.
    var bodyTarget: RedisUpstream?
    /// The replica for the reads in the current batch (the requests that arrived together). All reads of a pipeline go
    /// to one replica, so that they can be sent in one packet.
    var batchReplica: RedisServer?
    private(set) var batchHasRead: Bool = false
    /// The replica that was chosen for this batch's last read, with the replication position that it must have reached.
    /// The batch's next read reuses the choice. That is safe, because any command that could invalidate the choice
    /// waits until the replica has answered.
    private var batchTarget: (upstream: RedisUpstream, required: ReplicationPosition?)?
    var history = ReadHistory()
    /// True if the server behind the master connection must be asked for its role, as soon as a query can be inserted
    /// between the client's commands.
    var isRoleInDoubt: Bool = false
    /// True if the server behind the master connection has not reported its role. It may do so once the client has
    /// logged in.
    var isRoleUnknown: Bool = false
    /// True if the server behind the master connection has refused a write, as a replica does.
    var hasFoundMasterReadOnly: Bool = false
    private var inTurn = false
    /// True while the client's next command has to wait (a stall). A read may wait for the master's replication offset.
    /// A write or a change of the connection's state waits until replicas have answered all earlier reads. Otherwise
    /// such a read could see the later write or, if it has to be resent, run in the wrong database or inside a
    /// transaction. A write also waits during a ``RedisWriteHold``.
    private var isStalled = false
    /// True if the stalled command has met a ``RedisWriteHold``.
    private var isHeld: Bool = false
    /// Ensures that a read waits for the master's offset only once. Other clients may keep writing, and the read would
    /// otherwise never proceed.
    var hasWaitedForOffset: Bool = false
    /// What the client sent during a stall, and whether it then closed its side.
    private var backlog: [UInt8] = []
    private var hasEndedInStall: Bool = false

    private static let backlogLimit: Int = 1 << 30
    private static let slotLimit = 1 << 18
    private static let heldLimit = 8 << 20

    init(owner: RedisAmbassador, topology: RedisTopology, loop: EventLoop, id: UInt64, client: ByteStream) {
        self.owner = owner
        self.topology = topology
        self.loop = loop
        self.id = id
        self.client = client
        acceptedAt = loop.now
    }

    func start() {
        client.onBytes = { [weak self] bytes in self?.received(bytes) }
        client.onEnd = { [weak self] in self?.clientEnded() }
        client.onClose = { [weak self] _ in self?.close() }
        client.onDrain = { [weak self] in
            self?.updateUpstreamReading()
            self?.finishIfDone()
        }
        client.resumeReading()
    }

    func close() {
        if case .closed = mode { return }
        let old = mode
        mode = .closed
        if case .tunnel(let tunnel) = old { tunnel.close() }
        masterRetry?.close()
        masterRetry = nil
        masterDeadline.take()?.close()
        master?.close()
        master = nil
        for upstream in replicas { upstream.close() }
        replicas = []
        slots.removeAll()
        client.close()
        owner.sessionClosed(self)
    }

    // MARK: - Requests

    private func received(_ bytes: UnsafeRawBufferPointer) {
        switch mode {
        case .commands: break
        case .draining(let earlier):
            mode = .draining(earlier + bytes)
            client.pauseReading()
            return
        case .tunnel, .ending, .closed: return
        }
        if isStalled {
            backlog.append(contentsOf: bytes)
            return updateClientReading()
        }
        parser.feed(bytes)
        parse()
        flushAll()
    }

    private func parse() {
        inTurn = true
        batchReplica = nil
        batchHasRead = false
        do throws(RESPError) {
            parsing: while case .commands = mode {
                let mark = parser.mark
                switch try parser.next() {
                case .command(let command):
                    isStalled = !handle(RedisArguments(command, in: parser.batch), bytes: parser.batch[command.range])
                case .inline(let words):
                    guard !words.isEmpty else { continue }
                    let arguments = RedisArguments(inline: words)
                    isStalled = !handle(arguments, bytes: arguments.bytes[...])
                case .body(let range, let ends):
                    bodyTarget?.sendBody(parser.batch[range])
                    if ends { bodyTarget = nil }
                case .needMore:
                    guard !backlog.isEmpty else { break parsing }
                    backlog.withUnsafeBytes { parser.feed($0) }
                    backlog = []
                }
                if isStalled {
                    parser.rewind(to: mark)
                    break
                }
            }
        } catch {
            slots.append(answer: RESP.error("ERR \(error.message)"))
            end()
        }
        inTurn = false
        batchTarget = nil
    }

    private func refuse(_ refusal: String, code: String) {
        // The rest of a streamed command is dropped.
        bodyTarget = nil
        let reply = RESP.error("\(code) \(refusal)")
        guard router.inMulti else { return slots.append(answer: reply) }
        // As with Redis' own refusals, EXEC must fail: the rest of the transaction must not run without this command.
        var slot = RedisSlot()
        slot.kind = .refused(reply)
        append(slot, RedisPolicy.substitute(for: refusal)[...], to: nil)
    }

    /// Handles a command. False if the command has to wait; then nothing has changed.
    private func handle(_ arguments: RedisArguments, bytes: ArraySlice<UInt8>) -> Bool {
        if let refusal = owner.policy.refusal(of: arguments) {
            refuse(refusal, code: "NOPERM")
            owner.flow.denied()
            return true
        }
        var next = router
        let route = next.route(arguments, table: topology.table)
        if let why = topology.unsupported, route == .read || route.mayWrite && route != .exec {
            refuse("coterie: \(why)", code: "ERR")
            return true
        }
        // A transaction is held from its start, so that all of it goes to the new master. A tunnel may carry writes.
        if route.mayWrite || route == .tunnel || (next.isPinned && !router.isPinned) {
            // After a hold, the connection to a `--master` address may still have to show that it leads to the master.
            isHeld = topology.writeHold.isActive || (isHeld && master?.openOwnRequests ?? 0 > 0)
            if isHeld { return false }
        }
        let showsData: Bool = route == .read || route == .master(mayWrite: false) && !arguments.isStatelessHandshake
        if slots.replicaReads > 0 {
            // Replicas have open reads, so stall if the connection's state is changing or this command would change it.
            // A barrier is an unanswered command that later commands must not overtake. While replicas have open reads,
            // the only possible barrier is a state change that was sent to a replica.
            if slots.barriers > 0 || route.changesContext || next.inMulti != router.inMulti { return false }
            if owner.options.readYourWrites, route.mayWrite || showsData && route != .read { return false }
        }
        if route == .read, batchTarget == nil, readMustWait() { return false }
        askForRoleIfInDoubt()
        router = next
        let standIn: RedisUpstream? = replicaForHandshake(arguments, route: route)
        switch route {
        case .read:
            var slot = RedisSlot()
            slot.isRead = true
            slot.showsData = true
            let replica = batchTarget ?? replicaForRead()
            if owner.options.readYourWrites { batchTarget = replica }
            if !batchHasRead { history.sentRead() }
            batchHasRead = true
            slot.required = replica?.required
            slot.mayTakeLong = replica == nil && maySilenceMaster(arguments)
            append(slot, bytes, to: replica?.upstream)
        case .master where standIn != nil:
            var slot = RedisSlot()
            slot.isRead = true
            append(slot, bytes, to: standIn)
        case .master(let mayWrite):
            var slot = RedisSlot()
            slot.mayWrite = mayWrite
            slot.showsData = showsData
            slot.mayTakeLong = maySilenceMaster(arguments)
            slot.isUnclassified = topology.table.learnt == 0
            append(slot, bytes, to: nil, isWhole: arguments.isWhole)
        case .blocking(let mayWrite):
            var slot = RedisSlot()
            slot.mayWrite = mayWrite
            slot.isBarrier = true
            slot.mayTakeLong = true
            append(slot, bytes, to: nil, isWhole: arguments.isWhole)
        case .state(let change):
            var slot = RedisSlot()
            slot.kind = .state(change)
            slot.isBarrier = true
            append(slot, bytes, to: standIn)
        case .exec:
            var slot = RedisSlot()
            slot.kind = .exec
            slot.isBarrier = true
            slot.mayWrite = true
            slot.mayTakeLong = topology.master?.isSilent == false
            append(slot, bytes, to: nil)
        case .reset:
            var slot = RedisSlot()
            slot.kind = .reset
            slot.isBarrier = true
            append(slot, bytes, to: nil)
        case .quit:
            slots.append(answer: RESP.ok)
            end()
        case .tunnel:
            // Count the start of a tunnel as a write, so that later reads need a fresh offset from the master. A
            // subscription takes a moment to reach the master. The subscriber misses what is published in that moment,
            // so its later reads must see the data written until then.
            if topology.probe.master != nil { owner.noteWrite(askSoon: false) }
            mode = .draining(Array(bytes) + parser.takePending() + backlog)
            backlog = []
            client.pauseReading()
        }
        return true
    }

    func writeHoldChanged() {
        if case .tunnel(let tunnel) = mode { tunnel.isHeld = topology.writeHold.isActive } else { flushAll() }
    }

    private func maySilenceMaster(_ arguments: RedisArguments) -> Bool {
        guard topology.master?.isSilent == false, let name = arguments[0].flatMap({ CommandName($0) }) else {
            return false
        }
        return topology.table.entries[name]?.isSlow ?? true
    }

    /// Appends a slot for the reply, and sends the command to a replica or, if that is nil, to the master.
    private func append(_ slot: RedisSlot, _ bytes: ArraySlice<UInt8>, to replica: RedisUpstream?, isWhole: Bool = true)
    {
        var slot = slot
        if isWhole { slot.request = bytes }
        let upstream = replica ?? masterConnection()
        let number = slots.append(slot, to: upstream, isReplica: replica != nil)
        guard let upstream else {
            // There is no connection to a master now. Whole commands wait for one. A streamed command cannot wait,
            // because it is not kept.
            if isWhole {
                waitForMaster()
            } else {
                bodyTarget = nil
                complete(number, with: RESP.error("ERR coterie: there is no connection to the Redis master"))
            }
            return
        }
        upstream.send(bytes, slot: number)
        if !isWhole { bodyTarget = upstream }
    }

    func masterConnection() -> RedisUpstream? {
        if master == nil, masterRetry == nil, let server = topology.master {
            // Do not connect to a master that fails its health checks: the kernel of a frozen server still accepts
            // connections.
            guard !server.isSilent else {
                lastFailure = CoterieError(.unavailable, "\(server.endpoint) does not answer")
                return nil
            }
            master = RedisUpstream(
                loop: loop, server: server, tls: topology.tls, timeout: owner.options.connectTimeout, owner: self)
            master?.replay(state)
            isRoleUnknown = true
            isRoleInDoubt = false
            hasFoundMasterReadOnly = false
            if topology.isFixedMasterFound { master?.askAboutReplication() }
        }
        if let master, master.stateVersion != state.version { master.replay(state) }
        return master
    }

    // MARK: - Becoming a pipe, ending

    private func enterTunnelIfDrained() {
        guard case .draining(let bytes) = mode, slots.isEmpty else { return }
        guard let upstream = masterConnection() else { return waitForMaster() }
        guard upstream.isConnected else { return }
        upstream.flush()
        guard upstream.isIdle, let server = upstream.detach() else { return }
        master = nil
        for replica in replicas { replica.close() }
        replicas = []
        // Count all tunnel traffic as writes: requests may be writes, and a published message often announces a write
        // of another application.
        let tunnel = RedisTunnel(
            client: client, server: server, policy: { [unowned owner] in owner.policy },
            onTraffic: { [unowned owner] in owner.noteWrite(askSoon: false) })
        mode = .tunnel(tunnel)
        tunnelServer = upstream.server
        tunnel.start(pending: bytes) { [weak self] in self?.close() }
    }

    private func clientEnded() {
        hasEndedInStall = isStalled
        if isStalled { return }
        switch mode {
        case .commands, .draining:
            // Close at once if a blocking command is open. Otherwise it could still take an element off a list, for a
            // client that is gone.
            if slots.barriers > 0 { return close() }
            end()
        case .tunnel, .ending, .closed: break
        }
    }

    /// Stops accepting requests. Returns false if the connection is already closed or has become a tunnel.
    @discardableResult
    func endRequests() -> Bool {
        switch mode {
        case .closed, .tunnel: return false
        case .commands, .draining, .ending: mode = .ending
        }
        client.pauseReading()
        return true
    }

    /// Whether the client has just connected, and is about to send its first command.
    private var isUnused: Bool { parser.batch.isEmpty && loop.now - acceptedAt < .seconds(1) }

    /// Takes no more commands, unless the client is within one or within a transaction. The ambassador repeats this call
    /// while it stops.
    /// - Parameter isOverdue: whether a command from before the stop signal is still unanswered.
    func endBetweenCommands(isOverdue: Bool) {
        switch mode {
        case .tunnel: return close()
        case .commands:
            if parser.isBetweenRequests, !isStalled, !router.inMulti, !client.hasUnreadInput, !isUnused { end() }
        case .draining: end()
        case .ending, .closed: break
        }
        // Redis ends a blocking command at a half-close. A full close would lose an element that it has just popped.
        if let head = slots.first, head.isBarrier || head.isUnclassified && isOverdue, case .plain = head.kind,
            head.firstByte == 0
        {
            master?.stream?.shutdown()
        }
    }

    func end() {
        guard endRequests() else { return }
        if let head = slots.first, head.isFatal { slots.removeAll() }
        if !inTurn { flushAll() }
    }

    private func finishIfDone() {
        guard case .ending = mode, slots.isEmpty, outgoing.isEmpty else { return }
        if client.queuedBytes == 0 { return close() }
        client.lowWater = 0
        client.shutdown()
    }

    // MARK: - Flow

    func flushOutgoing() {
        guard !outgoing.isEmpty else { return }
        let bytes = outgoing
        outgoing = []
        client.write(bytes)
    }

    func flushAll() {
        guard !inTurn else { return }
        if case .closed = mode { return }
        release()
        if isStalled && slots.replicaReads == 0 {
            isStalled = false
            parse()
            if hasEndedInStall { clientEnded() }
            if case .closed = mode { return }
            release()
        }
        flushOutgoing()
        master?.flush()
        for upstream in replicas { upstream.flush() }
        enterTunnelIfDrained()
        watchSilentMaster()
        updateUpstreamReading()
        updateClientReading()
        finishIfDone()
    }

    /// Applies back pressure to the servers: stops reading replies while the client does not accept them. If too many
    /// replies are waiting for an earlier one, only the connection that owes the oldest reply is read.
    func updateUpstreamReading() {
        guard !replicas.isEmpty || master != nil else { return }
        let clientTakes = !client.isCongested
        let mayHold = slots.heldBytes < RedisSession.heldLimit
        let head = slots.first?.upstream
        if let master { master.setReading(clientTakes && (mayHold || master === head)) }
        for upstream in replicas { upstream.setReading(clientTakes && (mayHold || upstream === head)) }
    }

    /// Stops reading requests only while the servers do not take them. Unsent replies must not stop it: a client may
    /// write a long pipeline before it reads the first reply, and both sides would wait forever.
    func updateClientReading() {
        guard case .commands = mode else { return }
        // To avoid the same deadlock, a stall pauses reading only while the client is accepting replies, or once the
        // backlog is full.
        let waits = isStalled && (!client.isCongested || backlog.count >= RedisSession.backlogLimit)
        let isFull =
            waits || slots.count >= RedisSession.slotLimit || (master?.isCongested ?? false)
            || replicas.contains { $0.isCongested }
        if isFull { client.pauseReading() } else { client.resumeReading() }
    }
}
