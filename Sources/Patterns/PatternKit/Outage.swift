// Decides which failures of a repeated request are worth a line in the log.
import Model

/// The failures since a request last succeeded. Each kind is reported once: a line for each attempt would flood the log, and
/// the first failure alone may be a timeout that hides a lasting refusal.
package struct Outage {
    private var reported: Set<CoterieError.Code> = []
    private var last: (error: CoterieError, at: MonotonicTime)?
    /// How long the last error counts as current. This is longer than any pause between two attempts.
    private static let memory: TimeSpan = .seconds(15)

    package init() {}

    /// Returns true if the error is the first of its kind in this outage.
    package mutating func add(_ error: CoterieError, now: MonotonicTime) -> Bool {
        last = (error, now)
        return reported.insert(error.code).inserted
    }

    /// The last error, or nil if it is older than `memory`. An old error is ignored because the next request may have
    /// been accepted and may simply be waiting at the server.
    package func error(now: MonotonicTime) -> CoterieError? {
        last.flatMap { now - $0.at < Outage.memory ? $0.error : nil }
    }

    /// Called after a success. Returns true if there was an outage.
    @discardableResult
    package mutating func end() -> Bool {
        defer { self = Outage() }
        return !reported.isEmpty
    }
}
