// Sends all requests of a client over one connection. Many requests can be in flight at once. When the connection
// breaks, the engine finds another node and sends the unanswered requests again, if that is safe. Commands keep their
// session and sequence, so the cluster applies each of them once.
//
//     idle ──request──▶ searching ──welcome──▶ open ──broken, silent or without leader──▶ searching …
//
// When its node seems frozen (``NodeWatchdog``), the engine connects to another one first and only then closes the old
// connection. So a false alarm costs nothing if the node speaks again meanwhile, or if no other node is better.
import EventLoop
import Model
import Protocol
import Security
import Transport
import Wire

final class RequestEngine {
    /// Maximum number of requests in flight. A node refuses more than 8,192 on one connection.
    static let inFlightLimit = 4_096
    /// If a node leaves a request unanswered for this long, beyond any wait that the request asked for, the client
    /// moves to another node.
    static let silenceLimit = TimeSpan.seconds(5)
    /// How long a node has to answer a ping. The timeout doubles each time the client switches nodes, until an answer
    /// arrives, because the network may just be too slow for a large request.
    static let pingTimeout = TimeSpan.milliseconds(300)
    /// A client that stays connected for this long asks for the addresses of the other members.
    static let learnAfter = TimeSpan.seconds(1)
    /// How long a request that may change something can still be answered after its task was cancelled.
    static let cancellationTimeout = TimeSpan.seconds(1)

    private enum State {
        case idle
        case searching(ConnectionFinder)
        case open(FrameLink, SocketAddress)
        case closed
    }

    private let loop: EventLoop
    private let book: EndpointBook
    private let key: (any AccessKey)?
    private let givesUpOnNobody: Bool
    private var state = State.idle
    private var sessions = ClientSessions()
    private var nextNumber: UInt64 = 1
    private var nextChannel: UInt32 = 1
    /// Requests that wait to be sent, oldest first.
    private var unsent: [PendingRequest] = []
    private var inFlight: [UInt32: PendingRequest] = [:]
    /// Requests that were refused because there was no leader. Sent again after a pause.
    private var refused: [PendingRequest] = []
    private var backOff: RetryDelays
    private var retryDelay: RetryDelays
    /// True if something failed since the last good answer. The next search then begins with a pause.
    private var hasFailed = false
    private let deadlineTimer: LoopTimer
    private var deadlineArmed = MonotonicTime.distantFuture
    private let retryTimer: LoopTimer
    private var retryArmed = false
    private let silenceTimer: LoopTimer
    private var silenceArmed = false
    private let learnTimer: LoopTimer
    private var watchdog: NodeWatchdog?
    private var pingTimeout = RequestEngine.pingTimeout
    /// The search for another node while the present one seems frozen.
    private var escape: ConnectionFinder?
    /// When bytes last arrived that did not complete a frame; nil if the last ones did.
    private var partArrivedAt: MonotonicTime?
    private var confirmations: Confirmations = Confirmations()
    var network: NetworkWatch?

    init(
        loop: EventLoop, book: EndpointBook, key: (any AccessKey)?, givesUpOnNobody: Bool,
        generator: inout SeededGenerator
    ) {
        self.loop = loop
        self.book = book
        self.key = key
        self.givesUpOnNobody = givesUpOnNobody
        backOff = RetryDelays(generator: generator.fork())
        retryDelay = RetryDelays(generator: generator.fork())
        deadlineTimer = LoopTimer(loop: loop)
        retryTimer = LoopTimer(loop: loop)
        silenceTimer = LoopTimer(loop: loop)
        learnTimer = LoopTimer(loop: loop)
    }

    /// Sessions that can be ended, because none of their commands is outstanding.
    var endableSessions: [Int] {
        sessions.all.indices.filter { sessions.all[$0].outstanding.isEmpty && !sessions.all[$0].hasEnded }
    }
    var isOpen: Bool { if case .open = state { true } else { false } }

