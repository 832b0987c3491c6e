// The record of a job's attempts, for people who watch: where each shard ran, when, and how it ended. The root collects
// the lines and sends them to its own node a few times a second. Nothing of this is in the replicated log.
import Model
import ScatterCore
import Wire

/// Writes one line for each attempt that has ended. An attempt that is still running when ``take()`` is called gets an
/// additional, earlier line. A line is a JSON array:
///
///     [attempt, shard, number, isCopy, node, pod, began, ended, outcome, bytes in, bytes out, error, standard error]
///
/// Times are milliseconds since 1970. `ended` is null while the attempt runs. The last two elements are omitted if both
/// are empty.
struct GatherAttemptRecord {
    enum End: String {
        case done, failed, timedOut, lost
        /// Another attempt of the shard was faster.
        case superseded
        /// The job ended before the attempt did, or the shard was cancelled.
        case cancelled
    }

    /// The most bytes that are recorded from the end of an attempt's standard error.
    static let standardErrorBytes = 1_024
    /// Text that could not be delivered is kept up to this size. The oldest is dropped first.
    static let backlogBytes = 4 << 20
    static let pieceBytes = 256 << 10
    /// The most attempts that are recorded per second. Nobody could follow more, and recording them would slow down a
    /// job of tiny shards.
    static let attemptsPerSecond = 2_000
    /// Beyond this rate, only failed attempts are recorded with their standard error.
    static let standardErrorsPerSecond = 200

    private struct Attempt {
        var grant: ShardGrant
        var node: String
        var pod: String
        var began: MonotonicTime
        var bytes: UInt64 = 0
        var end: End?
        var result: UInt64 = 0
        var error = ""
        var standardError = ""
        var isTold = false
    }

    private var running: [AttemptID: Attempt] = [:]
    /// The lines that wait to be sent. Each piece holds whole lines, and exceeds ``pieceBytes`` by at most one line.
    private var pieces: [String] = []
    private var backlog = 0
    private var second: (began: MonotonicTime, count: Int) = (.zero, 0)
    /// The monotonic time and the wall-clock time at which the record began.
    private let start: (at: MonotonicTime, milliseconds: Int64)

    init(now: MonotonicTime, milliseconds: Int64) { start = (now, milliseconds) }

    var isEmpty: Bool { pieces.isEmpty && !running.values.contains { !$0.isTold } }

    mutating func note(_ event: AttemptEvent, now: MonotonicTime) {
        switch event {
        case .began(let grant, let node, let pod): began(grant, node: node, pod: pod, now: now)
        case .sized(let id, let bytes): running[id]?.bytes = bytes
        case .reported(let id, let outcome, let bytes, let standardError):
            reported(id, outcome, bytes: bytes, standardError: standardError)
        case .cancelled(let id, let reason): cancelled(id, reason)
        case .ended(let id, let isAccepted): ended(id, isDone: isAccepted, now: now)
        }
    }

    private mutating func began(_ grant: ShardGrant, node: String, pod: String, now: MonotonicTime) {
        if now - second.began >= .seconds(1) { second = (now, 0) }
        second.count += 1
        guard second.count <= GatherAttemptRecord.attemptsPerSecond else { return }
        running[grant.attempt] = Attempt(grant: grant, node: node, pod: pod, began: now)
    }

    /// Records the outcome that a leaf reports. The attempt stays open until the root calls ``ended(_:isDone:now:)``.
    private mutating func reported(_ id: AttemptID, _ outcome: AttemptOutcome, bytes: UInt64, standardError: String) {
        guard running[id] != nil else { return }
        running[id]?.result = outcome.verdict == .done ? bytes : 0
        if outcome.verdict != .done || second.count <= GatherAttemptRecord.standardErrorsPerSecond {
            running[id]?.standardError = standardError.ending(bytes: GatherAttemptRecord.standardErrorBytes)
        }
        guard outcome.verdict != .done else { return }
        running[id]?.end = outcome == .timedOut ? .timedOut : outcome == .cancelled ? .lost : .failed
        running[id]?.error = outcome.text(given: standardError)
    }

    /// Records that the root cancels the attempt. ``ended(_:isDone:now:)`` follows.
    private mutating func cancelled(_ id: AttemptID, _ reason: CancelReason) {
        running[id]?.end =
            switch reason {
            case .superseded: .superseded
            case .timedOut: .timedOut
            case .jobOver: .cancelled
            }
    }

    /// - Parameter isDone: whether the attempt's result was accepted as the shard's result.
    private mutating func ended(_ id: AttemptID, isDone: Bool, now: MonotonicTime) {
        guard let attempt = running.removeValue(forKey: id) else { return }
        write(attempt, ended: now, isDone ? .done : attempt.end ?? .lost)
    }

    private mutating func write(_ attempt: Attempt, ended: MonotonicTime?, _ end: End?) {
        var line: [JSONValue] = [
            JSONValue(attempt.grant.attempt.number), JSONValue(attempt.grant.shard), JSONValue(attempt.grant.number),
            JSONValue(attempt.grant.isHedge ? 1 : 0), .string(attempt.node), .string(attempt.pod), time(attempt.began),
            ended.map(time) ?? .null, .string(end?.rawValue ?? "running"), JSONValue(attempt.bytes),
            JSONValue(attempt.result),
        ]
        let error: String = end == .done ? "" : attempt.error
        if !error.isEmpty || !attempt.standardError.isEmpty {
            line += [.string(error), .string(attempt.standardError)]
        }
        let text = JSONValue.array(line).text() + "\n"
        if (pieces.last?.utf8.count ?? .max) < GatherAttemptRecord.pieceBytes {
            pieces[pieces.count - 1] += text
        } else {
            pieces.append(text)
        }
        backlog += text.utf8.count
        while backlog > GatherAttemptRecord.backlogBytes, pieces.count > 1 {
            backlog -= pieces.removeFirst().utf8.count
        }
    }

    private func time(_ time: MonotonicTime) -> JSONValue {
        JSONValue(start.milliseconds + (time - start.at).milliseconds)
    }

    /// Removes and returns the next lines to send to the node; nil if there is nothing new.
    mutating func take() -> String? {
        for (id, attempt) in running.sorted(by: { $0.key < $1.key }) where !attempt.isTold {
            running[id]?.isTold = true
            write(attempt, ended: nil, nil)
        }
        guard !pieces.isEmpty else { return nil }
        let piece = pieces.removeFirst()
        backlog -= piece.utf8.count
        return piece
    }

    /// Puts back a piece that could not be delivered, so that it is sent again.
    mutating func putBack(_ piece: String) {
        pieces.insert(piece, at: 0)
        backlog += piece.utf8.count
    }
}
