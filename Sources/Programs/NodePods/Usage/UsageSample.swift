// One reading of a node's counters, and the rates between two readings. Whatever is unknown is null in the documents.
import Model
import Pods
import Wire

package struct UsageSample: Sendable {
    package struct Container: Sendable {
        package var name: String
        package var limits: Resources
        package var counters: UsageCounters
    }

    package struct Pod: Sendable {
        /// Names this run of the pod.
        package var key: String
        package var name: String
        /// When the counters were read, in seconds of a monotonic clock.
        var time: Double
        package var counters: UsageCounters
        /// The containers that are running.
        package var containers: [Container]
        /// The throttled time, summed over all containers that have run, including those that have ended.
        var throttledSeconds: Double?
    }

    var time: Double
    var machine: MachineCounters
    var disk: (total: Int, free: Int)?
    package var pods: [Pod]

    /// The cores that the whole machine has used on average.
    func cpu(since earlier: UsageSample) -> Double? {
        // The kernel counts in ticks, which can add up to a little more than the machine has.
        rate(from: earlier.machine.cpuSeconds, to: machine.cpuSeconds, in: time - earlier.time)
            .map { min($0, machine.cores.map(Double.init) ?? $0) }
    }

    /// The statistics of the whole machine, as JSON members. The list of pods is not included.
    package func members(since earlier: UsageSample) -> JSONMembers {
        JSONMembers.pairs([
            "cpu": JSONValue(statistic: cpu(since: earlier)), "cpuSeconds": JSONValue(statistic: machine.cpuSeconds),
            "machineCores": JSONValue(count: machine.cores), "memoryBytes": JSONValue(count: machine.memoryBytes),
            "machineMemoryBytes": JSONValue(count: machine.totalMemoryBytes),
            "diskBytes": JSONValue(count: disk?.total), "diskFreeBytes": JSONValue(count: disk?.free),
        ])
    }
}

extension UsageSample.Pod {
    package func members(since earlier: UsageSample.Pod?) -> JSONMembers {
        let seconds: Double = time - (earlier?.time ?? time)
        let parts: [JSONValue] = containers.map { container in
            let before: UsageCounters? = earlier?.containers.first { $0.name == container.name }?.counters
            let throttled: Double? = rate(
                from: before?.throttledSeconds, to: container.counters.throttledSeconds, in: seconds)
            return [
                "name": .string(container.name),
                "cpu": JSONValue(
                    statistic: rate(from: before?.cpuSeconds, to: container.counters.cpuSeconds, in: seconds)),
                "cpuLimit": JSONValue(statistic: container.limits.cpuMilli.map(cores)),
                "throttled": JSONValue(statistic: throttled.map { min(1, $0) }),
                "memoryBytes": JSONValue(count: container.counters.memoryBytes),
                "memoryLimitBytes": JSONValue(count: container.limits.memoryBytes),
            ]
        }
        return .pairs([
            "name": .string(name),
            "cpu": JSONValue(statistic: rate(from: earlier?.counters.cpuSeconds, to: counters.cpuSeconds, in: seconds)),
            "cpuSeconds": JSONValue(statistic: counters.cpuSeconds),
            "cpuLimit": JSONValue(statistic: limit(\.cpuMilli).map(cores)),
            "throttled": JSONValue(mostThrottledOf: parts), "throttledSeconds": JSONValue(statistic: throttledSeconds),
            "memoryBytes": JSONValue(count: counters.memoryBytes),
            "memoryLimitBytes": JSONValue(count: limit(\.memoryBytes)), "containers": .array(parts),
        ])
    }

    /// A pod has a limit only if each of its containers has one.
    private func limit(_ part: KeyPath<Resources, UInt64?>) -> UInt64? {
        let limits: [UInt64] = containers.compactMap { $0.limits[keyPath: part] }
        return limits.isEmpty || limits.count < containers.count ? nil : limits.reduce(0, &+)
    }
}

package func cores(_ milli: UInt64) -> Double { Double(milli) / 1_000 }

/// The increase of a counter per second. Nil if a value is unknown or the counter has fallen, as one from /proc does
/// when a container restarts.
package func rate(from earlier: Double?, to later: Double?, in seconds: Double) -> Double? {
    guard let earlier, let later, later >= earlier, seconds > 0 else { return nil }
    return (later - earlier) / seconds
}

extension JSONValue {
    /// Rounded to thousandths.
    package init(statistic: Double?) { self = statistic.map { .double(($0 * 1_000).rounded() / 1_000) } ?? .null }

    package init(count: (some BinaryInteger)?) { self = count.map { JSONValue($0) } ?? .null }

    package init(mostThrottledOf parts: [JSONValue]) {
        self.init(statistic: parts.compactMap { $0["throttled"]?.doubleValue }.max())
    }
}