    /// True if a request has waited for its answer for longer than `span`. Watches do not count: they have no end.
    func hasWaited(_ span: TimeSpan) -> Bool {
        let since = loop.now - span
        func isLate(_ request: PendingRequest) -> Bool { !request.isWatch && request.askedAt <= since }
        return unsent.contains(where: isLate) || refused.contains(where: isLate)
            || inFlight.values.contains(where: isLate)
    }

    /// See ``ClusterClient/useForBulk()``.
    var isBulk: Bool = false
    private static let longDocumentBytes: Int = 32 << 10

    func throttle(isPaused: Bool) {
        guard case .open(let link, _) = state else { return }
        link.stream.stream.sharesTurns = true
        if isPaused { link.stream.pauseReading() } else { link.stream.resumeReading() }
    }

    // MARK: - Requests

    enum Operation {
        case query(String)
        case command(StateCommand, wait: TimeSpan?)
        case admin(JSONValue)
        case watch(String, onItem: ([UInt8]) -> Bool)
        /// Ends the client's session with this index. Must be the last command of that session.
        case endSession(Int)
    }

    /// Sends a request. `then` is never called before this method returns.
    @discardableResult
    func ask(
        _ operation: Operation, key: CommandKey? = nil, timeout: TimeSpan,
        then: @escaping (Result<PendingRequest.Answer, CoterieError>) -> Void
    ) -> PendingRequest {
        var waitUntil: MonotonicTime?
        let kind: PendingRequest.Kind
        switch operation {
        case .query(let path): kind = .query(path)
        case .admin(let order): kind = .admin(order)
        case .watch(let path, let onItem): kind = .watch(path, onItem: onItem)
        case .endSession(let session): kind = .command(.endSession, sessions.end(session))
        case .command(let command, let wait):
            var system = SystemRandomNumberGenerator()
            if let wait { waitUntil = loop.now + wait }
            kind = .command(command, sessions.open(waits: (wait ?? .zero) > .zero, using: &system))
        }
        let deadline = (waitUntil ?? loop.now) + timeout
        let request = PendingRequest(
            number: nextNumber, askedAt: loop.now, kind: kind, deadline: deadline, timeout: timeout,
            waitUntil: waitUntil, then: then)
        request.key = key
        nextNumber += 1
        unsent.append(request)
        arm(deadline)
        switch state {
        case .idle: search()
        case .open: send()
        case .searching: break
        case .closed:
            unsent.removeLast()
            loop.beforeWaiting { request.complete(.failure(RequestEngine.closedError)) }
        }
        return request
    }

    /// Drops a request without calling its call-back. A command may have been executed all the same.
    func cancel(_ request: PendingRequest) {
        guard request.isOpen else { return }
        request.forget()
        sendCancel(request)
        remove(request)
    }

    private func sendCancel(_ request: PendingRequest) {
        guard let channel = request.channel, case .open(let link, _) = state else { return }
        link.send(kind: FrameKind.cancel.rawValue, channel: channel)
    }

    /// Ends a request whose task was cancelled. A read fails at once. A request that may change something has a little
    /// time left for its answer, so that the task learns what became of it.
    func abandon(_ request: PendingRequest) {
        guard request.isOpen else { return }
        guard request.changesSomething else {
            sendCancel(request)
            return finish(request, .failure(RequestEngine.cancelledError))
        }
        let now = loop.now
        request.isAbandoned = true
        request.deadline = min(request.deadline, now + RequestEngine.cancellationTimeout)
        arm(request.deadline)
        guard let waitUntil = request.waitUntil, waitUntil > now else { return }
        request.waitUntil = now
        // Send the command again without a wait time, so that the node answers at once: with the job or lease that was
        // already granted, or with nothing.
        guard let channel = request.channel else { return }
        sendCancel(request)
        inFlight[channel] = nil
        request.channel = nil
        unsent.insert(request, at: 0)
        send()
    }

    static let closedError = CoterieError(.interrupted, "the client was closed")
    static let cancelledError = CoterieError(.interrupted, "the task was cancelled")

