// Decides which failures of a repeated request are worth a line in the log.
import Model

/// The failures since a request last succeeded. Each kind is reported once: a line for each attempt would flood the log, and
/// the first failure alone may be a timeout that hides a lasting refusal.
package struct Outage {
    private var reported: Set<CoterieError.Code> = []

    package init() {}

    /// Returns true if the error is the first of its kind in this outage.
    package mutating func add(_ error: CoterieError) -> Bool { reported.insert(error.code).inserted }

    /// Called after a success. Returns true if there was an outage.
    @discardableResult
    package mutating func end() -> Bool {
        defer { reported = [] }
        return !reported.isEmpty
    }
}
