// Passes on the warnings of a job for which a caller waits. Those about checkpoints cannot wait for the job's end, because
// the work that they concern would be lost by then.
import EventLoop
import ScatterClient
import ScatterJobs

final class JobWarnings {
    private let handle: JobHandle
    private let onWarning: (String) -> Void
    private var notices: CheckpointNotices = CheckpointNotices()

    /// Follows the job until its handle is closed.
    init(following handle: JobHandle, onWarning: @escaping (String) -> Void) {
        self.handle = handle
        self.onWarning = onWarning
        handle.follow()
        guard handle.job.spec.checkpoint != nil else { return }
        warnOfCheckpoints()
        handle.loop.spawn { [self] in while (try? await handle.nextChange()) != nil { warnOfCheckpoints() } }
    }

    func warnOfCheckpoints() { notices.fresh(handle.job.checkpoints.warnings).forEach(onWarning) }

    /// Passes on a warning at the job's end, unless the caller has had it.
    func warn(_ text: String) {
        warnOfCheckpoints()
        if !notices.hasShown(text) { onWarning(text) }
    }
}
