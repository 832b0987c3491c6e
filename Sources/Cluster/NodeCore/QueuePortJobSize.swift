// The size limit for jobs that arrive through beanstalkd's protocol.
import Model
import Protocol
import Queues

extension NodeCore {
    /// The `job-size` of a tube, as far as this node has applied the log.
    public func jobSize(ofTube tube: String) -> Int {
        Int(clamping: (state.queues.settings(tube: tube) ?? TubeSettings()).jobSize)
    }

    /// If a job of this put exceeds its tube's `job-size`, raises that setting to ``NodeOptions/queueJobBytes``. The
    /// new setting goes through the log ahead of the put, so that replaying the log does not depend on this node's
    /// option.
    mutating func makeRoom(for command: StateCommand) {
        guard let limit = options.queueJobBytes, case .queue(.put(let jobs)) = command else { return }
        let large = jobs.filter { $0.body.count > Limits.jobBytes && $0.body.count > jobSize(ofTube: $0.tube) }
        for tube in Set(large.map(\.tube)).sorted() {
            submit(.queue(.setTube(name: tube, settings: ["job-size": "\(limit)"])))
        }
    }
}
