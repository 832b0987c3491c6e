// Decides when the lines on a TCP connection count as delivered, and what happens to them otherwise. No I/O.
//
// Kernels and proxies acknowledge bytes that nobody will read. So the sidecar regularly ends its direction of the
// connection, and the server confirms the lines by closing too, which it does when it has read to the end. A balancer
// without a server also closes in order, but at a time of its own. Therefore only a prompt close confirms.
import Model

struct StreamDelivery {
    enum Action: Equatable {
        case connect
        /// Ends the sidecar's direction of the connection.
        case halfClose
        case close
        /// Starts a ``ServerProbe``.
        case probe
        /// Opens an empty connection, because some servers close one only when they accept the next.
        case prompt
        /// Leaves the half-closed connection open, and reports its end as ``abandonedConnectionEnded(now:)``.
        case abandon
        case delivered(batches: Int)
        /// All unconfirmed batches must be read from the files again.
        case resend
        /// The oldest unconfirmed batches go to the log store, and are not sent again.
        case giveUp(batches: Int)
        case report(String)
    }

    enum Server: Equatable {
        case unknown
        case probing
        /// It is expected to answer a half-close.
        case ordinary
        /// It takes no other connection, and may exit when this one ends.
        case singleConnection
        /// It has closed no other connection so far, perhaps because it serves one at a time.
        case unresponsive
        /// It has not answered a half-close either: it hangs, or never closes a connection.
        case neverClosing
    }

    private enum Phase: Equatable {
        /// There is no connection until there are lines, so a silent pod takes none of the server's connections.
        case idle
        case pausing(until: MonotonicTime)
        case connecting
        /// After a failure, lines wait until a connection has lasted. So a server that is full costs no attempt.
        case settling(until: MonotonicTime)
        case sending
        case closing(since: MonotonicTime, allowance: TimeSpan, hasPrompted: Bool)
    }

    /// When a connection is half-closed, and how soon the server must follow. No such interval includes a round number
    /// of seconds, at which a balancer would time out. The shorter terms are for servers that close connections early.
    private static let terms: [(age: TimeSpan, allowance: TimeSpan)] = [
        (.seconds(22), .seconds(5)), (.milliseconds(6_200), .milliseconds(1_400)),
        (.milliseconds(1_100), .milliseconds(500)),
    ]
    /// After this many confirmations in a row, the next longer term is tried.
    private static let confirmationsPerTerm: Int = 20
    /// The least wait for the server's close, for each attempt at the same lines.
    private static let timeouts: [TimeSpan] = [.seconds(5), .seconds(60), .seconds(300)]
    /// A server that turns a connection away does so within this time.
    private static let moment: TimeSpan = .milliseconds(250)
    /// More than all kernels and proxies on the way can hold. Bytes that lie further back have been read.
    static let bufferBytes: Int = 32 << 20
    /// The last attempt carries at most this much, because it is kept in memory for the log store.
    private static let lastAttemptBytes: Int = 4 << 20
    /// A server may need extra time for more than this many bytes, and gets a second for each `slowBytesPerSecond`.
    private static let backlogBytes: Int = 256 << 10
    private static let slowBytesPerSecond: Int = 32 << 10
    /// Where the server cannot confirm, acknowledged lines count once their connection has lasted this much longer.
    private static let trustDelay: TimeSpan = .seconds(30)

    private let hasStore: Bool
    private let grace: TimeSpan
    private var generator: SeededGenerator
    private var backOff: BackOff = BackOff(first: .milliseconds(100), longest: .seconds(5))
    private var phase: Phase = .connecting
    private var server: Server = .unknown
    private var term: Int = 0
    private var confirmations: Int = 0
    /// The unconfirmed batches, each with the connection's byte count at its end.
    private var batches: FIFO<(end: Int, sent: MonotonicTime)> = FIFO()
    private var written: Int = 0
    private(set) var acknowledged: Int = 0
    private var lastWrite: MonotonicTime = .zero
    private var connectedAt: MonotonicTime = .zero
    private var failedAttempts: Int = 0
    /// How long a connection must last before it gets lines, and when that demand expires.
    private var settling: (span: TimeSpan, expiry: MonotonicTime)?
    /// Whether the last half-close was promptly answered by a reset. Some servers end every connection that way.
    private var answersWithReset: Bool = false
    private var isStopping: Bool = false
    private var hasSentAll: Bool = false
    private var downReason: String?

    /// The caller opens the first connection. `grace` is how long a stopping sidecar waits for progress.
    init(hasStore: Bool, grace: TimeSpan, seed: UInt64) {
        self.hasStore = hasStore
        self.grace = grace
        generator = SeededGenerator(seed: seed)
    }

    var isIdle: Bool { phase == .idle }
    var isLastAttempt: Bool { failedAttempts >= Self.timeouts.count - 1 }