    func close() {
        let link: FrameLink? = if case .open(let link, _) = state { link } else { nil }
        if case .searching(let finder) = state { finder.cancel() }
        state = .closed
        stopWatching()
        network.take()?.close()
        link?.close()
        for timer in [deadlineTimer, retryTimer, silenceTimer, learnTimer] { timer.close() }
        let all = everyone
        unsent = []
        refused = []
        inFlight = [:]
        for request in all { request.complete(.failure(RequestEngine.closedError)) }
    }

    var everyone: [PendingRequest] { (unsent + refused + inFlight.values).sorted { $0.number < $1.number } }

    private func remove(_ request: PendingRequest) {
        if let channel = request.channel {
            inFlight[channel] = nil
            request.channel = nil
        } else {
            unsent.removeAll { $0 === request }
            refused.removeAll { $0 === request }
        }
        if case .command(_, let ticket) = request.kind { sessions.close(ticket) }
    }

    func finish(_ request: PendingRequest, _ result: Result<PendingRequest.Answer, CoterieError>) {
        remove(request)
        request.complete(result)
    }

    // MARK: - Connection

    private func search() {
        var attempts = backOff
        // The search itself has no deadline, because each request has its own.
        let finder = ConnectionFinder(
            loop: loop, book: book, key: key, searchLimit: .until(.distantFuture), givesUpOnNobody: givesUpOnNobody,
            backOff: backOff
        ) { [weak self] result in self?.found(result) }
        let delay: TimeSpan = hasFailed ? attempts.next() : .zero
        backOff = attempts
        state = .searching(finder)
        finder.start(after: delay)
    }

    private func found(_ result: Result<OpenConnection, CoterieError>) {
        switch result {
        case .failure(let error):
            state = .idle
            for request in everyone {
                finish(request, .failure(outcome(of: request, "and then: \(error.message)") ?? error))
            }
            // A call-back may have made a new request.
            if case .idle = state, !unsent.isEmpty { search() }
        case .success(let connection):
            adopt(connection)
            answerVersionQueries(from: connection.welcome)
            send()
        }
    }

    private func answerVersionQueries(from welcome: Welcome) {
        for request in unsent {
            guard case .query(Query.version.path) = request.kind, request.isOpen,
                let document = welcome.version.flatMap({ try? JSONValue(parsing: Array($0.utf8)) })
            else { continue }
            finish(request, .success(.document(document)))
        }
    }

    private func adopt(_ connection: OpenConnection) {
        let link = connection.link
        state = .open(link, connection.address)
        if isBulk { link.stream.stream.sharesTurns = true }
        confirmations = Confirmations()
        link.onFrame = { [weak self] frame in self?.received(frame) }
        link.onClose = { [weak self, weak link] _ in
            guard let self, let link else { return }
            lost(link)
        }
        let watchdog = NodeWatchdog(loop: loop, link: link)
        watchdog.timeout = { [weak self] in self?.nodeTimeout }
        watchdog.onSuspicion = { [weak self] in self?.suspect($0) }
        watchdog.onBytes = { [weak self] in
            guard let self else { return }
            partArrivedAt = loop.now
            network?.heard()
        }
        network?.heard()
        self.watchdog = watchdog
        if key != nil { learnTimer.start(after: RequestEngine.learnAfter) { [weak self] in self?.learn() } }
    }

    /// The connection is gone, or the client leaves it. Requests that may be sent again move to the next connection;
    /// the others fail.
    private func lost(_ link: FrameLink, successor: OpenConnection? = nil) {
        guard case .open(let current, let address) = state, current === link else { return }
        stopWatching()
        link.close()
        learnTimer.stop()
        book.avoid(address)
        state = .idle
        hasFailed = true
        let flying = inFlight.values.sorted { $0.number < $1.number }
        inFlight = [:]
        for request in flying { request.channel = nil }
        unsent = (flying.filter { mayMove($0) } + unsent).sorted { $0.number < $1.number }
        if let successor { adopt(successor) }
        for request in flying where !mayMove(request) {
            let why = "the connection to \(address) was lost"
            finish(request, .failure(outcome(of: request, "and then \(why)") ?? CoterieError(.unavailable, why)))
        }
        if case .idle = state, !unsent.isEmpty { search() } else { send() }
    }

