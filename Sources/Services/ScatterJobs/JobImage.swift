// On container workers, each run of a job is pinned to one image. The pin is in the node selectors of the job's pods, so the
// scheduler obeys it and the cache's recipe covers it. ``ImageChoice`` decides on the image.
import Model
import Scheduling
import Wire

public struct JobImage: TaggedRecord, Sendable {
    /// Set by the node that takes the job, if its cluster has container workers.
    public var isNeeded: Bool = false
    /// Empty until the first pin.
    var identity: String = ""
    /// The job's run and epoch at the last pin.
    fileprivate var run: Int = 0
    fileprivate var epoch: Int = 0

    public static var absent: JobImage { JobImage() }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &isNeeded)
        field(2, &identity)
        field(3, &run)
        field(4, &epoch)
    }
}

extension PodSpec {
    public internal(set) var workerImage: String? {
        get { nodeSelector[ContainerWorkers.imageTag] }
        set { nodeSelector[ContainerWorkers.imageTag] = newValue }
    }
}

extension ScatterJob {
    /// Whether the job gets no pods yet, because this run has no pin.
    var awaitsImage: Bool { image.isNeeded && (image.identity.isEmpty || image.run != run) }

    /// True until a root of this run has started. From then on, clients may have results that the record does not show.
    var mayChangeImage: Bool { awaitsImage || image.isNeeded && image.epoch == epoch }

    /// Whether the node could run the job's leaves if the job had that node's image.
    func suits(_ node: NodeView) -> Bool {
        guard var leaf = leafPod else { return false }
        leaf.workerImage = spec.nodeSelector[ContainerWorkers.imageTag]
        return node.selects(leaf)
    }

    mutating func pin(to identity: String, now: UInt64) -> SchedulingResult {
        guard !state.isTerminal, mayChangeImage, awaitsImage || identity != image.identity else { return .unchanged }
        guard (1...Limits.tagBytes).contains(identity.utf8.count), var root = rootPod, var leaf = leafPod else {
            return invalid("image")
        }
        root.workerImage = identity
        leaf.workerImage = identity
        guard root.fitsCodec, leaf.fitsCodec else {
            return finish(
                JobEnd(.failed, because: "its pods have no room for the workers' image (use fewer tags)"), now: now)
        }
        for warning in warnings(aboutImage: identity) where provenance?.inherited.contains(warning) == false {
            provenance?.inherited.insert(warning, at: 0)
        }
        image = JobImage(isNeeded: true, identity: identity, run: run, epoch: epoch)
        return forgettingStaleKeys { job in
            job.rootPod = root
            job.leafPod = leaf
            return .done
        }
    }

    private func warnings(aboutImage identity: String) -> [StageWarning] {
        var texts: [String] = []
        if !image.identity.isEmpty, identity != image.identity, !done.isEmpty {
            texts.append(
                "gather \(id): \(done.count) of \(shardCount) shards keep the results that they made in an earlier image "
                    + "(submit a new job to run all in this one)")
        }
        if spec.cache, ContentDigest(identity) == nil {
            texts.append(
                "the digest of the workers' image \(identity) is unknown, so --cache would reuse stale results if that tag "
                    + "is pushed again (name the image by its digest)")
        }
        return texts.map { StageWarning($0) }
    }
}
