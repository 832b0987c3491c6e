// The decisions of `up --lost`. The survivor with the longest log becomes the only voter, and the others are reset.
import CommandKit
import Model

extension HostsPlan {
    /// The next step of a recovery. The steps before the one with `recover` gather facts, and change no data. Each step
    /// checks all conditions again.
    func recovery(lost names: [SSHHost]) throws(CoterieError) -> [HostAction] {
        let recorded: [HostState] = hosts.filter {
            $0.hint != nil && $0.entry == nil && ($0.mark == record.mark || $0.failure != nil)
        }
        guard cluster.isRecorded || recorded.isEmpty else {
            throw refusal(
                "this machine knows another cluster \(record.cluster), on \(recorded.names)",
                hint: "run this command on another machine, or with another XDG_STATE_HOME")
        }
        var lost: [Int] = []
        for name in names { lost += try indices(ofLost: name) }
        let others: [Int] = hosts.indices.filter { !lost.contains($0) }
        let survivors: [Int] = others.filter {
            hosts[$0].failure == nil && cluster.owns(hosts[$0]) && hosts[$0].entry?.isRemoved != true
        }
        let absent: [Int] = others.filter { hosts[$0].entry?.isRemoved == false && !survivors.contains($0) }
        let unaccounted: [HostState] = absent.map { hosts[$0] }.filter { $0.entry?.isWorker == false }
        guard unaccounted.isEmpty else {
            throw refusal(
                "the nodes of \(unaccounted.names) were not found, and may have the newest data",
                hint: "bring them back, or name them in --lost too")
        }
        let nodes: [Int] = survivors.filter { hosts[$0].hasNode }
        let full: [Int] = nodes.filter { hosts[$0].identity?.isWorker == false }
        try requireNoOtherRuns(nodes.map { hosts[$0] })
        guard nodes.allSatisfy({ hosts[$0].runningPeers != nil }) else {
            return hosts.indices.map { nodes.contains($0) ? .findRunningPeers : .leave }
        }
        guard full.allSatisfy({ hosts[$0].logEnd != nil }) else {
            return hosts.indices.map { full.contains($0) ? .readLog : nodes.contains($0) ? .stop : .leave }
        }
        let best: Int = try longestLog(among: full)
        return hosts.indices.map {
            $0 == best ? .recover : nodes.contains($0) ? .reset : (lost + absent).contains($0) ? .forget : .leave
        }
    }

    private func refusal(_ why: String, hint: String) -> CoterieError {
        CoterieError(.conflict, "nothing was recovered: \(why)", hint: hint)
    }

    /// The hosts that a name in `--lost` means. Throws if one of them may still have its node.
    private func indices(ofLost name: SSHHost) throws(CoterieError) -> [Int] {
        func isMeant(_ entry: HostList.Entry) -> Bool {
            entry.node == name.destination || cluster.spellings(of: entry).contains(name)
        }
        let meant: [Int] = hosts.indices.filter {
            hosts[$0].entry.map(isMeant) ?? false || hosts[$0].spellings.contains(name)
        }
        guard !meant.isEmpty || cluster.entries.contains(where: isMeant) else {
            let known: [String] = cluster.entries.filter { !$0.isRemoved }.map(\.host.destination).sorted()
            throw CoterieError(
                .notFound, "--lost \(name.destination): \(record.cluster) has no such host",
                hint: known.isEmpty ? "name its hosts with --hosts" : "it has " + known.joined(separator: ", "))
        }
        for host in meant.map({ hosts[$0] }) {
            if hasOurNode(host) || host.hasNode && host.mark == nil {
                throw refusal(
                    "\(host.name) answers, and still has its node", hint: "start it with: \(record.upCommand)")
            }
            if let failure = host.failure, ![.unavailable, .deadline, .notFound].contains(failure.code) {
                throw refusal(
                    "\(host.name) answers, and may still have its node: \(failure.message)",
                    hint: failure.hint ?? "correct that")
            }
        }
        return meant
    }

    /// Refuses if the cluster works, or if a member runs that ssh does not reach.
    private func requireNoOtherRuns(_ nodes: [HostState]) throws(CoterieError) {
        if let led = nodes.first(where: { $0.status?.leader != nil }) {
            throw refusal(
                "the node on \(led.name) has a leader",
                hint: "take a lost host out with: \(record.command("remove HOST"))")
        }
        for peer in nodes.flatMap({ $0.runningPeers ?? [] })
        where !peer.isWorker && !nodes.contains(where: { $0.id == peer.id }) {
            throw refusal(
                "the node \(peer.name) still runs at \(peer.address)",
                hint: "start the others with: \(record.upCommand)")
        }
    }

    /// The full member whose log is the most recent, as Raft compares logs.
    private func longestLog(among full: [Int]) throws(CoterieError) -> Int {
        let logs: [(index: Int, end: LogEnd)] = full.compactMap { index in hosts[index].logEnd.map { (index, $0) } }
        guard let best = logs.max(by: { ($0.end.lastTerm, $0.end.lastIndex) < ($1.end.lastTerm, $1.end.lastIndex) })
        else {
            throw refusal(
                "no node but a worker has survived",
                hint: "restore a snapshot, or run \(record.downCommand) --delete-data")
        }
        let surviving: Int = hosts.count {
            hasOurNode($0) && $0.entry?.isRemoved != true && best.end.voters.contains($0.id ?? "")
        }
        guard surviving * 2 <= best.end.voters.count else {
            throw refusal("most voters have survived", hint: "run \(record.upCommand), and then: coterie remove HOST")
        }
        return best.index
    }
}
