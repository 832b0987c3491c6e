// Voters that die for good, one after another. The cluster must replace them without help, and must never have fewer
// voters than it was bootstrapped with.
import Model

extension World {
    /// Begins a while after the start, when the cluster has formed.
    func planLosses() {
        guard settings.losses > 0 else { return }
        schedule(after: .milliseconds(1_500) + random(0..<1_500_000), .later { [weak self] in try self?.watchLosses() })
    }

    private func watchLosses() throws {
        for host in hosts where !host.isLost {
            guard let raft = host.core?.raft, raft.isReady else { continue }
            let configuration = raft.configuration
            guard configuration.voters.count >= settings.expect else {
                throw Violation("\(configuration.voters.count) voters are left of \(settings.expect) founders")
            }
            let gone = hosts.filter { $0.isLost && configuration.isVoter($0.id) }
            // The next voter dies only when the earlier ones have been replaced and the number of voters is complete.
            if gone.count < settings.lossesTogether, !configuration.isJoint, statistics.losses < settings.losses,
                configuration.voters.count == (present.count + gone.count >= 5 ? 5 : 3)
            {
                let voters = hosts.indices.filter {
                    !hosts[$0].isLost && configuration.voters.contains(hosts[$0].id)
                }
                lose(voters[Int(generator.next() % UInt64(voters.count))])
                break
            }
        }
        schedule(after: .milliseconds(100), .later { [weak self] in try self?.watchLosses() })
    }

    private func lose(_ i: Int) {
        note(30, UInt64(i), text: "lost \(i)")
        statistics.losses += 1
        crash(i, powered: chance(0.5))
        hosts[i].isLost = true
        if settings.scatterJobs { scatter.stores[i].wipe() }
    }

    /// Nodes that have not died for good.
    var present: [SimulatedHost] { hosts.filter { !$0.isLost } }
}
