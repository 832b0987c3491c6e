// The binary encoding of the rules of workloads, and of the progress of Jobs.
import Model
import Wire

extension WorkloadRules {
    func encode(into writer: inout ByteWriter) {
        switch self {
        case .rolling: writer.u8(0)
        case .recreate: writer.u8(1)
        case .ordered(let rules):
            writer.u8(2)
            writer.bool(rules.isParallel)
            writer.natural(rules.partition)
        case .everyNode: writer.u8(3)
        case .job(let rules):
            writer.u8(4)
            rules.encode(into: &writer)
        case .schedule(let rules):
            writer.u8(5)
            writer.string(rules.schedule.text)
            rules.job.encode(into: &writer)
            writer.u8(rules.concurrency.rawValue)
            writer.optional(rules.startingSeconds) { $0.varint($1) }
            writer.natural(rules.keptComplete)
            writer.natural(rules.keptFailed)
            writer.bool(rules.isSuspended)
        }
    }

    init(decoding reader: inout ByteReader) throws(WireError) {
        let at = reader.position
        switch try reader.u8() {
        case 0: self = .rolling
        case 1: self = .recreate
        case 2:
            self = .ordered(
                OrderedRules(
                    isParallel: try reader.bool(), partition: try reader.natural(max: SchedulingLimits.replicas)))
        case 3: self = .everyNode
        case 4: self = .job(try JobRules(decoding: &reader))
        case 5:
            guard let schedule = CronSchedule(try reader.string(max: .scheduleBytes)) else {
                throw .invalid(at: at, what: "schedule")
            }
            var rules = ScheduleRules(schedule: schedule, job: try JobRules(decoding: &reader))
            guard let concurrency = ScheduleRules.Concurrency(rawValue: try reader.u8()) else {
                throw .invalid(at: at, what: "schedule")
            }
            rules.concurrency = concurrency
            rules.startingSeconds = try reader.optionalVarint()
            rules.keptComplete = try reader.natural(max: SchedulingLimits.workloads)
            rules.keptFailed = try reader.natural(max: SchedulingLimits.workloads)
            rules.isSuspended = try reader.bool()
            self = .schedule(rules)
        default: throw .invalid(at: at, what: "rules of a workload")
        }
    }
}

extension JobRules {
    fileprivate func encode(into writer: inout ByteWriter) {
        writer.natural(parallelism)
        writer.natural(backoffLimit)
        writer.bool(isIndexed)
        writer.optional(deadlineSeconds) { $0.varint($1) }
        writer.optional(keepSeconds) { $0.varint($1) }
    }

    fileprivate init(decoding reader: inout ByteReader) throws(WireError) {
        self.init(
            parallelism: try reader.natural(max: SchedulingLimits.replicas),
            backoffLimit: try reader.natural(max: SchedulingLimits.backoff), isIndexed: try reader.bool(),
            deadlineSeconds: try reader.optionalVarint(), keepSeconds: try reader.optionalVarint())
    }
}

extension WorkerScaling {
    func encode(into writer: inout ByteWriter) {
        writer.string(tube)
        writer.natural(minimum)
        writer.natural(maximum)
        writer.natural(jobsPerWorker)
    }

    init(decoding reader: inout ByteReader) throws(WireError) {
        let at = reader.position
        self.init(
            tube: try reader.string(max: .nameBytes), minimum: try reader.natural(max: SchedulingLimits.replicas),
            maximum: try reader.natural(max: SchedulingLimits.replicas),
            jobsPerWorker: try reader.natural(max: SchedulingLimits.jobsPerWorker))
        guard isInRange else { throw .invalid(at: at, what: "limits of workers") }
    }
}

extension JobProgress {
    func encode(into writer: inout ByteWriter) {
        writer.u8(state.rawValue)
        writer.string(reason)
        writer.count(succeeded.count)
        for number in succeeded.sorted() { writer.natural(number) }
        writer.natural(failures)
        writer.varint(started)
        writer.varint(ended)
        writer.string(parent)
    }

    init(decoding reader: inout ByteReader) throws(WireError) {
        let at = reader.position
        guard let state = State(rawValue: try reader.u8()) else { throw .invalid(at: at, what: "state of a Job") }
        self.init(started: 0)
        self.state = state
        reason = try reader.string(max: .nameBytes)
        for _ in 0..<(try reader.count(max: SchedulingLimits.replicas)) {
            succeeded.insert(try reader.natural(max: SchedulingLimits.replicas))
        }
        failures = try reader.natural(max: .max)
        started = try reader.varint()
        ended = try reader.varint()
        parent = try reader.string(max: .nameBytes)
    }
}

extension ByteReader {
    fileprivate mutating func optionalVarint() throws(WireError) -> UInt64? {
        try optional { (r: inout ByteReader) throws(WireError) in try r.varint() }
    }
}
