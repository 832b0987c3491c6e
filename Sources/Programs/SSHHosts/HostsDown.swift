// `coterie down` and `coterie token join` for a cluster that `coterie up --hosts` has started.
import CommandKit
import EventLoop
import Model
import Wire

package struct HostsDown {
    private let record: HostsRecord
    private let named: [SSHHost]
    private let loop: EventLoop

    package init(_ record: HostsRecord, named: [SSHHost] = [], loop: EventLoop) {
        self.record = record
        self.named = named
        self.loop = loop
    }

    /// Stops all nodes at once. With `deleting`, they also delete their data, and the record is removed once
    /// no host is left.
    package func stop(deleting: Bool) async throws(CoterieError) -> JSONValue {
        let survey: HostsSurvey = HostsSurvey(record, loop: loop)
        do {
            try await survey.find(named: named, creates: false, adopts: false)
            let stopped: JSONValue = try await stop(survey, deleting: deleting)
            await survey.close()
            return stopped
        } catch {
            await survey.close()
            throw error
        }
    }

    private func stop(_ survey: HostsSurvey, deleting: Bool) async throws(CoterieError) -> JSONValue {
        try requireOneCluster(survey)
        // If the named hosts have another cluster than the record, the record's hosts are not this command's concern.
        if survey.list.mark != record.mark {
            await survey.drop(survey.hosts.filter { $0.entry == nil && !$0.isNamed && !survey.isOurs($0) })
        }
        let ours: [ClusterHost] = survey.hosts.filter(survey.isOurs)
        let members: [JSONValue] = ours.flatMap { $0.identity["live"]?.list("members") ?? [] }
        let alive: [JSONValue] = members.filter { $0["state"] == "alive" }
        for host in survey.hosts.sound { host.failure = objection(to: host, survey, alive: alive) }
        let newest: JSONValue = ours.compactMap(\.status).max { $0.int("commitIndex") < $1.int("commitIndex") } ?? .null
        await survey.forget(survey.hosts.filter { $0.failure != nil && survey.isRemoved($0, status: newest) })
        var count: Int = 0
        await survey.hosts.sound.filter(survey.isOurs).each(on: loop) { host throws(CoterieError) in
            if !deleting, survey.list[host.id] != nil {
                _ = try? await host.link.ask(.storeList, ["list": survey.list.document])
            }
            let answer: JSONValue = try await host.link.ask(.stop, ["delete": .bool(deleting)])
            if let note = answer["note"]?.stringValue { writeWarning("\(host.name): \(note)") }
            if answer["stopped"] == true { count += 1 }
        }
        survey.hosts.tellFailures()
        let unlisted: [String] = tellUnlisted(survey, alive: alive, deleting: deleting)
        let left: [ClusterHost] = survey.hosts.filter { $0.failure != nil }
        if deleting, case let places = survey.leftBehind, !places.isEmpty {
            writeWarning("removed hosts may still have data in \(places.joined(separator: ", ")) (delete it there)")
        }
        let isRecorded: Bool = survey.list.mark == record.mark
        if isRecorded, deleting, left.isEmpty {
            try record.remove()
        } else if isRecorded {
            // Deleted hosts stay in the record, so that the next attempt believes that their directories are gone.
            try survey.saveRecord(of: survey.hosts)
        }
        return [
            "name": .string(isRecorded ? record.shownName : record.cluster), "stopped": JSONValue(count),
            "deleted": .bool(deleting), "unreached": .strings(left.map(\.name) + unlisted),
            "hosts": .strings(isRecorded ? [] : ours.map(\.name)),
        ]
    }

    /// Refuses named hosts that lead to no cluster, or to several.
    private func requireOneCluster(_ survey: HostsSurvey) throws(CoterieError) {
        let given: [ClusterHost] = survey.hosts.filter(\.isNamed)
        guard Set(given.compactMap(\.mark)).count <= 1 else {
            throw CoterieError(
                .conflict, "\(given.names) have different clusters named \(record.cluster)",
                hint: "name the hosts of one")
        }
        // This machine's record may be of another cluster with the same name, so it counts only if it has a named host.
        let isFound: Bool = given.isEmpty || given.contains { survey.isOurs($0) || $0.entry != nil }
        guard survey.list.mark.isEmpty || !isFound else { return }
        given.tellFailures()
        throw CoterieError(
            given.sound.count == given.count ? .notFound : .failed,
            "no cluster \(record.cluster) was found on \(given.names)", hint: "name another of its hosts")
    }

    /// Why a host that has answered must not count as stopped, or its directory must not be touched.
    private func objection(to host: ClusterHost, _ survey: HostsSurvey, alive: [JSONValue]) -> CoterieError? {
        let directory: String = host.identity.string("directory")
        guard survey.isOurs(host) else {
            if host.mark == nil, !host.isNew {
                return CoterieError(
                    .conflict, "\(directory) does not tell its cluster, and was left alone",
                    hint: "stop or delete it there")
            }
            if host.mark != nil {
                return CoterieError(
                    .conflict, "\(directory) belongs to another cluster named \(record.cluster), and was left alone",
                    hint:
                        "name this cluster's host with --hosts; that one stops with: coterie down --hosts \(host.name)")
            }
            guard let entry = host.entry, alive.contains(where: { $0["id"]?.stringValue == entry.id }) else {
                return nil
            }
            return CoterieError(
                .notFound, "the node \(entry.node) runs, but not on this machine", hint: "name its host with --hosts")
        }
        // A directory of release 0.4.0 has no list, so the mark is all that can match.
        guard let id = host.id, host.identity["list"]?.isNull == false, survey.list[id] == nil else { return nil }
        return CoterieError(
            .conflict, "\(directory) has the node \(id), which is not in the cluster's list, and was left alone",
            hint: "add it with: \(record.upCommand) --hosts \(host.name)")
    }

    /// Reports the members that the list lacks, because `join` or an earlier release has started them. Returns the names
    /// of those that make the command fail: full members that still run, or keep data that was to be deleted.
    private func tellUnlisted(_ survey: HostsSurvey, alive: [JSONValue], deleting: Bool) -> [String] {
        let ours: [ClusterHost] = survey.hosts.filter(survey.isOurs)
        let covered: [String] =
            survey.hosts.flatMap { [$0.id, $0.entry?.id] }.compactMap { $0 } + (survey.retired ?? [])
        func uncovered(_ nodes: [JSONValue]) -> [JSONValue] {
            nodes.filter { node in
                !covered.contains(node.string("id"))
                    && !survey.entries.contains { $0.id == nil && $0.node == node.string("name") }
            }
        }
        func names(_ nodes: [JSONValue]) -> [String] { Set(nodes.map { $0.string("name") }).sorted() }
        let workers: [String] = names(uncovered(alive).filter { $0["worker"] == true })
        if !workers.isEmpty {
            writeWarning("these nodes go on, because up did not start them: \(workers.joined(separator: ", "))")
        }
        var full: [JSONValue] = uncovered(alive).filter { $0["worker"] != true }
        // A node of release 0.4.0 has stored only its peers, which may include workers.
        let remembered: [JSONValue] = ours.flatMap { host in
            host.identity["fullMembers"]?.arrayValue.map { deleting ? $0 : [] } ?? host.identity.list("peers")
        }
        full += uncovered(remembered).filter { survey.list[$0.string("id")] == nil }
        for name in names(full) {
            writeError(
                "coterie: \(name): its host is not in the cluster's list "
                    + "(if up has started it, name it with --hosts; otherwise stop it there)")
        }
        return names(full)
    }

    package func stopAndShow(deleting: Bool) async throws {
        let stopped: JSONValue = try await stop(deleting: deleting)
        Invocation.show(stopped, human: HostsDown.text)
        try HostsDown.requireAllReached([stopped])
    }

    package static func text(_ stopped: JSONValue) -> String {
        let count: Int64 = stopped.int("stopped")
        let name: String = stopped.string("name")
        let hosts: String = stopped.texts("hosts").first.map { " --hosts \($0)" } ?? ""
        return
            (count == 0 ? "nothing was running of \(name)" : "stopped \(count) node\(count == 1 ? "" : "s") of \(name)")
            + (stopped["deleted"] == true
                ? "; the data \(stopped.list("unreached").isEmpty ? "" : "of the hosts that answered ")is deleted\n"
                : "; the data stays (start again with: coterie up --detach --name \(shellQuoted(name))\(hosts))\n")
    }

    /// Ends the command with a failure if a host was not reached. Its result has been printed.
    package static func requireAllReached(_ stopped: [JSONValue]) throws(Invocation.Exit) {
        let names: [String] = stopped.flatMap { $0.texts("unreached") }
        guard !names.isEmpty else { return }
        writeError("coterie: not reached: \(names.joined(separator: ", ")) (run this command again when they answer)")
        throw Invocation.Exit(code: ExitCode.failed.rawValue)
    }
}

