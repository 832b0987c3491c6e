// How many bytes of job data a node holds, according to the replicated records of the jobs. An update examines only the
// jobs that have changed.
import Model

public struct StoredBytes: Sendable {
    public private(set) var total: Int = 0
    private let node: NodeID
    private var jobs: ScatterJobMachine = ScatterJobMachine()
    /// For each blob (a stored file), how often the job records name it, and its size. Jobs share the file, so its size
    /// counts only once.
    private var uses: [ContentDigest: (count: Int, size: Int)] = [:]

    public init(on node: NodeID) { self.node = node }

    public mutating func follow(_ current: ScatterJobMachine) {
        for key in current.changedKeys(since: jobs) {
            for blob in current.job(withKey: key)?.blobs ?? [] { count(blob, by: 1) }
            for blob in jobs.job(withKey: key)?.blobs ?? [] { count(blob, by: -1) }
        }
        jobs = current
    }

    private mutating func count(_ blob: Blob, by change: Int) {
        guard blob.holders.contains(node) else { return }
        let known: (count: Int, size: Int) = uses[blob.digest] ?? (0, blob.size)
        if known.count == 0 { total += known.size }
        if known.count + change == 0 { total -= known.size }
        uses[blob.digest] = known.count + change == 0 ? nil : (known.count + change, known.size)
    }
}