    var isReady: Bool {
        guard phase == .sending else { return isIdle }
        return !isLastAttempt || written < Self.lastAttemptBytes
    }

    func failure(now: MonotonicTime) -> String? {
        if let downReason { return downReason }
        if case .closing(let since, _, _) = phase, now - since > Self.trustDelay { return "it does not read" }
        return server == .neverClosing ? "it does not read, or never closes a connection that has ended" : nil
    }

    // MARK: - Events

    mutating func sent(bytes: Int, now: MonotonicTime) -> [Action] {
        written += bytes
        batches.append((written, now))
        lastWrite = now
        hasSentAll = false
        return isIdle ? connect() : []
    }

    /// The stopping sidecar has sent its last line.
    mutating func sentAll() {
        isStopping = true
        hasSentAll = true
    }

    mutating func connected(now: MonotonicTime) -> [Action] {
        connectedAt = now
        guard let settling, now < settling.expiry else { return beginSending() }
        phase = .settling(until: now + settling.span)
        return []
    }

    mutating func couldNotConnect(_ why: String, now: MonotonicTime) -> [Action] {
        // Another program may listen there next.
        server = .unknown
        return retry(why, now: now)
    }

    mutating func probed(_ result: Server) {
        if server == .probing { server = result }
    }

    mutating func abandonedConnectionEnded(now: MonotonicTime) -> [Action] {
        guard server == .neverClosing else { return [] }
        return failAttempt("it closed a connection late", settling: Self.moment, now: now)
    }

    /// The connection has ended: in order if `error` is nil.
    mutating func ended(error: String?, now: MonotonicTime) -> [Action] {
        let why: String = error ?? "it closed the connection"
        let life: TimeSpan = now - connectedAt
        switch phase {
        case .idle, .pausing, .connecting: return []
        case .settling: return retry(why + "; it may be full, or a balancer without a server", now: now)
        case .sending:
            if batches.isEmpty, life >= .seconds(1) { return rest(now: now) }
            term = Self.terms.firstIndex { $0.age + $0.allowance < life } ?? Self.terms.count - 1
            return failAttempt(why, settling: life + .seconds(1), now: now)
        case .closing(let since, let allowance, _):
            let isPrompt: Bool = now - since <= allowance && server != .neverClosing
            let isAnswer: Bool = error == nil ? acknowledged >= written : answersWithReset
            // A reset after a backlog is no habit, because the server may have died while it read.
            answersWithReset = error != nil && now - since <= Self.moment && life >= .seconds(1)
            if isPrompt, isAnswer, error == nil || answersWithReset { return confirm(now: now) }
            if !isPrompt { term = 0 }
            let span: TimeSpan = isPrompt ? Self.moment : life + .seconds(1)
            return failAttempt(error ?? "it closed the connection too late to confirm", settling: span, now: now)
        }
    }

    /// Records how many bytes the next hop has yet to acknowledge.
    mutating func observe(unacknowledged: Int) { acknowledged = max(acknowledged, written - unacknowledged) }

    /// Call this about ten times a second, unless ``isIdle``.
    mutating func tick(now: MonotonicTime) -> [Action] {
        switch phase {
        case .idle, .connecting: return []
        case .pausing(let until):
            guard now >= until else { return [] }
            if downReason != nil { return connect() }
            phase = .idle
            return []
        case .settling(let until): return now >= until ? beginSending() : []
        case .sending: return deliverOldBatches(now: now) + halfCloseIfDue(age: now - connectedAt, now: now)
        case .closing(let since, let allowance, let hasPrompted):
            let waited: TimeSpan = now - since
            if !hasPrompted, waited * 4 >= min(allowance, Self.timeouts[0]), acknowledged >= written {
                phase = .closing(since: since, allowance: allowance, hasPrompted: true)
                return [.prompt]
            }
            return endWaitIfDue(waited: waited, allowance: allowance, now: now)
        }
    }

    // MARK: - Confirming

    private mutating func connect() -> [Action] {
        phase = .connecting
        return [.connect]
    }

    private mutating func beginSending() -> [Action] {
        phase = .sending
        settling = nil
        return isLastAttempt ? [] : endOutage()
    }

    private mutating func endOutage() -> [Action] { downReason.take() == nil ? [] : [.report("is there again")] }

    private mutating func deliverOldBatches(now: MonotonicTime) -> [Action] {
        let trusts: Bool = server == .singleConnection || (server == .neverClosing && !hasStore)
        var count: Int = 0
        while let (end, sent) = batches.first,
            end <= acknowledged - (trusts && now - sent >= Self.trustDelay ? 0 : Self.bufferBytes)
        {
            batches.popFirst()
            count += 1
        }
        guard count > 0 else { return [] }
        failedAttempts = 0
        return endOutage() + [.delivered(batches: count)]
    }

