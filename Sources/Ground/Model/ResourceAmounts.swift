/// An amount of memory, CPU and GPUs: what a pod asks for, or what a node has.
public struct ResourceAmounts: Hashable, Sendable {
    public var memoryBytes: UInt64
    /// Thousandths of a CPU core.
    public var cpuMilli: UInt64
    public var gpus: UInt64
    /// The vendor of a node's GPUs.
    public var gpuVendor: GPUVendor?

    /// Amounts are capped at this value, so that the sum over all pods of a cluster does not overflow.
    private static let largest: UInt64 = 1 << 48

    public init(memoryBytes: UInt64 = 0, cpuMilli: UInt64 = 0, gpus: UInt64 = 0) {
        self.memoryBytes = memoryBytes
        self.cpuMilli = cpuMilli
        self.gpus = gpus
    }

    static func + (a: ResourceAmounts, b: ResourceAmounts) -> ResourceAmounts {
        ResourceAmounts(
            memoryBytes: min(a.memoryBytes + b.memoryBytes, largest), cpuMilli: min(a.cpuMilli + b.cpuMilli, largest),
            gpus: min(a.gpus + b.gpus, largest))
    }

    /// The maximum of the two amounts, for each resource.
    private func combined(_ other: ResourceAmounts) -> ResourceAmounts {
        ResourceAmounts(
            memoryBytes: max(memoryBytes, other.memoryBytes), cpuMilli: max(cpuMilli, other.cpuMilli),
            gpus: max(gpus, other.gpus))
    }

    /// The amounts that a pod needs on its node, by the rules of Kubernetes: the highest total at any moment, given
    /// that init containers run one at a time and that a sidecar keeps running beside all containers that start after
    /// it.
    fileprivate init(of pod: PodSpec) {
        var sidecars = ResourceAmounts()
        var highest = ResourceAmounts()
        for container in pod.initContainers {
            let sum = sidecars + ResourceAmounts(of: container.resources)
            highest = highest.combined(sum)
            if container.restartAlways { sidecars = sum }
        }
        self = highest.combined(pod.containers.reduce(sidecars) { $0 + ResourceAmounts(of: $1.resources) })
    }

    private init(of resources: Resources) {
        self.init(
            memoryBytes: min(resources.requestedMemoryBytes ?? resources.memoryBytes ?? 0, ResourceAmounts.largest),
            cpuMilli: min(resources.requestedCPUMilli ?? resources.cpuMilli ?? 0, ResourceAmounts.largest),
            gpus: min(resources.gpus, ResourceAmounts.largest))
    }
}

extension PodSpec {
    /// The amounts that must be free on a node that gets the pod.
    public var requests: ResourceAmounts { ResourceAmounts(of: self) }
}
