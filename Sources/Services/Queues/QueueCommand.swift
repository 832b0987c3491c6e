// Commands of the replicated job queue, and their encoding in the log.
import Model
import Wire

/// A job to be put. Times are in milliseconds.
public struct NewJob: Sendable, Hashable {
    public var tube: String
    /// Smaller values come first. Below 1,024 a job counts as urgent.
    public var priority: UInt32
    public var delayMilliseconds: UInt64
    /// Time to run: how long a reservation lasts unless the worker touches the job. 0 means one second.
    public var ttrMilliseconds: UInt64
    /// In a decoded command, a slice of the buffer that was decoded.
    public var body: ArraySlice<UInt8>
    /// Deduplication key. A second put with the same key adds nothing and returns the first job's id. That holds while
    /// the first job exists, and also until the tube's `dedupe-window` has passed since the first put, but not while
    /// that job is buried.
    public var key: String?

    public init(
        tube: String, priority: UInt32 = 1_024, delayMilliseconds: UInt64 = 0, ttrMilliseconds: UInt64 = 60_000,
        body: [UInt8],
        key: String? = nil
    ) {
        self.tube = tube
        self.priority = priority
        self.delayMilliseconds = delayMilliseconds
        self.ttrMilliseconds = ttrMilliseconds
        self.body = body[...]
        self.key = key
    }
}

/// One log entry for the queues. The commands are beanstalkd's, with one difference: a reservation belongs to whoever
/// has its lease token, and not to a connection.
public enum QueueCommand: Sendable, Hashable {
    /// All jobs of the batch are accepted, or none.
    case put([NewJob])
    /// Reserves up to `count` ready jobs without waiting, in (priority, id) order across those `tubes` that are not
    /// paused. `holder` identifies the client, so that ``releaseHolder(_:)`` can return its jobs when it disconnects.
    /// Holder 0 is anonymous, so ``releaseHolder(_:)`` does not release its jobs.
    case reserve(tubes: [String], holder: UInt64, count: Int)
    /// Reserves this job, which may be ready, delayed or buried.
    case reserveJob(id: UInt64, holder: UInt64)
    /// Without a lease, only a job that is not reserved can be deleted.
    case delete(id: UInt64, lease: UInt64?)
    case release(id: UInt64, lease: UInt64, priority: UInt32, delayMilliseconds: UInt64)
    case bury(id: UInt64, lease: UInt64, priority: UInt32)
    /// Restarts the lease: the job's whole TTR runs again from now.
    case touch(id: UInt64, lease: UInt64)
    /// Makes up to `count` buried jobs of the tube ready, oldest burial first. If no job is buried, kicks delayed jobs
    /// instead.
    case kick(tube: String, count: Int)
    case kickJob(id: UInt64)
    /// Stops reserves from the tube for this time; 0 ends a pause. A missing tube gives `notFound`, unless `create` is
    /// set: the proposer sets it if a connection uses or watches the tube.
    case pause(tube: String, milliseconds: UInt64, create: Bool = false)
    /// Deletes every job of the tube that is not reserved.
    case purge(tube: String)
    /// Changes settings of a tube: see ``TubeSettings``. An empty text restores the default.
    case setTube(name: String, settings: [String: String])
    /// Releases all jobs that this holder has reserved, because the holder is gone.
    case releaseHolder(UInt64)

    // The following commands need feature level 2.

    /// The pipelined commands of one connection: puts, reserves, deletes, releases, burials and touches. Executes them
    /// in order, and stops before the first that would fail or find no job, or after a reserve that got fewer jobs
    /// than it asked for. It may also complete or give back jobs that were reserved ahead.
    case pipeline([QueueCommand])
    /// Puts a job whose ``JobOutcome`` is kept after the job is gone.
    case putAwaited(NewJob)
    /// Deletes a reserved job as done, with a result for its producer.
    case complete(id: UInt64, lease: UInt64, result: [UInt8])
    /// Releases a job after this delay, or buries it if the delay is nil, and records why.
    indirect case fail(id: UInt64, lease: UInt64, JobFailure, delayMilliseconds: UInt64?)
    /// Releases a job without counting the reservation as an attempt: the worker is to blame, not the job.
    case giveBack(id: UInt64, lease: UInt64, delayMilliseconds: UInt64)
    /// Deletes a job in any state. Its worker finds out at the next touch.
    case cancel(id: UInt64)

