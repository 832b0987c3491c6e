// `coterie down` for a cluster that `coterie up --hosts` has started.
import ClusterCommands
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
            survey.hosts.filter(\.isNamed).tellFailures()
            await survey.close()
            throw error
        }
    }

    private func stop(_ survey: HostsSurvey, deleting: Bool) async throws(CoterieError) -> JSONValue {
        let steps: HostsSurvey.Steps = survey.steps(try survey.plan.down(deleting: deleting))
        let ending: [ClusterHost] = steps.hosts(.stop, .stopAndForget, .delete)
        await ending.each(on: loop) { $0.work = (try? await $0.link.ask(Request.Work())) ?? RunningWork() }
        let work: RunningWork = RunningWork(ending.map(\.work))
        work.announce()
        if work.hasCheckpoints {
            await ending.each(on: loop) {
                _ = try? await $0.link.ask(Request.SaveCheckpoints(work: work), extra: work.wait)
            }
        }
        await survey.carryOut(steps)
        survey.hosts.tellFailures()
        let (unlisted, workers): ([String], [String]) = survey.plan.unlisted(deleting: deleting)
        if !workers.isEmpty {
            writeWarning("these nodes go on, because up did not start them: \(workers.joined(separator: ", "))")
        }
        for name in unlisted {
            writeError(
                "coterie: \(name): its host is not in the cluster's list "
                    + "(if up has started it, name it with --hosts; otherwise stop it there)")
        }
        let left: [ClusterHost] = survey.hosts.filter { $0.failure != nil }
        if deleting, case let places = survey.leftBehind, !places.isEmpty {
            writeWarning("removed hosts may still have data in \(places.joined(separator: ", ")) (delete it there)")
        }
        for host in survey.hosts where deleting && !survey.isOurs(host) {
            guard let id = host.entry?.tunnel?.id else { continue }
            let when: String = host.failure == nil ? "its directory is gone" : "it was not reached"
            writeWarning(
                "\(host.name) may keep the cluster's key, because \(when) (\(HostedTunnels.advice(onLineOf: id)))")
        }
        let isRecorded: Bool = survey.cluster.isRecorded
        if isRecorded, deleting, left.isEmpty {
            try record.remove()
        } else if isRecorded {
            // Deleted hosts stay in the record, so that the next attempt believes that their directories are gone.
            try survey.saveRecord(of: survey.hosts)
        }
        return [
            "name": .string(isRecorded ? record.shownName : record.cluster),
            "stopped": JSONValue(survey.hosts.count(where: \.wasStopped)),
            "deleted": .bool(deleting), "unreached": .strings(left.map(\.name) + unlisted),
            "stoppedShards": .int(work.shards),
            "hosts": .strings(isRecorded ? [] : survey.hosts.filter(survey.isOurs).map(\.name)),
        ]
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
