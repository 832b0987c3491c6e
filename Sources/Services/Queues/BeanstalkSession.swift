// One connection of the beanstalkd protocol as a state machine without I/O: bytes in, actions out. The session follows
// beanstalkd's protocol.txt, except where beanstalkd 1.12 itself behaves differently.
//
//     client's bytes ──▶ receive ──▶ [one command under way] ──▶ .command or .query ──▶ the node
//     client         ◀── .send   ◀──        complete         ◀────── outcome ──────────────┘
//
// A connection runs one command at a time and answers in order. Pipelined commands wait in a bounded buffer.
// Consecutive commands on jobs in that buffer become one command of the replicated log
// (`BeanstalkSession+Pipeline.swift`), because each separate command would cost a round of consensus. In this protocol
// a reservation belongs to the connection, so the session keeps the lease tokens of its jobs.
//
// The driver calls ``tick(now:)`` before it passes in bytes or outcomes, and at ``nextDeadline``. After each call it
// carries out ``takeActions()``. When the connection is gone and ``mayHoldJobs`` is true, the driver proposes
// ``QueueCommand/releaseHolder(_:)``, or ``jobReturns`` if other connections have the same holder.
import Model
import Wire

/// The state of a connection that the statistics report.
public struct ConnectionUse: Sendable, Hashable {
    var isProducer: Bool
    var isWorker: Bool
    public var isWaiting: Bool
    var usedTube: String
    var watchedTubes: [String]
}

public struct BeanstalkSession: Sendable {
    /// A read of the replicated state.
    public enum Query: Sendable, Hashable {
        case stats
        case statsTube(String)
        case statsJob(UInt64)
        case listTubes
        case peek(UInt64)
        case peekNext(tube: String, state: JobState)
    }

    public enum Outcome: Sendable, Hashable {
        case result(QueueResult)
        /// An object or array to be sent with `OK`. For a peek: an object like ``JobView/document``.
        case document(JSONValue)
        case job(JobView)
        case notFound
        /// No quorum answered in time, so it is unknown whether the command was or will be executed. The connection
        /// closes without a reply.
        case unavailable
    }

    public enum Action: Sendable, Hashable {
        case send([UInt8])
        /// Propose the command. `wait` matters for a reserve that finds no job: the driver then waits this long before
        /// it completes the reserve with an empty `reserved`. Nil: do not wait. ``waitForever``: no limit.
        case command(id: UInt64, QueueCommand, wait: TimeSpan?)
        case query(id: UInt64, Query)
        /// Stop waiting for a job. The driver must still complete the reserve, either with a job that was reserved
        /// meanwhile or with an empty `reserved` result.
        case cancel(id: UInt64)
        case close
    }

    public static let waitForever = TimeSpan(nanoseconds: .max)
    /// While a command is under way, the session stops reading when it has buffered this much pipelined input.
    static let inputBytes = 65_536
    /// beanstalkd's safety margin: a waiting reserve is interrupted this long before a lease ends.
    static let margin = TimeSpan.seconds(1)
    /// How long the session keeps a job's lease token after the lease should have ended by the session's clock. Leases
    /// do not run down while the cluster has no leader, so a lease may last longer than the session expects.
    static let afterlife = TimeSpan.seconds(120)

    public let holder: UInt64
    public let jobLimit: Int
    /// Returns a tube's `job-size` setting, which may allow larger jobs than ``jobLimit``.
    public var jobSizeOfTube: (@Sendable (String) -> Int)?
    /// Answer every put with DRAINING.
    public var isDraining = false
    /// Whether commands share a ``QueueCommand/pipeline(_:)``. Tests turn this off, to compare the replies.
    public var usesPipelines = true
    /// Answer every reserve with TIMED_OUT at once: see ``endReserves()``.
    public private(set) var hasEndedReserves = false
    /// Start no further command: see ``stop()``.
    public private(set) var hasStopped = false
    var usedTube = "default"
    /// The watched tubes, in the order in which beanstalkd would list them.
    var watchedTubes = ["default"]
    var isProducer = false
    var isWorker = false
    /// The client or the session has closed its side of the connection.
    public internal(set) var isEnding = false
    public internal(set) var isClosed = false

    var now = MonotonicTime.zero
    var held = HeldJobs()
    var input: [UInt8] = []
    var position = 0
    var reading = Reading.line
    /// The parts of the input that have been parsed but not started yet, in order.
    var lookahead: ArraySlice<Unit> = []
    /// Set when a pipeline has stopped early. Commands are then proposed one at a time until one succeeds. Otherwise
    /// each failing command would cost two rounds of consensus: one in a pipeline, and one on its own.
    var isPipelineStalled = false
    var pending: (id: UInt64, work: Work)?
    var nextID: UInt64 = 1
    var actions: [Action] = []
    var counts = BeanstalkCounts()
    var isOutputBlocked = false
    /// A reserve ended without a known outcome, so it may have reserved a job.
    var isReserveUnknown = false

