// The parts of the result cache that are in the replicated job records. The cache has no store of its own: it consists
// of the results of the same owner's earlier jobs with the option `cache`.
//
// A result is reused only if three things are equal: the *recipe* (the job's options and leaf pod), the *context* (the
// files shipped with the job, and the input's header), and the shard's input. The nodes compare recipes, because only
// they know the leaf pod with its Secrets. The root hashes the context and each shard's input, and stores the hashes.
// Only then does it give the shard to a leaf, unless an earlier job has the result.
import Model
import Scheduling
import Wire

/// The cache keys of a range of shards. Each range begins where the previous range ends.
public struct CacheKeys: TaggedRecord, Sendable {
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

/// The options and the leaf pod that all shards of a job have in common. Jobs share results only if their recipes are
/// equal.
struct CacheRecipe: Hashable {
    private var spec: ScatterGatherSpec
    private var pod: PodSpec
    private var rules: JobChecks

    /// Starts from the whole specification and clears the fields that cannot change a result, so that a newly added
    /// option is part of the recipe by default.
    init?(of job: ScatterJob, inAnyImage: Bool = false) {
        guard job.spec.cache, let leaf = job.leafPod else { return nil }
        (spec, pod, rules) = (job.spec, leaf, job.rules)
        if inAnyImage { pod.workerImage = nil }
        let plain = ScatterGatherSpec.absent
        spec.merge = nil
        spec.mergeFiles = false
        spec.outputHeader = nil
        spec.unordered = false
        spec.parallel = plain.parallel
        spec.sharesSlots = false
        spec.copies = plain.copies
        spec.keep = plain.keep
        spec.intermediate = false
        spec.retries = plain.retries
        spec.hedge = plain.hedge
        spec.minSuccess = plain.minSuccess
        spec.shardTimeout = nil
        spec.deadline = nil
        spec.resources.memoryBytes = 0
        spec.failFast = false
        spec.refresh = false
        // Data that comes from other jobs is hashed like any other input and files, so the names of those jobs do not
        // matter.
        (spec.fromJob, spec.fromFiles, spec.fileFrom) = (nil, [], [])
        spec.eachJobs = []
        spec.afterJobs = []
        // These fields are covered elsewhere. The image is part of the pod, and each shard's key includes that shard's
        // values from the parameter grid and the sample sheet.
        spec.image = plain.image
        spec.grid = []
        spec.fileColumns = []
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

    /// Names the options in which two recipes differ, without revealing their values.
    func differences(from other: CacheRecipe) -> [String] {
        let variables: [String] = Set(spec.environment.keys).union(other.spec.environment.keys).filter { name in
            guard let own = spec.environment[name], let theirs = other.spec.environment[name] else { return true }
            // A sealed value cannot be compared with one from before sealing.
            return own != theirs && SealedVariable.isSealed(own) == SealedVariable.isSealed(theirs)
        }.sorted()
        func differs<Value: Equatable>(_ part: (ScatterGatherSpec) -> Value) -> Bool { part(spec) != part(other.spec) }
        let options: [(name: String, differs: Bool)] = [
            ("the setup", differs(\.setup)), ("--cache-setup", differs(\.cacheSetup)),
            ("the checks of a strict job", rules != other.rules),
            ("--shell", differs(\.shell)), ("--ok-exit", differs(\.okExit)), ("--on", differs(\.nodeSelector)),
            ("--cpus", differs(\.resources.cpuMilli)), ("--gpus", differs(\.resources.gpus)),
            ("--copy-files", differs(\.copyFiles)), ("--in-place", differs(\.inPlace)),
            ("--stream-leaf", differs { [$0.streamLeaf, $0.streamFrames, $0.streamTagged] }),
            ("the sharder", differs(\.sharder) || differs { [$0.shardsAreFiles, $0.shardsAreRows] }),
            ("up --like-ssh", pod.isOfPlainJob != other.pod.isOfPlainJob),
            (
                (pod.isOfPlainJob ? "" : "up --login-env or ") + "the hosts' PATH",
                pod.isOfPlainJob == other.pod.isOfPlainJob && pod.loginMark != other.pod.loginMark
            ),
            ("the workers' image", pod.workerImage != other.pod.workerImage),
            ("the image", pod.allContainers.map(\.image) != other.pod.allContainers.map(\.image)),
        ]
        let named: [String] = variables.map { "the variable \($0)" } + options.filter(\.differs).map(\.name)
        guard named.isEmpty, self != other else { return named }
        if spec.environment != other.spec.environment { return ["a variable"] }
        return [spec == other.spec ? "the template, or a Secret or ConfigMap in it" : "an option"]
    }
}

extension PodSpec {
    /// Whether the pod exposes a resource limit or request to its containers, through a variable or a file.
    fileprivate var showsResources: Bool {
        var sources: [EnvironmentVariable.Source] = allContainers.flatMap { $0.environment.map(\.value) }
        for case .fields(let fields) in volumes.flatMap(\.source.parts) { sources += fields.values }
        return sources.contains { if case .resource = $0 { true } else { false } }
    }

