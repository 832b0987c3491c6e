// The writes that are waiting for room on this node, because the other nodes could not take them either. Writers repeat
// them several times a second. Confined to the content loop.
import Model
import Protocol
import ScatterJobs

struct RefusedWrites {
    /// A write that has not been repeated for this long no longer waits.
    private static let lifetime = TimeSpan.milliseconds(1_500)
    /// Input is refused for good when nothing has changed for this long, so that the node's view of the job is not out of date.
    private static let starvation = TimeSpan.seconds(4)

    private struct Entry {
        var request: ContentRequest
        var since: MonotonicTime
        var last: MonotonicTime
    }

    /// One for each job and class.
    private var entries: [Entry] = []
    /// By the key of a job: since when it has had this number of segments, and nothing to do but wait for the next.
    private var starved: [UInt64: (segments: Int, since: MonotonicTime)] = [:]

    var isEmpty: Bool { entries.isEmpty }

    /// Returns true if the write is input, and none of its job's input will be used up before it succeeds.
    /// - Parameter job: nil if the node's view is not current.
    mutating func note(_ request: ContentRequest, of job: ScatterJob?, now: MonotonicTime) -> Bool {
        expire(now: now)
        let known: Int? = entries.firstIndex {
            $0.request.key == request.key && $0.request.contentClass == request.contentClass
        }
        let since: MonotonicTime = known.map { entries.remove(at: $0).since } ?? now
        entries.append(Entry(request: request, since: since, last: now))

        starved = starved.filter { now - $0.value.since < .seconds(60) }
        // An ended job takes the files of a retry.
        guard let job, request.contentClass == .input, job.isStarved || job.state.isTerminal else { return false }
        if starved[job.key]?.segments != job.input.count { starved[job.key] = (job.input.count, now) }
        return now - (starved[job.key]?.since ?? now) >= RefusedWrites.starvation
    }

    mutating func expire(now: MonotonicTime) { entries.removeAll { now - $0.last > RefusedWrites.lifetime } }

    /// Those that still do not fit, with the reason.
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
