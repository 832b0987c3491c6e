// What a user can do when the nodes have no room for a job's data.
import Model

extension ScatterJobMachine {
    private static let deleteCommand: String = "coterie gather delete "
    /// The advice must fit into the reason of a wait.
    private static let adviceNameBytes: Int = 300
    private static let adviceSizes: Int = 3

    /// Suggestions to the user for freeing disk space for the job with this key.
    public func remediesForLackOfRoom(of key: UInt64) -> [String] {
        guard let job = job(withKey: key) else { return [] }
        var remedies: [String] = []
        if !job.state.isTerminal, job.spec.merge == nil, !job.spec.intermediate, !isNeeded(job),
            job.delivered < (job.spec.unordered ? job.results.count : job.done.firstMissing)
        {
            remedies.append("read its results with coterie gather attach \(job.id)")
        }
        let holding: [ScatterJob] = jobs.filter { (!isUsedUp($0) || isNeeded($0)) && $0.storedBytes > 0 }
        if case let chosen = deletions(among: holding, for: job), !chosen.isEmpty {
            let sizes: [String] = chosen.prefix(ScatterJobMachine.adviceSizes).map {
                "\($0.id) has \(($0.storedBytes + (1 << 20) - 1) >> 20) MiB"
            }
            remedies.append(
                "delete your largest finished jobs (\(sizes.joined(separator: ", "))) once you have saved what you need: "
                    + ScatterJobMachine.deleteCommand + chosen.map(\.id).joined(separator: " "))
        } else if holding.contains(where: { $0.state.isTerminal && $0.owner != job.owner }) {
            remedies.append("ask the other users to read or delete their finished jobs")
        } else if holding.contains(where: { !$0.state.isTerminal && $0.key != key }) {
            remedies.append("wait for the other jobs (coterie gather list)")
        }
        return remedies
    }

    /// The ids that a message about room advises deleting. The rest of its text changes with every attempt.
    public static func advisedDeletion(in message: String) -> String {
        message.firstRange(of: deleteCommand).map { String(message[$0.upperBound...].prefix { $0 != "," }) } ?? ""
    }

    /// The owner's largest ended jobs, until they have half of those jobs' bytes, which takes a full store below the
    /// limit for new jobs. Each comes with the jobs that would keep its data.
    private func deletions(among holding: [ScatterJob], for waiting: ScatterJob) -> [ScatterJob] {
        func mayGo(_ job: ScatterJob) -> Bool {
            job.owner == waiting.owner && job.state.isTerminal && job.key != waiting.key
        }
        let held: [[Blob]] = holding.map { job in
            let spent: Set<ContentDigest> = removableDigests(of: job)
            return job.blobs.filter { !$0.isReleased && !spent.contains($0.digest) }
        }
        var keepers: [ContentDigest: Set<String>] = [:]
        var sizes: [ContentDigest: Int] = [:]
        for (job, blobs) in zip(holding, held) {
            let ids: [String] = [job.id] + dependents(of: job)
            for blob in blobs {
                keepers[blob.digest, default: []].formUnion(ids)
                sizes[blob.digest] = blob.size
            }
        }
        var groups: [Set<String>: Int] = [:]
        for (digest, ids) in keepers { groups[ids, default: 0] += sizes[digest] ?? 0 }
        let free: [(ids: [String], bytes: Int)] = groups.filter { $0.key.allSatisfy { table[$0].map(mayGo) ?? false } }
            .map { ($0.key.sorted(), $0.value) }.sorted { ($1.1, $0.0.joined()) < ($0.1, $1.0.joined()) }
        var wanted: Int = free.reduce(0) { $0 + $1.bytes } / 2
        var nameBytes: Int = 0
        var chosen: [String] = []
        for group in free where wanted >= 0 {
            wanted -= group.bytes
            for id in group.ids where nameBytes < ScatterJobMachine.adviceNameBytes && !chosen.contains(id) {
                chosen.append(id)
                nameBytes += id.utf8.count + 1
            }
        }
        return chosen.compactMap { table[$0] }.filter { !$0.isDeleted }
    }
}