    func reconnect() { if case .open(let link, _) = state { lost(link) } }

    // MARK: - Frozen nodes

    /// How long the node may leave a ping unanswered; nil if no request is in flight, or there is no other node to
    /// switch to.
    private var nodeTimeout: TimeSpan? {
        guard !inFlight.isEmpty, book.endpoints.count > 1 || book.names != nil else { return nil }
        // Switching nodes would make an admin request, a watch or a snapshot download fail. So the client never
        // switches while an admin request is in flight, and leaves that request to its own deadline. If only watches
        // and downloads are in flight, the node gets a longer timeout.
        if inFlight.values.contains(where: \.isAdmin) { return TimeSpan(nanoseconds: .max) }
        return inFlight.values.allSatisfy(\.isBoundToNode) ? RequestEngine.silenceLimit : pingTimeout
    }

    private func suspect(_ isFrozen: Bool) {
        escape?.cancel()
        escape = nil
        guard isFrozen, case .open(let link, let address) = state else { return }
        let finder = ConnectionFinder(
            loop: loop, book: book, key: key, searchLimit: .forever, givesUpOnNobody: false, backOff: backOff
        ) { [weak self] result in
            guard case .success(let connection) = result else { return }
            guard let self else { return connection.link.close() }
            pingTimeout = min(pingTimeout * 2, RequestEngine.silenceLimit)
            lost(link, successor: connection)
        }
        finder.excluded = address
        escape = finder
        finder.start()
    }

    private func stopWatching() {
        watchdog?.close()
        watchdog = nil
        suspect(false)
    }

    private func mayMove(_ request: PendingRequest) -> Bool {
        switch request.kind {
        case .query, .command: true
        case .admin: request.unresolvedSends == 0
        case .watch: !request.hasDelivered
        }
    }

    /// The error for a request that gets no answer although it may have been executed; nil if it certainly was not.
    private func outcome(of request: PendingRequest, _ why: String) -> CoterieError? {
        guard request.changesSomething, request.unresolvedSends > 0 else { return nil }
        return CoterieError(
            .outcomeUnknown,
            "the outcome is unknown: the request was sent, \(why); it may have been carried out or not",
            hint: "look before you repeat it")
    }

    // MARK: - Sending

    private func send() {
        guard case .open(let link, _) = state else { return }
        let batch = unsent.prefix(max(0, RequestEngine.inFlightLimit - inFlight.count))
        unsent.removeFirst(batch.count)
        for (i, request) in batch.enumerated() {
            // A write can reveal that the connection is gone. The remaining requests then wait for the next one.
            guard case .open(let current, _) = state, current === link else {
                unsent = (batch.dropFirst(i) + unsent).sorted { $0.number < $1.number }
                return
            }
            let payload = encoded(request)
            guard payload.count <= Limits.frameBytes - 5 else {
                loop.beforeWaiting { [weak self] in
                    self?.finish(request, .failure(Limit.requestBytes.refusal(found: payload.count)))
                }
                continue
            }
            while inFlight[nextChannel] != nil || nextChannel == NodeWatchdog.channel { nextChannel &+= 1 }
            let channel = nextChannel
            nextChannel &+= 1
            request.channel = channel
            request.sentAt = loop.now
            request.unresolvedSends += 1
            if request.isWatch { request.deadline = .distantFuture }
            inFlight[channel] = request
            link.send(kind: FrameKind.request.rawValue, channel: channel, payload: payload)
            request.endByte = link.sentBytes
        }
        if !inFlight.isEmpty { watchdog?.expectAnswer() }
        watchSilence()
    }

