// Where the reads of a Redis session go. By default a replica serves a read only if it has all earlier writes of the application:
//
//     write ──▶ master ──▶ RedisOffsetProbe: the master's offset ──▶ ReplicaCheck: has this connection's replica reached it?
//
// Otherwise another replica is tried, and then the master. The replica must also have what this client has seen (``ReadHistory``).
// So the open reads of a client are all on one server, which answers them in order.
import EventLoop
import Model

extension RedisSession {
    /// After one connection has found a replica behind, other connections leave it alone for this long.
    private static let checkPause: TimeSpan = .milliseconds(4)

    /// False while the order of this client's commands, or the policy, keeps reads on the master.
    private var mayUseReplicas: Bool {
        owner.policy.reads == .replicas && slots.barriers == 0 && !router.isPinned
            && !(owner.options.readYourWrites && slots.writes > 0)
    }

    /// True if the next read has to wait, for at most a few round trips. The session resumes by itself.
    func readMustWait() -> Bool {
        guard owner.options.readYourWrites else { return false }
        if !batchHasRead, history.isStayOver { prepareMove() }
        if let last = history.replica, !last.closed, last.openQuestions > 0 { return true }
        if slots.replicaReads > 0 { return currentReplica() == nil }
        guard !hasWaitedForOffset, mayUseReplicas else { return false }
        let probe: RedisOffsetProbe = topology.probe
        guard probe.clock.required != nil else {
            return topology.hasFitReplica && probe.waitForOffset { [weak self] in self?.offsetCame() }
        }
        if let last = history.replica, !last.closed, mayServe(last.server) { return false }
        guard !batchHasRead, topology.hasReplica(where: isDue) else { return false }
        // A client that always has a request open would otherwise never leave the master.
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

    /// Asks the client's replica how far it is, if there is another one to move to.
    private func prepareMove() {
        guard let last = history.replica, !last.closed, mayUseReplicas, topology.probe.clock.required != nil,
            topology.hasReplica(where: { $0 !== last.server && isDue($0) })
        else { return }
        history.beginMove()
        last.askAboutReplication()
    }

    private var isMasterAnswering: Bool { master?.openRequests ?? 0 > 0 }

    /// False for a while after the replica was found behind.
    private func isDue(_ server: RedisServer) -> Bool {
        loop.now >= server.nextCheck && replicas.first { $0.server === server }?.check.isDue(now: loop.now) ?? true
    }

    private func mayServe(_ server: RedisServer) -> Bool {
        guard server.isFit, server !== topology.master,
            let required = history.required(on: server, clock: topology.probe.clock)
        else { return false }
        return replicas.first { $0.server === server }?.check.confirms(required) == true || isDue(server)
    }

    /// A replica that may have the application's writes, and what this client has seen.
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

    /// While the master is down, the replica that answers a command with which clients open or test a connection. The master gets the
    /// resulting state before its next command, so no earlier command may still wait for it.
    func replicaForHandshake(_ arguments: RedisArguments, route: RedisRoute) -> RedisUpstream? {
        guard topology.isMasterDown, mayUseReplicas, arguments.isWhole else { return nil }
        switch route {
        case .state where slots.isEmpty: break
        case .master where arguments.isStatelessHandshake: break
        default: return nil
        }
        return topology.pickReplica { _ in true }.map(replicaConnection)
    }

    /// Sends a read that has got no usable reply to a replica. False if none may serve it.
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

    /// Closes an idle connection that no longer leads to a replica of the master. If its address is a Service's, a new one may.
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
        // The client's state may include READWRITE, or the login that READONLY needs.
        if server.isInCluster == true, known == nil || isOutdated { upstream.allowClusterReads() }
        return upstream
    }
}
