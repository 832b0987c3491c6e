// One client of a pod's queue ambassador. ``BeanstalkSession`` implements the protocol; this class moves bytes between it
// and the client, and requests between it and the ``QueueLink``.
import EventLoop
import Model
import Queues
import Transport

final class QueueConversation {
    private let loop: EventLoop
    private let stream: SecureStream
    private let link: QueueLink
    private var session: BeanstalkSession
    private let deadlineTimer: LoopTimer
    /// Detects the client's close while a reserve waits and reading from the stream is paused.
    private var endWatcher: EndWatcher?
    private var isOpen: Bool = true

    init(loop: EventLoop, stream: SecureStream, link: QueueLink, holder: UInt64) {
        self.loop = loop
        self.stream = stream
        self.link = link
        // Only the cluster knows a tube's `job-size`, and its refusal of a larger job gives the same reply.
        session = BeanstalkSession(jobLimit: QueueLimits.bodyBytes, holder: holder)
        deadlineTimer = LoopTimer(loop: loop)
    }

    /// The stream keeps the conversation alive until it closes.
    func begin() {
        stream.whileOpen = self
        stream.onBytes = { [weak self] bytes in self?.turn { $0.receive(bytes) } }
        stream.onEnd = { [weak self] in self?.turn { $0.peerEnded() } }
        stream.onClose = { [weak self] _ in self?.close() }
        stream.onDrain = { [weak self] in self?.turn { $0.setOutputBlocked(false) } }
        link.onRefused = { [weak self] in self?.close() }
        turn { _ in }
    }

    /// Passes one input to the session and carries out the resulting actions.
    private func turn(_ body: (inout BeanstalkSession) -> Void) {
        guard isOpen else { return }
        session.tick(now: loop.now)
        body(&session)
        link.note(session.use, session.takeCounts())
        for action in session.takeActions() where isOpen { perform(action) }
        guard isOpen else { return }
        if stream.isCongested { session.setOutputBlocked(true) }
        if session.isHungry { stream.resumeReading() } else { stream.pauseReading() }
        watchEnd(session.isWaiting && !session.isHungry)
        if let deadline = session.nextDeadline {
            deadlineTimer.start(at: deadline) { [weak self] in self?.turn { _ in } }
        } else {
            deadlineTimer.stop()
        }
    }

    private func perform(_ action: BeanstalkSession.Action) {
        switch action {
        case .send(let bytes): stream.write(bytes)
        case .command(let id, let command, let wait): link.submit(command, wait: wait, then: completion(of: id))
        case .query(let id, let query): link.read(query, then: completion(of: id))
        case .cancel: link.endWait()
        case .close: close()
        }
    }

    private func completion(of id: UInt64) -> (BeanstalkSession.Outcome) -> Void {
        { [weak self] outcome in self?.turn { $0.complete(id, with: outcome) } }
    }

    private func watchEnd(_ isNeeded: Bool) {
        guard isNeeded else {
            endWatcher.take()?.close()
            return
        }
        guard endWatcher == nil, let descriptor = stream.stream.descriptor else { return }
        endWatcher = try? EndWatcher(loop: loop, descriptor: descriptor) { [weak self] in
            self?.turn { $0.endReserves() }
        }
    }

    private func close() {
        guard isOpen else { return }
        isOpen = false
        deadlineTimer.close()
        watchEnd(false)
        link.finish(returning: session.jobReturns)
        stream.close()
    }
}
