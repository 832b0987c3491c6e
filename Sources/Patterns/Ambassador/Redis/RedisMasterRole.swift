// Makes sure that a client session's connection to the `--master` address leads to a master. That address may belong to
// a Service or be a DNS name. A switchover then points the address at another server, while open connections stay with
// the old one.
import Model

extension RedisSession {
    /// Called when the `--master` address may lead to another server than before. `wasDemoted` is true if the address
    /// has led to a replica in the meantime.
    func masterMoved(wasDemoted: Bool) {
        // The client's connection is a raw tunnel (after SUBSCRIBE, for example), so no role query can be sent on it.
        // Close it, and the client reconnects.
        if wasDemoted, tunnelServer != nil { return close() }
        guard master != nil else { return }
        isRoleInDoubt = true
        askForRoleIfInDoubt()
        master?.flush()
    }

    func askForRoleIfInDoubt() {
        guard isRoleInDoubt, !router.inMulti, bodyTarget == nil else { return }
        isRoleInDoubt = false
        if topology.isFixedMasterFound { master?.askAboutReplication() }
    }

    func upstream(_ upstream: RedisUpstream, told info: RedisReplicationInfo?) {
        guard upstream === master else {
            if upstream === history.replica { history.replicaPosition = info?.position }
            return
        }
        isRoleUnknown = info == nil
        guard let info else { return }
        if info.role == .master { return topology.noteMaster(at: info.position) }
        // The connection leads to a replica. Close it only if the ambassador has found a master at the address, because
        // otherwise a new connection would be no better.
        guard topology.isFixedMasterFound else { return }
        upstream.fail(CoterieError(.unavailable, "the connection to \(upstream.server.endpoint) leads to a replica"))
    }

    /// Closes the connection to a master that has refused a write, once it is idle, so that the next command
    /// reconnects. This also works for a client whose Redis user may not query the server's role.
    func leaveReadOnlyMaster() {
        guard topology.hasFixedMaster, master?.isIdle == true, !router.isPinned, bodyTarget == nil else { return }
        hasFoundMasterReadOnly = false
        master.take()?.close()
    }
}
