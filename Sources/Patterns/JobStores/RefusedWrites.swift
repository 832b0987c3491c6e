// The writes of job data that are waiting for room on this node, because the other nodes could not take them either.
// Writers repeat them several times a second. Confined to the content store's event loop.
import Model
import Protocol
import ScatterJobs

struct RefusedWrites {
    /// A write that has not been repeated for this long no longer waits.
    private static let lifetime = TimeSpan.milliseconds(1_500)
    /// How long a job must make no progress before its input is refused permanently. The delay guards against deciding
    /// from an outdated view of the job.
    private static let starvation = TimeSpan.seconds(4)

    private struct Entry {
        var request: ContentRequest
        var since: MonotonicTime
        var last: MonotonicTime
    }

    /// The waiting writes: one for each job and class of data, such as input or results.
    private var entries: [Entry] = []
    /// The *starved* jobs, by key. A starved job cannot continue, and so cannot free any space, until it gets more
    /// input. Each value is the job's number of stored input segments, and since when it has had that number.
    private var starved: [UInt64: (segments: Int, since: MonotonicTime)] = [:]

    var isEmpty: Bool { entries.isEmpty }

    /// Records a refused write. Returns true if waiting is unlikely to help: the write is input, and its job has been
    /// starved for ``starvation``.
    /// - Parameter job: nil if the node's view is not current.
    mutating func note(_ request: ContentRequest, of job: ScatterJob?, now: MonotonicTime) -> Bool {
        expire(now: now)
        let known: Int? = entries.firstIndex {
            $0.request.key == request.key && $0.request.owner == request.owner
                && $0.request.contentClass == request.contentClass
        }
        let since: MonotonicTime = known.map { entries.remove(at: $0).since } ?? now
        entries.append(Entry(request: request, since: since, last: now))

        starved = starved.filter { now - $0.value.since < .seconds(60) }
        // An ended job counts as starved too. It frees no space, and what it writes as input are the files for a retry.
        guard let job, request.contentClass == .input, job.isStarved || job.state.isTerminal else { return false }
        if starved[job.key]?.segments != job.input.count { starved[job.key] = (job.input.count, now) }
        return now - (starved[job.key]?.since ?? now) >= RefusedWrites.starvation
    }

    mutating func expire(now: MonotonicTime) { entries.removeAll { now - $0.last > RefusedWrites.lifetime } }

    var writes: [StoreRoom.WaitingWrite] {
        entries.map(\.request).map {
            StoreRoom.WaitingWrite(key: $0.key, owner: $0.owner, size: $0.blob.size, percent: $0.contentClass.percent)
        }
    }

    /// The waiting writes that still do not fit, each with its largest shortage.
    /// - Parameter duration: how long they must have been repeated.
    func waiting(on disk: ContentDisk, for duration: TimeSpan)
        -> [(write: RoomPlan.RefusedWrite, shortage: StorageShares.Shortage)]
    {
        entries.filter { $0.last - $0.since >= duration }.map(\.request).compactMap { request in
            let shortages = disk.shortages(of: request.blob.size, owner: request.owner, as: request.contentClass)
            guard let worst = shortages.max(by: { $0.bytes < $1.bytes }) else { return nil }
            let isNext: Bool = request.contentClass == .next
            return (RoomPlan.RefusedWrite(key: request.key, shortage: worst.bytes, isNext: isNext), worst)
        }
    }
}
