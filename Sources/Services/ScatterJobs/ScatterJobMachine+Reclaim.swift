// Decides which job data is released (deleted) when a node needs disk space. The data consists of files called blobs. A
// result that no client has acknowledged is never released. From feature level 3 on, results that a retry would need
// are released only if the running job cannot continue otherwise: see ``RoomPlan``.
import Model
import Scheduling

extension ScatterJobMachine {
    /// Releases data until the requested number of bytes is freed. Jobs whose whole result was acknowledged go first,
    /// oldest first. Then the remaining jobs lose the data that they no longer need.
    mutating func reclaim(_ request: ScatterJobCommand.Reclaim, level: Int) -> SchedulingResult {
        var request: ScatterJobCommand.Reclaim = request
        // Release cached results only if nothing else can be released.
        if !request.sparesCache {
            request.sparesCache = true
            request.sparesCache = canReclaim(request, level: level)
        }
        var freed = 0
        let candidates = table.compactMap {
            request.owner ?? $0.owner == $0.owner ? (rank: $0.isCollected ? 0 : 1, age: $0.endedAt, id: $0.id) : nil
        }.sorted { $0 < $1 }
        for candidate in candidates where freed < request.bytes {
            guard let spent = table[candidate.id].map({ releasableBlobs(of: $0, for: request, level: level) }) else {
                continue
            }
            let bytes: Int = spent.bytes(on: request.node)
            guard bytes > 0 else { continue }
            freed += bytes
            _ = release(Set(spent.map(\.digest)), of: candidate.id)
        }
        return freed > 0 ? .done : .unchanged
    }

    mutating func release(_ digests: Set<ContentDigest>, of id: String) -> SchedulingResult {
        change(id) { job in
            if job.retention.awaitsClient, !digests.isSubset(of: job.dispensableDigests) {
                job.retention.awaitsClient = false
            }
            job.changeBlobs { if digests.contains($0.digest) { $0.holders = [] } }
            return .done
        }
    }

    /// Whether the request would release anything.
    public func canReclaim(_ request: ScatterJobCommand.Reclaim, level: Int) -> Bool {
        table.contains { job in
            request.owner ?? job.owner == job.owner
                && releasableBlobs(of: job, for: request, level: level).contains { $0.holders.contains(request.node) }
        }
    }

    func releasableBlobs(of job: ScatterJob, for request: ScatterJobCommand.Reclaim, level: Int) -> [Blob] {
        // From this level on, ``EvictionPlan`` decides about the other jobs.
        if level >= FeatureLevel.clusterRoom, !request.streams.isEmpty,
            !request.streams.contains(job.key) || job.state.isTerminal
        {
            return []
        }
        return sparingReaders(job.releasableBlobs(for: request, level: level), of: job)
    }

    /// Leaves out the blobs that later stages have yet to take.
    func sparingReaders(_ spent: [Blob], of job: ScatterJob) -> [Blob] {
        guard !spent.isEmpty, case let readers = readers(of: job), !readers.isEmpty else { return spent }
        let rows: [Blob] = readers.contains { $0.chain.isEach && job.inputEnded } ? job.rowBlobs : []
        let needed: Set<ContentDigest> = Set((job.outputBlobs + rows).map(\.digest))
        return spent.filter { !needed.contains($0.digest) }
    }
}

extension ScatterJob {
    /// Whether a part of the result was released, so that no retry can give the whole result. A client's copy of the
    /// record shows this only after it is fetched again in full.
    public var hasReleasedResults: Bool { results.contains { $0.blobs.contains(where: \.isReleased) } }

    /// The job has ended without all its input, so no retry can run it again.
    var isAbandoned: Bool { state.isTerminal && !isSubmitted }

    /// The job can be retried, now or after a failure.
    private var mayBeRetried: Bool {
        state != .succeeded && rootPod != nil && (isSubmitted || !state.isTerminal) && !hasReleasedResults
    }

