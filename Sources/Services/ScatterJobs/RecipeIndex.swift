// Finds the jobs that may share cached results, without reading their records. Its hashes only rule jobs out: the records
// of the remaining jobs decide. So the hashes may differ between processes.
import Model

/// What a cache lookup needs to know of a job in order to pass it over.
public struct CachedJob: Equatable, Sendable {
    public let key: UInt64
    let uid: UInt64
    let run: Int
    let hasEnded: Bool
    let runnableCount: Int
    let hasPlainVariables: Bool
    /// A hash of the ``CacheRecipe`` without the workers' image.
    let recipe: Int
    /// Hashes of the context and of the last blob of keys; nil while the job has no keys.
    let context: Int?
    let lastKeys: Int?
    /// Equal for jobs with the same blobs of shipped files and of the header.
    public let files: Int
    /// Equal for jobs whose input begins with the same blob.
    public let firstInput: Int?

    fileprivate init(_ job: ScatterJob, recipe: Int) {
        (key, uid, run) = (job.key, job.uid, job.run)
        hasEnded = job.state.isTerminal
        runnableCount = job.runnableCount
        hasPlainVariables = job.spec.environment.hasPlainValues
        self.recipe = recipe
        context = job.cacheKeys.last?.context.hashValue
        lastKeys = job.cacheKeys.last?.blob.digest.hashValue
        files = (job.fileArchives + [job.header]).reduce(0) { $0 &+ ($1.last?.digest.hashValue ?? 0) }
        firstInput = job.input.first?.blob.digest.hashValue
    }

    public init(_ job: ScatterJob) { self.init(job, recipe: CacheRecipe(of: job, inAnyImage: true).hashValue) }
}

struct RecipeIndex: Equatable, Sendable {
    /// The parts of a record from which its recipe is made.
    struct Definition: Equatable {
        let spec: ScatterGatherSpec
        let pod: PodSpec?

        /// Nil for a job without the cache.
        init?(_ job: ScatterJob) {
            guard job.spec.cache else { return nil }
            (spec, pod) = (job.spec, job.leafPod)
        }
    }

    private struct Family: Hashable, Sendable {
        let owner: String
        let leaf: String

        static func of(_ job: ScatterJob, _ spec: ScatterGatherSpec) -> Family {
            Family(owner: job.owner, leaf: spec.leaf)
        }
    }

    /// Oldest first.
    private var families: [Family: [CachedJob]] = [:]

    /// The owner's jobs with the cache and this job's leaf command, oldest first.
    func family(of job: ScatterJob) -> [CachedJob] { families[Family.of(job, job.spec)] ?? [] }

    /// - Parameter earlier: nil if the job is not in the index yet.
    mutating func update(_ job: ScatterJob, from earlier: Definition?) {
        let isSame: Bool = earlier == Definition(job)
        if !isSame { remove(job, defined: earlier) }
        guard job.spec.cache else { return }
        let family = Family.of(job, job.spec)
        let at: Int = position(of: job, in: family)
        guard isSame, let known = families[family]?[at] else {
            return families[family, default: []].insert(CachedJob(job), at: at)
        }
        if case let entry = CachedJob(job, recipe: known.recipe), entry != known { families[family]?[at] = entry }
    }

    mutating func remove(_ job: ScatterJob, defined definition: Definition?) {
        guard let definition else { return }
        let family = Family.of(job, definition.spec)
        let at: Int = position(of: job, in: family)
        families[family]?.remove(at: at)
        if families[family]?.isEmpty == true { families[family] = nil }
    }

    private func position(of job: ScatterJob, in family: Family) -> Int {
        families[family]?.partitioningIndex { ($0.uid, $0.key) >= (job.uid, job.key) } ?? 0
    }
}
