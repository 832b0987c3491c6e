// The records of all jobs. Other threads get copies of the table many times a second, so records are copy-on-write: two
// tables share a record until one of them changes it. Comparing the references also shows cheaply which records differ
// between two tables.
import Model

struct JobTable: Sendable {
    /// A shared record. It is safe to send between threads, because it is mutated only while a single table refers to
    /// it.
    private final class Box: @unchecked Sendable {
        var job: ScatterJob

        init(_ job: ScatterJob) { self.job = job }
    }

    private final class Version: Sendable {}

    /// An identity that copies of the table share until one of them changes.
    private var version: Version = Version()
    private var boxes: [String: Box] = [:]
    private var ids: [UInt64: String] = [:]
    /// Maps the key of a source (a job whose results other jobs read) to the ids of the jobs that read it.
    private(set) var consumers: [UInt64: Set<String>] = [:]

    var count: Int { boxes.count }
    subscript(id: String) -> ScatterJob? { boxes[id]?.job }
    func id(ofKey key: UInt64) -> String? { ids[key] }

    /// Maps the records in no particular order. Unlike a loop over the records, this copies only what `transform`
    /// returns.
    func compactMap<Value>(_ transform: (borrowing ScatterJob) -> Value?) -> [Value] {
        boxes.values.compactMap { transform($0.job) }
    }

    func contains(where isWanted: (borrowing ScatterJob) -> Bool) -> Bool { boxes.values.contains { isWanted($0.job) } }

    private mutating func noteChange() { if !isKnownUniquelyReferenced(&version) { version = Version() } }

    mutating func insert(_ job: ScatterJob) {
        noteChange()
        boxes[job.id] = Box(job)
        ids[job.key] = job.id
        for source in job.chain.sources { consumers[source.key, default: []].insert(job.id) }
    }

    mutating func remove(_ id: String) -> ScatterJob? {
        guard let job = boxes.removeValue(forKey: id)?.job else { return nil }
        noteChange()
        ids[job.key] = nil
        for source in job.chain.sources {
            consumers[source.key]?.remove(id)
            if consumers[source.key]?.isEmpty == true { consumers[source.key] = nil }
        }
        return job
    }

    /// Edits a job in place, or returns nil if there is no such job. `edit` must not change the job's id, its key or
    /// the keys of its sources.
    mutating func edit<Value>(_ id: String, _ edit: (inout ScatterJob) -> Value) -> Value? {
        guard let at = boxes.index(forKey: id) else { return nil }
        noteChange()
        if !isKnownUniquelyReferenced(&boxes.values[at]) { boxes.values[at] = Box(boxes.values[at].job) }
        return edit(&boxes.values[at].job)
    }

    /// The keys of the jobs that were added, removed or edited since `earlier` was copied.
    func changedKeys(since earlier: JobTable) -> Set<UInt64> {
        guard version !== earlier.version else { return [] }
        var keys: Set<UInt64> = []
        var shared: Int = 0
        for (id, box) in boxes {
            let old: Box? = earlier.boxes[id]
            if old != nil { shared += 1 }
            guard old !== box else { continue }
            keys.insert(box.job.key)
            if let old { keys.insert(old.job.key) }
        }
        guard shared < earlier.count else { return keys }
        for (id, box) in earlier.boxes where boxes[id] == nil { keys.insert(box.job.key) }
        return keys
    }
}