    /// How to interpret the next bytes of the input.
    enum Reading: Sendable {
        case line
        /// Skip the rest of a line that exceeds the limit.
        case restOfLine
        case body(priority: UInt32, delay: UInt32, ttr: UInt32, size: Int)
        /// Skip the rest of a body that is refused, then send `reply`.
        case restOfBody(count: Int, reply: String)
    }

    /// One complete piece of input.
    enum Unit: Sendable {
        case put(NewJob)
        case command(BeanstalkCommand)
        case refusal(String)
    }

    /// The command under way, with the data needed to answer it.
    enum Work: Sendable {
        case put([NewJob])
        /// The jobs of a refused batch, now proposed one at a time. The first is under way.
        case putSingly([NewJob])
        /// A pipeline, whose commands were made from the first units of ``lookahead``.
        case pipeline([QueueCommand])
        case reserve(ifNone: String, isCancelled: Bool)
        case reserveJob
        case delete(UInt64, byLease: Bool)
        case release(UInt64)
        case bury(UInt64)
        case touch(UInt64)
        case kick(SteppedKick)
        /// A query for a kick of many jobs, which needs to know whether the tube has a buried job.
        case findBuried(SteppedKick)
        case kickJob
        case pause
        case query
    }

    public init(jobLimit: Int = Limits.jobBytes, holder: UInt64) {
        self.jobLimit = min(max(jobLimit, 0), QueueLimits.bodyBytes)
        self.holder = holder
    }

    // MARK: Inputs

    /// Accepts bytes from the client. They may begin and end anywhere in the stream.
    public mutating func receive(_ bytes: ArraySlice<UInt8>) {
        guard !isClosed else { return }
        input.append(contentsOf: bytes)
        run()
    }

    /// Delivers the outcome of the command or query `id`. Outcomes of older ids are ignored.
    public mutating func complete(_ id: UInt64, with outcome: Outcome) {
        guard !isClosed, let pending, pending.id == id else { return }
        if case .unavailable = outcome { isReserveUnknown = isReserveUnknown || isReserving }
        self.pending = nil
        finish(pending.work, with: outcome)
        run()
    }

    /// The client has closed its sending side. Everything it sent is still answered; a waiting reserve gets TIMED_OUT.
    public mutating func peerEnded() {
        guard !isClosed else { return }
        isEnding = true
        cancelReserve(reply: "TIMED_OUT")
        run()
    }

    /// Call this when the connection will close soon. A waiting reserve gets TIMED_OUT, and so does every later one,
    /// because closing would release a newly reserved job before the client could finish it.
    public mutating func endReserves() {
        guard !isClosed else { return }
        hasEndedReserves = true
        cancelReserve(reply: "TIMED_OUT")
        run()
    }

    /// Starts no further command, not even one already received. The command under way is still answered.
    public mutating func stop() { hasStopped = true }

    /// Advances the clock. A waiting reserve gets DEADLINE_SOON when a job of this connection comes within a second of
    /// the end of its lease.
    public mutating func tick(now: MonotonicTime) {
        self.now = max(self.now, now)
        held.forget(now: self.now)
        if isDeadlineSoon { cancelReserve(reply: "DEADLINE_SOON") }
    }

    /// The time at which ``tick(now:)`` would next have an effect.
    public var nextDeadline: MonotonicTime? {
        guard let pending, case .reserve(_, isCancelled: false) = pending.work else { return nil }
        return held.nextEnd(now: now).map { $0 - BeanstalkSession.margin }
    }

    /// While the output is blocked, because the client does not read its replies, no further command starts.
    public mutating func setOutputBlocked(_ blocked: Bool) {
        isOutputBlocked = blocked
        if !blocked { run() }
    }

    // MARK: Outputs

    public mutating func takeActions() -> [Action] {
        defer { actions = [] }
        return actions
    }

    /// Whether the driver should read from the connection.
    public var isHungry: Bool {
        guard !isClosed, !isEnding else { return false }
        return pending == nil && !isOutputBlocked || input.count - position < BeanstalkSession.inputBytes
    }

    /// Whether everything received has been answered, with no partial command left in the buffer.
    public var isAtRest: Bool {
        guard pending == nil, lookahead.isEmpty, position == input.count, case .line = reading else { return false }
        return true
    }

    /// Whether a reserve waits for a job.
    public var isWaiting: Bool {
        if let pending, case .reserve = pending.work { true } else { false }
    }

    public var use: ConnectionUse {
        ConnectionUse(
            isProducer: isProducer, isWorker: isWorker, isWaiting: isWaiting, usedTube: usedTube,
            watchedTubes: watchedTubes)
    }

    /// The id of the command or query under way. The driver cancels it when the connection is gone.
    public var outstanding: UInt64? { pending?.id }

    /// Whether ``holder`` may have jobs reserved, so that the driver must release them when the connection is gone.
    public var mayHoldJobs: Bool { !held.isEmpty || isReserveUnknown || isReserving }