    /// Like ``reserve(tubes:holder:count:)``, for jobs that the worker may never start: see `QueueMachine+Ahead.swift`.
    /// It never waits.
    case reserveAhead(tubes: [String], holder: UInt64, count: Int)
    /// Like ``giveBack(id:lease:delayMilliseconds:)``, for a job that its worker has cut short, and records that.
    indirect case interrupt(id: UInt64, lease: UInt64, JobFailure, delayMilliseconds: UInt64)

    /// The lowest feature level at which the log may contain this command; 0 if every cluster takes it.
    public var neededLevel: Int {
        switch self {
        case .reserveAhead: FeatureLevel.jobsAhead
        case .interrupt: FeatureLevel.finishedJobs
        case .pipeline(let commands): commands.reduce(0) { max($0, $1.neededLevel) }
        default: 0
        }
    }

    public var needsLevel2: Bool {
        switch self {
        case .pipeline, .putAwaited, .complete, .fail, .giveBack, .cancel, .reserveAhead, .interrupt: true
        case .put, .reserve, .reserveJob, .delete, .release, .bury, .touch, .kick, .kickJob, .pause, .purge, .setTube,
            .releaseHolder:
            false
        }
    }
}

/// Limits that are checked before memory is allocated.
public enum QueueLimits {
    /// Maximum number of jobs in one put.
    public static let batch: Int = Limit.putJobs.maximum
    /// Maximum number of jobs that one reserve returns, and of tubes that it may name.
    public static let reserveCount: Int = Limit.batchJobs.maximum
    public static let reserveTubes: Int = Limit.watchedQueues.maximum
    /// Maximum total size of the bodies that one reserve returns. The first job is returned whatever its size.
    public static let reserveBytes = 1 << 20
    /// Upper bound for the `job-size` of a tube: the body must fit a log entry together with its header.
    public static let bodyBytes: Int = Limit.queueJobBytes.maximum
    /// Maximum TTR, delay or pause: 2^32 - 1 seconds, as in beanstalkd's protocol.
    public static let milliseconds: UInt64 = 4_294_967_295_000
    public static let tubes: Int = Limit.queues.maximum
    public static let settings = 16
    /// Maximum number of commands in one pipeline.
    public static let pipeline = 256
    /// Maximum size of a job's result.
    public static let resultBytes: Int = Limit.queueResultBytes.maximum
    /// How much of a failed command's standard error is kept, and of the reason.
    public static let standardErrorBytes = 2_048
    public static let reasonBytes = 256
    /// From feature level 2 on, all lease tokens are below this bound, so that JSON readers that use doubles keep them
    /// exact.
    public static let tokenBound: UInt64 = 1 << 53

    /// beanstalkd's rule for tube names: 1 to 200 characters of `A-Z a-z 0-9 - + / ; . $ _ ( )`, not beginning with a
    /// hyphen.
    public static func isValidTube(_ name: some StringProtocol) -> Bool { isValidTube(name.utf8) }

    static func isValidTube(_ bytes: some Collection<UInt8>) -> Bool {
        guard let first = bytes.first, first != UInt8(ascii: "-"), bytes.count <= Limits.nameBytes else { return false }
        return bytes.allSatisfy(isNameByte)
    }

    static func isNameByte(_ byte: UInt8) -> Bool {
        switch byte {
        case UInt8(ascii: "a")...UInt8(ascii: "z"), UInt8(ascii: "A")...UInt8(ascii: "Z"),
            UInt8(ascii: "0")...UInt8(ascii: "9"):
            true
        case UInt8(ascii: "-"), UInt8(ascii: "+"), UInt8(ascii: "/"), UInt8(ascii: ";"), UInt8(ascii: "."),
            UInt8(ascii: "$"),
            UInt8(ascii: "_"), UInt8(ascii: "("), UInt8(ascii: ")"):
            true
        default: false
        }
    }
}

