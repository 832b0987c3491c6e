// Serves one client of the Redis ambassador: takes its requests and sends each to a server. RedisReplies.swift has the
// way back.
//
//     client ── requests ──▶ slots ──▶ master connection (writes, transactions, blocking, state)
//        ▲                     │  └──▶ replica connections (reads)
//        └── replies in order ─┘  or, after SUBSCRIBE, MONITOR …: a pipe to the master
import EventLoop
import Model

final class RedisSession {
    enum Mode {
        case commands
        /// The connection will become a pipe to the master. These bytes go first, when all slots have been answered.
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
    private let client: ByteStream
    var mode = Mode.commands
    private var parser = RESPRequestParser()
    var router = RedisRouter()
    var state = RedisConnectionState()
    var slots = RedisSlots()
    var master: RedisUpstream?
    /// The server that the tunnel leads to.
    private(set) var tunnelServer: RedisServer?
    var masterRetry: LoopTimer?
    var masterBackOff = BackOff(first: .milliseconds(20), longest: .milliseconds(500))
    /// Since when a request has been waiting for a master that cannot be reached.
    var masterMissing: MonotonicTime?
    var lastFailure = CoterieError(.unavailable, "no Redis master is known")
    var replicas: [RedisUpstream] = []
    var outgoing: [UInt8] = []
    /// The connection that gets the body of a streamed command. Nil: the body is dropped.
    var bodyTarget: RedisUpstream?
    /// The replica for the reads in this batch of requests. A pipeline goes to one replica, so that it stays one
    /// packet.
    private var batchReplica: RedisServer?
    private var inTurn = false
    /// True while the next command waits until replicas have answered all reads. The command changes the connection's
    /// state: a read that had to be repeated after it would run in the wrong database or inside a transaction.
    private var isStalled = false

    private static let slotLimit = 1 << 18
    private static let heldLimit = 8 << 20

    init(owner: RedisAmbassador, topology: RedisTopology, loop: EventLoop, id: UInt64, client: ByteStream) {
        self.owner = owner
        self.topology = topology
        self.loop = loop
        self.id = id
        self.client = client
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
        parser.feed(bytes)
        if isStalled { return }
        parse()
        flushAll()
    }

    private func parse() {
        inTurn = true
        batchReplica = nil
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
                case .needMore: break parsing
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
    }

    private func refuse(_ refusal: String) {
        // The rest of a streamed command is dropped.
        bodyTarget = nil
        let reply = RESP.error("NOPERM \(refusal)")
        guard router.inMulti else { return slots.append(answer: reply) }
        // As with Redis' own refusals, EXEC must fail: the rest of the transaction must not run without this command.
        var slot = RedisSlot()
        slot.kind = .refused(reply)
        append(slot, RedisPolicy.substitute(for: refusal)[...], to: nil)
    }

    /// Handles a command. False if the command has to wait; then nothing has changed.
    private func handle(_ arguments: RedisArguments, bytes: ArraySlice<UInt8>) -> Bool {
        if let refusal = owner.policy.refusal(of: arguments) {
            refuse(refusal)
            return true
        }
        var next = router
        let route = next.route(arguments, table: topology.table)
        if slots.replicaReads > 0 && arguments.isWhole && (route.changesContext || next.inMulti != router.inMulti) {
            return false
        }
        router = next
        switch route {
        case .read:
            var slot = RedisSlot()
            slot.isRead = true
            append(slot, bytes, to: readTarget())
        case .master(let mayWrite):
            var slot = RedisSlot()
            slot.mayWrite = mayWrite
            append(slot, bytes, to: nil, isWhole: arguments.isWhole)
        case .blocking(let mayWrite):
            var slot = RedisSlot()
            slot.mayWrite = mayWrite
            slot.isBarrier = true
            append(slot, bytes, to: nil, isWhole: arguments.isWhole)
        case .state(let change):
            var slot = RedisSlot()
            slot.kind = .state(change)
            slot.isBarrier = true
            append(slot, bytes, to: nil)
        case .exec:
            var slot = RedisSlot()
            slot.kind = .exec
            slot.isBarrier = true
            slot.mayWrite = true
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
            mode = .draining(Array(bytes) + parser.takePending())
            client.pauseReading()
        }
        return true
    }

