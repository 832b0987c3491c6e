// The persistent connection from a root to one leaf in a standing service (a scatter-gather service whose shards keep
// running and answer requests).
import EventLoop
import Model
import PatternKit
import Transport
import Wire

final class StandingLink {
    struct Request {
        var id: UInt32
        var body: [UInt8]
        var deadline: MonotonicTime
        var routing: ReplicaRouting?
    }

    private typealias Held = (request: Request, since: MonotonicTime)

    static let beat = TimeSpan.milliseconds(500)
    /// After this many heartbeats without a message, the leaf counts as lost. Heartbeats are counted instead of time,
    /// so that a pause of the root itself does not count as silence.
    static let silentBeats = 6
    /// If the last connection attempt failed within this time, trying again is cheap and the leaf may be back. So a
    /// request then waits for a new attempt. After a slower failure, a request fails at once.
    static let quickAttempt = TimeSpan.milliseconds(100)
    static let backlogBytes = 64 << 20

    private let shards: Range<Int>
    var onAnswers: ((UInt32, [ShardAnswer]) -> Void)?
    /// Called with a request's id when no more answers will come for it. A nil id means all requests that have been
    /// sent. May be called from within ``send``.
    var onLost: ((UInt32?, _ reason: String) -> Void)?

    /// The ids of the requests that the root has sent over this link, and has not yet answered to its client.
    var requests: Set<UInt32> = []

    private let loop: EventLoop
    private let endpoint: Endpoint
    private let total: Int
    private let report: Report
    private let (pulse, redial): (LoopTimer, LoopTimer)
    private var attempt: ConnectAttempt?
    private var link: FrameLink?
    private var isUp = false
    private var dialledAt = MonotonicTime.zero
    private var silence = 0
    private var failure: (reason: String, wasQuick: Bool)?
    private var held: [Held] = []
    private var heard: UInt64 = 0
    private var (isPinging, isSuspect) = (false, false)

    init(loop: EventLoop, to endpoint: Endpoint, shards: Range<Int>, of total: Int, report: @escaping Report) {
        self.loop = loop
        self.endpoint = endpoint
        self.shards = shards
        self.total = total
        self.report = report
        (pulse, redial) = (LoopTimer(loop: loop), LoopTimer(loop: loop))
    }

    private var isIdle: Bool { attempt == nil && link == nil }

    var replica: ShardFailover.Replica {
        ShardFailover.Replica(isResponsive: isUp && !isSuspect, load: requests.count, heard: heard)
    }

    /// Sends a ping. With `isSilent`, the leaf is also marked as unresponsive until it replies, so that requests prefer
    /// other replicas.
    func ping(isSilent: Bool) {
        if isSilent { isSuspect = true }
        guard isUp, !isPinging else { return }
        isPinging = true
        link?.send(.ping)
    }

    func start() {
        dial()
        pulse.start(every: StandingLink.beat) { [weak self] in
            guard let self else { return }
            guard !isIdle else { return dial() }
            silence += 1
            if silence > StandingLink.silentBeats { fail("it does not respond") } else if isUp { link?.send(.ping) }
        }
    }

    func close() {
        for timer in [pulse, redial] { timer.close() }
        attempt?.cancel()
        link?.close()
    }

    func send(_ request: Request) {
        let id: UInt32 = request.id
        if isUp, let link {
            if link.stream.queuedBytes > StandingLink.backlogBytes {
                onLost?(id, "the leaf \(endpoint.host) does not read its requests fast enough")
            } else {
                link.send(.request(id, time: request.deadline - loop.now, request.routing, request.body))
            }
        } else if let failure, !failure.wasQuick {
            onLost?(id, failure.reason)
        } else {
            held.append((request, loop.now))
            if isIdle { dialSoon() }
        }
    }

    private func dialSoon() { redial.start(at: dialledAt + .milliseconds(10)) { [weak self] in self?.dial() } }

    private func dial() {
        redial.stop()
        dialledAt = loop.now
        silence = 0
        attempt = ConnectAttempt(loop: loop, to: endpoint, timeout: .seconds(2)) { [weak self] result in
            switch result {
            case .success(let stream): self?.connected(stream)
            case .failure(let error): self?.fail(StandingLink.explained(error))
            }
        }
    }

    private static func explained(_ error: CoterieError) -> String {
        guard error.cause == .unreachable else { return error.message }
        return error.message
            + " (pods need nftables on every node: coterie doctor checks it, apt install nftables adds it)"
    }

    private func connected(_ stream: ByteStream) {
        let link = FrameLink(SecureStream(loop: loop, stream: stream, tls: nil))
        self.link = link
        attempt = nil
        link.onFrame = { [weak self] in self?.received($0) }
        link.onClose = { [weak self] in self?.fail($0?.message ?? "it closed the connection") }
        link.start()
    }

    private func received(_ frame: Frame) {
        (silence, heard, isPinging, isSuspect) = (0, heard + 1, false, false)
        switch try? StandingMessage(frame) {
        case .ping?: break
        case .answers(let id, let answers)? where isUp && answers.allSatisfy({ shards.contains($0.shard) }):
            onAnswers?(id, answers)
        case .welcome(let itsTotal, let itsShards)?:
            guard itsTotal == total, itsShards == shards else {
                return fail("it has other shards, as during a change of index or parallel")
            }
            if failure != nil { report("the leaf \(endpoint.host) is connected") }
            let waiting: [Held] = held
            isUp = true
            failure = nil
            held = []
            for (request, _) in waiting { send(request) }
        case .answers?, .request?, nil: fail("it sent a malformed message")
        }
    }

    private func fail(_ why: String) {
        let reason = "the leaf \(endpoint.host) is unavailable: \(why)"
        if failure == nil { report(reason) }
        attempt?.cancel()
        link?.close()
        let wasUp: Bool = isUp
        let wasQuick: Bool =
            wasUp ? silence <= StandingLink.silentBeats : loop.now - dialledAt < StandingLink.quickAttempt
        let lost: [Held] = held.filter { !wasQuick || $0.since <= dialledAt }
        held.removeFirst(lost.count)
        (attempt, link, isUp, failure) = (nil, nil, false, (reason, wasQuick))
        if !held.isEmpty { dialSoon() }
        if wasUp { onLost?(nil, reason) }
        for (request, _) in lost { onLost?(request.id, reason) }
    }
}
