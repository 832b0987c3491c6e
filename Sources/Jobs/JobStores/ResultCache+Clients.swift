// The lookups of clients: before an upload, and for a dry run. Both get the hits that the job's root would get.
import Model
import NodeCore
import Protocol
import ScatterJobs

extension ResultCache {
    /// The client of a new job commits the answer's results itself. A request without shards only asks whether it is
    /// worth hashing the input.
    func answer(client request: CacheRequest, for job: ScatterJob) async throws(CoterieError) -> CacheAnswer {
        guard job.takesHeldResults else { return .absent }
        guard request.shards.isEmpty else { return try await answer(request.withShardsOnly(for: job), for: job) }
        var answer = CacheAnswer()
        answer.hasPeers = !copies.view.jobs.cacheCandidates(for: job, context: nil).isEmpty
        return answer
    }

    /// Stores and links nothing.
    func answer(_ preview: JobPreview) async throws(CoterieError) -> JobPreview.Answer {
        let job: ScatterJob = preview.job
        var answer = JobPreview.Answer()
        if job.spec.cache, !job.spec.refresh, !preview.lookup.shards.isEmpty {
            answer.cache = try await self.answer(preview.lookup.withShardsOnly(for: job), for: job, isPreview: true)
        }
        if preview.lookup.wantsDifference {
            answer.cache.difference = await copies.difference(
                of: job, context: preview.lookup.context, hasKnownKey: false, preview: preview)
        }
        guard !preview.archive.isEmpty else { return answer }
        let own: [ScatterJob] = copies.view.jobs.jobs { $0.owner == job.owner && !$0.files.isEmpty }
        let stored: Set<ContentDigest> = Set(own.lazy.flatMap(\.files).filter { !$0.isReleased }.map(\.digest))
        answer.isStored = preview.archive.map(stored.contains)
        return answer
    }
}

extension CacheRequest {
    /// The request without the parts that only a root may use.
    fileprivate func withShardsOnly(for job: ScatterJob) -> CacheRequest {
        var plain = CacheRequest()
        (plain.epoch, plain.context, plain.shards, plain.isFromClient) = (job.epoch, context, shards, true)
        return plain
    }
}
