// Connects the node's part of the log store to pods, other nodes and readers.
import CentralLogs
import EventLoop
import Glibc
import Membership
import Model
import NodeCore
import NodeDocuments
import Protocol
import Replicas
import Scheduling
import Sidecar
import Transport

extension Agent {
    /// Marks the stored lines of a pod that may have printed the results of scatter jobs.
    private static let resultsLabel: String = "coterie.internal/results"

    /// Serves a stream to the log store. Returns false for other services.
    func serveLogs(_ service: String, _ link: FrameLink, _ authority: Authority) throws(CoterieError) -> Bool {
        var source: LogSource?
        switch service {
        case LogService.write:
            guard case .pod(let pod) = authority else {
                throw CoterieError(.notAllowed, "only a pod can write logs, under its own name")
            }
            source = logSource(of: pod, pods.lastRecord(of: pod))
        case LogService.peer:
            if let refusal = decide(.replicas, authority, from: .stream(link.stream.stream.peerText)) { throw refusal }
        default: return false
        }
        try logStore().serve(link, for: source)
        return true
    }

    /// Answers `stored-logs?…`. The caller has checked the permission.
    func queryLogs(_ parameters: String, for id: RequestID, _ viewer: Authority) {
        do throws(CoterieError) {
            var query: LogQuery = try LogQuery(parameters)
            if !core.showsPrintedResults(to: viewer) { query = try query.excluding(label: Agent.resultsLabel) }
            let reply = LogReply(loop: loop) { [weak self] in self?.clients.respond(id, $0) }
            try logStore().query(query) { reply.send($0) }
        } catch { clients.respond(id, .failure(error)) }
    }

    /// Stores the last log lines of a failed pod if it belongs to a Job. The Job will replace or delete the pod, and
    /// its log files would be lost.
    func keepLogs(ofFailed pod: PodRecord, in directory: String) {
        if logSource(of: pod.name, pod).workloads.first?.hasPrefix("job/") == true { keepLogs(of: pod, in: directory) }
    }

    /// Stores the end of the logs of a pod that has stopped. The store drops the lines that it has already.
    func keepLogs(of pod: PodRecord, in directory: String) {
        let tail = LogTail(directory: directory, containers: pod.spec.allContainers.map(\.name))
        keep(tail, from: logSource(of: pod.name, pod))
    }

    /// Arranges that the logs of pods with a log sidecar are stored after a crash of this host. See ``LeftLogs``.
    func wireLeftLogs() {
        pods.onPrepared = { [weak self] key, pod, logs in
            guard let self, pod.spec.hasLogSidecar else { return }
            let source: LogSource = logSource(of: pod.name, pod)
            let names: [String] = pod.spec.allContainers.map(\.name)
            guard !leftLogs.writeNote(key: key, source: source, logs: logs, containers: names) else { return }
            log(.warning, "the logs of the pod \(pod.name) will not be stored after a crash: \(errnoText())")
        }
        pods.onTakenOver = { [weak self] running in
            for (source, tail) in self?.leftLogs.take(except: running) ?? [] { self?.keep(tail, from: source) }
        }
    }

    private func keep(_ tail: LogTail, from source: LogSource) {
        loop.blocking {
            tail.entries()
        } then: { [weak self] entries in
            do throws(CoterieError) { if !entries.isEmpty { try self?.logStore().append(entries, from: source) } } catch
            {
                self?.log(.warning, "the logs of the pod \(source.pod) are not kept: \(error)")
            }
        }
    }

    /// Keeps the log store running if the disk has stored logs, so that they expire and are replicated even if no pod
    /// writes any. Called twice a second.
    func followLogs() {
        guard logs != nil || access(directory.logsPath, F_OK) == 0 else { return }
        _ = try? logStore()
    }

    /// Starts the store if necessary, and tells it the present members.
    private func logStore() throws(CoterieError) -> LogThread {
        guard !stopped else { throw CoterieError(.unavailable, "the node is stopping") }
        let store: LogThread = if let logs { logs } else { try startLogStore() }
        logs = store
        let others: [GossipMember] = core.membership.members.filter {
            $0.id != directory.id && $0.state != .left && ($0.state.isPresent || !core.isWorker($0.id))
        }
        let peers: [ReplicaPeer] = others.map { member in
            // A node that gossip only suspects still counts as alive. Otherwise the store would acknowledge new log
            // lines with only one copy, and queries would miss the lines that this node holds.
            let isAlive: Bool = member.state.isPresent && core.condition(of: member.id) != .givenUp
            var peer = ReplicaPeer(id: member.id, name: member.name, address: member.address, isAlive: isAlive)
            peer.keepsCopies = !core.givesUpCopies(member.id)
            return peer
        }
        store.follow(peers, key: broker.key, keepsCopies: !core.givesUpCopies(directory.id))
        return store
    }

    private func startLogStore() throws(CoterieError) -> LogThread {
        try LogThread(
            loop: loop, node: directory.id, directory: directory.logsPath, limits: options.logLimits, key: broker.key,
            log: { [agentLog] in agentLog.write(.warning, $0) })
    }

    func logSource(of pod: String, _ record: PodRecord?) -> LogSource {
        var workloads: [String] = []
        if let record, case .pattern(let kind, let name) = record.owner {
            workloads = ["\(kind.lowercased())/\(name)"] + (core.cronJob(of: record).map { ["cronjob/" + $0] } ?? [])
        }
        let spec: PodSpec? = record?.spec ?? pods.present(pod)?.0
        var labels: [String: String] = spec?.labels ?? [:]
        if spec?.mayPrintResults == true { labels[Agent.resultsLabel] = "true" }
        return LogSource(pod: pod, node: options.name, workloads: workloads, labels: labels)
    }
}

/// Sendable, because `respond` is called on the agent's loop only.
private struct LogReply: @unchecked Sendable {
    let loop: EventLoop
    let respond: (ClientResponse) -> Void

    func send(_ result: Result<[UInt8], CoterieError>) {
        loop.post {
            switch result {
            case .success(let bytes): respond(.success(bytes))
            case .failure(let error): respond(.failure(error))
            }
        }
    }
}
