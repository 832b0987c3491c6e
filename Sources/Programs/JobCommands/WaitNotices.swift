// Tells the user why a job's data cannot be stored or read. A lack of disk space is reported once for each advice, and only if the
// job makes no progress. The reason is that short waits for space are normal when streamed input is larger than the
// cluster's storage budget.
import CommandKit
import EventLoop
import Model
import ScatterClient
import ScatterJobs

final class WaitNotices {
    /// How long a job may make no progress before a lack of space is reported. Applies only if this client frees space
    /// by printing results.
    private static let readerTimeout = TimeSpan.seconds(30)

    private unowned let handle: JobHandle
    private let freesRoom: Bool
    private let say: (String) -> Void
    private var progress: (counts: [Int], since: MonotonicTime)?
    private var isWatchingRoom = false
    private var reportedAdvice: Set<String> = []

    /// Starts reporting why the job waits. If the user gave `--timeout`, it also limits the handle's waits for stored
    /// data.
    /// - Parameter freesRoom: if true, a lack of space is reported only after `readerTimeout`. Set it if this client
    ///   acknowledges results as it prints them, which frees space in the cluster.
    @discardableResult
    init(
        _ handle: JobHandle, freesRoom: Bool = false, say: @escaping (String) -> Void = { writeError("coterie: " + $0) }
    ) {
        self.handle = handle
        self.freesRoom = freesRoom
        self.say = say
        if Invocation.options.timeoutGiven { handle.dataTimeout = Invocation.options.timeout }
        handle.onBlocker = { [self] in blockerChanged() }
    }

    /// Whether to report a wait with this cause now. Call it repeatedly for as long as the wait lasts.
    func isDue(_ cause: Cause?, text: String) -> Bool {
        guard cause == .noRoom else { return true }
        let job: ScatterJob = handle.job
        let now: MonotonicTime = handle.loop.now
        let counts: [Int] = [job.input.count, job.settledCount, job.delivered]
        if progress?.counts != counts { progress = (counts, now) }
        let isReading: Bool = freesRoom && job.spec.merge == nil && !job.results.isEmpty
        let timeout: TimeSpan = isReading ? WaitNotices.readerTimeout : JobHandle.quietWait
        guard now - (progress?.since ?? now) >= timeout else { return false }
        return reportedAdvice.insert(ScatterJobMachine.advisedDeletion(in: text)).inserted
    }

    private func blockerChanged() {
        guard let blocker = handle.blocker else { return }
        guard blocker.code == .tooLarge else { return say("gather \(handle.id) waits: \(blocker)") }
        guard !isWatchingRoom else { return }
        isWatchingRoom = true
        handle.loop.spawn { [self, handle] in
            defer { isWatchingRoom = false }
            while (try? await handle.refresh()) != nil, let blocker = handle.blocker {
                // Do not report a lack of space while shards are unfinished: each one frees the space of its input when
                // it finishes.
                let isWorking: Bool = !handle.job.state.isTerminal && handle.job.settledCount < handle.job.shardCount
                if !isWorking, blocker.code == .tooLarge, isDue(blocker.cause, text: "\(blocker)") {
                    say("gather \(handle.id) waits: \(blocker)")
                }
                await handle.loop.sleep(.milliseconds(500))
            }
        }
    }
}
