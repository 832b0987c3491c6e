// The reply path of a Redis session: handles replies and server failures, and waits for a master. If a server fails
// before a read's reply has begun to go out, the read is sent to another server.
import EventLoop
import Model
import Transport

extension RedisSession: RedisUpstreamOwner {
    private static let attemptLimit = 6
    /// A read goes to the master once this many replicas have turned out to lag too far for it.
    private static let staleLimit: Int = 3

    func reply(to number: UInt64, from upstream: RedisUpstream, bytes: UnsafeRawBufferPointer, isLast: Bool) {
        if upstream === master { masterDeadline.take()?.close() }
        guard slots.contains(number) else { return }
        if slots[number].isOnReplica, let required = slots[number].required, !upstream.check.confirms(required) {
            guard isLast else { return }
            slots.leaveReplica(number)
            return move(number, from: upstream, toMaster: slots[number].attempts >= RedisSession.staleLimit)
        }
        slots.take(bytes, for: number, isLast: isLast, into: &outgoing)
        if isLast { completed(number, upstream) }
    }

    private func completed(_ number: UInt64, _ upstream: RedisUpstream) {
        slots.leaveReplica(number)
        let slot = slots[number]
        if slot.isError && upstream !== master && shouldAskMaster(slot.held) {
            slots.forgetReply(number)
            return move(number, from: upstream, toMaster: true)
        }
        if case .refused(let reply) = slot.kind, !slot.hasLeft {
            slots.forgetReply(number)
            slots.complete(number, with: reply)
            return release()
        }
        slots.complete(number)
        owner.flow.answered(slot)
        if slot.mayWrite { owner.noteWrite(askSoon: true) }
        if slot.showsData, owner.options.readYourWrites {
            history.answered(by: upstream === master ? nil : upstream, read: topology.probe.clock.noteRead())
        }
        switch slot.kind {
        case .plain:
            // A blocking read such as XREAD returns a write of another application, which later reads must see too.
            if slot.isBarrier && !slot.mayWrite { owner.noteWrite(askSoon: true) }
            if slot.isError && slot.mayWrite,
                ["-READONLY", "-MOVED"].contains(where: { slot.held.starts(with: $0.utf8) })
            {
                topology.noteDemotion()
                if slot.held.starts(with: "-READONLY".utf8) { hasFoundMasterReadOnly = true }
            }
        case .refused: break
        case .state(let change): if !slot.isError { apply(change, from: upstream) }
        case .exec:
            let queued = router.takeQueued()
            // `*-1` or `_` means that a watched key has changed, and the transaction did nothing.
            if slot.firstByte == 0x2A && slot.secondByte != 0x2D {
                for change in queued { apply(change, from: upstream) }
            }
        case .reset:
            state.clear()
            upstream.stateVersion = state.version
            for replica in replicas { replica.close() }
            replicas = []
        }
        release()
    }

    private func apply(_ change: RedisStateChange, from upstream: RedisUpstream) {
        state.apply(change)
        upstream.stateVersion = state.version
        if upstream !== master, upstream.server.isInCluster == true { upstream.allowClusterReads() }
        if state.auth != nil, isRoleUnknown { isRoleInDoubt = true }
        if let credentials = state.auth { topology.offer(credentials: credentials) }
    }

    /// True for errors that a replica may give where the master would not.
    private func shouldAskMaster(_ error: [UInt8]) -> Bool {
        ["-LOADING", "-MASTERDOWN", "-NOSCRIPT", "-READONLY", "-NOAUTH", "-NOPERM", "-BUSY", "-MOVED", "-CLUSTERDOWN"]
            .contains {
                error.starts(with: $0.utf8)
            }
    }

    /// Moves the complete replies at the front of the request queue to the client's output.
    func release() {
        if slots.release(into: &outgoing) { return }
        flushOutgoing()
        end()
    }

    func repliesEnded(from upstream: RedisUpstream) {
        if hasFoundMasterReadOnly { leaveReadOnlyMaster() }
        leaveIfAstray(upstream)
        flushAll()
    }

    func upstreamConnected(_ upstream: RedisUpstream) {
        if upstream === master {
            masterMissing = nil
            masterBackOff.reset()
        }
        updateUpstreamReading()
        flushAll()
    }

    func upstreamDrained(_ upstream: RedisUpstream) { updateClientReading() }

    // MARK: - Failures

    func upstreamFailed(_ upstream: RedisUpstream, slots failed: [UInt64], wasConnected: Bool, why: CoterieError) {
        if bodyTarget === upstream { bodyTarget = nil }
        let wasMaster = upstream === master
        if wasMaster {
            master = nil
            masterDeadline.take()?.close()
            if !wasConnected { waitForMaster() }
        } else {
            replicas.removeAll { $0 === upstream }
            topology.noteFailure(upstream.server, why.message)
        }
        // A transaction or watched keys are lost with the master's connection.
        let isBroken = wasMaster && wasConnected && router.isPinned
        if isBroken && failed.isEmpty { return close() }
        let isGivenUp: Bool = wasMaster && wasConnected && why.code == .deadline
        // Only the reads before the first non-read command can be repeated. From that command on, the outcome is
        // unknown.
        var isUnknown: Bool = false
        for number in failed where slots.contains(number) {
            slots[number].upstream = nil
            slots.leaveReplica(number)
            if isGivenUp, isBroken || !slots[number].isRead { isUnknown = true }
            if isUnknown, !slots[number].hasLeft {
                slots.forgetReply(number)
                complete(
                    number, with: RESP.error("ERR coterie: \(why.message), so the outcome of this command is unknown"))
                endRequests()
            } else if isBroken || slots[number].hasLeft {
                slots[number].isFatal = true
            } else if slots[number].isRead {
                slots.forgetReply(number)
                if slots[number].attempts >= RedisSession.attemptLimit {
                    complete(number, with: unreachable(why, for: number))
                } else if wasMaster && !wasConnected {
                    slots[number].attempts += 1
                } else {
                    sendAgain(number, toMaster: false)
                }
            } else if !wasMaster {
                slots.forgetReply(number)
                sendAgain(number, toMaster: true)
            } else if wasConnected {
                slots[number].isFatal = true
            } else if slots[number].request.isEmpty {
                complete(number, with: unreachable(why))
            }
        }
        // Only a client that waits in a blocking command gets the reset. Others may still be reading earlier replies,
        // which a reset would drop.
        if upstream.wasReset, let head = slots.first, head.isFatal, head.isBarrier { client.resetOnClose() }
        lastFailure = why
        flushAll()
    }

