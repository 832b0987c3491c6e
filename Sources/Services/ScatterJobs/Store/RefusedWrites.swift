// The writes of job data that are waiting for room on this node, because the other nodes could not take them either.
// Writers repeat them several times a second.
import Model

public struct RefusedWrites: Sendable {
    /// How long a job must make no progress before its input is refused permanently. The delay guards against deciding
    /// from an outdated view of the job.
    private static let starvation = TimeSpan.seconds(4)

    private struct Entry {
        var request: StoreRoom.WaitingWrite
        var since: MonotonicTime
        var last: MonotonicTime
    }

    /// The waiting writes: one for each job and class of data, such as input or results.
    private var entries: [Entry] = []
    /// The *starved* jobs, by key. A starved job cannot continue, and so cannot free any space, until it gets more
    /// input. Each value is the job's number of stored input segments, and since when it has had that number.
    private var starved: [UInt64: (segments: Int, since: MonotonicTime)] = [:]
    private let lifetime: TimeSpan

    init(lifetime: TimeSpan) { self.lifetime = lifetime }

    var isEmpty: Bool { entries.isEmpty }

    /// Records a refused write. Returns true if waiting is unlikely to help: the write is input, and its job has been
    /// starved for ``starvation``.
    /// - Parameter job: nil if the node's view is not current.
    public mutating func note(_ request: StoreRoom.WaitingWrite, of job: ScatterJob?, now: MonotonicTime) -> Bool {
        expire(now: now)
        let known: Int? = entries.firstIndex {
            $0.request.key == request.key && $0.request.owner == request.owner
                && $0.request.percent == request.percent
        }
        let since: MonotonicTime = known.map { entries.remove(at: $0).since } ?? now
        entries.append(Entry(request: request, since: since, last: now))

        starved = starved.filter { now - $0.value.since < .seconds(60) }
        // An ended job counts as starved too. It frees no space, and what it writes as input are the files for a retry.
        guard let job, request.percent == StorageShares.Percent.input, job.isStarved || job.state.isTerminal else {
            return false
        }
        if starved[job.key]?.segments != job.input.count { starved[job.key] = (job.input.count, now) }
        return now - (starved[job.key]?.since ?? now) >= RefusedWrites.starvation
    }

    mutating func expire(now: MonotonicTime) { entries.removeAll { now - $0.last > lifetime } }

    var writes: [StoreRoom.WaitingWrite] { entries.map(\.request) }

    /// The waiting writes that still do not fit, each with its largest shortage.
    /// - Parameter duration: how long they must have been repeated.
    func waiting(in room: StoreRoom, for duration: TimeSpan)
        -> [(write: RoomPlan.RefusedWrite, shortage: StorageShares.Shortage)]
    {
        entries.filter { $0.last - $0.since >= duration }.map(\.request).compactMap { request in
            let shortages = room.shortages(of: request.size, owner: request.owner, percent: request.percent)
            guard let worst = shortages.max(by: { $0.bytes < $1.bytes }) else { return nil }
            let isNext: Bool = request.percent == StorageShares.Percent.nextResult
            return (RoomPlan.RefusedWrite(key: request.key, shortage: worst.bytes, isNext: isNext), worst)
        }
    }
}
