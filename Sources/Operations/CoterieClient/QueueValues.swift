// The values that describe a queue's jobs and settings.
import Model
import Wire

/// Why the last attempt at a job failed.
public struct QueueJobFailure: Hashable, Sendable {
    /// The command's exit code; nil unless a command ended.
    public var exitCode: Int?
    public var reason: String
    /// The end of the command's standard error. Empty in job lists, because listing does not require the permission to
    /// read jobs.
    public var standardError: String

    init?(_ document: JSONValue?) {
        guard let reason = document?["reason"]?.stringValue else { return nil }
        self.reason = reason
        exitCode = document?["exitCode"]?.intValue.map { Int($0) }
        standardError = document?["standardError"]?.stringValue ?? ""
    }
}

/// How a job has ended.
public enum QueueJobOutcome: Hashable, Sendable {
    case done(result: [UInt8])
    /// The job was buried, and stays until it is kicked or deleted.
    case buried(QueueJobFailure?)
    /// The job was deleted by a client other than its worker.
    case cancelled

    init?(_ document: JSONValue) throws(CoterieError) {
        switch try document.text("state") {
        case "done":
            guard
                let result = document["result"]?.stringValue.map({ Array($0.utf8) })
                    ?? document["resultBase64"]?.stringValue.flatMap({ Base64.decode($0) })
            else { throw .wrongAnswer }
            self = .done(result: result)
        case "buried": self = .buried(QueueJobFailure(document["failure"]))
        case "cancelled": self = .cancelled
        default: return nil
        }
    }
}

/// A job in a list, without its body.
public struct QueueJobSummary: Hashable, Sendable, Identifiable {
    public var id: UInt64
    public var priority: UInt32
    public var age: Duration
    /// The attempts that count toward `max-attempts`.
    public var attempts: Int
    public var failure: QueueJobFailure?

    init(_ document: JSONValue) throws(CoterieError) {
        id = try document.count("id")
        priority = UInt32(clamping: try document.count("priority"))
        age = .milliseconds(try document.count("ageMilliseconds"))
        attempts = Int(clamping: try document.count("attempts"))
        failure = QueueJobFailure(document["failure"])
    }
}

/// The settings of a queue. Zero means no limit, no backoff or no deduplication window.
public struct QueueSettings: Hashable, Sendable {
    public var maxAttempts: Int
    public var maxJobs: Int
    public var maxBytes: Int
    public var jobSize: Int
    public var backoff: Duration
    public var dedupeWindow: Duration

    init(_ document: JSONValue) throws(CoterieError) {
        maxAttempts = Int(clamping: try document.count("max-attempts"))
        maxJobs = Int(clamping: try document.count("max-jobs"))
        maxBytes = Int(clamping: try document.count("max-bytes"))
        jobSize = Int(clamping: try document.count("job-size"))
        backoff = .milliseconds(try document.count("backoffMilliseconds"))
        dedupeWindow = .milliseconds(try document.count("dedupeWindowMilliseconds"))
    }
}