    private func unreachable(_ why: CoterieError) -> [UInt8] { RESP.error("ERR coterie: \(why.message)") }

    private func unreachable(_ why: CoterieError, for number: UInt64) -> [UInt8] {
        guard slots[number].isRead, owner.options.readYourWrites, topology.hasFitReplica else {
            return unreachable(why)
        }
        return RESP.error("ERR coterie: \(why.message), and no replica is known to have this application's writes")
    }

    /// Answers a request that no server will answer.
    func complete(_ number: UInt64, with reply: [UInt8]) {
        owner.flow.failed(reply)
        if case .exec = slots[number].kind { _ = router.takeQueued() }
        // End the connection if a lost command selected a database, logged in or belonged to a transaction. A client
        // that ignores the error would otherwise go on in the wrong database, or with half a transaction.
        if slots[number].isEssential || router.isPinned { endRequests() }
        slots.complete(number, with: reply)
    }

    /// Resends a read to another server, together with the later reads that are open on the same replica. Otherwise
    /// those later reads could show an older state than the resent one.
    private func move(_ number: UInt64, from upstream: RedisUpstream, toMaster: Bool) {
        let later: [UInt64] = owner.options.readYourWrites ? upstream.abandonRequests().filter(slots.contains) : []
        for other in later { slots.leaveReplica(other) }
        for moved in [number] + later { sendAgain(moved, toMaster: toMaster) }
    }

    /// Sends a read or a handshake again, to another server.
    private func sendAgain(_ number: UInt64, toMaster: Bool) {
        slots[number].attempts += 1
        if !toMaster, sendToReplica(number) { return }
        guard let upstream = masterConnection() else {
            // A request without an upstream is sent as soon as there is a master.
            slots[number].upstream = nil
            return waitForMaster()
        }
        slots.assign(number, to: upstream, isReplica: false)
        upstream.send(slots[number].request, slot: number)
    }

    // MARK: - The master

    /// There is no connection to the master. Tries again soon, and answers requests that have waited too long with an
    /// error.
    func waitForMaster() {
        let now = loop.now
        let since = masterMissing ?? now
        masterMissing = since
        guard masterRetry == nil else { return }
        let timer = LoopTimer(loop: loop)
        masterRetry = timer
        timer.start(after: masterBackOff.next(using: &owner.generator)) { [weak self] in self?.retryMaster() }
    }

    private func retryMaster() {
        masterRetry?.close()
        masterRetry = nil
        sendWaiting()
    }

    /// Called when the topology has found the first master or a new one.
    func masterChanged() {
        // Close a connection that is tunnelled to the old master, such as a subscriber's. The client then reconnects
        // and reaches the new master.
        if let tunnelServer, tunnelServer !== topology.master { return close() }
        if let old = master, old.server !== topology.master {
            old.fail(CoterieError(.unavailable, "the master is another server now"))
        }
        if case .closed = mode { return }
        // The new master gets the requests that waited for the old one, however long they waited.
        masterMissing = nil
        sendWaiting()
    }

    /// Sends the requests that wait for a master, or answers them with an error if they have waited too long.
    private func sendWaiting() {
        masterRetry?.close()
        masterRetry = nil
        // A replica may have become able to serve a read, for example because it has caught up.
        for number in slots.waiting where slots[number].isRead && slots[number].attempts < RedisSession.attemptLimit {
            if sendToReplica(number) { slots[number].attempts += 1 }
        }
        let waiting = slots.waiting
        if hasWaitedTooLong {
            for number in waiting { complete(number, with: unreachable(lastFailure, for: number)) }
            if case .draining = mode {
                slots.append(answer: unreachable(lastFailure))
                return end()
            }
        } else if !waiting.isEmpty {
            if let upstream = masterConnection() {
                for number in waiting {
                    slots[number].upstream = upstream
                    upstream.send(slots[number].request, slot: number)
                }
            } else {
                waitForMaster()
            }
        }
        flushAll()
    }

    private var hasWaitedTooLong: Bool { masterMissing.map { loop.now - $0 >= owner.options.masterWait } ?? false }

    /// Gives up the connection to a master that answers neither the health checks nor this client.
    func watchSilentMaster() {
        guard let master, master.server.isSilent, let number = master.oldestSlot, slots.contains(number),
            !slots[number].mayTakeLong
        else {
            masterDeadline.take()?.close()
            return
        }
        guard masterDeadline == nil else { return }
        masterDeadline = LoopTimer(loop: loop)
        masterDeadline?.start(after: owner.options.masterWait) { [weak self, weak master] in
            self?.masterDeadline.take()?.close()
            guard let master, master.server.isSilent else { return }
            master.fail(CoterieError(.deadline, "\(master.server.endpoint) does not answer"))
        }
    }

    func serverFailed(_ server: RedisServer) {
        watchSilentMaster()
        for upstream in replicas where upstream.server === server {
            upstream.fail(CoterieError(.unavailable, "\(server.endpoint) does not answer"))
        }
    }
}
