// The records of all jobs. Other threads get copies of the table many times a second, so a copy shares each record with the original
// until that changes. That also tells cheaply which records differ between two copies.
import Model

struct JobTable: Sendable {
    /// Sendable, because it is changed only while one table has it.
    private final class Box: @unchecked Sendable {
        var job: ScatterJob

        init(_ job: ScatterJob) { self.job = job }
    }

    private final class Version: Sendable {}

    /// Copies share it until one of them changes.
    private var version: Version = Version()
    private var boxes: [String: Box] = [:]
    private var ids: [UInt64: String] = [:]
    /// By the key of a source, the ids of the jobs that name it.
    private(set) var consumers: [UInt64: Set<String>] = [:]

    var count: Int { boxes.count }
    subscript(id: String) -> ScatterJob? { boxes[id]?.job }
    func id(ofKey key: UInt64) -> String? { ids[key] }

    /// In no particular order. Unlike a loop over the records, it copies only what `transform` returns.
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

    /// Nil if there is no such job. Its id, its key and those of its sources must stay.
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
