// The stages after the last fault: clients finish, a fresh client succeeds, and all nodes agree, within bounded time.
import Model
import Protocol
import Wire

/// Progress of the probe: a fresh client that puts, reserves and deletes one job after the faults.
struct HealingProbe {
    var step = 0
    var isBusy = false
}

extension World {
    /// Number of voters on which a cluster of this size must settle.
    var expectedVoters: Int {
        let count = present.count
        return count >= 5 ? 5 : count >= 3 ? 3 : 1
    }

    func poll() throws {
        if stage > .chaos { removeRetired() }
        if settings.damage == .beyondBudget, stage > .chaos { return try pollBeyondBudget() }
        switch stage {
        case .chaos, .done: return
        case .draining:
            try endCallsAtFaultyNodes()
            if clients.allSatisfy({ isFinished($0) || $0.role == .probe }) { enter(.probing) }
        case .probing:
            if clients.allSatisfy(isFinished) { enter(lasting.since == nil ? .settling : .enduring) }
        case .enduring:
            guard missingUnderLastingFaults() == nil else { break }
            repairLastingFaults()
            enter(.settling)
        case .settling:
            guard unsettled == nil else { break }
            try oracle.checkEnd(self)
            try checkHistory()
            statistics.healing = now - peaceSince
            return enter(.done)
        }
        guard now - peaceSince < settings.timeout else {
            let what =
                stage < .enduring
                ? "clients wait: \(waitingClients)"
                : (stage == .enduring ? missingUnderLastingFaults() : unsettled) ?? "nothing is missing"
            throw Violation("\(settings.timeout) after the last fault: \(what)")
        }
        schedule(after: .milliseconds(50), .poll)
    }

    /// A program in a pod on a faulty node may wait for as long as the fault lasts.
    private func isFinished(_ client: SimulatedClient) -> Bool {
        client.isDone || client.home.map(lasting.isSound) == false
    }

    private var waitingClients: String {
        clients.filter { !$0.isDone }.map { client in
            let jobs: [Submission] = scatter.openJobs(of: client)
            guard jobs.isEmpty else { return jobs.map(describe).joined(separator: "; ") }
            let pods = client.podNames.joined(separator: " ")
            return
                "\(client.index) \(client.role) operations \(client.operations.keys.sorted()) in hand \(client.jobsInHand) pods \(pods)"
        }.joined(separator: "; ") + "; jobs \(oracle.replica.jobCount)"
    }

    /// The first condition that is not met yet, or nil if the cluster has healed.
    private var unsettled: String? {
        let leaders = hosts.filter { $0.core?.raft?.isReady ?? false }
        guard leaders.count == 1, let leader = leaders[0].core?.raft else { return "\(leaders.count) leaders" }
        guard leader.configuration.voters.count == expectedVoters, !leader.configuration.isJoint else {
            return "\(leader.configuration.voters.count) voters instead of \(expectedVoters)"
        }
        if statistics.losses < settings.losses { return "\(statistics.losses) of \(settings.losses) voters have died" }
        if let gone = hosts.first(where: {
            $0.isLost && !$0.isCopy && leader.configuration.members.contains($0.id)
        }) {
            return "node \(gone.index) is dead and still a member"
        }
        if leader.configuration.members.contains(where: { index(of: $0) == nil }) {
            return "a node that is gone is a member"
        }
        for host in present {
            if host.isMarkedDamaged { return "node \(host.index) does not have again what it lost" }
            guard let core = host.core, let raft = core.raft else { return "node \(host.index) has not joined" }
            if raft.leader != leaders[0].id {
                return "node \(host.index) follows \(raft.leader?.description ?? "nobody")"
            }
            if !leader.configuration.members.contains(host.id) { return "node \(host.index) is no member" }
            if core.appliedIndex != leader.lastIndex {
                return "node \(host.index) applied \(core.appliedIndex) of \(leader.lastIndex)"
            }
            let alive = core.membership.members.filter { $0.state == .alive }.count
            if alive != present.count {
                return "node \(host.index) knows \(alive) of \(present.count) members as alive"
            }
            if isGivenUp(host.index, by: leaders[0].index) { return "node \(host.index) has not returned" }
            if !core.softState.isQuiet { return "node \(host.index) still holds \(core.softState)" }
            if core.softState.owned > 0 {
                return "node \(host.index) still has \(core.softState.owned) commands of its own"
            }
        }
        if let copy = hosts.first(where: { $0.isCopy && $0.isUp }) { return "a copy of \(copy.name) still runs" }
        let level = settings.upgrade?.to ?? FeatureLevel.highest
        if oracle.replica.level != level { return "the cluster runs feature level \(oracle.replica.level) of \(level)" }
        if !oracle.replica.pods.isEmpty { return "pods are left: \(oracle.replica.pods.map(\.name))" }
        if oracle.replica.jobCount != 0 { return "\(oracle.replica.jobCount) jobs are left" }
        return scatterLeftovers
    }

    func probeTurn(_ client: SimulatedClient) {
        guard stage == .probing, hasHadTimeToAdapt, !probe.isBusy, client.active == 0, client.jobsInHand == 0 else {
            return
        }
        switch probe.step {
        case 0:
            probe.isBusy = true
            put(client, count: 1) { [weak self] isDone in
                guard isDone else { throw Violation("the first put after the faults failed") }
                self?.probe.isBusy = false
                self?.probe.step = 1
            }
        case 1:
            // The reserve may have come back empty, because the job was delayed or its TTR ended first. Then try again.
            guard oracle.replica.jobCount > 0 else { return client.isDone = true }
            probe.isBusy = true
            reserveOnce(client, isDraining: true) { [weak self] _ in self?.probe.isBusy = false }
        default: break
        }
    }

    /// One line for each node, for failure messages.
    public var outline: String {
        hosts.map { host in
            guard let core = host.core else { return "  \(host.name): down, life \(host.life)" }
            let members = core.membership.members.filter { $0.state == .alive }.count
            guard let raft = core.raft else {
                return "  \(host.name): virgin, life \(host.life), knows \(members) alive, \(core.bootstrapOutline)"
            }
            let leader = raft.leader.flatMap { index(of: $0) }.map { "n\($0)" } ?? "nobody"
            let voters = raft.configuration.voters.compactMap { index(of: $0) }
            let learners = raft.configuration.learners.compactMap { index(of: $0) }
            return """
                  \(host.name): \(raft.role) of \(leader) in term \(raft.term), \
                commit \(raft.commitIndex), last \(raft.lastIndex), applied \(core.appliedIndex), voters \
                \(voters), learners \(learners), \
                knows \(members) alive, life \(host.life), paused \(host.pausedUntil > now), \(core.softState)
                """
        }.joined(separator: "\n")
    }
}