    private mutating func halfCloseIfDue(age: TimeSpan, now: MonotonicTime) -> [Action] {
        guard let allowance = allowance(atAge: age, now: now) else { return [] }
        if !hasSentAll {
            switch server {
            case .unknown:
                server = .probing
                return [.probe]
            case .probing, .singleConnection, .neverClosing: return []
            case .ordinary, .unresponsive: break
            }
        }
        if batches.isEmpty { return rest(now: now) }
        phase = .closing(since: now, allowance: allowance, hasPrompted: false)
        return [.halfClose]
    }

    /// How soon the server must answer a half-close at this age of the connection. Nil if none is due.
    private func allowance(atAge age: TimeSpan, now: MonotonicTime) -> TimeSpan? {
        let reading: TimeSpan = .seconds(Int64(min(written / Self.slowBytesPerSecond, 300)))
        let hasBacklog: Bool = written > Self.backlogBytes
        if age >= Self.terms[0].age { return Self.terms[0].allowance + reading }
        if hasSentAll, age >= Self.moment {
            return .milliseconds(1_500) + (hasBacklog && failedAttempts == 0 ? reading : .zero)
        }
        if hasBacklog, acknowledged < written || now - lastWrite < Self.moment * 2 { return nil }
        return Self.terms[...term].first { age >= $0.age && age < $0.age + .milliseconds(350) }?.allowance
    }

    private mutating func endWaitIfDue(waited: TimeSpan, allowance: TimeSpan, now: MonotonicTime) -> [Action] {
        let mayNeverClose: Bool = server != .ordinary && acknowledged >= written
        let warning: Action = .report("does not close a connection that has ended, so it confirms no line")
        if hasSentAll, mayNeverClose {
            // In a pod, the lines go to the log store when the grace has passed.
            return !hasStore && waited * 4 >= min(grace, Self.timeouts[0]) * 3 ? [warning] + confirm(now: now) : []
        }
        let isNeverClosing: Bool = mayNeverClose && server == .unresponsive && !(isLastAttempt && hasStore)
        guard waited > max(allowance, Self.timeouts[isNeverClosing ? 0 : failedAttempts]) else { return [] }
        guard isNeverClosing else {
            // A firewall may forget connections within the longest term. A slow server needs that term.
            term = failedAttempts == 0 && written <= Self.backlogBytes ? Self.terms.count - 1 : 0
            return failAttempt("it does not read, or the connection was dropped", settling: Self.moment, now: now)
        }
        server = .neverClosing
        for index in 0..<batches.count { batches[index] = (0, now) }
        (written, acknowledged) = (0, 0)
        return [warning, .abandon] + connect()
    }

    private mutating func confirm(now: MonotonicTime) -> [Action] {
        let count: Int = batches.count
        server = .ordinary
        confirmations += 1
        if confirmations % Self.confirmationsPerTerm == 0 { term = max(term - 1, 0) }
        return rest(now: now) + [.delivered(batches: count)]
    }

    /// Ends a connection that has no unconfirmed lines. The pause lets another client into a server that is full.
    private mutating func rest(now: MonotonicTime) -> [Action] {
        forgetConnection()
        failedAttempts = 0
        backOff.reset()
        phase = .pausing(until: now + Self.moment)
        return [.close] + endOutage()
    }

    private mutating func forgetConnection() {
        batches = FIFO()
        (written, acknowledged) = (0, 0)
        hasSentAll = false
        if server == .singleConnection || server == .neverClosing { server = .unknown }
    }

    // MARK: - Failing

    /// `span` is how long a connection must last to get the last attempt. A balancer without a server closes each
    /// connection after the same time, so that attempt waits for the server's return.
    private mutating func failAttempt(_ why: String, settling span: TimeSpan, now: MonotonicTime) -> [Action] {
        // The repeated lines are sent together. Those that follow later are new, and get attempts of their own.
        let count: Int = (0..<batches.count).count { batches[$0].sent - batches[0].sent < Self.moment }
        let isExhausted: Bool = count > 0 && isLastAttempt
        if count > 0 { failedAttempts = isExhausted ? 0 : failedAttempts + 1 }
        confirmations = 0
        // The demand expires, because a server that closes idle connections would never meet it.
        settling = (
            isLastAttempt && !isStopping ? min(span, Self.terms[0].age) : Self.moment,
            now + .seconds(hasStore ? 300 : 3_600)
        )
        let actions: [Action] = retry(why, now: now)
        guard isExhausted else { return actions }
        guard isStopping else { return [.giveUp(batches: count)] + actions }
        // A stopping sidecar stores the rest by itself, and keeps the checkpoints for its successor.
        phase = .pausing(until: .distantFuture)
        return actions
    }

    private mutating func retry(_ why: String, now: MonotonicTime) -> [Action] {
        let reports: [Action] = downReason == nil ? [.report("is down: \(why); reading waits for it")] : []
        downReason = why
        forgetConnection()
        phase = .pausing(until: now + backOff.next(using: &generator))
        return [.close, .resend] + reports
    }
}
