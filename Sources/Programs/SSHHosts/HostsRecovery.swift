// `coterie up --lost`: recovers a cluster through ssh after a majority of its voters was lost for good. The survivor with
// the longest log becomes the only voter, and the others are reset. `up` then starts them, and they join as new nodes.
// The survivor is changed last, so that the command can be repeated after an interruption.
import CommandKit
import EventLoop
import Model
import Wire

struct HostsRecovery {
    private let survey: HostsSurvey
    private let loop: EventLoop

    /// Returns this machine's record without the lost hosts.
    static func recover(_ record: HostsRecord, named: [SSHHost], lost: [SSHHost], loop: EventLoop)
        async throws(CoterieError) -> HostsRecord
    {
        let survey: HostsSurvey = HostsSurvey(record, loop: loop)
        do {
            try await survey.find(named: named, creates: false, adopts: false)
            try await HostsRecovery(survey: survey, loop: loop).recover(lost: lost)
        } catch {
            await survey.close()
            throw error
        }
        await survey.close()
        return survey.record
    }

    private func recover(lost names: [SSHHost]) async throws(CoterieError) {
        let recorded: [ClusterHost] = survey.hosts.filter {
            $0.hint != nil && $0.entry == nil && ($0.mark == survey.record.mark || $0.failure != nil)
        }
        guard survey.list.mark == survey.record.mark || recorded.isEmpty else {
            throw refusal(
                "this machine knows another cluster \(survey.record.cluster), on \(recorded.names)",
                hint: "run this command on another machine, or with another XDG_STATE_HOME")
        }
        let lost: [ClusterHost] = try names.map { name throws(CoterieError) in try hosts(lost: name) }.flatMap { $0 }
        let others: [ClusterHost] = survey.hosts.filter { host in !lost.contains { $0 === host } }
        let survivors: [ClusterHost] = others.sound.filter { survey.isOurs($0) && $0.entry?.isRemoved != true }
        let absent: [ClusterHost] = others.filter { host in
            host.entry?.isRemoved == false && !survivors.contains { $0 === host }
        }
        let unaccounted: [ClusterHost] = absent.filter { $0.entry?.isWorker == false }
        guard unaccounted.isEmpty else {
            unaccounted.tellFailures()
            throw refusal(
                "the nodes of \(unaccounted.names) were not found, and may have the newest data",
                hint: "bring them back, or name them in --lost too")
        }
        let nodes: [ClusterHost] = survivors.filter { !$0.isNew }
        try await requireNoOtherRuns(nodes)
        try await all(nodes) { host throws(CoterieError) in _ = try await host.link.ask(.stop) }
        let best: ClusterHost = try await longestLog(among: nodes)
        writeWarning(
            "recovering from \(best.name), whose log ends at entry \(best.facts.int("lastIndex")). What only "
                + "\(names.map(\.destination).joined(separator: ", ")) had is lost: later changes to queues, jobs and "
                + "credentials, results without another copy, and volumes. Jobs may run again, and all locks are freed")
        survey.remove((lost + absent).compactMap { $0.entry?.id })
        try await all(survivors) { [survey] host throws(CoterieError) in
            _ = try await host.link.ask(.storeList, ["list": survey.list.document])
        }
        await survey.forget(lost + absent)
        try survey.saveRecord(of: survivors)
        try await all(nodes.filter { $0 !== best }) { host throws(CoterieError) in
            let previous: String = try await host.link.ask(.reset).string("previous")
            writeError("coterie: \(host.name) is reset, and joins as a new node; its old state is in \(previous)")
        }
        try await all([best]) { host throws(CoterieError) in
            for damage in try await host.link.ask(.recover).texts("damage") {
                writeWarning("lost by damage: \(damage)")
            }
        }
    }

    private func refusal(_ why: String, hint: String) -> CoterieError {
        CoterieError(.conflict, "nothing was recovered: \(why)", hint: hint)
    }

    /// The hosts that a name in `--lost` means. Throws if one of them may still have its node.
    private func hosts(lost name: SSHHost) throws(CoterieError) -> [ClusterHost] {
        func isMeant(_ entry: HostList.Entry) -> Bool {
            entry.node == name.destination || survey.spellings(of: entry).contains(name)
        }
        let meant: [ClusterHost] = survey.hosts.filter { $0.entry.map(isMeant) ?? false || $0.spellings.contains(name) }
        guard !meant.isEmpty || survey.entries.contains(where: isMeant) else {
            survey.hosts.filter(\.isNamed).tellFailures()
            let known: [String] = survey.entries.filter { !$0.isRemoved }.map(\.host.destination).sorted()
            throw CoterieError(
                .notFound, "--lost \(name.destination): \(survey.record.cluster) has no such host",
                hint: known.isEmpty ? "name its hosts with --hosts" : "it has " + known.joined(separator: ", "))
        }
        for host in meant {
            if survey.isOurs(host), !host.isNew {
                throw refusal(
                    "\(host.name) answers, and still has its node", hint: "start it with: \(survey.record.upCommand)")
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
    private func requireNoOtherRuns(_ nodes: [ClusterHost]) async throws(CoterieError) {
        if let led = nodes.first(where: { $0.status?["leader"]?.isNull == false }) {
            throw refusal(
                "the node on \(led.name) has a leader", hint: "take a lost host out with: coterie remove HOST")
        }
        var running: [JSONValue] = []
        try await all(nodes) { host throws(CoterieError) in
            running += try await host.link.ask(.runningPeers).list("peers")
        }
        let other: JSONValue? = running.first { peer in
            peer["worker"] != true && !nodes.contains { $0.id == peer.string("id") }
        }
        if let other {
            throw refusal(
                "the node \(other.string("name")) still runs at \(other.string("address"))",
                hint: "start the others with: \(survey.record.upCommand)")
        }
    }

    /// The full member whose log is the most recent, as Raft compares logs. Its `facts` become the end of that log.
    private func longestLog(among nodes: [ClusterHost]) async throws(CoterieError) -> ClusterHost {
        let full: [ClusterHost] = nodes.filter { $0.identity["worker"] != true }
        try await all(full) { host throws(CoterieError) in host.facts = try await host.link.ask(.endOfLog) }
        func end(_ host: ClusterHost) -> (Int64, Int64) { (host.facts.int("lastTerm"), host.facts.int("lastIndex")) }
        guard let best = full.max(by: { end($0) < end($1) }) else {
            throw refusal(
                "no node but a worker has survived", hint: "restore a snapshot, or run coterie down --delete-data")
        }
        let voters: [String] = best.facts.texts("voters")
        guard nodes.count(where: { voters.contains($0.id ?? "") }) * 2 <= voters.count else {
            throw refusal(
                "most voters have survived", hint: "run \(survey.record.upCommand), and then: coterie remove HOST")
        }
        return best
    }

    /// Runs a step on these hosts, and throws if it fails on any.
    private func all(_ group: [ClusterHost], _ step: @escaping (ClusterHost) async throws(CoterieError) -> Void)
        async throws(CoterieError)
    {
        await group.each(on: loop, step)
        guard group.sound.count < group.count else { return }
        group.tellFailures()
        throw CoterieError(.failed, "the recovery is not finished", hint: "correct that, and run this command again")
    }
}
