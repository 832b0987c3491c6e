// The limits that a retry must raise, because it would otherwise fail in the same way.
import Model

extension ScatterJob {
    /// Options of `gather retry` that double each limit which this failed job has reached.
    public var raisedLimits: [String] {
        func doubled(_ limit: TimeSpan) -> TimeSpan { .milliseconds(2 * max(1, limit.milliseconds)) }
        var options: [String] = []
        if spec.resources.memoryBytes > 0, failures.contains(where: { $0.cause == .outOfMemory }) {
            options.append("--memory \(2 * max(1, spec.resources.memoryBytes >> 20))MiB")
        }
        if let limit = spec.shardTimeout, failures.contains(where: { $0.cause == .timedOut }) {
            options.append("--shard-timeout \(doubled(limit))")
        }
        if let limit = spec.deadline, end.deadlinePassed { options.append("--deadline \(doubled(limit))") }
        return options
    }
}
