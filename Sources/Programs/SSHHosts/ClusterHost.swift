// One host of a command that works through ssh, and what the command has found out about it. Confined to the event loop.
import ClusterCommands
import CommandKit
import EventLoop
import Model

@dynamicMemberLookup
final class ClusterHost {
    let link: HostLink
    var state: HostState
    var facts: HostFacts?
    /// How the other hosts log in to it, once this command has prepared that.
    var tunnel: TunnelHost?
    /// See ``KeepAnswer/autostart``.
    var autostart: String?
    /// Whether this command has stopped a running node there.
    var wasStopped: Bool = false
    /// What `down` has found running there.
    var work: RunningWork = RunningWork()

    init(_ host: SSHHost, loop: EventLoop) {
        link = HostLink(host, loop: loop)
        state = HostState(spellings: [host])
    }

    subscript<Value>(dynamicMember path: KeyPath<HostState, Value>) -> Value { state[keyPath: path] }

    var address: String? { state.node?.address ?? state.status?.node.address ?? facts?.address }
}

extension [ClusterHost] {
    var names: String { map(\.name).joined(separator: ", ") }
    var sound: [ClusterHost] { filter { $0.failure == nil } }

    /// Runs a step on all of these hosts at once. A host whose step throws gets that error as its failure.
    func each(
        on loop: EventLoop, _ step: @escaping (ClusterHost) async throws(CoterieError) -> Void
    ) async {
        let futures: [LoopFuture<Void>] = map { host in
            LoopFuture(on: loop) { () async throws(CoterieError) in try await step(host) }
        }
        for case (let host, .failure(let error)) in zip(self, await results(of: futures)) { host.state.failure = error }
    }

    func tellFailures() {
        for host in self { if let failure = host.failure { writeError("coterie: \(host.name): \(failure)") } }
    }
}
