// Client sessions in the replicated state, which make a command that arrives twice apply only once (Ongaro's thesis,
// 6.3).
import Model
import Protocol
import Wire

/// For each session, the replies that its client may still ask for. Part of the state machine and its snapshots.
/// Limited in sessions and replies, and expired by log time, the clock in log entries, which runs only while there is a
/// leader.
struct SessionTable: Sendable {
    /// Maximum number of replies kept for one session. The client library never has more commands outstanding; for
    /// other clients the oldest replies are dropped.
    static let outstandingLimit = 4_096
    static let sessionLimit = 65_536
    /// Maximum size of the replies kept for one session, not counting the newest. Clients with large replies
    /// acknowledge them soon.
    static let replyBytesLimit = 4 << 20
    /// An unused session is forgotten after this much log time.
    static let idleMilliseconds: UInt64 = 600_000
    /// An ended session is remembered for this much log time, longer than any of its commands can still be under way.
    static let endedMilliseconds: UInt64 = 60_000

    enum Verdict: Hashable, Sendable {
        case new
        /// The command was applied before, with this reply.
        case replay([UInt8])
        /// The command must not be executed, and there is no reply for it. Either it was applied before and the client
        /// has acknowledged the reply, or a different request has already used the same session and sequence number.
        case stale
    }

    fileprivate struct Session: Sendable {
        var firstOutstanding: UInt64
        var lastUsed: UInt64
        /// The remembered replies, sorted by sequence.
        var replies: [(sequence: UInt64, reply: [UInt8])]
        /// Total size of all replies.
        var bytes = 0
        /// A hash of the request whose first sequence number is `firstOutstanding`; 0 if the request has none. It
        /// detects a different request under the same number. See ``ClientCommand/fingerprint``.
        var fingerprint: UInt64 = 0

        mutating func record(
            _ sequence: UInt64, _ firstOutstanding: UInt64, _ reply: [UInt8], _ milliseconds: UInt64
        ) {
            lastUsed = milliseconds
            if firstOutstanding > self.firstOutstanding {
                self.firstOutstanding = firstOutstanding
                forgetFirst(replies.partitioningIndex { $0.sequence >= firstOutstanding })
            }
            let position = replies.partitioningIndex { $0.sequence >= sequence }
            replies.insert((sequence, reply), at: position)
            bytes += reply.count
            var excess = max(0, replies.count - SessionTable.outstandingLimit)
            var left = bytes - replies.prefix(excess).reduce(0) { $0 + $1.reply.count }
            while left > SessionTable.replyBytesLimit, excess < replies.count - 1 {
                left -= replies[excess].reply.count
                excess += 1
            }
            if excess > 0 {
                self.firstOutstanding = replies[excess - 1].sequence + 1
                forgetFirst(excess)
            }
        }

        mutating func forgetFirst(_ count: Int) {
            for item in replies.prefix(count) { bytes -= item.reply.count }
            replies.removeFirst(count)
        }
    }

    private var sessions: [SessionID: Session] = [:]

    var count: Int { sessions.count }

    /// Position of a session in the table. Valid until the table changes.
    struct Place {
        fileprivate var index: Dictionary<SessionID, Session>.Index
    }

    func find(_ id: SessionID) -> Place? { sessions.index(forKey: id).map { Place(index: $0) } }

    func verdict(_ place: Place?, of command: ClientCommand) -> Verdict {
        if command.fingerprint != 0, let place {
            let session: Session = sessions.values[place.index]
            let isSameNumber: Bool = session.firstOutstanding == command.firstOutstanding
            if isSameNumber, session.fingerprint != 0, session.fingerprint != command.fingerprint { return .stale }
        }
        return verdict(place, sequence: command.sequence)
    }

    func verdict(_ place: Place?, sequence: UInt64) -> Verdict {
        guard let place else { return .new }
        let session = sessions.values[place.index]
        if sequence < session.firstOutstanding { return .stale }
        // Fast path: most commands are the newest of their session.
        guard let last = session.replies.last, sequence <= last.sequence else { return .new }
        let position = session.replies.partitioningIndex { $0.sequence >= sequence }
        if position < session.replies.count, session.replies[position].sequence == sequence {
            return .replay(session.replies[position].reply)
        }
        return .new
    }

