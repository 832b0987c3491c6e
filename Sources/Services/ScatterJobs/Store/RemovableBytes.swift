// How many bytes a node could free by removing data. Each new job asks that of a crowded node, so the sum follows the
// jobs that have changed.
import Model

struct RemovableBytes: Sendable {
    private struct File: Sendable {
        var size: Int
        var uses: Int = 0
        /// The uses by jobs that cannot do without the file.
        var needs: Int = 0

        var removable: Int { uses > 0 && needs == 0 ? size : 0 }
    }

    private let node: NodeID
    private let owner: String?
    private var seen: ScatterJobMachine = ScatterJobMachine()
    private var files: [ContentDigest: File] = [:]
    private(set) var total: Int = 0

    /// - Parameter owner: nil for all owners.
    init(on node: NodeID, of owner: String?) { (self.node, self.owner) = (node, owner) }

    mutating func follow(_ jobs: ScatterJobMachine) {
        for key in jobs.changedKeysWithSources(since: seen) {
            add(key, of: seen, times: -1)
            add(key, of: jobs, times: 1)
        }
        seen = jobs
    }

    private mutating func add(_ key: UInt64, of jobs: ScatterJobMachine, times: Int) {
        guard let job = jobs.job(withKey: key), owner ?? job.owner == job.owner else { return }
        let removable: Set<ContentDigest> = jobs.removableDigests(of: job)
        for blob in job.blobs where blob.holders.contains(node) {
            var file: File = files[blob.digest] ?? File(size: blob.size)
            total -= file.removable
            file.uses += times
            if !removable.contains(blob.digest) { file.needs += times }
            total += file.removable
            files[blob.digest] = file.uses > 0 ? file : nil
        }
    }

    func checkInvariants() {
        let all: [NodeFileList.File] = NodeFileList(on: node, jobs: seen, owner: owner).removable(
            upTo: .keptResult, in: seen)
        precondition(total == all.reduce(0) { $0 + $1.size }, "the sum is that of a full scan")
    }
}
