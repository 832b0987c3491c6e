// Streams to the data of jobs that this node does not know yet. A client dials while it creates its job, and a follower may learn of a
// job later than its client.
import EventLoop
import Model
import Transport

final class EarlyStreams {
    private struct Stream {
        var job: String
        var link: FrameLink
        var timer: LoopTimer
        var serve: () -> Void
    }

    /// Further streams are refused, and their clients dial again.
    private static let limit: Int = 64
    private static let patience: TimeSpan = .seconds(1)

    private var streams: [ObjectIdentifier: Stream] = [:]

    /// Calls `serve` when the job is known, or the time is up. Returns false if too many streams wait.
    func hold(_ link: FrameLink, for job: String, on loop: EventLoop, serve: @escaping () -> Void) -> Bool {
        guard streams.count < EarlyStreams.limit else { return false }
        let id: ObjectIdentifier = ObjectIdentifier(link)
        let timer: LoopTimer = LoopTimer(loop: loop)
        streams[id] = Stream(job: job, link: link, timer: timer, serve: serve)
        link.onFrame = { [weak self] _ in self?.remove(id)?.link.close() }
        link.onClose = { [weak self] _ in _ = self?.remove(id) }
        timer.start(after: EarlyStreams.patience) { [weak self] in self?.remove(id)?.serve() }
        return true
    }

    func resume(isKnown: (_ job: String) -> Bool) {
        for (id, stream) in streams where isKnown(stream.job) { remove(id)?.serve() }
    }

    func stop() { for id in streams.keys { remove(id)?.link.close() } }

    private func remove(_ id: ObjectIdentifier) -> Stream? {
        streams[id]?.timer.close()
        return streams.removeValue(forKey: id)
    }
}
