// Asks the process at the other end of a stream whether it still runs. An open stream alone does not prove it: the host may
// have lost its power or its network, and TCP notices that only after seconds.
import EventLoop
import Model
import Protocol
import Transport

/// The unanswered requests of one node that ask whether a peer process still runs.
final class PresenceRequests {
    /// A process that does not answer for this long counts as gone. Long enough for a busy host.
    static let timeout = TimeSpan.seconds(1)

    private struct Request {
        var timer: LoopTimer
        var waiting: [(_ isPresent: Bool) -> Void]
    }

    private let loop: EventLoop
    private var requests: [ObjectIdentifier: Request] = [:]

    init(loop: EventLoop) { self.loop = loop }

    /// Calls `done` when the process answers, its stream ends, or its time is up.
    func ask(_ link: FrameLink, _ done: @escaping (_ isPresent: Bool) -> Void) {
        let key = ObjectIdentifier(link)
        guard requests[key] == nil else {
            requests[key]?.waiting.append(done)
            return
        }
        let timer = LoopTimer(loop: loop)
        requests[key] = Request(timer: timer, waiting: [done])
        // The timer's closure retains the link, so that no other link can get the same `ObjectIdentifier` meanwhile.
        timer.start(after: PresenceRequests.timeout) { [weak self] in self?.settle(link, isPresent: false) }
        link.send(kind: FrameKind.presenceAsk.rawValue)
    }

    /// Ends the request on this link and calls its waiters: the process has answered, the stream has ended, or the time
    /// is up.
    func settle(_ link: FrameLink, isPresent: Bool) {
        guard let request = requests.removeValue(forKey: ObjectIdentifier(link)) else { return }
        request.timer.close()
        for done in request.waiting { done(isPresent) }
    }

    func stop() {
        for request in requests.values { request.timer.close() }
        requests = [:]
    }
}
