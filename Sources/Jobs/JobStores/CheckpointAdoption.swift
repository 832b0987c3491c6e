// Gives the shards of a cached job that have no result the checkpoints of equal shards in ended jobs. The new job gets links
// to the stored files. Equal shards of one job have different keys, so no checkpoint is adopted twice.
import Model
import Protocol
import ScatterJobs

struct CheckpointAdoption {
    let job: ScatterJob
    let copies: ContentCopies
    let judge: HostFileJudge

    /// - Parameter offers: the newest checkpoint for each shard that has one.
    func adopt(_ offers: [(shard: Int, offer: CheckpointOffer)], into answer: inout CacheAnswer)
        async throws(CoterieError)
    {
        let claims: [HostFileJudge.Claim] = offers.map(\.offer).map {
            HostFileJudge.Claim(
                node: $0.stored.node, lists: $0.stored.hostLists, source: .init(key: $0.key, owner: job.owner))
        }
        let checked: [Int] = claims.indices.filter { !claims[$0].node.isEmpty }
        let changes: [Int: String?] = Dictionary(
            uniqueKeysWithValues: zip(checked, try await judge.changes(of: checked.map { claims[$0] })))
        let count: Int = ContentPlan.copies(of: job.spec, members: copies.view.members)
        for (number, (shard, offer)) in offers.enumerated() {
            if let change = changes[number] ?? nil {
                answer.changes.removeAll { $0.shard == shard }
                answer.changes.append(CacheChange(shard: shard, text: "\(change), so its checkpoint is not used"))
                continue
            }
            let wanted: [Blob] = offer.stored.blobs + offer.stored.hostLists
            let linked: [Blob] = try await copies.link(
                wanted, of: claims[number].source, copies: count, to: copies.job(job))
            guard linked.count == wanted.count else { continue }
            answer.changes.removeAll { $0.shard == shard }
            answer.adopted.append(offer.adopted(by: shard, blobs: linked))
        }
    }
}
