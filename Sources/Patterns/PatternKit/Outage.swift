// Decides which failures of a repeated request are worth a line in the log.
import Model

/// The failures since a request last succeeded. Each kind is reported once: a line for each attempt would flood the log, and
/// the first failure alone may be a timeout that hides a lasting refusal.
package struct Outage {
    private var reported: Set<CoterieError.Code> = []
    private var last: (error: CoterieError, at: MonotonicTime)?
    /// Longer than any pause between two attempts.
    private static let memory: TimeSpan = .seconds(15)

    package init() {}

    /// Returns true if the error is the first of its kind in this outage.
    package mutating func add(_ error: CoterieError, now: MonotonicTime) -> Bool {
        last = (error, now)
        return reported.insert(error.code).inserted
    }

    /// The last error, unless it is old: the request that followed it may have been accepted, and wait for its turn.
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
