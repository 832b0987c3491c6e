// Where the reads of a Redis session go. By default a replica serves a read only if it has all earlier writes of the application:
//
//     write ──▶ master ──▶ RedisOffsetProbe: the master's offset ──▶ ReplicaCheck: has this connection's replica reached it?
//
// Otherwise another replica is tried, and then the master. A replica must also have all data that this client has
// already read (``ReadHistory``). To ensure that, all unanswered reads of a client are on one server, which answers
// them in order.
import EventLoop
import Model

extension RedisSession {
    /// After one connection has found a replica lagging, other connections do not try that replica for this long.
    private static let checkPause: TimeSpan = .milliseconds(4)

    /// False if reads must go to the master: because the policy says so, or because the client has a transaction, a
    /// watched key or an unanswered command that later reads must not overtake.
    private var mayUseReplicas: Bool {
        owner.policy.reads == .replicas && slots.barriers == 0 && !router.isPinned
            && !(owner.options.readYourWrites && slots.writes > 0)
    }

    /// True if the next read has to wait before a server can be chosen for it. The wait lasts at most a few round
    /// trips, and the session then resumes by itself.
    func readMustWait() -> Bool {
        guard owner.options.readYourWrites else { return false }
        if !batchHasRead, history.isStayOver { prepareMove() }
        if let last = history.replica, !last.closed, last.openOwnRequests > 0 { return true }
        if slots.replicaReads > 0 { return currentReplica() == nil }
        guard !hasWaitedForOffset, mayUseReplicas else { return false }
        let probe: RedisOffsetProbe = topology.probe
        guard probe.clock.required != nil else {
            return topology.hasFitReplica && probe.waitForOffset { [weak self] in self?.offsetCame() }
        }
        if let last = history.replica, !last.closed, mayServe(last.server) { return false }
        guard !batchHasRead, topology.hasReplica(where: isDue) else { return false }
        // Wait until the master has answered this client's open requests, because reads cannot move to a replica before
        // that. Without the wait, a client that always has a request open would stay on the master forever.
        if isMasterAnswering { return true }
        guard let read = history.lastRead, history.replicaPosition == nil, probe.clock.position(afterRead: read) == nil
        else { return false }
        return probe.waitForOffset(afterRead: read) { [weak self] in self?.offsetCame() }
    }

    private func offsetCame() {
        hasWaitedForOffset = true
        flushAll()
        hasWaitedForOffset = false
    }

    /// If another replica is available, asks the client's current replica for its position, which the other replica
    /// must reach before it can take over.
    private func prepareMove() {
        guard let last = history.replica, !last.closed, mayUseReplicas, topology.probe.clock.required != nil,
            topology.hasReplica(where: { $0 !== last.server && isDue($0) })
        else { return }
        history.beginMove()
        last.askAboutReplication()
    }

    private var isMasterAnswering: Bool { master?.openRequests ?? 0 > 0 }

    /// Whether the replica may be checked again. False for a while after it was found lagging.
    private func isDue(_ server: RedisServer) -> Bool {
        loop.now >= server.nextCheck && replicas.first { $0.server === server }?.check.isDue(now: loop.now) ?? true
    }

    private func mayServe(_ server: RedisServer) -> Bool {
        guard server.isFit, server !== topology.master,
            let required = history.required(on: server, clock: topology.probe.clock)
        else { return false }
        return replicas.first { $0.server === server }?.check.confirms(required) == true || isDue(server)
    }

    /// Chooses a replica that is likely to have the application's writes and all that this client has read. Nil if the
    /// read must go to the master.
    private func currentReplica() -> RedisServer? {
        guard mayUseReplicas, !isMasterAnswering else { return nil }
        if let busy = replicas.first(where: { $0.openRequests > 0 }) {
            return mayServe(busy.server) ? busy.server : nil
        }
        let last: RedisServer? = history.replica?.server
        if history.isMoving, let other = topology.pickReplica(where: { $0 !== last && mayServe($0) }) { return other }
        if let last, mayServe(last) { return last }
        return topology.pickReplica(where: mayServe)
    }

    /// Chooses the replica for a read, and queues the commands that must precede the read there. Nil for the master.
    func replicaForRead() -> (upstream: RedisUpstream, required: ReplicationPosition?)? {
        guard owner.options.readYourWrites else {
            guard mayUseReplicas else { return nil }
            if batchReplica?.isFit != true { batchReplica = topology.pickReplica { _ in true } }
            return batchReplica.map { (replicaConnection($0), nil) }
        }
        guard let server = currentReplica(), let required = history.required(on: server, clock: topology.probe.clock)
        else { return nil }
        let upstream: RedisUpstream = replicaConnection(server)
        upstream.verify(required)
        return (upstream, required)
    }

    /// While the master is down, chooses a replica to answer a command with which clients open or test a connection,
    /// such as HELLO or PING. Such a command may change the connection's state, and the change is later replayed to the
    /// master before any other command. It would thus overtake earlier commands that still wait for the master, so a
    /// state change is accepted only if there are none.
    func replicaForHandshake(_ arguments: RedisArguments, route: RedisRoute) -> RedisUpstream? {
        guard topology.isMasterDown, mayUseReplicas, arguments.isWhole else { return nil }
        switch route {
        case .state where slots.isEmpty: break
        case .master where arguments.isStatelessHandshake: break
        default: return nil
        }
        return topology.pickReplica { _ in true }.map(replicaConnection)
    }

    /// Resends a read to a replica after an attempt gave no usable reply. Returns false if no replica may serve the
    /// read.
    func sendToReplica(_ number: UInt64) -> Bool {
        guard let (upstream, required) = replicaForRead() else { return false }
        slots[number].required = required
        slots.assign(number, to: upstream, isReplica: true)
        upstream.send(slots[number].request, slot: number)
        return true
    }

    func checkFailed(on upstream: RedisUpstream, error: String?) {
        guard let error else {
            upstream.server.nextCheck = loop.now + RedisSession.checkPause
            return
        }
        if error.hasPrefix("NOPERM") { owner.noteRefusedCheck(by: upstream.server, error) }
    }

    /// Closes an idle connection that no longer leads to a replica of the master. If the address belongs to a Service,
    /// a new connection may reach a proper replica.
    func leaveIfAstray(_ upstream: RedisUpstream) {
        guard upstream.check.isAstray, upstream.isIdle, topology.hasFixedMaster else { return }
        replicas.removeAll { $0 === upstream }
        upstream.close()
    }

    private func replicaConnection(_ server: RedisServer) -> RedisUpstream {
        let known = replicas.first { $0.server === server }
        let upstream =
            known
            ?? RedisUpstream(
                loop: loop, server: server, tls: topology.tls, timeout: owner.options.connectTimeout, owner: self)
        if known == nil { replicas.append(upstream) }
        let isOutdated = upstream.stateVersion != state.version
        if isOutdated { upstream.replay(state) }
        // Send READONLY again after replaying the client's state. That state may include READWRITE, which undoes
        // READONLY, or the login without which READONLY failed.
        if server.isInCluster == true, known == nil || isOutdated { upstream.allowClusterReads() }
        return upstream
    }
}
