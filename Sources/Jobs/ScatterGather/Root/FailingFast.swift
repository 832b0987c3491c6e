// The end of a job that stops at its first failure.
import EventLoop
import Model
import ScatterClient
import ScatterCore

extension JobHandle {
    private static let inputGrace: TimeSpan = .seconds(5)

    /// Waits briefly for the client to finish its upload, because only a job with all its input can be retried. The
    /// wait is limited because the input may be endless.
    func awaitInputAfterFailingFast() async {
        let until: MonotonicTime = loop.now + JobHandle.inputGrace
        while job.hasFailedFast, !job.isSubmitted, loop.now < until {
            await changed.wait(atMost: until - loop.now, on: loop)
        }
    }
}