    private func encoded(_ request: PendingRequest) -> [UInt8] {
        switch request.kind {
        case .query(let path): return ClientRequest.query(path: path).encoded
        case .admin(let order): return ClientRequest.admin(order).encoded
        case .watch(let path, _): return ClientRequest.watch(path: path).encoded
        case .command(let command, let ticket):
            let session = sessions.all[ticket.session]
            // Send only the remaining wait time, so that the wait counts from the original call however often the
            // request is sent.
            let wait = request.waitUntil.map { max(.zero, $0 - loop.now) }
            var sent = ClientCommand(
                session: request.key?.session ?? session.id, sequence: request.key?.sequence ?? ticket.sequence,
                firstOutstanding: request.key?.first ?? session.firstOutstanding, wait: wait, command: command)
            sent.fingerprint = request.key?.fingerprint ?? 0
            return ClientRequest.command(sent).encoded
        }
    }

    // MARK: - Answers

    private func received(_ frame: Frame) {
        partArrivedAt = nil
        guard frame.kind != FrameKind.present.rawValue else { return confirmed(channel: frame.channel) }
        if frame.channel == NodeWatchdog.channel { watchdog?.pingAnswered() }
        guard let request = inFlight[frame.channel] else { return }
        switch FrameKind(rawValue: frame.kind) {
        case .response:
            guard let response = try? ClientResponse(decoding: frame.payload) else { return malformed(request) }
            switch response {
            case .success(let bytes): succeeded(request, bytes)
            case .failure(let error): failed(request, error)
            }
        case .item:
            guard case .watch(_, let onItem) = request.kind else { return malformed(request) }
            request.hasDelivered = true
            good()
            guard onItem(frame.payload) else { return malformed(request) }
        case .missed: request.onMissed?(String(decoding: frame.payload, as: UTF8.self))
        case .end:
            guard request.isWatch else { return malformed(request) }
            if frame.payload.isEmpty {
                finish(request, .success(.end))
            } else {
                failed(request, refusal(frame.payload))
            }
        default: return
        }
        send()
    }

    private func good() {
        hasFailed = false
        pingTimeout = RequestEngine.pingTimeout
        backOff.reset()
        retryDelay.reset()
    }

    private func malformed(_ request: PendingRequest) {
        let error = CoterieError(
            .failed, "the node's answer could not be read", hint: "use the same version of coterie")
        finish(
            request,
            .failure(request.changesSomething ? CoterieError(.outcomeUnknown, error.message, hint: error.hint) : error))
    }

    private func succeeded(_ request: PendingRequest, _ bytes: [UInt8]) {
        switch request.kind {
        case .query where isBulk && bytes.count >= RequestEngine.longDocumentBytes:
            good()
            loop.blocking {
                try? JSONValue(parsing: bytes)
            } then: { [weak self] document in
                guard let self, request.isOpen else { return }
                if let document { finish(request, .success(.document(document))) } else { malformed(request) }
            }
        case .query, .admin:
            guard let document = try? JSONValue(parsing: bytes) else { return malformed(request) }
            good()
            finish(request, .success(.document(document)))
        case .watch: finish(request, .success(.end))
        case .command:
            var reader = ByteReader(bytes)
            guard let result = try? StateResult(decoding: &reader), reader.isAtEnd else { return malformed(request) }
            good()
            if case .stale = result {
                let error = CoterieError(
                    .outcomeUnknown, "it was applied, but the cluster has forgotten with what result")
                return finish(request, .failure(request.key == nil ? error : CommandKey.reused))
            }
            finish(request, .success(.state(result)))
        }
    }

    private func failed(_ request: PendingRequest, _ error: CoterieError) {
        guard request.mayRetry(after: error) else { return finish(request, .failure(error)) }
        // An attempt that was refused for lack of a leader has certainly changed nothing.
        if error.code == .noLeader { request.unresolvedSends -= 1 }
        request.lastRefusal = error
        if let channel = request.channel { inFlight[channel] = nil }
        request.channel = nil
        refused.append(request)
        guard !retryArmed else { return }
        retryArmed = true
        retryTimer.start(after: retryDelay.next()) { [weak self] in self?.retryRefused() }
    }

