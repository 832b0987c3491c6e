// The heartbeats that roots and leaves send their own node, and the node's watch on them. Replaces `ProgressReporter` and
// the agent's timer.
import Model
import NodeCore
import PodCore
import Scheduling

extension World {
    private static let watchInterval: TimeSpan = .milliseconds(500)

    /// Call this while the pod's process handles events.
    /// - Parameter next: when the process sends its next heartbeat, by the host's clock.
    func sendHeartbeat(from place: PodPlace, next: inout MonotonicTime) throws {
        let host: SimulatedHost = hosts[place.host]
        guard host.life == place.life, next <= host.localTime(now) else { return }
        next = host.localTime(now) + SilenceRules.heartbeatInterval
        try host.pods?.input(.heartbeat(place.key))
    }

    func watchHeartbeats() throws {
        guard now - scatter.watchedAt >= World.watchInterval else { return }
        scatter.watchedAt = now
        for host in hosts where isWorking(host.index) {
            if let rules = host.core?.silenceRules { try host.pods?.input(.watchSilence(rules)) }
        }
    }
}
