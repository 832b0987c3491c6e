// The ambassador's end of one client's link to the node: see ``QueueLinkMessage``. It dials again whenever the stream
// breaks, and repeats the request under way until that has an outcome.
import Client
import EventLoop
import Model
import PatternKit
import Protocol
import Queues
import Transport
import Wire

final class QueueLink {
    /// How long a request is repeated, beyond its wait. This outlasts an agent's restart, and stays far below the ten
    /// minutes for which the cluster recognises a repeated command.
    private static let waitLimit: TimeSpan = .seconds(120)
    private static let retryPause: TimeSpan = .milliseconds(100)

    private struct Request {
        var message: QueueLinkMessage
        var waitUntil: MonotonicTime?
        var lastError: String = "the node does not answer"
        var then: (BeanstalkSession.Outcome) -> Void
    }

    private let loop: EventLoop
    private let client: ClusterClient
    private let session: SessionID
    private var sequence: UInt64 = 0
    /// Nil while the node is being dialled.
    private var node: FrameLink?
    private var request: Request?
    private var use: ConnectionUse?
    /// What has been counted since the last ``QueueLinkMessage/use(_:_:)``.
    private var counts: BeanstalkCounts = BeanstalkCounts()
    private let retryTimer: LoopTimer
    private let limitTimer: LoopTimer
    /// Holds the link from its client's end until that client's jobs are returned.
    private var keepAlive: QueueLink?
    private var isClosed: Bool = false
    /// The node no longer serves links, so the client's connection must close.
    var onRefused: (() -> Void)?

    init(loop: EventLoop, client: ClusterClient, node: RawStream) {
        self.loop = loop
        self.client = client
        var random: SystemRandomNumberGenerator = SystemRandomNumberGenerator()
        session = SessionID(using: &random)
        retryTimer = LoopTimer(loop: loop)
        limitTimer = LoopTimer(loop: loop)
        adopt(node)
    }

    // MARK: - For the conversation

    /// Passes on what `stats` reports. Counts alone wait for the next request, which saves the node a turn.
    func note(_ use: ConnectionUse, _ counts: BeanstalkCounts) {
        var use: ConnectionUse = use
        use.isWaiting = false
        self.counts += counts
        guard use != self.use else { return }
        self.use = use
        sendUse()
    }

    func submit(_ command: QueueCommand, wait: TimeSpan?, then: @escaping (BeanstalkSession.Outcome) -> Void) {
        sequence += 1
        let message: QueueLinkMessage = .command(session, sequence: sequence, command, wait: nil)
        ask(Request(message: message, waitUntil: wait.map { loop.now + $0 }, then: then))
    }

    func read(_ query: BeanstalkSession.Query, then: @escaping (BeanstalkSession.Outcome) -> Void) {
        ask(Request(message: .query(query), then: then))
    }

    func endWait() {
        guard let until = request?.waitUntil, until > loop.now else { return }
        request?.waitUntil = loop.now
        startLimitTimer()
        send(.endWait)
    }

    /// Returns the jobs of a client that has gone, and closes the link. A request under way may still reserve more.
    func finish(returning jobs: [QueueCommand]) {
        guard !isClosed else { return }
        keepAlive = self
        guard request != nil else { return sayLastWords(jobs[...]) }
        request?.then = { [weak self] outcome in
            guard case .result(let result) = outcome else {
                self?.sayLastWords(jobs[...])
                return
            }
            self?.sayLastWords((jobs + QueueLink.givingBack(result))[...])
        }
        endWait()
    }

    /// The commands that undo the reservations in a result which no client has seen.
    private static func givingBack(_ result: QueueResult) -> [QueueCommand] {
        switch result {
        case .reserved(let jobs): jobs.map { .giveBack(id: $0.id, lease: $0.lease, delayMilliseconds: 0) }
        case .pipeline(let results): results.flatMap(givingBack)
        default: []
        }
    }

    /// Last words name their leases, so they are safe to repeat without a time limit.
    private func sayLastWords(_ commands: ArraySlice<QueueCommand>) {
        guard !commands.isEmpty else {
            if counts != BeanstalkCounts() { sendUse() }
            if sequence > 0 { send(.endSession(session, sequence: sequence + 1)) }
            return close()
        }
        let part: [QueueCommand] = Array(commands.prefix(QueueLinkMessage.lastWordsLimit))
        request = Request(message: .lastWords(session, first: sequence + 1, part)) { [weak self] _ in
            self?.sayLastWords(commands.dropFirst(part.count))
        }
        sequence += UInt64(part.count)
        sendRequest()
    }

    private func close() {
        isClosed = true
        request = nil
        retryTimer.close()
        limitTimer.close()
        node.take()?.close()
        keepAlive = nil
    }

    // MARK: - Requests

    private func ask(_ request: Request) {
        self.request = request
        startLimitTimer()
        sendRequest()
    }

    private func startLimitTimer() {
        let start: MonotonicTime = request?.waitUntil ?? loop.now
        // A plain `reserve` waits without end.
        guard start - loop.now < TimeSpan(nanoseconds: .max / 2) else { return }
        limitTimer.start(at: start + QueueLink.waitLimit) { [weak self] in
            guard let self, let request else { return }
            reportToStandardError(
                "ambassador: a queue client is disconnected after \(QueueLink.waitLimit): \(request.lastError)")
            // The node drops a request with its link.
            if node != nil { lose() }
            complete(.unavailable)
        }
    }

    private func sendRequest() {
        guard let request else { return }
        if counts != BeanstalkCounts() { sendUse() }
        guard case .command(_, let sequence, let command, _) = request.message else { return send(request.message) }
        send(.command(session, sequence: sequence, command, wait: request.waitUntil.map { max(.zero, $0 - loop.now) }))
    }

    private func sendUse() {
        guard node != nil, let use else { return }
        send(.use(use, counts))
        counts = BeanstalkCounts()
    }

    private func send(_ message: QueueLinkMessage) {
        let frame: Frame = message.frame
        node?.send(kind: frame.kind, payload: frame.payload)
    }

    private func received(_ frame: Frame) {
        switch try? QueueLinkMessage(frame) {
        case .outcome(let outcome)?: complete(outcome)
        case .again(let reason)?:
            request?.lastError = reason
            retryTimer.start(after: QueueLink.retryPause) { [weak self] in self?.sendRequest() }
        default: refused("the node's answer could not be read")
        }
    }

    private func complete(_ outcome: BeanstalkSession.Outcome) {
        limitTimer.stop()
        let ended: Request? = request.take()
        ended?.then(outcome)
    }

    // MARK: - The stream

    private func adopt(_ stream: RawStream) {
        let link: FrameLink = FrameLink(stream.release().stream)
        node = link
        link.onFrame = { [weak self] in self?.received($0) }
        link.onClose = { [weak self] _ in self?.lose() }
        link.start()
        sendUse()
        sendRequest()
    }

    private func lose() {
        node.take()?.close()
        retryTimer.start(after: QueueLink.retryPause) { [weak self] in self?.dial() }
    }

    private func dial() {
        client.dial(QueueLinkMessage.service, timeout: .seconds(10)) { [weak self] result in
            guard let self, !isClosed else { return }
            switch result {
            case .success(let stream): adopt(stream)
            case .failure(let error) where error.code == .badInput:
                refused("the node's agent is too old to continue its connection")
            case .failure(let error):
                request?.lastError = error.message
                lose()
            }
        }
    }

    private func refused(_ reason: String) {
        reportToStandardError("ambassador: a queue client is disconnected: \(reason)")
        close()
        onRefused?()
    }
}