extension HostsRecord {
    /// Sends one request to the host of a recorded node. Nil if that machine does not have the node.
    func ask(_ entry: Entry, _ verb: HostSession.Verb, _ arguments: JSONValue, loop: EventLoop)
        async throws(CoterieError) -> JSONValue?
    {
        let link: HostLink = HostLink(entry.host, loop: loop)
        let bootstrap: HostBootstrap = HostBootstrap(
            cluster: cluster, data: data, programs: try ProgramBundle(), creates: false)
        let answer: LoopFuture<JSONValue?> = LoopFuture(on: loop) { () async throws(CoterieError) in
            guard try await HostLink.open([link], bootstrap, record: entry.isLearned ? nil : self)[0].get() else {
                return nil
            }
            let identity: JSONValue = try await link.ask(.identify)
            guard identity.string("mark") == mark, entry.id == nil || identity["id"]?.stringValue == entry.id
            else { return nil }
            return try await link.ask(verb, arguments)
        }
        let outcome: Result<JSONValue?, CoterieError> = await results(of: [answer])[0]
        await link.close()
        return try outcome.get()
    }

    /// Gets a join token through ssh from the first host that answers. The saved login cannot be used, because its
    /// credential is not allowed to create join tokens.
    package func joinToken(lifetime: TimeSpan, loop: EventLoop) async throws(CoterieError) -> JSONValue {
        var failure = CoterieError(.noCluster, "no host has a node of \(shownName)", hint: "run: \(upCommand)")
        for entry in entries where !entry.isWorker {
            let seconds = JSONValue(Int64(lifetime.seconds.rounded(.up)))
            do {
                if let token = try await ask(entry, .joinToken, ["seconds": seconds], loop: loop) { return token }
            } catch {
                failure = CoterieError(error.code, "\(entry.host.destination): \(error.message)", hint: error.hint)
            }
        }
        throw failure
    }
}