// MARK: - Codec

extension NewJob {
    func encode(into writer: inout ByteWriter) {
        writer.string(tube)
        writer.u32(priority)
        writer.varint(delayMilliseconds)
        writer.varint(ttrMilliseconds)
        writer.optional(key) { $0.string($1) }
        writer.slice(body)
    }

    init(decoding reader: inout ByteReader) throws(WireError) {
        tube = try reader.string(max: .nameBytes)
        priority = try reader.u32()
        delayMilliseconds = try reader.varint()
        ttrMilliseconds = try reader.varint()
        key = try reader.optional { (r: inout ByteReader) throws(WireError) in try r.string(max: .nameBytes) }
        body = try reader.slice(max: .queueJobBytes)
    }
}

extension QueueCommand {
    public func encode(into writer: inout ByteWriter) {
        switch self {
        case .put(let jobs):
            writer.u8(1)
            writer.count(jobs.count)
            for job in jobs { job.encode(into: &writer) }
        case .reserve(let tubes, let holder, let count), .reserveAhead(let tubes, let holder, let count):
            if case .reserve = self { writer.u8(2) } else { writer.u8(20) }
            writer.count(tubes.count)
            for tube in tubes { writer.string(tube) }
            writer.varint(holder)
            writer.count(max(count, 0))
        case .reserveJob(let id, let holder):
            writer.u8(3)
            writer.varint(id)
            writer.varint(holder)
        case .delete(let id, let lease):
            writer.u8(4)
            writer.varint(id)
            writer.optional(lease) { $0.varint($1) }
        case .release(let id, let lease, let priority, let delay):
            writer.u8(5)
            writer.varint(id)
            writer.varint(lease)
            writer.u32(priority)
            writer.varint(delay)
        case .bury(let id, let lease, let priority):
            writer.u8(6)
            writer.varint(id)
            writer.varint(lease)
            writer.u32(priority)
        case .touch(let id, let lease):
            writer.u8(7)
            writer.varint(id)
            writer.varint(lease)
        case .kick(let tube, let count):
            writer.u8(8)
            writer.string(tube)
            writer.count(max(count, 0))
        case .kickJob(let id):
            writer.u8(9)
            writer.varint(id)
        case .pause(let tube, let milliseconds, let create):
            writer.u8(10)
            writer.string(tube)
            writer.varint(milliseconds)
            writer.bool(create)
        case .purge(let tube):
            writer.u8(11)
            writer.string(tube)
        case .setTube(let name, let settings):
            writer.u8(12)
            writer.string(name)
            writer.count(settings.count)
            for (key, value) in settings.sorted(by: { $0.key < $1.key }) {
                writer.string(key)
                writer.string(value)
            }
        case .releaseHolder(let holder):
            writer.u8(13)
            writer.varint(holder)
        case .pipeline(let commands):
            writer.u8(QueueCommand.pipelineKind)
            writer.count(commands.count)
            for command in commands { command.encode(into: &writer) }
        case .putAwaited(let job):
            writer.u8(15)
            job.encode(into: &writer)
        case .complete(let id, let lease, let result):
            writer.u8(16)
            writer.varint(id)
            writer.varint(lease)
            writer.slice(result)
        case .fail(let id, let lease, let failure, let delay):
            writer.u8(17)
            writer.varint(id)
            writer.varint(lease)
            failure.encode(into: &writer)
            writer.optional(delay) { $0.varint($1) }
        case .giveBack(let id, let lease, let delay):
            writer.u8(18)
            writer.varint(id)
            writer.varint(lease)
            writer.varint(delay)
        case .cancel(let id):
            writer.u8(19)
            writer.varint(id)
        case .interrupt(let id, let lease, let failure, let delay):
            writer.u8(21)
            writer.varint(id)
            writer.varint(lease)
            failure.encode(into: &writer)
            writer.varint(delay)
        }
    }

    private static let pipelineKind: UInt8 = 14