    /// The blobs that may be released. If the client has acknowledged the job's whole result, those are all its blobs.
    /// Otherwise they are the input of finished shards, and acknowledged results that no retry needs.
    fileprivate func spentBlobs(for request: ScatterJobCommand.Reclaim, level: Int) -> [Blob] {
        if isCollected { return blobs.filter { !$0.isReleased } }
        if level >= FeatureLevel.retryProtection, isAbandoned {
            let given: [Blob] = fileArchives.joined() + input.map(\.blob) + valueBlobs
            return given.filter { !$0.isReleased } + acknowledgedResults
        }
        // `request.streams` allows releasing results that a retry would need, but only while the job runs. Once the job
        // has ended, its client may have been told that the results are kept.
        let isStreaming: Bool = !state.isTerminal && request.streams.contains(key)
        return spentInput
            + (level >= FeatureLevel.retryProtection && mayBeRetried && !isStreaming ? [] : acknowledgedResults)
    }

    fileprivate func releasableBlobs(for request: ScatterJobCommand.Reclaim, level: Int) -> [Blob] {
        let keptRows: [Blob] = level >= FeatureLevel.sourceReferences ? self.keptRows : []
        var spent: [Blob] = spentBlobs(for: request, level: level)
        if !isCollected { spent = accountingForBorrowed(spent, sparing: keptRows) }
        guard spec.cache, request.sparesCache, !request.streams.contains(key) else { return spent }
        let cached: Set<ContentDigest> = Set(
            (results.flatMap(\.blobs) + referred + cacheKeys.map(\.blob) + keptRows).map(\.digest))
        return spent.filter { !cached.contains($0.digest) }
    }

    /// The input that shards without a result need.
    public var neededInput: [Blob] {
        let spent: Set<ContentDigest> = Set(spentInput.map(\.digest))
        return input.map(\.blob).filter { !$0.isReleased && !spent.contains($0.digest) }
    }

    var spentInput: [Blob] {
        var spent: [Blob] = []
        var closing = 0
        // With a parameter grid, `step` consecutive shards read the same input, so the input is needed until all of
        // them are done.
        let step: Int = spec.shardsPerInput
        for (i, segment) in input.enumerated() where !segment.blob.isReleased {
            // An input segment can be released when all shards that use its bytes are done, and the last of those
            // shards may end in a later segment. `closing` is the index of the segment in which that shard ends.
            closing = max(closing, i)
            while closing < input.count - 1, input[closing].cutByte < segment.endByte { closing += 1 }
            guard inputEnded || input[closing].cutByte >= segment.endByte else { break }
            // The root has yet to read the keys of held results from the segment.
            if isOfferedHeldResults, !state.isTerminal, run == 0, segment.endShard > runnableCount { break }
            if done.covers((i == 0 ? 0 : input[i - 1].endShard)..<(input[closing].endShard + step - 1) / step * step) {
                spent.append(segment.blob)
            }
        }
        return spent
    }

    var acknowledgedResults: [Blob] {
        // The later stages of an intermediate job need all its results, and may not have been submitted yet.
        guard spec.merge == nil, !spec.intermediate || isAbandoned else { return [] }
        var spent: [Blob] = []
        var unread: Int = referred.isEmpty ? 0 : results.count { $0.resolvedBytes > 0 }
        for (i, batch) in results.enumerated() where batch.failed.isEmpty && batch.timedOut.isEmpty {
            if spec.unordered ? i < delivered : batch.done.end <= delivered {
                spent += batch.blobs.prefix(batch.resolvedBytes > 0 ? 1 : .max).filter { !$0.isReleased }
                if batch.resolvedBytes > 0 { unread -= 1 }
            }
        }
        // Blobs of cached results are shared: any batch with references, including a future one, may refer to any of
        // them. So release them only when all such batches have been read and no more can come.
        if unread == 0, hasAllRunnable || state.isTerminal { spent += referred.filter { !$0.isReleased } }
        return spent
    }
}

extension [Blob] {
    func bytes(on node: NodeID) -> Int { reduce(0) { $0 + ($1.holders.contains(node) ? $1.size : 0) } }
}
