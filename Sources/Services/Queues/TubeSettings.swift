// Settings of a tube that beanstalkd does not have: limits, attempts, backoff, dedupe window. See docs/guides/queues.md.
import Model
import Wire

/// Settings of one tube. Values are validated when they are set, so that `apply` never meets an invalid one.
public struct TubeSettings: Sendable, Hashable {
    /// `max-attempts`: after this many attempts a job is buried instead of becoming ready again (after a release, the end
    /// of its lease, or the loss of its holder). 0: no limit.
    public var maxAttempts: UInt32 = 0
    /// `max-jobs`: maximum number of jobs in the tube. 0: no limit.
    public var maxJobs: UInt64 = 0
    /// `max-bytes`: maximum total size of the bodies in the tube. 0: no limit.
    public var maxBytes: UInt64 = 0
    /// `job-size`: maximum size of one body.
    public var jobSize: UInt64 = UInt64(Limits.jobBytes)
    /// `backoff`: how long a job waits after its lease ended or it was released without a delay. Doubles with each
    /// further failure, up to an hour. 0: no wait.
    public var backoffMilliseconds: UInt64 = 0
    /// `dedupe-window`: how long after a put its deduplication key blocks further puts with that key, even if the job
    /// is gone. 0: only while the job exists.
    public var dedupeMilliseconds: UInt64 = 0

    public static let names = ["max-attempts", "max-jobs", "max-bytes", "job-size", "backoff", "dedupe-window"]
    static let longestBackoff: UInt64 = 3_600_000

    public init() {}

    public var isDefault: Bool { self == TubeSettings() }

    /// Changes one setting; an empty text restores the default. Throws if the name or value is invalid, without
    /// changing anything.
    mutating func set(_ name: String, to text: String) throws(CoterieError) {
        let defaults = TubeSettings()
        switch name {
        case "max-attempts":
            maxAttempts = UInt32(
                try TubeSettings.number(name, text, most: UInt64(UInt32.max)) ?? UInt64(defaults.maxAttempts))
        case "max-jobs": maxJobs = try TubeSettings.number(name, text, most: UInt64(UInt32.max)) ?? defaults.maxJobs
        case "max-bytes": maxBytes = try TubeSettings.size(name, text, most: 1 << 53) ?? defaults.maxBytes
        case "job-size":
            jobSize = try TubeSettings.size(name, text, most: UInt64(QueueLimits.bodyBytes)) ?? defaults.jobSize
        case "backoff":
            backoffMilliseconds =
                try TubeSettings.duration(name, text, most: TubeSettings.longestBackoff) ?? defaults.backoffMilliseconds
        case "dedupe-window":
            dedupeMilliseconds =
                try TubeSettings.duration(name, text, most: 30 * 86_400_000) ?? defaults.dedupeMilliseconds
        default:
            throw CoterieError(
                .badInput, "a tube has no setting \(name)", hint: "one of \(TubeSettings.names.joined(separator: ", "))"
            )
        }
    }

    /// Delay in milliseconds after this many failures.
    func backoff(failures: UInt64) -> UInt64 {
        guard backoffMilliseconds > 0, failures > 0 else { return 0 }
        let doublings = min(failures - 1, 22)
        return min(backoffMilliseconds << doublings, TubeSettings.longestBackoff)
    }

    private static func checked(_ name: String, _ value: UInt64?, most: UInt64, what: String) throws(CoterieError)
        -> UInt64
    {
        guard let value else { throw CoterieError(.badInput, "\(name) must be \(what)") }
        guard value <= most else { throw CoterieError(.tooLarge, "\(name) must be at most \(most)") }
        return value
    }

    private static func number(_ name: String, _ text: String, most: UInt64) throws(CoterieError) -> UInt64? {
        if text.isEmpty { return nil }
        return try checked(name, UInt64(text), most: most, what: "a whole number")
    }

    private static func size(_ name: String, _ text: String, most: UInt64) throws(CoterieError) -> UInt64? {
        if text.isEmpty { return nil }
        return try checked(name, ByteSize.parse(text), most: most, what: "a size such as 64KiB")
    }

    private static func duration(_ name: String, _ text: String, most: UInt64) throws(CoterieError) -> UInt64? {
        if text.isEmpty { return nil }
        return try checked(
            name, TimeSpan(text: text).map { UInt64(clamping: $0.milliseconds) }, most: most,
            what: "a duration such as 30s")
    }

    func encode(into writer: inout ByteWriter) {
        for value in [UInt64(maxAttempts), maxJobs, maxBytes, jobSize, backoffMilliseconds, dedupeMilliseconds] {
            writer.varint(value)
        }
    }

    init(decoding reader: inout ByteReader) throws(WireError) {
        maxAttempts = try reader.count32()
        maxJobs = try reader.varint()
        maxBytes = try reader.varint()
        jobSize = try reader.varint()
        backoffMilliseconds = try reader.varint()
        dedupeMilliseconds = try reader.varint()
        guard jobSize <= UInt64(QueueLimits.bodyBytes), backoffMilliseconds <= TubeSettings.longestBackoff,
            dedupeMilliseconds <= QueueLimits.milliseconds
        else { throw .invalid(at: reader.position, what: "tube settings") }
    }

    /// The settings as JSON, under the names that `queue set` uses.
    public var document: JSONValue {
        [
            "max-attempts": JSONValue(maxAttempts), "max-jobs": JSONValue(maxJobs), "max-bytes": JSONValue(maxBytes),
            "job-size": JSONValue(jobSize), "backoffMilliseconds": JSONValue(backoffMilliseconds),
            "dedupeWindowMilliseconds": JSONValue(dedupeMilliseconds),
        ]
    }
}
