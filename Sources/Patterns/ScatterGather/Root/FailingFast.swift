// The end of a job that stops at its first failure.
import EventLoop
import Model
import ScatterClient
import ScatterCore

extension JobHandle {
    private static let inputGrace: TimeSpan = .seconds(5)

    /// Only a job with all its input can be retried, so an upload gets a moment to finish. It may be endless.
    func awaitInputAfterFailingFast() async {
        let until: MonotonicTime = loop.now + JobHandle.inputGrace
        while job.hasFailedFast, !job.isSubmitted, loop.now < until {
            await changed.wait(atMost: until - loop.now, on: loop)
        }
    }
}
