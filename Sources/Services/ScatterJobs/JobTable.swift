// The records of all jobs, with their indexes. Other threads get copies of the table many times a second, so it is
// copy-on-write in two layers: tables share buckets, and buckets share records, until one of them changes. A change
// therefore copies little, and comparing two tables looks only at the buckets that differ.
import Model

struct JobTable: Sendable {
    /// A shared record. It is safe to send between threads, because it is mutated only while a single table refers to
    /// it.
    private final class Box: @unchecked Sendable {
        var job: ScatterJob

        init(_ job: ScatterJob) { self.job = job }
    }

    private struct Bucket: Sendable {
        var mark: ChangeMark = ChangeMark()
        var boxes: [String: Box] = [:] { didSet { mark.advance() } }
        /// By owner.
        var summaries: [String: SummaryGroup] = [:]

        mutating func set(_ summary: JobSummary?, of job: ScatterJob) {
            summaries[job.owner, default: SummaryGroup()].set(summary, forKey: job.key)
            if summary == nil, summaries[job.owner]?.byKey.isEmpty == true { summaries[job.owner] = nil }
        }

        mutating func unshared(_ id: String) -> Box? {
            guard let at = boxes.index(forKey: id) else { return nil }
            if !isKnownUniquelyReferenced(&boxes.values[at]) { boxes.values[at] = Box(boxes.values[at].job) }
            return boxes.values[at]
        }
    }

    private(set) var mark: ChangeMark = ChangeMark()
    private var buckets: [UInt8: Bucket] = [:] { didSet { mark.advance() } }
    private var ids: [UInt64: String] = [:]
    /// Maps the key of a source (a job whose results other jobs read) to the ids of the jobs that read it.
    private(set) var consumers: [UInt64: Set<String>] = [:]
    private(set) var countByOwner: [String: Int] = [:]
    private(set) var endedTotals: JobTotals = JobTotals()
    private(set) var recipes: RecipeIndex = RecipeIndex()

    private static func bucket(of id: String) -> UInt8 { id.utf8.reduce(0) { $0 &* 31 &+ $1 } }

    var count: Int { ids.count }
    var keys: some Collection<UInt64> { ids.keys }
    subscript(id: String) -> ScatterJob? { buckets[JobTable.bucket(of: id)]?.boxes[id]?.job }
    func state(of id: String) -> GatherState? { buckets[JobTable.bucket(of: id)]?.boxes[id]?.job.end.state }
    func id(ofKey key: UInt64) -> String? { ids[key] }

    /// Maps the records in no particular order.
    func compactMap<Value>(_ transform: (borrowing ScatterJob) -> Value?) -> [Value] {
        buckets.values.flatMap { $0.boxes.values.compactMap { transform($0.job) } }
    }

    /// Maps the summaries of one owner's jobs, or of all, in no particular order.
    func summaries<Value>(of owner: String? = nil, _ transform: (JobSummary) -> Value?) -> [Value] {
        groups(of: owner).flatMap { $0.byKey.values.compactMap(transform) }
    }

    /// The groups of one owner's jobs, or of all, in no particular order.
    func groups(of owner: String? = nil) -> [SummaryGroup] {
        guard let owner else { return buckets.values.flatMap(\.summaries.values) }
        return buckets.values.compactMap { $0.summaries[owner] }
    }

    func contains(where isWanted: (borrowing ScatterJob) -> Bool) -> Bool {
        buckets.values.contains { $0.boxes.values.contains { isWanted($0.job) } }
    }

    mutating func insert(_ job: ScatterJob) {
        _ = remove(job.id)
        buckets[JobTable.bucket(of: job.id), default: Bucket()].boxes[job.id] = Box(job)
        buckets[JobTable.bucket(of: job.id)]?.set(JobSummary(job), of: job)
        ids[job.key] = job.id
        for source in job.chain.sources { consumers[source.key, default: []].insert(job.id) }
        countByOwner[job.owner, default: 0] += 1
        endedTotals.add(ifEnded: job, times: 1)
        recipes.update(job, from: nil)
    }

    mutating func remove(_ id: String) -> ScatterJob? {
        guard let job = buckets[JobTable.bucket(of: id)]?.boxes.removeValue(forKey: id)?.job else { return nil }
        buckets[JobTable.bucket(of: id)]?.set(nil, of: job)
        ids[job.key] = nil
        for source in job.chain.sources {
            consumers[source.key]?.remove(id)
            if consumers[source.key]?.isEmpty == true { consumers[source.key] = nil }
        }
        countByOwner[job.owner] = countByOwner[job.owner].flatMap { $0 > 1 ? $0 - 1 : nil }
        endedTotals.add(ifEnded: job, times: -1)
        recipes.remove(job, defined: RecipeIndex.Definition(job))
        return job
    }

    /// Edits a job in place, or returns nil if there is no such job. `edit` must not change the job's id, uid, key or
    /// owner, or the keys of its sources.
    mutating func edit<Value>(_ id: String, _ edit: (inout ScatterJob) -> Value) -> Value? {
        guard let box = buckets[JobTable.bucket(of: id)]?.unshared(id) else { return nil }
        let definition: RecipeIndex.Definition? = RecipeIndex.Definition(box.job)
        endedTotals.add(ifEnded: box.job, times: -1)
        let value: Value = edit(&box.job)
        endedTotals.add(ifEnded: box.job, times: 1)
        recipes.update(box.job, from: definition)
        buckets[JobTable.bucket(of: id)]?.set(JobSummary(box.job), of: box.job)
        return value
    }

    /// The keys of the jobs that were added, removed or edited since `earlier` was copied.
    func changedKeys(since earlier: JobTable) -> Set<UInt64> {
        guard mark != earlier.mark else { return [] }
        var keys: Set<UInt64> = []
        for (these, those) in [(buckets, earlier.buckets), (earlier.buckets, buckets)] {
            for (number, bucket) in these {
                guard case let other = those[number], other?.mark != bucket.mark else { continue }
                for (id, box) in bucket.boxes where other?.boxes[id] !== box { keys.insert(box.job.key) }
            }
        }
        return keys
    }

    /// Compares each index with one that is built from the records.
    func checkInvariants() {
        var fresh = JobTable()
        for job in compactMap({ copy $0 }) { fresh.insert(job) }
        precondition(buckets.allSatisfy { $1.summaries == fresh.buckets[$0]?.summaries ?? [:] })
        precondition(ids == fresh.ids && consumers == fresh.consumers && countByOwner == fresh.countByOwner)
        precondition(endedTotals == fresh.endedTotals && recipes == fresh.recipes, "the indexes follow the jobs")
    }
}
