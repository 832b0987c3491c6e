// The binary encoding of workloads and of the commands about them.
import Model
import Wire

extension WorkloadID {
    fileprivate func encode(into writer: inout ByteWriter) {
        writer.string(kind)
        writer.string(name)
    }

    fileprivate init(decoding reader: inout ByteReader) throws(WireError) {
        self.init(kind: try reader.string(max: .nameBytes), name: try reader.string(max: .nameBytes))
    }
}

extension RollLimit {
    fileprivate func encode(into writer: inout ByteWriter) {
        switch self {
        case .pods(let count):
            writer.u8(1)
            writer.natural(count)
        case .percent(let share):
            writer.u8(2)
            writer.natural(share)
        }
    }

    fileprivate init(decoding reader: inout ByteReader) throws(WireError) {
        let at = reader.position
        let kind = try reader.u8()
        let number = try reader.natural(max: SchedulingLimits.replicas)
        switch kind {
        case 1: self = .pods(number)
        case 2: self = .percent(number)
        default: throw .invalid(at: at, what: "limit of a roll-out")
        }
        guard isInRange else { throw .invalid(at: at, what: "limit of a roll-out") }
    }
}

extension WorkloadDefinition {
    fileprivate func encode(into writer: inout ByteWriter) {
        id.encode(into: &writer)
        writer.natural(replicas)
        template.encode(into: &writer)
        maxUnavailable.encode(into: &writer)
        maxSurge.encode(into: &writer)
        writer.varint(seconds)
        var extras: Extras = []
        if setsReplicas { extras.insert(.setsReplicas) }
        if rules != .rolling { extras.insert(.rules) }
        if scaling != nil { extras.insert(.scaling) }
        if hasRolloutTimes { extras.insert(.rolloutTimes) }
        if skipsTrial { extras.insert(.skipsTrial) }
        if setsGracePeriod { extras.insert(.setsGracePeriod) }
        writer.u8(extras.rawValue)
        if rules != .rolling { rules.encode(into: &writer) }
        scaling?.encode(into: &writer)
        guard hasRolloutTimes else { return }
        writer.natural(minReadySeconds)
        writer.optional(progressDeadlineSeconds) { $0.natural($1) }
    }

    /// Flags at the end of the encoded definition: `setsReplicas`, and which optional parts follow.
    private struct Extras: OptionSet {
        var rawValue: UInt8
        static let setsReplicas = Extras(rawValue: 1)
        static let rules = Extras(rawValue: 2)
        static let scaling = Extras(rawValue: 4)
        static let rolloutTimes = Extras(rawValue: 8)
        static let skipsTrial = Extras(rawValue: 16)
        static let setsGracePeriod = Extras(rawValue: 32)
    }

    fileprivate init(decoding reader: inout ByteReader) throws(WireError) {
        self.init(
            id: try WorkloadID(decoding: &reader), replicas: try reader.natural(max: SchedulingLimits.replicas),
            template: try PodSpec(decoding: &reader), maxUnavailable: try RollLimit(decoding: &reader),
            maxSurge: try RollLimit(decoding: &reader), seconds: try reader.varint())
        let at = reader.position
        let extras = Extras(rawValue: try reader.u8())
        guard extras.rawValue < 64 else { throw .invalid(at: at, what: "workload") }
        setsReplicas = extras.contains(.setsReplicas)
        (skipsTrial, setsGracePeriod) = (extras.contains(.skipsTrial), extras.contains(.setsGracePeriod))
        if extras.contains(.rules) { rules = try WorkloadRules(decoding: &reader) }
        if extras.contains(.scaling) { scaling = try WorkerScaling(decoding: &reader) }
        guard extras.contains(.rolloutTimes) else { return }
        minReadySeconds = try reader.natural(max: SchedulingLimits.rolloutSeconds)
        if try reader.bool() { progressDeadlineSeconds = try reader.natural(max: SchedulingLimits.rolloutSeconds) }
    }
}

extension WorkloadStep {
    fileprivate func encode(into writer: inout ByteWriter) {
        id.encode(into: &writer)
        writer.varint(number)
        writer.count(creates.count)
        for number in creates { writer.natural(number) }
        writer.strings(deletes)
    }

