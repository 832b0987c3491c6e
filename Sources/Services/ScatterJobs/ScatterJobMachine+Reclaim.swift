// Which data goes when a node needs room. A result that no client has acknowledged never does. From feature level 3, the
// results that a retry would need go only if the job's own stream cannot continue otherwise: see ``RoomPlan``.
import Model
import Scheduling

extension ScatterJobMachine {
    /// Releases collected jobs, oldest first, and then what other jobs have used up, until the node has the room.
    mutating func reclaim(_ request: ScatterJobCommand.Reclaim, level: Int) -> SchedulingResult {
        var request: ScatterJobCommand.Reclaim = request
        // The result cache goes only when nothing else is left.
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
            let digests = Set(spent.map(\.digest))
            _ = change(candidate.id) { job in
                job.changeBlobs { if digests.contains($0.digest) { $0.holders = [] } }
                return .done
            }
        }
        return freed > 0 ? .done : .unchanged
    }

    /// Whether the request would release anything, so that a node does not fill the log with useless ones.
    public func canReclaim(_ request: ScatterJobCommand.Reclaim, level: Int) -> Bool {
        table.contains { canReclaim(request, from: $0, level: level) }
    }

    func canReclaim(_ request: ScatterJobCommand.Reclaim, from job: ScatterJob, level: Int) -> Bool {
        request.owner ?? job.owner == job.owner
            && releasableBlobs(of: job, for: request, level: level).contains { $0.holders.contains(request.node) }
    }

    private func releasableBlobs(of job: ScatterJob, for request: ScatterJobCommand.Reclaim, level: Int) -> [Blob] {
        let spent: [Blob] = job.releasableBlobs(for: request, level: level)
        guard !spent.isEmpty, isNeeded(job) else { return spent }
        let needed: Set<ContentDigest> = Set(job.outputBlobs.map(\.digest))
        return spent.filter { !needed.contains($0.digest) }
    }
}

extension ScatterJob {
    /// A part of the result is gone, so no retry can give all of it. A follower needs a whole refresh to see this.
    public var hasReleasedResults: Bool { results.contains { $0.blobs.contains(where: \.isReleased) } }

    /// The job has ended without all its input, so it can never run again.
    var isAbandoned: Bool { state.isTerminal && !isSubmitted }

    /// The job can be retried, now or after a failure.
    private var mayBeRetried: Bool {
        state != .succeeded && rootPod != nil && (isSubmitted || !state.isTerminal) && !hasReleasedResults
    }

    /// The blobs that may go: all of a collected job; otherwise the input of shards that are done, and acknowledged
    /// results that no retry needs.
    fileprivate func spentBlobs(for request: ScatterJobCommand.Reclaim, level: Int) -> [Blob] {
        if isCollected { return blobs.filter { !$0.isReleased } }
        if level >= 3, isAbandoned {
            return (fileArchives.joined() + input.map(\.blob)).filter { !$0.isReleased } + acknowledgedResults
        }
        // A job that has ended meanwhile may have told its client that its results are kept.
        let isStreaming: Bool = !state.isTerminal && request.streams.contains(key)
        return spentInput + (level >= 3 && mayBeRetried && !isStreaming ? [] : acknowledgedResults)
    }

    fileprivate func releasableBlobs(for request: ScatterJobCommand.Reclaim, level: Int) -> [Blob] {
        let spent: [Blob] = spentBlobs(for: request, level: level)
        guard spec.cache, request.sparesCache, !request.streams.contains(key) else { return spent }
        let cached: Set<ContentDigest> = Set(
            (results.flatMap(\.blobs) + referred + cacheKeys.map(\.blob)).map(\.digest))
        return spent.filter { !cached.contains($0.digest) }
    }

    /// The input that shards without a result need.
    public var neededInput: [Blob] {
        let spent: Set<ContentDigest> = Set(spentInput.map(\.digest))
        return input.map(\.blob).filter { !$0.isReleased && !spent.contains($0.digest) }
    }

    private var spentInput: [Blob] {
        var spent: [Blob] = []
        var closing = 0
        // The later combinations of a grid read the input of the first.
        let step: Int = spec.shardsPerInput
        for (i, segment) in input.enumerated() where !segment.blob.isReleased {
            // The bytes of a segment belong to its own shards, and to later ones up to the first cut behind it.
            closing = max(closing, i)
            while closing < input.count - 1, input[closing].cutByte < segment.endByte { closing += 1 }
            guard inputEnded || input[closing].cutByte >= segment.endByte else { break }
            if done.covers((i == 0 ? 0 : input[i - 1].endShard)..<(input[closing].endShard + step - 1) / step * step) {
                spent.append(segment.blob)
            }
        }
        return spent
    }

    var acknowledgedResults: [Blob] {
        guard spec.merge == nil else { return [] }
        var spent: [Blob] = []
        var unread: Int = referred.isEmpty ? 0 : results.count { $0.resolvedBytes > 0 }
        for (i, batch) in results.enumerated() where batch.failed.isEmpty && batch.timedOut.isEmpty {
            if spec.unordered ? i < delivered : batch.done.end <= delivered {
                spent += batch.blobs.prefix(batch.resolvedBytes > 0 ? 1 : .max).filter { !$0.isReleased }
                if batch.resolvedBytes > 0 { unread -= 1 }
            }
        }
        // Any batch may refer to any of these, also one that is still to come.
        if unread == 0, hasAllRunnable || state.isTerminal { spent += referred.filter { !$0.isReleased } }
        return spent
    }
}

extension [Blob] {
    func bytes(on node: NodeID) -> Int { reduce(0) { $0 + ($1.holders.contains(node) ? $1.size : 0) } }
}
