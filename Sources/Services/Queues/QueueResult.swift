// Results of queue commands, and their encoding.
import Model
import Wire

/// Result for one job of a put.
public struct InsertedJob: Sendable, Hashable {
    public var id: UInt64
    /// True if the deduplication key was already in use: `id` is the earlier job's, and no job was added.
    public var isDuplicate: Bool

    public init(id: UInt64, isDuplicate: Bool = false) {
        self.id = id
        self.isDuplicate = isDuplicate
    }
}

/// A job that a worker has reserved.
public struct ReservedJob: Sendable, Hashable {
    public var id: UInt64
    public var tube: String
    public var priority: UInt32
    public var ttrMilliseconds: UInt64
    /// Token of this reservation. The worker must present it to delete, release, bury or touch the job. Tokens strictly
    /// increase, so the worker can also use it as a fencing token for writes to other systems.
    public var lease: UInt64
    /// How often the job was reserved, including this time.
    public var reserves: UInt32
    public var timeouts: UInt32
    public var releases: UInt32
    public var buries: UInt32
    public var kicks: UInt32
    public var body: [UInt8]

    public init(
        id: UInt64, tube: String, priority: UInt32, ttrMilliseconds: UInt64, lease: UInt64, reserves: UInt32 = 1,
        timeouts: UInt32 = 0,
        releases: UInt32 = 0, buries: UInt32 = 0, kicks: UInt32 = 0, body: [UInt8]
    ) {
        self.id = id
        self.tube = tube
        self.priority = priority
        self.ttrMilliseconds = ttrMilliseconds
        self.lease = lease
        self.reserves = reserves
        self.timeouts = timeouts
        self.releases = releases
        self.buries = buries
        self.kicks = kicks
        self.body = body
    }

    /// The job has lost its worker repeatedly, and may be the cause. A worker should run nothing else beside it.
    public var isSuspect: Bool {
        Int(reserves) - 1 - Int(timeouts) - Int(releases) - Int(buries) >= QueuedJob.lossesOfSuspect
    }
}

public enum QueueResult: Sendable, Hashable {
    /// One element per job of the put, in the same order.
    case inserted([InsertedJob])
    /// Empty if no job was ready.
    case reserved([ReservedJob])
    case done
    /// The release buried the job instead, because the tube's `max-attempts` is reached.
    case buried
    case kicked(Int)
    case purged(Int)
    /// The job or tube does not exist, or the job's state does not allow the command.
    case notFound
    /// The job exists, but the lease given is not its current one: the lease has ended, or the job is reserved and the
    /// command named no lease.
    case leaseExpired
    /// Nothing changed: the command was malformed, or exceeded a limit or a setting of the tube.
    case refused(CoterieError.Code, String)
    /// The results of those commands of a pipeline that were executed.
    case pipeline([QueueResult])
}

// MARK: - Codec

extension ReservedJob {
    func encode(into writer: inout ByteWriter) {
        writer.varint(id)
        writer.string(tube)
        writer.u32(priority)
        writer.varint(ttrMilliseconds)
        writer.varint(lease)
        for count in [reserves, timeouts, releases, buries, kicks] { writer.varint(UInt64(count)) }
        writer.slice(body)
    }

    init(decoding reader: inout ByteReader) throws(WireError) {
        id = try reader.varint()
        tube = try reader.string(max: Limits.nameBytes)
        priority = try reader.u32()
        ttrMilliseconds = try reader.varint()
        lease = try reader.varint()
        reserves = try reader.count32()
        timeouts = try reader.count32()
        releases = try reader.count32()
        buries = try reader.count32()
        kicks = try reader.count32()
        body = try reader.array(max: QueueLimits.bodyBytes)
    }
}

extension QueueResult {
    public func encode(into writer: inout ByteWriter) {
        switch self {
        case .inserted(let jobs):
            writer.u8(1)
            writer.count(jobs.count)
            for job in jobs {
                writer.varint(job.id)
                writer.bool(job.isDuplicate)
            }
        case .reserved(let jobs):
            writer.u8(2)
            writer.count(jobs.count)
            for job in jobs { job.encode(into: &writer) }
        case .done: writer.u8(3)
        case .buried: writer.u8(4)
        case .kicked(let count):
            writer.u8(5)
            writer.count(count)
        case .purged(let count):
            writer.u8(6)
            writer.count(count)
        case .notFound: writer.u8(7)
        case .leaseExpired: writer.u8(8)
        case .refused(let code, let message):
            writer.u8(9)
            writer.string(code.rawValue)
            writer.string(message)
        case .pipeline(let results):
            writer.u8(10)
            writer.count(results.count)
            for result in results { result.encode(into: &writer) }
        }
    }

    public init(decoding reader: inout ByteReader) throws(WireError) {
        try self.init(decoding: &reader, isInPipeline: false)
    }

    private init(decoding reader: inout ByteReader, isInPipeline: Bool) throws(WireError) {
        let at = reader.position
        switch try reader.u8() {
        case 1:
            let count = try reader.count(max: QueueLimits.batch, itemBytes: 2)
            var jobs: [InsertedJob] = []
            jobs.reserveCapacity(count)
            for _ in 0..<count { jobs.append(InsertedJob(id: try reader.varint(), isDuplicate: try reader.bool())) }
            self = .inserted(jobs)
        case 2:
            var jobs: [ReservedJob] = []
            for _ in 0..<(try reader.count(max: QueueLimits.reserveCount, itemBytes: 14)) {
                jobs.append(try ReservedJob(decoding: &reader))
            }
            self = .reserved(jobs)
        case 3: self = .done
        case 4: self = .buried
        case 5: self = .kicked(try reader.quantity())
        case 6: self = .purged(try reader.quantity())
        case 7: self = .notFound
        case 8: self = .leaseExpired
        case 9:
            let name = try reader.string(max: 64)
            guard let code = CoterieError.Code(rawValue: name) else { throw .invalid(at: at, what: "error code") }
            self = .refused(code, try reader.string(max: 4_096))
        case 10 where !isInPipeline:
            var results: [QueueResult] = []
            for _ in 0..<(try reader.count(max: QueueLimits.pipeline)) {
                results.append(try QueueResult(decoding: &reader, isInPipeline: true))
            }
            self = .pipeline(results)
        default: throw .invalid(at: at, what: "queue result")
        }
    }
}

extension ByteReader {
    /// Reads a varint that must fit 32 bits.
    mutating func count32() throws(WireError) -> UInt32 { UInt32(try quantity()) }
}
