// How a new job gets its place in the table below ``FeatureLevel/jobPlaces``. Stored logs must replay as they did.
import Model
import Scheduling

extension ScatterJobMachine {
    private static let legacyJobLimit: Int = 10_000
    /// When more than this number of jobs have had their whole result acknowledged, the oldest of them is removed.
    private static let collectedLimit: Int = 1_000

    /// Returns the refusal if there is no place.
    mutating func makeLegacyPlace(for definition: ScatterJob) -> SchedulingResult? {
        // Apply `collectedLimit` separately to jobs with and without the result cache, so that many uncached jobs do
        // not displace cached results.
        let isFull: Bool = table.count >= ScatterJobMachine.legacyJobLimit
        let collected = table.compactMap { job -> (endedAt: UInt64, id: String)? in
            let isCounted: Bool =
                job.isCollected && (isFull || job.spec.cache == definition.spec.cache) && !job.isDeleted
            return isCounted ? (job.endedAt, job.id) : nil
        }
        if collected.count >= ScatterJobMachine.collectedLimit || isFull,
            let oldest = collected.lazy.filter({ !definition.chain.sources.map(\.id).contains($0.id) }).min(by: <)
        {
            remove(oldest.id)
        }
        guard table.count < ScatterJobMachine.legacyJobLimit else {
            return .refused(
                .busy, "\(ScatterJobMachine.legacyJobLimit) scatter jobs are kept",
                hint: "remove some: coterie gather delete ID")
        }
        return nil
    }
}
