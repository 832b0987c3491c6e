// What a command has found out about one host.
import CommandKit
import Model

struct HostState {
    /// The names under which this command has reached or tried the host. The first is the one to show and save.
    var spellings: [SSHHost]
    /// Whether the command names the host.
    var isNamed: Bool = false
    /// The entry that this machine's record has under one of these names.
    var hint: HostList.Entry?
    /// The node that the host has, or should have.
    var entry: HostList.Entry?
    var isWorker: Bool = false
    /// Nil if the host has no directory, or has not answered. Only `failure` tells these apart.
    var identity: NodeIdentity?
    var failure: CoterieError?
    /// Its node, once this command has seen that run.
    var node: RunningNode?
    /// Asked only for a recovery.
    var runningPeers: [RunningNode]?
    var logEnd: LogEnd?

    var host: SSHHost { spellings[0] }
    var name: String { host.destination }
    /// Whether the name is known to mean the right machine here, as opposed to one from the cluster's list.
    var isVouchedFor: Bool { isNamed || hint?.isLearned == false }
    var mark: String? { identity?.mark }
    var id: String? { identity?.id }
    /// Whether the host has said that it has a node.
    var hasNode: Bool { identity?.hasNode ?? false }
    var wasRunning: Bool { identity?.isRunning ?? false }
    /// The status of its agent before this command, if that ran.
    var status: AgentStatus? { identity?.live?.status }
}

extension [HostState] {
    var names: String { map(\.name).joined(separator: ", ") }
}
