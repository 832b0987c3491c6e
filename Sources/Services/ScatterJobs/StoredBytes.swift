// How many bytes of job data a node holds according to the records. An update looks only at the jobs that have changed.
import Model

public struct StoredBytes: Sendable {
    public private(set) var total: Int = 0
    private let node: NodeID
    private var jobs: ScatterJobMachine = ScatterJobMachine()
    /// How often the records name each blob. Jobs share its file.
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
