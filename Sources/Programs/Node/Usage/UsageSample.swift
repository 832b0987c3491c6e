// One reading of a node's counters, and the rates between two readings. Whatever is unknown is null in the documents.
import Model
import Pods
import Wire

struct UsageSample: Sendable {
    struct Container: Sendable {
        var name: String
        var limits: Resources
        var counters: UsageCounters
    }

    struct Pod: Sendable {
        /// Names this run of the pod.
        var key: String
        var name: String
        /// When the counters were read, in seconds of a monotonic clock.
        var time: Double
        var counters: UsageCounters
        /// Those that run.
        var containers: [Container]
        /// Of all containers that have run.
        var throttledSeconds: Double?
    }

    var time: Double
    var machine: MachineCounters
    var disk: (total: Int, free: Int)?
    var pods: [Pod]

    /// The cores that the whole machine has used on average.
    func cpu(since earlier: UsageSample) -> Double? {
        // The kernel counts in ticks, which can add up to a little more than the machine has.
        rate(from: earlier.machine.cpuSeconds, to: machine.cpuSeconds, in: time - earlier.time)
            .map { min($0, machine.cores.map(Double.init) ?? $0) }
    }

    /// The node's figures without its pods.
    func members(since earlier: UsageSample) -> [JSONValue.Member] {
        [
            .init("cpu", JSONValue(figure: cpu(since: earlier))),
            .init("cpuSeconds", JSONValue(figure: machine.cpuSeconds)),
            .init("machineCores", JSONValue(count: machine.cores)),
            .init("memoryBytes", JSONValue(count: machine.memoryBytes)),
            .init("machineMemoryBytes", JSONValue(count: machine.totalMemoryBytes)),
            .init("diskBytes", JSONValue(count: disk?.total)), .init("diskFreeBytes", JSONValue(count: disk?.free)),
        ]
    }
}

extension UsageSample.Pod {
    func members(since earlier: UsageSample.Pod?) -> [JSONValue.Member] {
        let seconds: Double = time - (earlier?.time ?? time)
        let parts: [JSONValue] = containers.map { container in
            let before: UsageCounters? = earlier?.containers.first { $0.name == container.name }?.counters
            let throttled: Double? = rate(
                from: before?.throttledSeconds, to: container.counters.throttledSeconds, in: seconds)
            return [
                "name": .string(container.name),
                "cpu": JSONValue(
                    figure: rate(from: before?.cpuSeconds, to: container.counters.cpuSeconds, in: seconds)),
                "cpuLimit": JSONValue(figure: container.limits.cpuMilli.map(cores)),
                "throttled": JSONValue(figure: throttled.map { min(1, $0) }),
                "memoryBytes": JSONValue(count: container.counters.memoryBytes),
                "memoryLimitBytes": JSONValue(count: container.limits.memoryBytes),
            ]
        }
        return [
            .init("name", .string(name)),
            .init(
                "cpu", JSONValue(figure: rate(from: earlier?.counters.cpuSeconds, to: counters.cpuSeconds, in: seconds))
            ),
            .init("cpuSeconds", JSONValue(figure: counters.cpuSeconds)),
            .init("cpuLimit", JSONValue(figure: limit(\.cpuMilli).map(cores))),
            .init("throttled", JSONValue(mostThrottledOf: parts)),
            .init("throttledSeconds", JSONValue(figure: throttledSeconds)),
            .init("memoryBytes", JSONValue(count: counters.memoryBytes)),
            .init("memoryLimitBytes", JSONValue(count: limit(\.memoryBytes))), .init("containers", .array(parts)),
        ]
    }

    /// A pod has a limit only if each of its containers has one.
    private func limit(_ part: KeyPath<Resources, UInt64?>) -> UInt64? {
        let limits: [UInt64] = containers.compactMap { $0.limits[keyPath: part] }
        return limits.isEmpty || limits.count < containers.count ? nil : limits.reduce(0, &+)
    }
}

func cores(_ milli: UInt64) -> Double { Double(milli) / 1_000 }

/// Nil also if the counter has fallen, as one from /proc does when a container restarts.
func rate(from earlier: Double?, to later: Double?, in seconds: Double) -> Double? {
    guard let earlier, let later, later >= earlier, seconds > 0 else { return nil }
    return (later - earlier) / seconds
}

extension JSONValue {
    /// Rounded to thousandths.
    init(figure: Double?) { self = figure.map { .double(($0 * 1_000).rounded() / 1_000) } ?? .null }

    init(count: (some BinaryInteger)?) { self = count.map { JSONValue($0) } ?? .null }

    init(mostThrottledOf parts: [JSONValue]) {
        self.init(figure: parts.compactMap { $0["throttled"]?.doubleValue }.max())
    }
}