    /// The replica for the next read; nil for the master.
    private func readTarget() -> RedisServer? {
        guard owner.policy.reads == .replicas, slots.barriers == 0, !router.isPinned else { return nil }
        var freshAt: MonotonicTime?
        if owner.options.readYourWrites {
            if slots.writes > 0 { return nil }
            freshAt = owner.lastWrite
        }
        if let chosen = batchReplica, chosen.isFit { return chosen }
        batchReplica = topology.pickReplica(freshAt: freshAt)
        return batchReplica
    }

    /// Takes a slot, and sends the command to a replica or, if `server` is nil, to the master.
    private func append(_ slot: RedisSlot, _ bytes: ArraySlice<UInt8>, to server: RedisServer?, isWhole: Bool = true) {
        var slot = slot
        if isWhole { slot.request = bytes }
        let upstream = server.map { replicaConnection($0) } ?? masterConnection()
        let number = slots.append(slot, to: upstream, isReplica: server != nil)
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

    func replicaConnection(_ server: RedisServer) -> RedisUpstream {
        let upstream: RedisUpstream
        if let known = replicas.first(where: { $0.server === server }) {
            upstream = known
        } else {
            upstream = RedisUpstream(
                loop: loop, server: server, tls: topology.tls, timeout: owner.options.connectTimeout, owner: self)
            replicas.append(upstream)
        }
        if upstream.stateVersion != state.version { upstream.replay(state) }
        return upstream
    }

    func masterConnection() -> RedisUpstream? {
        if let master { return master }
        guard masterRetry == nil, let server = topology.master else { return nil }
        let upstream = RedisUpstream(
            loop: loop, server: server, tls: topology.tls, timeout: owner.options.connectTimeout, owner: self)
        master = upstream
        if upstream.stateVersion != state.version { upstream.replay(state) }
        return upstream
    }

    // MARK: - Becoming a pipe, ending

    private func enterTunnelIfDrained() {
        guard case .draining(let bytes) = mode, slots.isEmpty else { return }
        guard let upstream = masterConnection() else { return waitForMaster() }
        guard upstream.isConnected else { return }
        if upstream.stateVersion != state.version { upstream.replay(state) }
        upstream.flush()
        guard upstream.isIdle, let server = upstream.detach() else { return }
        master = nil
        for replica in replicas { replica.close() }
        replicas = []
        let tunnel = RedisTunnel(client: client, server: server) { [unowned owner] in owner.policy }
        mode = .tunnel(tunnel)
        tunnelServer = upstream.server
        tunnel.start(pending: bytes) { [weak self] in self?.close() }
    }

    private func clientEnded() {
        switch mode {
        case .commands, .draining:
            // Close at once if a blocking command is open. Otherwise it could still take an element off a list, for a
            // client that is gone.
            if slots.barriers > 0 { return close() }
            end()
        case .tunnel, .ending, .closed: break
        }
    }

    func end() {
        switch mode {
        case .closed, .tunnel: return
        case .commands, .draining, .ending: mode = .ending
        }
        client.pauseReading()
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
            release()
        }
        flushOutgoing()
        master?.flush()
        for upstream in replicas { upstream.flush() }
        enterTunnelIfDrained()
        updateUpstreamReading()
        updateClientReading()
        finishIfDone()
    }

    /// Stops reading replies while the client does not take them. If too many replies are held back, only the
    /// connection that the head of the queue waits for is read.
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
        let isFull =
            isStalled || slots.count >= RedisSession.slotLimit || (master?.isCongested ?? false)
            || replicas.contains { $0.isCongested }
        if isFull { client.pauseReading() } else { client.resumeReading() }
    }
}
