// A stream to the root of a job, for clients that talk to it directly.
import Client
import EventLoop
import Model
import ScatterCore
import ScatterJobs
import Wire

extension ClusterClient {
    /// Connects to the job's root. Nil if the job has no root at present. Throws only if the credential is not allowed
    /// to reach the root.
    package func dialRoot(of job: String, timeout: TimeSpan) async throws(CoterieError) -> RawStream? {
        let dialled = LoopCondition()
        var outcome: Result<RawStream, CoterieError>?
        dial(ScatterPods.rootName(job) + "/leaf", timeout: timeout) {
            outcome = $0
            dialled.signal()
        }
        while outcome == nil { await dialled.wait() }
        if case .failure(let error) = outcome, error.code == .notAllowed { throw error }
        return try? outcome?.get()
    }
}

extension RawStream {
    /// - Parameter onEnd: called when the stream ends, and at a frame that cannot be decoded.
    package func readGatherMessages(
        limit: Int, onMessage: @escaping (GatherMessage) -> Void, onEnd: @escaping () -> Void
    ) {
        var decoder = FrameDecoder(limit: limit)
        start(
            onBytes: { bytes in
                decoder.feed(bytes)
                do throws(WireError) {
                    while let frame = try decoder.next() { onMessage(try GatherMessage(frame)) }
                } catch { onEnd() }
            }, onEnd: onEnd, onClose: { _ in onEnd() })
    }
}
