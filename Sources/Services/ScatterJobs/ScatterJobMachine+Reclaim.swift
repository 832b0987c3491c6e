// Which data goes when a node needs room. A result that no client has acknowledged never does.
import Model
import Scheduling

extension ScatterJobMachine {
    /// Releases collected jobs, oldest first, and then what other jobs have used up, until the node has the room.
    mutating func reclaim(_ request: ScatterJobCommand.Reclaim) -> SchedulingResult {
        var freed = 0
        let candidates = table.values.filter { request.owner ?? $0.owner == $0.owner }
            .map { (rank: $0.isCollected ? 0 : 1, age: $0.endedAt, id: $0.id) }.sorted { $0 < $1 }
        for candidate in candidates where freed < request.bytes {
            guard let spent = table[candidate.id]?.spentBlobs else { continue }
            let bytes = spent.filter { $0.holders.contains(request.node) }.reduce(0) { $0 + $1.size }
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
    public func canReclaim(_ request: ScatterJobCommand.Reclaim) -> Bool {
        table.values.contains { job in
            request.owner ?? job.owner == job.owner && job.spentBlobs.contains { $0.holders.contains(request.node) }
        }
    }
}

extension ScatterJob {
    /// The blobs that no retry, merge or first reader needs: all of a collected job; otherwise the input of shards that
    /// are done, and results that a client has acknowledged.
    var spentBlobs: [Blob] {
        if isCollected { return blobs.filter { !$0.isReleased } }
        var spent: [Blob] = []
        var closing = 0
        for (i, segment) in input.enumerated() where !segment.blob.isReleased {
            // The bytes of a segment belong to its own shards, and to later ones up to the first cut behind it.
            closing = max(closing, i)
            while closing < input.count - 1, input[closing].cutByte < segment.endByte { closing += 1 }
            guard inputEnded || input[closing].cutByte >= segment.endByte else { break }
            if done.covers((i == 0 ? 0 : input[i - 1].endShard)..<input[closing].endShard) {
                spent.append(segment.blob)
            }
        }
        guard spec.merge == nil else { return spent }
        for (i, batch) in results.enumerated() where batch.failed.isEmpty && batch.timedOut.isEmpty {
            if spec.unordered ? i < delivered : batch.done.end <= delivered {
                spent += batch.blobs.filter { !$0.isReleased }
            }
        }
        return spent
    }
}