    public init(decoding reader: inout ByteReader) throws(WireError) {
        try self.init(decoding: &reader, isInPipeline: false)
    }

    private init(decoding reader: inout ByteReader, isInPipeline: Bool) throws(WireError) {
        let at = reader.position
        switch try reader.u8() {
        case 1:
            let count = try reader.count(max: .putJobs, itemBytes: 9)
            var jobs: [NewJob] = []
            jobs.reserveCapacity(count)
            for _ in 0..<count { jobs.append(try NewJob(decoding: &reader)) }
            self = .put(jobs)
        case 2: self = .reserve(tubes: try reader.tubes(), holder: try reader.varint(), count: try reader.quantity())
        case 3: self = .reserveJob(id: try reader.varint(), holder: try reader.varint())
        case 4:
            self = .delete(
                id: try reader.varint(),
                lease: try reader.optional { (r: inout ByteReader) throws(WireError) in try r.varint() })
        case 5:
            self = .release(
                id: try reader.varint(), lease: try reader.varint(), priority: try reader.u32(),
                delayMilliseconds: try reader.varint())
        case 6: self = .bury(id: try reader.varint(), lease: try reader.varint(), priority: try reader.u32())
        case 7: self = .touch(id: try reader.varint(), lease: try reader.varint())
        case 8: self = .kick(tube: try reader.string(max: .nameBytes), count: try reader.quantity())
        case 9: self = .kickJob(id: try reader.varint())
        case 10:
            self = .pause(
                tube: try reader.string(max: .nameBytes), milliseconds: try reader.varint(),
                create: try reader.bool())
        case 11: self = .purge(tube: try reader.string(max: .nameBytes))
        case 12:
            let name = try reader.string(max: .nameBytes)
            var settings: [String: String] = [:]
            for _ in 0..<(try reader.count(max: QueueLimits.settings, itemBytes: 2)) {
                let key = try reader.string(max: .nameBytes)
                settings[key] = try reader.string(max: .nameBytes)
            }
            self = .setTube(name: name, settings: settings)
        case 13: self = .releaseHolder(try reader.varint())
        case QueueCommand.pipelineKind where !isInPipeline:
            let count = try reader.count(max: QueueLimits.pipeline, itemBytes: 2)
            var commands: [QueueCommand] = []
            commands.reserveCapacity(count)
            for _ in 0..<count { commands.append(try QueueCommand(decoding: &reader, isInPipeline: true)) }
            self = .pipeline(commands)
        case 15: self = .putAwaited(try NewJob(decoding: &reader))
        case 16:
            self = .complete(
                id: try reader.varint(), lease: try reader.varint(),
                result: try reader.array(max: .queueResultBytes))
        case 17:
            self = .fail(
                id: try reader.varint(), lease: try reader.varint(), try JobFailure(decoding: &reader),
                delayMilliseconds: try reader.optional { (r: inout ByteReader) throws(WireError) in try r.varint() })
        case 18:
            self = .giveBack(
                id: try reader.varint(), lease: try reader.varint(), delayMilliseconds: try reader.varint())
        case 19: self = .cancel(id: try reader.varint())
        case 20:
            self = .reserveAhead(tubes: try reader.tubes(), holder: try reader.varint(), count: try reader.quantity())
        case 21:
            self = .interrupt(
                id: try reader.varint(), lease: try reader.varint(), try JobFailure(decoding: &reader),
                delayMilliseconds: try reader.varint())
        default: throw .invalid(at: at, what: "queue command")
        }
    }
}

extension ByteReader {
    fileprivate mutating func tubes() throws(WireError) -> [String] {
        var tubes: [String] = []
        for _ in 0..<(try count(max: .watchedQueues)) { tubes.append(try string(max: .nameBytes)) }
        return tubes
    }

    /// Reads a number up to 2^32 - 1. Do not use it for the length of a list: `count(max:)` does that, and also checks
    /// that enough bytes follow.
    mutating func quantity() throws(WireError) -> Int {
        let at = position
        let value = try varint()
        guard value <= UInt64(UInt32.max) else { throw .invalid(at: at, what: "quantity") }
        return Int(value)
    }
}
