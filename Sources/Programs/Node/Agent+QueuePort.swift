// What the queue port needs from the rest of the agent: size limits, drain mode, pods' links, and the other nodes.
import Membership
import Model
import NodeCore

extension Agent {
    func wireQueuePort() {
        if let limit = options.queueJobBytes {
            queueServer.jobLimit = limit
        } else {
            // Queue sessions are `Sendable` and need a `Sendable` closure, but this agent uses them only on its own
            // loop.
            nonisolated(unsafe) let jobSize = { [weak self] (tube: String) in self?.core.jobSize(ofTube: tube) ?? 0 }
            queueServer.jobSizeOfTube = { jobSize($0) }
        }
        queueServer.isCutOff = { [weak self] in self?.core.isCutOff(for: QueueServer.outcomeTimeout) ?? false }
        broker.onQueueLink = { [weak self] stream, pod in self?.queueServer.serve(link: stream, of: pod) }
        queueServer.knowsPermissions = { [weak self] pod in
            self?.core.podNode(pod) != nil || self?.core.isCurrent == true
        }
        queueServer.remoteTubes.peers = { [weak self] in
            guard let self else { return nil }
            let others = core.membership.members.filter {
                self.core.condition(of: $0.id).isReachable && $0.id != self.directory.id
            }
            return (others.map(\.address), watches.key)
        }
    }

    /// Starts beanstalkd's drain mode, which lasts until the process ends: the queue port refuses every put.
    public func refusePuts() {
        queueServer.refusesPuts = true
        log(.warning, "drain mode: the queue port refuses new jobs until the next start")
    }
}