    /// Records the reply of a command that was just applied, and drops the replies that the client no longer needs.
    /// `place` is the result of ``find(_:)``; the table must not have changed since.
    mutating func record(
        _ id: SessionID, at place: Place?, sequence: UInt64, firstOutstanding: UInt64, reply: [UInt8],
        milliseconds: UInt64, fingerprint: UInt64 = 0
    ) {
        if place == nil {
            if sessions.count >= SessionTable.sessionLimit { evictOldest() }
            sessions[id] = Session(firstOutstanding: firstOutstanding, lastUsed: milliseconds, replies: [])
        }
        // Modify the session in place: removing and reinserting it would cost two more lookups.
        guard let index = place?.index ?? sessions.index(forKey: id) else { return }
        sessions.values[index].record(sequence, firstOutstanding, reply, milliseconds)
        sessions.values[index].fingerprint = fingerprint
    }

    /// Drops the session's replies, but remembers for a while that the session has ended. Otherwise a delayed copy of
    /// one of its commands would count as new.
    mutating func end(_ id: SessionID, milliseconds: UInt64) {
        guard sessions[id] != nil else { return }
        sessions[id] = Session(firstOutstanding: .max, lastUsed: milliseconds, replies: [])
    }

    /// Forgets sessions that were not used for ``idleMilliseconds`` of log time, and ended ones after
    /// ``endedMilliseconds``.
    mutating func expire(milliseconds: UInt64) {
        // Filtering would hash every remaining session again.
        let expired: [SessionID] = sessions.compactMap { id, session in
            let limit: UInt64 =
                session.firstOutstanding == .max ? SessionTable.endedMilliseconds : SessionTable.idleMilliseconds
            return milliseconds - min(session.lastUsed, milliseconds) > limit ? id : nil
        }
        for id in expired { sessions[id] = nil }
        if sessions.count < sessions.capacity / 8 { sessions = sessions.filter { _ in true } }
    }

    private mutating func evictOldest() {
        // Every replica must evict the same session: choose by (last use, id), not by hash order.
        let oldest = sessions.min { ($0.value.lastUsed, $0.key) < ($1.value.lastUsed, $1.key) }
        if let oldest { sessions[oldest.key] = nil }
    }

    func encode(into writer: inout ByteWriter) {
        writer.count(sessions.count)
        for (id, session) in sessions.sorted(by: { $0.key < $1.key }) {
            id.encode(into: &writer)
            writer.varint(session.firstOutstanding)
            writer.varint(session.lastUsed)
            writer.count(session.replies.count)
            for (sequence, reply) in session.replies {
                writer.varint(sequence)
                writer.slice(reply)
            }
        }
    }

    /// The fingerprints of all sessions that have one. A snapshot stores them after the sessions, in a separate section
    /// that snapshots below feature level 3 lack.
    var fingerprints: [(id: SessionID, value: UInt64)] {
        sessions.compactMap { $1.fingerprint == 0 ? nil : ($0, $1.fingerprint) }.sorted { $0.id < $1.id }
    }

    mutating func decodeFingerprints(from reader: inout ByteReader) throws(WireError) {
        for _ in 0..<(try reader.count(max: SessionTable.sessionLimit, itemBytes: 24)) {
            let id: SessionID = try SessionID(decoding: &reader)
            let value: UInt64 = try reader.u64()
            sessions[id]?.fingerprint = value
        }
    }

    init() {}

    init(decoding reader: inout ByteReader) throws(WireError) {
        for _ in 0..<(try reader.count(max: SessionTable.sessionLimit, itemBytes: 19)) {
            let id = try SessionID(decoding: &reader)
            var session = Session(firstOutstanding: try reader.varint(), lastUsed: try reader.varint(), replies: [])
            for _ in 0..<(try reader.count(max: SessionTable.outstandingLimit, itemBytes: 2)) {
                session.replies.append((try reader.varint(), try reader.array(max: Limits.commandBytes)))
                session.bytes += session.replies.last?.reply.count ?? 0
            }
            sessions[id] = session
        }
    }
}
