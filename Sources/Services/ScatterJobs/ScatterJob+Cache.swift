// The result cache, as far as the replicated record has it. There is no store beside the jobs: the cache is the results of the
// same owner's jobs with `cache`.
//
// A result's key has three parts. The nodes compare the *recipe*, because only they know the leaves' pod with its Secrets. The root
// hashes the *context*, which is the shipped files and the header, and each shard's input. It stores these hashes, and releases a shard
// to the leaves only after that, and only if no earlier job had its result.
import Model
import Scheduling
import Wire

/// The keys of a stretch of shards, which begins where the one before ends.
public struct CacheKeys: TaggedRecord, Sendable {
    /// From this feature level on, a job refers to the results that it reuses, instead of copying them.
    public static let referenceLevel: Int = 4

    public var blob = Blob.absent
    public var context = ContentDigest.absent
    public var endShard: Int = 0

    public init() {}
    public static var absent: CacheKeys { CacheKeys() }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &blob)
        field(2, &context)
        field(3, &endShard)
    }
}

/// What all shards of a job get, apart from data.
struct CacheRecipe: Equatable {
    private var spec: ScatterGatherSpec
    private var pod: PodSpec

    /// Takes everything and removes what cannot change a result, so that a new option counts until it is listed here.
    init?(of job: ScatterJob) {
        guard job.spec.cache, let leaf = job.leafPod else { return nil }
        (spec, pod) = (job.spec, leaf)
        let plain = ScatterGatherSpec.absent
        (spec.merge, spec.mergeFiles, spec.outputHeader, spec.unordered) = (nil, false, nil, false)
        (spec.parallel, spec.sharesSlots, spec.copies, spec.keep) = (plain.parallel, false, plain.copies, plain.keep)
        (spec.retries, spec.hedge, spec.minSuccess) = (plain.retries, plain.hedge, plain.minSuccess)
        (spec.shardTimeout, spec.deadline, spec.resources.memoryBytes) = (nil, nil, 0)
        spec.failFast = false
        spec.refresh = false
        // What the sources give is input and files like any others.
        (spec.fromJob, spec.fromFiles, spec.fileFrom) = (nil, [], [])
        // The pod has the image, and each shard's own key has its part of the grid and the sheet.
        (spec.image, spec.grid, spec.fileColumns) = (plain.image, [], [])
        if spec.sharder != .arguments, job.spec.indexCount == nil { spec.sharder = .lines(1) }

        let names: Set<String> = [job.id, ScatterPods.rootName(job.id)]
        (pod.name, pod.labels["coterie.internal/gather"]) = ("", nil)
        let showsLimits: Bool = pod.showsResources
        for i in pod.containers.indices {
            pod.containers[i].command.removeAll(where: names.contains)
            guard !showsLimits else { continue }
            pod.containers[i].resources.memoryBytes = nil
            pod.containers[i].resources.requestedMemoryBytes = nil
            pod.containers[i].resources.requestedCPUMilli = nil
        }
    }

    /// Names the parts that are not the same, without their values.
    func differences(from other: CacheRecipe) -> [String] {
        let variables: [String] = Set(spec.environment.keys).union(other.spec.environment.keys)
            .filter { spec.environment[$0] != other.spec.environment[$0] }.sorted()
        func differs<Value: Equatable>(_ part: (ScatterGatherSpec) -> Value) -> Bool { part(spec) != part(other.spec) }
        let options: [(name: String, differs: Bool)] = [
            ("the setup", differs(\.setup)), ("--cache-setup", differs(\.cacheSetup)), ("--strict", differs(\.strict)),
            ("--shell", differs(\.shell)), ("--ok-exit", differs(\.okExit)), ("--on", differs(\.nodeSelector)),
            ("--cpus", differs(\.resources.cpuMilli)), ("--gpus", differs(\.resources.gpus)),
            ("--copy-files", differs(\.copyFiles)),
            ("--stream-leaf", differs { [$0.streamLeaf, $0.streamFrames, $0.streamTagged] }),
            ("the sharder", differs(\.sharder) || differs { [$0.shardsAreFiles, $0.shardsAreRows] }),
            ("the image", pod.allContainers.map(\.image) != other.pod.allContainers.map(\.image)),
        ]
        let named: [String] = variables.map { "the variable \($0)" } + options.filter(\.differs).map(\.name)
        guard named.isEmpty, self != other else { return named }
        return [spec == other.spec ? "the template, or a Secret or ConfigMap in it" : "an option"]
    }
}

