/// The makers of the GPUs that nodes give to pods. The raw values are stored.
public enum GPUVendor: UInt8, Hashable, Sendable, CaseIterable {
    case nvidia = 1, amd = 2

    /// The vendor's resource name in manifests, which is also its kind in Container Device Interface files.
    public var resource: String { "\(self).com/gpu" }

    /// The resource that a GPU of any vendor satisfies, which is what `--gpus` asks for.
    public static let anyResource: String = "coterie.internal/gpu"
    /// The maximum number of GPUs of one container, and of one node.
    public static let countLimit: UInt64 = 64
}

extension PodSpec {
    /// The vendor that the pod's containers ask for; nil if any will do.
    public var gpuVendor: GPUVendor? {
        allContainers.lazy.filter { $0.resources.gpus > 0 }.compactMap(\.resources.gpuVendor).first
    }
}
