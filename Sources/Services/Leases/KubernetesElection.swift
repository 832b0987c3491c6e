// One candidate of an election that is kept in a `Lease` of Kubernetes, without I/O: the driver sends the requests that
// ``act(now:clock:)`` returns to the API server, and reports the answers. The fields mean what they mean to client-go,
// so Coterie's candidates and client-go's can take part in one election.
//
// Clocks of different machines are never compared. A candidate notes by its own clock when it saw the Lease change, and
// takes the Lease over if it stays unchanged for the TTL that its holder wrote into it. The holder measures the TTL
// from an earlier moment, when it *sent* its last successful request, and stops relying on the Lease after 7/8 of the
// TTL:
//
//     holder      sent ──▶ written ──────────── 7/8 ttl: in doubt
//     candidate              └──▶ seen ───────────────────────── ttl: takes over
//
// Each write names the version that the candidate has seen. So if two candidates take over at once, the API server
// refuses one.
//
// If the Lease is deleted or replaced, its last holder may not know yet. A candidate that knew the Lease waits as long
// as that holder could rely on it, and then uses a fencing token above the highest that it has seen.
import Model
import Wire

public struct KubernetesElection: Sendable {
    /// The fields of a Lease that elections use.
    public struct Record: Hashable, Sendable {
        /// The leader's identity; empty if nobody leads.
        public var holder = ""
        public var seconds: Int64 = 0
        public var acquired = ""
        public var renewed = ""
        /// The number of changes of the holder. It only grows, and so it is the fencing token.
        public var transitions: UInt64 = 0

        public init() {}
    }

    public enum Request: Hashable, Sendable {
        case read
        /// Creates the Lease, which does not exist.
        case create(Record)
        /// Changes the Lease if it still has this version.
        case write(Record, version: String)
    }

    public enum Answer: Hashable, Sendable {
        /// The current content of the Lease. This is the answer to a read, and also to a successful write.
        case lease(Record, version: String)
        case absent
        /// Another candidate changed the Lease first.
        case conflict
        /// The request failed, and may or may not have taken effect.
        case failed
    }

    /// Who leads, and until when this candidate may rely on that information.
    public struct View: Hashable, Sendable {
        public var holder: String
        public var isSelf: Bool
        public var token: UInt64
        public var deadline: MonotonicTime
    }

    /// This candidate's name as the Lease's holder. No other process may use the same name.
    public let identity: String
    private let ttl: TimeSpan
    private var record: Record?
    private var version = ""
    /// When this candidate saw the fields of the Lease change for the last time.
    private var changed = MonotonicTime.zero
    /// The send time of the last request whose answer contained the Lease.
    private var confirmed = MonotonicTime.zero
    /// While this candidate leads: when the last successful write was sent.
    private var held: MonotonicTime?
    /// The request in flight, and when it was sent.
    private var open: (request: Request, sent: MonotonicTime)?
    private var isStale = true
    private var isAbsent = false
    private var highestToken: UInt64 = 0
    /// If the Lease was deleted or replaced, its last holder may still lead until this time.
    private var vanishedUntil = MonotonicTime.zero
    private var failures = 0
    /// After a resignation, this candidate does not campaign until this time, so that others can take over.
    private var restsUntil: MonotonicTime?
    private var isLeaving = false
    /// When ``act(now:clock:)`` has something to do next. Nil while a request is open.
    public private(set) var due: MonotonicTime?

    public init(identity: String, ttl: TimeSpan, now: MonotonicTime) {
        self.identity = identity
        self.ttl = ttl
        due = now
    }

    /// The TTL in whole seconds, which is all that a Lease can say. Rounded up, so that nobody takes over too early.
    private var seconds: Int64 { (ttl.nanoseconds + 999_999_999) / 1_000_000_000 }

    public func view(now: MonotonicTime) -> View? {
        guard let record, !record.holder.isEmpty else { return nil }
        if record.holder == identity {
            guard let held, !isLeaving, restsUntil == nil else { return nil }
            let deadline = LeaseLimits.relianceEnd(sent: held, ttl: ttl)
            return now < deadline
                ? View(holder: identity, isSelf: true, token: record.transitions, deadline: deadline) : nil
        }
        let deadline = min(end(of: record), LeaseLimits.relianceEnd(sent: confirmed, ttl: max(ttl, .seconds(1))))
        return now < deadline
            ? View(holder: record.holder, isSelf: false, token: record.transitions, deadline: deadline) : nil
    }

    private func end(of record: Record) -> MonotonicTime { changed + .seconds(max(0, record.seconds)) }

    private func isFree(_ record: Record, _ now: MonotonicTime) -> Bool {
        record.holder == identity || now >= vanishedUntil && (record.holder.isEmpty || now >= end(of: record))
    }

    // MARK: - Requests

