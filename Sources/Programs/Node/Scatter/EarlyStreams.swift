// Holds streams that ask for the data of a scatter job which this node does not know yet. A client connects while it is
// still creating its job, and a Raft follower may learn of a job later than the client does.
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

    /// The most streams that may wait. Further streams are refused, and their clients dial again.
    private static let limit: Int = 64
    private static let timeout: TimeSpan = .seconds(1)

    private var streams: [ObjectIdentifier: Stream] = [:]

    /// Calls `serve` when the job is known, or the time is up. Returns false if too many streams wait.
    func hold(_ link: FrameLink, for job: String, on loop: EventLoop, serve: @escaping () -> Void) -> Bool {
        guard streams.count < EarlyStreams.limit else { return false }
        let id = ObjectIdentifier(link)
        let timer = LoopTimer(loop: loop)
        streams[id] = Stream(job: job, link: link, timer: timer, serve: serve)
        link.onFrame = { [weak self] _ in self?.remove(id)?.link.close() }
        link.onClose = { [weak self] _ in _ = self?.remove(id) }
        timer.start(after: EarlyStreams.timeout) { [weak self] in self?.remove(id)?.serve() }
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