extension PodSpec {
    /// Whether a variable or a file has a limit or a request as its value.
    fileprivate var showsResources: Bool {
        var sources: [EnvironmentVariable.Source] = allContainers.flatMap { $0.environment.map(\.value) }
        for case .fields(let fields) in volumes.flatMap(\.source.parts) { sources += fields.values }
        return sources.contains { if case .resource = $0 { true } else { false } }
    }

    /// The pod with a digest in each image's name, so that all leaves run what the key says, whatever becomes of a tag.
    fileprivate func pinnedForCache(_ scheduling: SchedulingMachine) throws(CoterieError) -> PodSpec {
        for volume in volumes {
            switch volume.source {
            case .hostPath, .claim:
                throw CoterieError(
                    .badInput, "--cache cannot tell whether the files in the volume \(volume.name) have changed",
                    hint: "ship them with --file, or leave out --cache")
            default: break
            }
        }
        func pin(_ container: inout ContainerSpec) throws(CoterieError) {
            guard !ImageReference.isHost(container.image) else { return container.image = ImageReference.host }
            guard let reference = ImageReference(container.image) else {
                throw CoterieError(.badInput, "\(container.image.debugDescription) is not the name of an image")
            }
            guard reference.digest == nil else { return }
            guard container.pullPolicy != .always, let known = scheduling.image(named: reference.name) else {
                throw CoterieError(
                    .badInput, "--cache needs the digest of the image \(reference.shortName) before the job starts",
                    hint: container.pullPolicy == .always
                        ? "remove imagePullPolicy: Always, or name the image by its digest"
                        : "get it first: coterie image pull \(reference.shortName)")
            }
            container.image = reference.pinned(to: known.manifest).description
        }
        var pod: PodSpec = self
        for i in pod.initContainers.indices { try pin(&pod.initContainers[i]) }
        for i in pod.containers.indices { try pin(&pod.containers[i]) }
        return pod
    }
}

extension ScatterJobCommand {
    /// The same command, in which a new job with the cache has fixed images. Throws if no key can cover what its leaves get.
    public func preparedForCache(_ scheduling: SchedulingMachine) throws(CoterieError) -> ScatterJobCommand {
        guard case .create(var job) = action, job.spec.cache else { return self }
        guard let leaf = job.leafPod else {
            throw CoterieError(
                .badInput, "a job whose pods are applied by hand cannot use the cache",
                hint: "apply the ScatterGather itself, or leave out cache")
        }
        job.leafPod = try leaf.pinnedForCache(scheduling)
        return ScatterJobCommand(id, key: key, .create(job))
    }
}

extension ScatterJob {
    /// The number of shards that leaves may get. With the cache, the others have not been looked up yet.
    public var runnableCount: Int { spec.cache ? cacheKeys.last?.endShard ?? 0 : shardCount }
    /// No more shards will become runnable.
    public var hasAllRunnable: Bool { inputEnded && runnableCount == shardCount }
    /// The number of results that came from earlier jobs; nil without the cache.
    public var reusedCount: Int? { spec.cache ? results.reduce(0) { $0 + $1.reused } : nil }

    mutating func take(_ keys: CacheKeys, difference: String) -> SchedulingResult {
        guard keys.endShard > runnableCount else { return .unchanged }
        guard spec.cache, keys.endShard <= shardCount, keys.blob.isValid else {
            return .refused(.badInput, "gather \(id): invalid keys for the cache", hint: nil)
        }
        cacheKeys.append(keys)
        if !difference.isEmpty { cacheDifference = difference.clipped(SchedulingLimits.reasonBytes) }
        return .done
    }

    mutating func refer(to blobs: [Blob]) {
        guard !blobs.isEmpty else { return }
        var known: Set<ContentDigest> = Set(referred.map(\.digest))
        referred += blobs.filter { known.insert($0.digest).inserted }
    }

    /// A retry may change the commands or the files. The results so far were then made in another way, and must lose their keys.
    mutating func forgettingStaleKeys(_ retry: (inout ScatterJob) -> SchedulingResult) -> SchedulingResult {
        let (recipe, shipped): (CacheRecipe?, [ContentDigest]) = (CacheRecipe(of: self), files.map(\.digest))
        let result: SchedulingResult = retry(&self)
        if recipe != CacheRecipe(of: self) || shipped != files.map(\.digest) {
            cacheKeys = []
            superseded = ShardSet()
        }
        return result
    }
}
