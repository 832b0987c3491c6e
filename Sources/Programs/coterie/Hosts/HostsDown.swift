// Orders for the existing nodes of a cluster that `coterie up --hosts` has started: `coterie down` and `coterie token join`.
import EventLoop
import Model
import Wire

struct HostsDown {
    private let record: HostsRecord
    private let loop: EventLoop

    init(_ record: HostsRecord, loop: EventLoop) { (self.record, self.loop) = (record, loop) }

    /// Stops all nodes at once. With `deleting`, the hosts that have deleted their data leave the record.
    func stop(deleting: Bool) async throws(CoterieError) -> JSONValue {
        let answers: [Result<JSONValue, CoterieError>] = try await record.ask(
            record.entries, .stop, ["delete": .bool(deleting)], loop: loop)
        let given: [JSONValue] = answers.compactMap { try? $0.get() }
        let newest: JSONValue? = given.compactMap { $0["status"] }.max { $0.int("commitIndex") < $1.int("commitIndex") }
        let removed: [SSHHost] = record.removedHosts(by: newest ?? .null)
        var unreached: HostsRecord = record
        unreached.entries = []
        for case (let entry, .failure(let error)) in zip(record.entries, answers) {
            if !removed.contains(entry.host) { writeError("coterie: \(entry.host.destination): \(error)") }
            unreached.entries.append(entry)
        }
        var remaining: HostsRecord = record
        try remaining.forget(unreached.entries.map(\.host).filter(removed.contains))
        unreached.entries.removeAll { removed.contains($0.host) }
        let alive: [String] = given.flatMap { $0.list("members") }.filter { $0["state"] == "alive" }.map {
            $0.string("name")
        }
        let others: [String] = Set(alive).subtracting(record.entries.map(\.node)).sorted()
        if !others.isEmpty {
            writeWarning(
                "these nodes go on, because up did not start them from here: \(others.joined(separator: ", "))")
        }
        if deleting, !record.leftBehind.isEmpty {
            let places: String = record.leftBehind.joined(separator: ", ")
            writeWarning("removed hosts may still have data in \(places) (delete it there)")
        }
        if deleting { try unreached.entries.isEmpty ? record.remove() : unreached.write() }
        return [
            "name": .string(record.name), "stopped": JSONValue(given.count { $0["stopped"] == true }),
            "deleted": .bool(deleting), "unreached": .array(unreached.entries.map { .string($0.host.destination) }),
        ]
    }

    func stopAndShow(deleting: Bool) async throws {
        let stopped: JSONValue = try await stop(deleting: deleting)
        Invocation.show(stopped, human: HostsDown.text)
        try HostsDown.requireAllReached([stopped])
    }

    static func text(_ stopped: JSONValue) -> String {
        let (count, name): (Int64, String) = (stopped.int("stopped"), stopped.string("name"))
        return
            (count == 0 ? "nothing was running of \(name)" : "stopped \(count) node\(count == 1 ? "" : "s") of \(name)")
            + (stopped["deleted"] == true
                ? "; the data \(stopped.list("unreached").isEmpty ? "" : "of the hosts that answered ")is deleted\n"
                : "; the data stays (start again with: coterie up --detach --name \(shellQuoted(name)))\n")
    }

    /// Ends the command with a failure if a host was not reached. Its result has been printed.
    static func requireAllReached(_ stopped: [JSONValue]) throws(Invocation.Exit) {
        let names: [String] = stopped.flatMap { $0.texts("unreached") }
        guard !names.isEmpty else { return }
        writeError("coterie: not reached: \(names.joined(separator: ", ")) (run this command again when they answer)")
        throw Invocation.Exit(code: ExitCode.failed.rawValue)
    }
}

extension HostsRecord {
    /// Gives one order to each of these hosts. The answer of a host without a directory is null.
    func ask(_ entries: [Entry], _ verb: HostSession.Verb, _ arguments: JSONValue, loop: EventLoop)
        async throws(CoterieError) -> [Result<JSONValue, CoterieError>]
    {
        let links: [HostLink] = entries.map { HostLink($0.host, loop: loop) }
        let bootstrap: HostBootstrap = HostBootstrap(
            cluster: cluster, data: data, programs: try ProgramBundle(), creates: false)
        let futures: [LoopFuture<JSONValue>] = zip(links, await HostLink.open(links, bootstrap, record: self)).map {
            link, opened in
            LoopFuture(on: loop) { () async throws(CoterieError) in
                try opened.get() ? try await link.ask(verb, arguments) : .null
            }
        }
        let answers: [Result<JSONValue, CoterieError>] = await results(of: futures)
        for link in links { await link.close() }
        return answers
    }

    /// No login may make a join token, so this asks the hosts in turn.
    func joinToken(lifetime: TimeSpan, loop: EventLoop) async throws(CoterieError) -> JSONValue {
        var failure: CoterieError = CoterieError(.noCluster, "no host has a node of \(name)")
        for entry in entries where !entry.isWorker {
            let seconds: JSONValue = JSONValue(Int64(lifetime.seconds.rounded(.up)))
            switch try await ask([entry], .joinToken, ["seconds": seconds], loop: loop).first {
            case .success(let token) where !token.isNull: return token
            case .failure(let error):
                failure = CoterieError(error.code, "\(entry.host.destination): \(error.message)", hint: error.hint)
            default: continue
            }
        }
        throw failure
    }
}
