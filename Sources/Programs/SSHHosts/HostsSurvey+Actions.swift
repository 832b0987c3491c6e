// Carries out the decisions of a ``HostsPlan``. No other code deletes, resets or recovers a host's node.
import CommandKit
import Model

extension HostsSurvey {
    /// A decision of the present ``plan``, by host.
    typealias Steps = [(host: ClusterHost, action: HostAction)]

    func steps(_ actions: [HostAction]) -> Steps {
        precondition(actions.count == hosts.count, "a plan has an action for each host")
        return Array(zip(hosts, actions))
    }

    /// Acts on all these hosts at once. A host on which that fails gets the error as its failure. Nodes that are to start
    /// are only made ready for that.
    func carryOut(_ steps: Steps) async {
        await steps.map(\.host).each(on: loop) { [self] host throws(CoterieError) in
            for step in steps where step.host === host { try await carryOut(step.action, on: host) }
        }
        await drop(steps.hosts(.ignore))
        await forget(steps.hosts(.forget, .stopAndForget))
    }

    private func carryOut(_ action: HostAction, on host: ClusterHost) async throws(CoterieError) {
        switch action {
        case .leave, .ignore, .forget, .start: break
        case .fail(let error): throw error
        case .found: found()
        case .stop, .stopAndForget:
            if list[host.id] != nil { _ = try? await host.link.ask(Request.StoreList(list: list)) }
            try await stop(host, isRemoved: action == .stopAndForget)
        case .delete:
            // The list has the removed nodes, whose lines a shared home may still have.
            if host.identity?.hasTunnels == true { _ = try? await host.link.ask(Request.StoreList(list: list)) }
            try await stop(host, deletes: true)
        case .restart:
            writeError("coterie: \(host.name) has a new address, so its node starts again")
            try await stop(host)
            host.state.identity = try await host.link.ask(Request.Identify())
        case .findRunningPeers: host.state.runningPeers = try await host.link.ask(Request.RunningPeers()).peers
        case .readLog:
            try await stop(host)
            host.state.logEnd = try await host.link.ask(Request.EndOfLog())
        case .reset:
            let previous: String = try await host.link.ask(Request.Reset()).previous
            let why: String = host.runningPeers == nil ? "was removed" : "is reset"
            writeError("coterie: \(host.name) \(why), and joins as a new node; its old state is in \(previous)")
            host.state.failure = nil
            host.state.node = nil
            host.tunnel = nil
            host.state.identity = try await host.link.ask(Request.Identify())
        case .recover:
            for damage in try await host.link.ask(Request.Recover()).damage {
                writeWarning("lost by damage: \(damage)")
            }
        }
    }

    private func stop(_ host: ClusterHost, deletes: Bool = false, isRemoved: Bool = false) async throws(CoterieError) {
        let answer: StopAnswer = try await host.link.ask(
            Request.Stop(deletes: deletes, isRemoved: isRemoved, work: host.work), extra: host.work.wait)
        if let note = answer.note { writeWarning("\(host.name): \(note)") }
        host.wasStopped = answer.wasRunning
    }
}

extension HostsSurvey.Steps {
    func hosts(_ actions: HostAction...) -> [ClusterHost] { filter { actions.contains($0.action) }.map(\.host) }
}
