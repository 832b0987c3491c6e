// Decides what a node with a full disk does when no node could store a running job's write, and all unneeded data has
// already been deleted. A job without a merge command releases (deletes) the results that its client has acknowledged,
// and can then no longer be retried. A job with a merge command needs all its results, so it fails.
import Model

public struct RoomPlan: Sendable {
    public struct RefusedWrite: Sendable {
        /// The key of the job.
        public var key: UInt64
        /// The bytes that must leave this node before the write fits.
        public var shortage: Int
        /// Whether the write is the next result in output order, which all later results wait for.
        public var isNext: Bool

        public init(key: UInt64, shortage: Int, isNext: Bool) {
            self.key = key
            self.shortage = shortage
            self.isNext = isNext
        }
    }

    /// The keys of the jobs whose acknowledged results must be released.
    public private(set) var streams: [UInt64] = []
    /// The jobs with a merge whose own data fills the node.
    public private(set) var oversized: [ScatterJob] = []

    public init(node: NodeID, jobs: ScatterJobMachine, refused: [RefusedWrite]) {
        var candidates: [(key: UInt64, bytes: Int, shortage: Int)] = []
        var merges: [(job: ScatterJob, bytes: Int, shortage: Int)] = []
        for job in jobs.running.sorted().compactMap({ jobs[$0] }) {
            let writes: [RefusedWrite] = refused.filter { $0.key == job.key }
            guard let shortage = writes.map(\.shortage).min() else { continue }
            // A job is stuck if its next result cannot be stored, or if all its known shards have ended. Otherwise more
            // of its shards will finish, which frees the space of their input.
            let isStuck: Bool = writes.contains(where: \.isNext) || job.settledCount >= job.shardCount
            let acknowledged: Int = jobs.isNeeded(job) ? 0 : job.acknowledgedResults.bytes(on: node)
            if job.spec.merge != nil {
                if isStuck { merges.append((job, job.blobs.bytes(on: node), shortage)) }
            } else if acknowledged > (isStuck ? 0 : job.neededInput.bytes(on: node)) {
                candidates.append((job.key, acknowledged, shortage))
            }
        }
        // Releasing results makes a job impossible to retry, so release them only if that frees enough for a refused
        // write.
        var freed = 0
        let shortage: Int = candidates.map(\.shortage).min() ?? 0
        for candidate in candidates.sorted(by: { $0.bytes > $1.bytes }) where freed < shortage {
            streams.append(candidate.key)
            freed += candidate.bytes
        }
        if freed < shortage { streams = [] }

        // If most of the data belongs to other jobs, a job with a merge does not fail, but waits for them to free
        // space.
        guard streams.isEmpty, !merges.isEmpty else { return }
        let own: Int = merges.reduce(0) { $0 + $1.bytes }
        let all: Int = jobs.table.compactMap { $0.blobs.bytes(on: node) }.reduce(0, +)
        if own * 2 >= all { oversized = merges.filter { $0.bytes >= $0.shortage }.map(\.job) }
    }
}
