// The files of job data on one node according to the replicated records, each with the jobs that share it.
import Model

struct NodeFileList {
    struct Use {
        /// An index into ``NodeFileList/jobs``.
        var job: Int
        var holders: [NodeID]
        /// Whether the job's results stay whole without the file. Only ``NodeFileList/removable(upTo:in:)`` sets it.
        var isSpent: Bool = false
    }

    struct File {
        var digest: ContentDigest
        var size: Int
        /// Never empty.
        var uses: [Use]
    }

    /// Both lists have the least recently used first.
    let jobs: [ScatterJob]
    let files: [File]

    init(on node: NodeID, jobs machine: ScatterJobMachine, owner: String?, scope: Set<UInt64>? = nil) {
        let all: [ScatterJob] = scope?.compactMap(machine.job(withKey:)) ?? machine.table.compactMap { copy $0 }
        jobs = all.indices.filter { owner ?? all[$0].owner == all[$0].owner }
            .map { (all[$0].lastUse, all[$0].uid, all[$0].key, $0) }.sorted(by: <).map { all[$0.3] }
        var found: [File] = []
        var places: [ContentDigest: Int] = [:]
        // A shared file is as recent as its most recent job.
        for (number, job) in jobs.enumerated().reversed() {
            for blob in job.blobs where blob.holders.contains(node) {
                let use = Use(job: number, holders: blob.holders)
                if let place = places[blob.digest] {
                    if found[place].uses.last?.job != number { found[place].uses.append(use) }
                } else {
                    places[blob.digest] = found.count
                    found.append(File(digest: blob.digest, size: blob.size, uses: [use]))
                }
            }
        }
        files = found.reversed()
    }

    /// The files that all their jobs can do without.
    func removable(upTo tier: DataTier, in machine: ScatterJobMachine) -> [File] {
        let spent: [Set<ContentDigest>] = jobs.map { machine.removableDigests(of: $0, upTo: .spent) }
        let allowed: [Set<ContentDigest>] =
            tier == .spent ? spent : jobs.map { machine.removableDigests(of: $0, upTo: tier) }
        return files.compactMap { file in
            guard file.uses.allSatisfy({ allowed[$0.job].contains(file.digest) }) else { return nil }
            var marked: File = file
            for (number, use) in file.uses.enumerated() {
                marked.uses[number].isSpent = spent[use.job].contains(file.digest)
            }
            return marked
        }
    }
}
