// Tells the user why a job's data cannot be stored or read. A stream that is larger than the budget waits for room all the
// time, so a lack of room is reported only when the job makes no progress, and only once.
import EventLoop
import Model
import ScatterClient
import ScatterJobs

final class WaitNotices {
    /// How long a job may stand still whose room depends on this client's own output.
    private static let readerTimeout = TimeSpan.seconds(30)

    private unowned let handle: JobHandle
    private let freesRoom: Bool
    private let say: (String) -> Void
    private var progress: (counts: [Int], since: MonotonicTime)?
    private var isWatchingRoom = false
    private var hasReportedRoom = false

    /// Reports the obstacles of the handle from now on, and lets an explicit `--timeout` end its waits for stored data.
    /// - Parameter freesRoom: this client acknowledges results as it prints them.
    @discardableResult
    init(
        _ handle: JobHandle, freesRoom: Bool = false, say: @escaping (String) -> Void = { writeError("coterie: " + $0) }
    ) {
        (self.handle, self.freesRoom, self.say) = (handle, freesRoom, say)
        if Invocation.options.timeoutGiven { handle.dataTimeout = Invocation.options.timeout }
        handle.onObstacle = { [self] in obstacleChanged() }
    }

    /// Whether to report an obstacle with this cause now. Ask again for as long as it lasts.
    func isDue(_ cause: Cause?) -> Bool {
        guard cause == .noRoom else { return true }
        let (job, now): (ScatterJob, MonotonicTime) = (handle.job, handle.loop.now)
        let counts: [Int] = [job.input.count, job.settledCount, job.delivered]
        if progress?.counts != counts { progress = (counts, now) }
        let isReading: Bool = freesRoom && job.spec.merge == nil && !job.results.isEmpty
        let timeout: TimeSpan = isReading ? WaitNotices.readerTimeout : JobHandle.quietWait
        guard !hasReportedRoom, now - (progress?.since ?? now) >= timeout else { return false }
        hasReportedRoom = true
        return true
    }

    private func obstacleChanged() {
        guard let obstacle = handle.obstacle else { return }
        guard obstacle.code == .tooLarge else { return say("gather \(handle.id) waits: \(obstacle)") }
        guard !isWatchingRoom else { return }
        isWatchingRoom = true
        handle.loop.spawn { [self, handle] in
            defer { isWatchingRoom = false }
            while !hasReportedRoom, (try? await handle.refresh()) != nil, let obstacle = handle.obstacle {
                // Each shard that finishes frees its input.
                let isWorking: Bool = !handle.job.state.isTerminal && handle.job.settledCount < handle.job.shardCount
                if !isWorking, obstacle.code == .tooLarge, isDue(obstacle.cause) {
                    say("gather \(handle.id) waits: \(obstacle)")
                }
                await handle.loop.sleep(.milliseconds(500))
            }
        }
    }
}