    private func retryRefused() {
        retryArmed = false
        guard !refused.isEmpty else { return }
        unsent = (refused + unsent).sorted { $0.number < $1.number }
        refused = []
        // Another node may know a leader. But stay if an admin request or a watch is under way here, because such
        // requests cannot move to another node.
        if case .open(let link, _) = state, book.endpoints.count > 1,
            !inFlight.values.contains(where: { $0.isAdmin || $0.isWatch })
        {
            lost(link)
        } else {
            send()
        }
    }

    // MARK: - Timeouts

    /// A request's time does not run while the bytes before its end keep arriving, however slowly.
    private func confirmed(channel: UInt32) {
        guard let more = confirmations.take(channel: channel), more > 0 else { return }
        // A confirmation may be one byte short.
        let arriving: [PendingRequest] = inFlight.values.filter { $0.endByte > confirmations.bytes + 1 }
        for request in unsent + arriving where !request.isAbandoned {
            request.sentAt = loop.now
            request.restartTimeout(at: loop.now)
        }
    }

    private func arm(_ deadline: MonotonicTime) {
        guard deadline < deadlineArmed else { return }
        deadlineArmed = deadline
        deadlineTimer.start(after: max(.zero, deadline - loop.now)) { [weak self] in self?.expire() }
    }

    private func expire() {
        deadlineArmed = .distantFuture
        let now = loop.now
        // A renewal may wait for the user to answer ssh's prompts.
        if book.renewal?.isUnderWay == true {
            for request in everyone where !request.isAbandoned { request.restartTimeout(at: now) }
        }
        for request in everyone where request.deadline <= now {
            sendCancel(request)
            finish(request, .failure(request.isAbandoned ? RequestEngine.cancelledError : timeoutError(request)))
        }
        if case .closed = state { return }
        // Call-backs may have made new requests, so compute the next deadline after them.
        if let next = everyone.map(\.deadline).min(), next < .distantFuture { arm(next) }
        if case .searching(let finder) = state, everyone.isEmpty {
            finder.cancel()
            state = .idle
        }
        send()
    }

    private func timeoutError(_ request: PendingRequest) -> CoterieError {
        if let outcome = outcome(of: request, "and no answer came within \(request.timeout)") { return outcome }
        if let refusal = request.lastRefusal { return refusal }
        switch state {
        case .open(_, let address):
            return CoterieError(.deadline, "\(address) did not answer within \(request.timeout)")
        case .searching(let finder): return book.noCluster(finder.failures)
        case .idle, .closed: return book.noCluster([])
        }
    }

    private func watchSilence() {
        guard !silenceArmed, !inFlight.isEmpty else { return }
        silenceArmed = true
        silenceTimer.start(after: .seconds(1)) { [weak self] in self?.checkSilence() }
    }

    /// Leaves a node that answers pings but no requests. Stays if an admin request or a watch is under way, because
    /// those cannot be repeated.
    private func checkSilence() {
        silenceArmed = false
        guard case .open(let link, _) = state else { return }
        let limit = loop.now - RequestEngine.silenceLimit
        // A large answer takes long on a slow link.
        if let partArrivedAt, partArrivedAt > limit { return watchSilence() }
        let isSilent = inFlight.values.contains { !$0.isWatch && max($0.sentAt, $0.waitUntil ?? .zero) < limit }
        if isSilent && !inFlight.values.contains(where: { $0.isAdmin || ($0.isWatch && $0.hasDelivered) }) {
            return lost(link)
        }
        watchSilence()
    }

    private func learn() {
        guard isOpen else { return }
        ask(.query(Query.members.path), timeout: .seconds(5)) { [weak self] result in
            guard case .success(.document(let document)) = result else { return }
            let addresses = (document["members"]?.arrayValue ?? []).compactMap { member -> SocketAddress? in
                guard member["state"]?.stringValue == "alive" else { return nil }
                return member["address"]?.stringValue.flatMap { SocketAddress(text: $0) }
            }
            self?.book.learn(addresses)
        }
    }
}
