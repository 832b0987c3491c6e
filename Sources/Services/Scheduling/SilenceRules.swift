// Roots and leaves of scatter jobs send their own node a heartbeat. No link lies between them, so a node that is healthy
// and hears none knows that the process itself is stuck.
import Model

/// Which pods of a node must send heartbeats.
public struct SilenceRules: Sendable {
    public static let heartbeatInterval: TimeSpan = .seconds(2)
    /// A pod's status shows a silence from this length on. No shorter silence ends a pod, unless it is ``leased``.
    public static let noticeTime: TimeSpan = .seconds(10)
    /// The silence that ends a ``leased`` pod whose lease may be over.
    public static let fencingTime: TimeSpan = .seconds(5)

    /// For how long each pod may be silent, by its name.
    public var limits: [String: TimeSpan]
    /// False while the node has a fault or no leader. The rules for nodes apply then, and no silence counts.
    public var isHealthy: Bool
    /// The leaves whose shards move when their lease of a shared directory ends. A stuck one cannot stop its command then,
    /// so its silence always counts.
    public var leased: Set<String> = []

    public init(limits: [String: TimeSpan], isHealthy: Bool) { (self.limits, self.isHealthy) = (limits, isHealthy) }
}

extension PodStatus {
    /// The reason of a pod that runs, and whose heartbeats are missing.
    public static let silent: String = "Silent"
    /// The reason of a pod that its node has killed for that.
    public static let unresponsive: String = "Unresponsive"

    /// False while a container waits for its start or restart, which may be the one that sends the heartbeats.
    public var hasAllProcesses: Bool {
        phase == .running && !containers.contains { if case .waiting = $0.state { !$0.isInit } else { false } }
    }
}
