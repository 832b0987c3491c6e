// Makes sure that a session's connection to `--master` leads to a master. That address may be a Service's or a name, which a
// switchover points at another server while open connections stay with the old one.
import Model

extension RedisSession {
    /// Called when the address may lead to another master than before.
    func masterMoved(wasDemoted: Bool) {
        // Nothing can be asked through a tunnel. Its client reconnects.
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
        // If the address leads to no master at all, a new connection would be no better.
        guard topology.isFixedMasterFound else { return }
        upstream.fail(CoterieError(.unavailable, "the connection to \(upstream.server.endpoint) leads to a replica"))
    }

    /// Closes the connection once it is idle, so that the next command makes a new one. This also works for a client that may not ask for roles.
    func leaveReadOnlyMaster() {
        guard topology.hasFixedMaster, master?.isIdle == true, !router.isPinned, bodyTarget == nil else { return }
        hasFoundMasterReadOnly = false
        master.take()?.close()
    }
}