    /// The pod with each image pinned to a digest, so that all leaves run the image that the cache key covers, even if
    /// a tag is moved.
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
    /// The same command, with pinned images if it creates a job that uses the cache. Throws if the leaves depend on
    /// something that a cache key cannot cover.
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
    /// The number of shards that leaves may get. With the cache, this excludes shards that have not been looked up yet.
    public var runnableCount: Int { spec.cache ? cacheKeys.last?.endShard ?? 0 : shardCount }
    /// No more shards will become runnable.
    public var hasAllRunnable: Bool { inputEnded && runnableCount == shardCount }
    /// The number of results that came from earlier jobs; nil without the cache.
    public var reusedCount: Int? { spec.cache ? results.reduce(0) { $0 + $1.reused } : nil }

    public static let cacheNoticeLimit: Int = 12

    mutating func note(_ notices: [String]) {
        for notice in notices.map({ $0.clipped(JobProvenance.textBytes) })
        where cacheNotices.count < ScatterJob.cacheNoticeLimit && !cacheNotices.contains(notice) {
            cacheNotices.append(notice)
        }
    }

    mutating func take(keysOf commit: ScatterJobCommand.Commit) -> SchedulingResult {
        let (keys, difference): (CacheKeys, String) = (commit.cacheKeys, commit.difference)
        guard keys.endShard > runnableCount else { return .unchanged }
        guard spec.cache, keys.endShard <= shardCount, keys.blob.isValid,
            commit.adopted.allSatisfy({ spec.checkpoint != nil && $0.shard < keys.endShard && $0.file.isValid })
        else {
            return .refused(.badInput, "gather \(id): invalid keys for the cache", hint: nil)
        }
        cacheKeys.append(keys)
        note(commit.cacheNotices)
        for adopted in commit.adopted where !done.contains(adopted.shard) { checkpoints.adopt(adopted) }
        if !difference.isEmpty { cacheDifference = difference.clipped(SchedulingLimits.reasonBytes) }
        return .done
    }

    mutating func refer(to blobs: [Blob]) {
        guard !blobs.isEmpty else { return }
        var known: Set<ContentDigest> = Set(referred.map(\.digest))
        referred += blobs.filter { known.insert($0.digest).inserted }
    }

    /// Applies a retry. If the retry changes the recipe or the shipped files, the job's cache keys are dropped, because
    /// its earlier results were produced in another way.
    mutating func forgettingStaleKeys(_ retry: (inout ScatterJob) -> SchedulingResult) -> SchedulingResult {
        let recipe: CacheRecipe? = CacheRecipe(of: self)
        let shipped: [ContentDigest] = files.map(\.digest)
        let result: SchedulingResult = retry(&self)
        if recipe != CacheRecipe(of: self) || shipped != files.map(\.digest) {
            cacheKeys = []
            superseded = ShardSet()
            keepCheckpointsFromCache()
        }
        return result
    }
}