    /// The commands that return this connection's jobs, and no others of its holder.
    public var jobReturns: [QueueCommand] { held.returns }

    /// Whether the client only waits for a job, so that it loses nothing with its connection.
    public var isWaitingIdly: Bool { isWaiting && held.isEmpty }

    var isReserving: Bool {
        switch pending?.work {
        case .reserve, .reserveJob: true
        case .pipeline(let commands): commands.contains { if case .reserve = $0 { true } else { false } }
        case .put, .putSingly, .delete, .release, .bury, .touch, .kick, .findBuried, .kickJob, .pause, .query, nil:
            false
        }
    }

    /// Returns and resets the counts of commands. Does not include commands that went through the log: ``QueueMachine``
    /// counts those.
    public mutating func takeCounts() -> BeanstalkCounts {
        defer { counts = BeanstalkCounts() }
        return counts
    }

    // MARK: Parsing the input

    /// Starts commands until one is under way or no complete command is left in the input.
    private mutating func run() {
        while pending == nil, !isOutputBlocked, !isClosed, !hasStopped {
            if usesPipelines, !isPipelineStalled, proposePipeline() { break }
            guard let unit = lookahead.popFirst() ?? parse() else {
                if isEnding { close() }
                break
            }
            switch unit {
            case .refusal(let text): send(BeanstalkReply.line(text))
            case .put(let job): gather(from: job)
            case .command(let command): begin(command)
            }
        }
        compact()
    }

    /// Removes the next complete unit from the input, or returns nil.
    mutating func parse() -> Unit? {
        while true {
            let available = input.count - position
            switch reading {
            case .line:
                guard let end = lineEnd(limit: BeanstalkCommand.lineBytes) else {
                    guard available >= BeanstalkCommand.lineBytes else { return nil }
                    reading = .restOfLine
                    continue
                }
                let line = input[position..<end]
                position = end + 2
                var command: BeanstalkCommand
                do {
                    command = try BeanstalkCommand(line: line, jobLimit: jobLimit)
                    if case .oversizedPut = command, let limit = jobSizeOfTube?(usedTube) {
                        command = try BeanstalkCommand(line: line, jobLimit: limit)
                    }
                } catch {
                    switch error {
                    case .badFormat: return .refusal("BAD_FORMAT")
                    case .unknown: return .refusal("UNKNOWN_COMMAND")
                    }
                }
                switch command {
                case .put(let priority, let delay, let ttr, let size):
                    isProducer = true
                    reading = .body(priority: priority, delay: delay, ttr: ttr, size: size)
                case .oversizedPut(let size): reading = .restOfBody(count: size + 2, reply: "JOB_TOO_BIG")
                case .peek, .peekNext, .reserve, .reserveJob, .delete, .release, .bury, .kick, .kickJob, .touch, .stats,
                    .statsJob,
                    .statsTube, .use, .watch, .ignore, .listTubes, .listTubeUsed, .listTubesWatched, .pauseTube, .quit:
                    return .command(command)
                }
            case .restOfLine:
                guard let end = lineEnd(limit: .max) else {
                    // A CR at the end of the buffer may be the first half of CR LF: keep it.
                    position = input.last == 13 ? input.count - 1 : input.count
                    return nil
                }
                position = end + 2
                reading = .line
                return .refusal("BAD_FORMAT")
            case .body(let priority, let delay, let ttr, let size):
                guard available >= size + 2 else { return nil }
                let end = position + size
                let isTerminated = input[end] == 13 && input[end + 1] == 10
                let body = Array(input[position..<end])
                position = end + 2
                reading = .line
                guard isTerminated else { return .refusal("EXPECTED_CRLF") }
                guard !isDraining else { return .refusal("DRAINING") }
                return .put(
                    NewJob(
                        tube: usedTube, priority: priority, delayMilliseconds: UInt64(delay) * 1_000,
                        ttrMilliseconds: UInt64(max(ttr, 1)) * 1_000, body: body))
            case .restOfBody(let count, let reply):
                let taken = min(count, available)
                position += taken
                if taken == count {
                    reading = .line
                    return .refusal(reply)
                }
                reading = .restOfBody(count: count - taken, reply: reply)
                return nil
            }
        }
    }

    /// The position of the CR LF that ends the line at `position`, if the line including CR LF has at most `limit`
    /// bytes.
    private func lineEnd(limit: Int) -> Int? {
        let end = limit < input.count - position ? position + limit : input.count
        var at = position
        while at + 1 < end {
            if input[at] == 13, input[at + 1] == 10 { return at }
            at += 1
        }
        return nil
    }

    /// Discards consumed input. An idle connection keeps no buffer.
    private mutating func compact() {
        if lookahead.isEmpty { lookahead = [] }
        if position == input.count {
            input = []
            position = 0
        } else if position > 16_384 {
            input.removeFirst(position)
            position = 0
        }
    }
}