    /// The request to send now; nil if nothing is due. `clock` is the time of day in microseconds since 1970, which the Lease shows
    /// to people.
    public mutating func act(now: MonotonicTime, clock: UInt64) -> Request? {
        guard open == nil, let due, now >= due else { return nil }
        let time = KubernetesElection.text(microseconds: clock)
        if let rest = restsUntil, now >= rest { restsUntil = nil }
        let request: Request
        if isLeaving || restsUntil != nil {
            guard let record, record.holder == identity, !isStale else {
                if isStale, !isAbsent { return send(.read, now) }
                self.due = isLeaving ? nil : restsUntil
                return nil
            }
            // Release the Lease as client-go does: with an empty holder and a duration of one second.
            var free = record
            (free.holder, free.seconds, free.renewed) = ("", 1, time)
            request = .write(free, version: version)
        } else if isAbsent, now >= vanishedUntil {
            request = .create(taken(Record(), time))
        } else if let record, !isStale, isFree(record, now) {
            request = .write(taken(record, time), version: version)
        } else {
            request = .read
        }
        return send(request, now)
    }

    private mutating func send(_ request: Request, _ now: MonotonicTime) -> Request {
        open = (request, now)
        due = nil
        return request
    }

    private func taken(_ record: Record, _ time: String) -> Record {
        var mine = record
        if record.holder != identity {
            mine.acquired = time
            mine.transitions = max(record.transitions, highestToken) + 1
        }
        (mine.holder, mine.seconds, mine.renewed) = (identity, seconds, time)
        return mine
    }

    // MARK: - Answers

    /// Processes the answer to the request in flight. `random` is between 0 and 1; it adds jitter, so that candidates
    /// do not poll at the same moments.
    public mutating func answered(_ answer: Answer, now: MonotonicTime, random: Double) {
        guard let (request, sent) = open else { return }
        open = nil
        let pause = TimeSpan(nanoseconds: Int64(Double(ttl.nanoseconds) / 10 * (0.5 + random)))
        isAbsent = false
        switch answer {
        case .lease(let record, let version):
            failures = 0
            isStale = false
            if record != self.record { changed = now }
            if record.transitions < self.record?.transitions ?? 0 { vanished(now) }
            highestToken = max(highestToken, record.transitions)
            (self.record, self.version, confirmed) = (record, version, sent)
            guard record.holder == identity else {
                held = nil
                // Poll again soon, and at the latest when the Lease expires.
                let free: MonotonicTime = max(record.holder.isEmpty ? now : end(of: record), vanishedUntil)
                due = max(now, min(now + pause * 2, free))
                if let restsUntil { due = restsUntil }
                if isLeaving { due = nil }
                return
            }
            if request != .read { held = sent }
            due = request == .read || isLeaving || restsUntil != nil ? now : max(now, sent + ttl / 3)
        case .absent:
            failures = 0
            isAbsent = true
            vanished(now)
            (record, held) = (nil, nil)
            // If even a create returns "not found", the namespace is gone, so pause before the next attempt.
            let earliest: MonotonicTime = if case .create = request { now + pause } else { now }
            due = isLeaving ? nil : max(earliest, min(now + pause * 2, vanishedUntil))
        case .conflict:
            isStale = true
            due = now
        case .failed:
            isStale = true
            failures += 1
            due = now + (failures == 1 ? pause / 4 : pause)
        }
    }

    private mutating func vanished(_ now: MonotonicTime) {
        if let record { vanishedUntil = max(vanishedUntil, now + max(ttl, .seconds(max(0, record.seconds)))) }
    }

    // MARK: - Leaving

    /// Gives up the leadership. ``view(now:)`` says so at once. This candidate campaigns again after half a TTL plus a
    /// second.
    public mutating func resign(now: MonotonicTime) {
        restsUntil = now + ttl / 2 + .seconds(1)
        if open == nil { due = now }
    }

    /// Gives up the leadership permanently. Leaving is complete when ``hasLeft`` is true.
    public mutating func leave(now: MonotonicTime) {
        isLeaving = true
        if open == nil { due = record?.holder == identity ? now : nil }
    }

    public var hasLeft: Bool { isLeaving && open == nil && due == nil }

    static func text(microseconds: UInt64) -> String {
        LogTime.text(nanoseconds: microseconds * 1_000).prefix(26) + "Z"
    }
}

// MARK: - Documents

extension KubernetesElection.Record {
    /// Reads the `spec` of a Lease. Missing fields are allowed: a new Lease has none.
    public init(specification: JSONValue?) {
        self.init()
        holder = specification?["holderIdentity"]?.stringValue ?? ""
        seconds = specification?["leaseDurationSeconds"]?.intValue ?? 0
        acquired = specification?["acquireTime"]?.stringValue ?? ""
        renewed = specification?["renewTime"]?.stringValue ?? ""
        transitions = UInt64(clamping: specification?["leaseTransitions"]?.intValue ?? 0)
    }

    public var specification: JSONValue {
        var members: JSONMembers = .pairs([
            "holderIdentity": .string(holder), "leaseDurationSeconds": .int(seconds),
            "leaseTransitions": JSONValue(transitions),
        ])
        members.text("acquireTime", unlessEmpty: acquired)
        members.text("renewTime", unlessEmpty: renewed)
        return .object(members)
    }
}