    fileprivate init(decoding reader: inout ByteReader) throws(WireError) {
        self.init(id: try WorkloadID(decoding: &reader), number: try reader.varint())
        for _ in 0..<(try reader.count(max: SchedulingLimits.batch)) {
            creates.append(try reader.natural(max: WorkloadStep.highestNumber))
        }
        deletes = try reader.strings(maxCount: SchedulingLimits.batch, bytes: Limits.nameBytes)
    }
}

extension WorkloadCommand {
    func encode(into writer: inout ByteWriter) {
        switch self {
        case .apply(let definition):
            writer.u8(1)
            definition.encode(into: &writer)
        case .scale(let id, let replicas):
            writer.u8(2)
            id.encode(into: &writer)
            writer.natural(replicas)
        case .undo(let id):
            writer.u8(3)
            id.encode(into: &writer)
        case .restart(let id):
            writer.u8(4)
            id.encode(into: &writer)
        case .take(let step):
            writer.u8(step.nodes.isEmpty ? 5 : 6)
            step.encode(into: &writer)
            if !step.nodes.isEmpty { writer.strings(step.nodes) }
        case .revert(let id, let earlier, let generation):
            writer.u8(7)
            id.encode(into: &writer)
            writer.natural(earlier)
            writer.varint(generation)
        case .adjust(let id, let replicas, let step):
            writer.u8(8)
            id.encode(into: &writer)
            writer.natural(replicas)
            writer.varint(step)
        case .start(let id, let minute):
            writer.u8(9)
            id.encode(into: &writer)
            writer.varint(minute)
        case .judge(let id, let verdict, let step):
            writer.u8(10)
            id.encode(into: &writer)
            verdict.encode(into: &writer)
            writer.varint(step)
        case .revertToChange(let id, let number):
            writer.u8(11)
            id.encode(into: &writer)
            writer.varint(number)
        }
    }

    init(decoding reader: inout ByteReader) throws(WireError) {
        let at = reader.position
        switch try reader.u8() {
        case 1: self = .apply(try WorkloadDefinition(decoding: &reader))
        case 2:
            self = .scale(
                try WorkloadID(decoding: &reader), replicas: try reader.natural(max: SchedulingLimits.replicas))
        case 3: self = .undo(try WorkloadID(decoding: &reader))
        case 4: self = .restart(try WorkloadID(decoding: &reader))
        case 5: self = .take(try WorkloadStep(decoding: &reader))
        case 6:
            var step = try WorkloadStep(decoding: &reader)
            step.nodes = try reader.strings(maxCount: SchedulingLimits.batch, bytes: Limits.nameBytes)
            self = .take(step)
        case 7:
            self = .revert(
                try WorkloadID(decoding: &reader), earlier: try reader.natural(max: SchedulingLimits.earlierTemplates),
                generation: try reader.varint())
        case 8:
            self = .adjust(
                try WorkloadID(decoding: &reader), replicas: try reader.natural(max: SchedulingLimits.replicas),
                step: try reader.varint())
        case 9: self = .start(try WorkloadID(decoding: &reader), minute: try reader.varint())
        case 10:
            self = .judge(
                try WorkloadID(decoding: &reader), try RolloutVerdict(decoding: &reader), step: try reader.varint())
        case 11: self = .revertToChange(try WorkloadID(decoding: &reader), number: try reader.varint())
        default: throw .invalid(at: at, what: "workload command")
        }
    }
}

extension WorkloadRecord {
    func encode(into writer: inout ByteWriter) {
        definition.encode(into: &writer)
        writer.varint(generation)
        writer.varint(restart)
        writer.varint(step)
        writer.count(earlier.count)
        for template in earlier { template.encode(into: &writer) }
        switch definition.rules {
        case .job: (job ?? JobProgress(started: 0)).encode(into: &writer)
        case .schedule: writer.varint(lastStart)
        case .rolling, .recreate, .ordered, .everyNode: break
        }
    }

    init(decoding reader: inout ByteReader) throws(WireError) {
        self.init(try WorkloadDefinition(decoding: &reader))
        generation = try reader.varint()
        restart = try reader.varint()
        step = try reader.varint()
        for _ in 0..<(try reader.count(max: SchedulingLimits.earlierTemplates, itemBytes: 20)) {
            earlier.append(try PodSpec(decoding: &reader))
        }
        switch definition.rules {
        case .job: job = try JobProgress(decoding: &reader)
        case .schedule: lastStart = try reader.varint()
        case .rolling, .recreate, .ordered, .everyNode: break
        }
        measure()
    }
}
