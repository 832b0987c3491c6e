// Validates the changes that a retry makes to a job, and applies them to the job's pods. `RetryChanges` itself is
// generated. A retry command cannot supply a new pod specification. It only edits the resource limits and the node
// selector (tags) of the stored one, so the job gains no privilege that its submitter did not have.
import Model
import Wire

extension RetryChanges {
    /// The most bytes in the name or the value of a tag.
    private static let tagBytes: Int = 1_024

    /// Why no job can take these changes; nil if they are valid.
    public var violation: String? { rangeViolation ?? variableViolation ?? tagViolation }

    /// Why the node selector is invalid; nil if it is valid. A pod with these tags must stay within the limits of its
    /// codec.
    private var tagViolation: String? {
        guard let nodeSelector else { return nil }
        let sizes: ClosedRange<Int> = 0...RetryChanges.tagBytes
        let isValid: Bool = nodeSelector.allSatisfy { name, value in
            !name.isEmpty && sizes.contains(name.utf8.count) && sizes.contains(value.utf8.count)
        }
        guard !isValid || nodeSelector.count > PodLimits.labels else { return nil }
        return
            "a job selects nodes by at most \(PodLimits.labels) tags, each with a name, and of at most \(sizes.upperBound) bytes"
    }

    private var variableViolation: String? {
        let invalid: [String] = environment.filter { name, value in
            !(1...1_024).contains(name.utf8.count) || name.utf8.contains(UInt8(ascii: "="))
                || name.utf8.contains(0) || value.utf8.contains(0) && !SealedVariable.isSealed(value)
                || value.utf8.count > PodLimits.textBytes
        }.keys.sorted()
        return invalid.first.map { "the variable \($0.clipped(80).debugDescription) has an invalid name or value" }
    }

    /// The job's pods after these changes; nil if one would become too large to be stored.
    public func pods(of job: ScatterJob) -> (root: PodSpec?, leaf: PodSpec?)? {
        guard var root = job.rootPod, var leaf = job.leafPod else { return (job.rootPod, job.leafPod) }
        apply(to: &leaf, sharesSlots: job.spec.sharesSlots)
        guard let nodeSelector else { return (root, leaf) }
        // Replace only the job's own tags, and keep those that a pod template has added.
        leaf.nodeSelector = leaf.nodeSelector.filter { job.spec.nodeSelector[$0.key] == nil }.merging(nodeSelector) {
            $1
        }
        // The root of a job with a shared directory needs that directory too, so it uses the same nodes as the leaves.
        if root.sharesDirectory { root.nodeSelector = nodeSelector }
        return root.fitsCodec && leaf.fitsCodec ? (root, leaf) : nil
    }

    /// Gives the leaf's container the limits that a new job would get.
    private func apply(to leaf: inout PodSpec, sharesSlots: Bool) {
        guard var resources: Resources = leaf.containers.first?.resources else { return }
        if let memoryBytes {
            let limit: UInt64? = memoryBytes > 0 ? memoryBytes + ScatterGatherSpec.leafOverheadBytes : nil
            resources.memoryBytes = limit
            resources.requestedMemoryBytes = resources.requestedMemoryBytes.map { min($0, limit ?? $0) }
        }
        if let cpuMilli {
            let limit: UInt64? = cpuMilli > 0 ? cpuMilli : nil
            resources.cpuMilli = limit
            // A leaf that takes turns on its node's slots (one for each core) requests no CPU, because the slots
            // already reserve cores for each running shard.
            resources.requestedCPUMilli =
                sharesSlots && limit != nil ? 0 : resources.requestedCPUMilli.map { min($0, limit ?? $0) }
        }
        resources.gpus = gpus ?? resources.gpus
        leaf.containers[0].resources = resources
    }
}

extension PodSpec {
    /// Whether the pod can still be stored after its node selector has grown.
    var fitsCodec: Bool { nodeSelector.count <= PodLimits.labels && encoded.count <= PodLimits.specBytes }
}
