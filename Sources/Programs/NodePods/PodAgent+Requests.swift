// What clients and containers ask about single pods of this node.
import EventLoop
import Model
import NodeCore
import PodCore
import Pods
import Protocol
import Scheduling

extension PodAgent {
    /// The runtime's key for the latest run of a pod on this node.
    package func latestRun(of pod: String) -> String? { machine.latestRun(of: pod)?.text }

    /// The cluster's latest record of a pod on this node.
    package func lastRecord(of pod: String) -> PodRecord? {
        machine.assigned?.first { $0.name == pod } ?? machine.latestRun(of: pod).flatMap(machine.record)
    }

    /// The cluster's latest record of this run of a pod.
    package func record(ofRun key: String) -> PodRecord? { RunKey(text: key).flatMap(machine.record) }

    package func handover(of pod: String) -> LeaderHandover? { machine.latestRun(of: pod).flatMap(machine.handover) }

    /// The runtime's current specification and status of a pod on this node. They may be newer than what the cluster
    /// knows.
    package func present(_ pod: String) -> (PodSpec, PodStatus)? {
        guard let key = latestRun(of: pod), let spec = runtime?.spec(key: key), let status = runtime?.status(key: key)
        else { return nil }
        return (spec, status)
    }

    /// Shows in the pod's status that a container's work does not progress. An empty `text` removes the notice of this kind.
    package func note(_ kind: ContainerNotice.Kind, of pod: String, container: String, text: String) {
        guard let key = machine.latestRun(of: pod) else { return }
        if reporter.note(kind, of: key, machine.record(of: key), container: container, text: text) {
            input(.noticesChanged(key))
        }
    }

    package func noteHeartbeat(of pod: String) {
        if let key = machine.latestRun(of: pod) { input(.heartbeat(key)) }
    }

    package func noteUnkillable(in pod: String, container: String) {
        if let key = latestRun(of: pod) { runtime?.noteUnkillable(key: key, container: container) }
    }

    package func watchSilence(_ rules: SilenceRules) { input(.watchSilence(rules)) }

    /// Reports the pods whose containers have recovered.
    package func reviewNotices() {
        guard !machine.isStopping else { return }
        for key in reporter.runsWithNotices where reporter.updateNotices(key, machine.record(of: key)) {
            input(.noticesChanged(key))
        }
    }

    /// Runs a command in a container of a pod on this node.
    package func exec(_ pod: String, _ request: ExecRequest, by submitter: String?) throws(CoterieError) -> ExecSession
    {
        guard let runtime, let key = latestRun(of: pod) else {
            throw CoterieError(.notFound, "the pod \(pod) does not run here")
        }
        // Only the owner of a `--here` job may run commands in its pods. Check that now and not when the client
        // connects, because the pod may since have been replaced by one of the same name.
        if let here = runtime.spec(key: key)?.here, here.owner != submitter {
            throw here.refusal(concerning: "the pod \(pod)")
        }
        return try runtime.exec(
            key: key, container: request.container, command: request.command, hasInput: request.hasInput,
            terminal: request.terminal.map {
                ExecTerminal(rows: $0.rows, columns: $0.columns, kind: request.terminalKind)
            })
    }

    /// Connects to a port on the localhost of a pod on this node.
    package func connect(_ pod: String, _ port: UInt16, then: @escaping (Result<ByteStream, CoterieError>) -> Void)
        throws(CoterieError)
    {
        guard let runtime, let key = latestRun(of: pod) else {
            throw CoterieError(.notFound, "the pod \(pod) does not run here")
        }
        try runtime.connect(key: key, port: port, then: then)
    }

    /// Reads the logs of a pod on this node. Without a reader, the request has been told why.
    package func logs(_ request: LogRequest) -> LogReader? {
        let query: PodLogQuery = request.query
        guard let runtime, let key = latestRun(of: query.pod) else {
            request.onEnd(CoterieError(.notFound, "the pod \(query.pod) has no logs here"))
            return nil
        }
        var options = LogOptions(
            tail: query.tail, since: query.since, previous: query.isPrevious, follow: query.follows,
            untilExit: query.attaches)
        options.spansRuns = query.spansRuns
        do throws(CoterieError) {
            return try runtime.logs(
                key: key, container: query.container, options: options, onLines: request.onLines, onEnd: request.onEnd)
        } catch {
            request.onEnd(error)
            return nil
        }
    }

}
