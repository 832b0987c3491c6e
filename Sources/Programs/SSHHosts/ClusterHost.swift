// One host of a command that works through ssh, and what the command has found out about it. Confined to the event loop.
import CommandKit
import EventLoop
import Model
import Wire

final class ClusterHost {
    let link: HostLink
    /// The names under which this command has reached or tried the host. The first is the one to show and save.
    var spellings: [SSHHost]
    /// Whether the command names the host.
    var isNamed: Bool = false
    /// The entry that this machine's record has under one of these names.
    var hint: HostList.Entry?
    /// The node that the host has, or should have.
    var entry: HostList.Entry?
    var isWorker: Bool = false
    /// The answers to the requests `identify` (null if there is no directory) and `look`.
    var identity: JSONValue = .null
    var facts: JSONValue = .null
    /// The field `node` in the status of its agent, once this command has seen that.
    var node: JSONValue = .null
    /// What starts the node at boot: an ``Autostart/Means``, `off` or `none`.
    var autostart: String?
    var failure: CoterieError?

    init(_ host: SSHHost, loop: EventLoop) {
        link = HostLink(host, loop: loop)
        spellings = [host]
    }

    var host: SSHHost { spellings[0] }
    var name: String { host.destination }
    /// Whether the name is known to mean the right machine here, as opposed to one from the cluster's list.
    var isVouchedFor: Bool { isNamed || hint?.isLearned == false }
    var mark: String? { identity["mark"]?.stringValue }
    var id: String? { identity["id"]?.stringValue }
    var isNew: Bool { identity["hasNode"] != true }
    var wasRunning: Bool { identity["running"] == true }
    var address: String? { (node["address"] ?? facts["address"])?.stringValue }
    /// The status of its agent before this command, if that ran.
    var status: JSONValue? { identity["live"]?["status"] }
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
        for case (let host, .failure(let error)) in zip(self, await results(of: futures)) { host.failure = error }
    }

    func tellFailures() {
        for host in self { if let failure = host.failure { writeError("coterie: \(host.name): \(failure)") } }
    }
}
