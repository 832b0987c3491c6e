// The binary encoding of scheduling commands, their results and the snapshot.
import Model
import Wire

extension PodOwner {
    func encode(into writer: inout ByteWriter) {
        switch self {
        case .gather(let id):
            writer.u8(1)
            writer.string(id)
        case .pattern(let kind, let name):
            writer.u8(2)
            writer.string(kind)
            writer.string(name)
        }
    }

    init(decoding reader: inout ByteReader) throws(WireError) {
        let at = reader.position
        switch try reader.u8() {
        case 1: self = .gather(try reader.string(max: .nameBytes))
        case 2:
            self = .pattern(
                kind: try reader.string(max: .nameBytes), name: try reader.string(max: .nameBytes))
        default: throw .invalid(at: at, what: "owner")
        }
    }
}

extension GatherDefinition {
    public func encode(into writer: inout ByteWriter) {
        writer.string(id)
        writer.string(client)
        writer.string(leaf)
        writer.optionalString(merge)
        writer.string(sharder)
        writer.natural(parallel)
        writer.f64(minSuccess)
        writer.stringMap(options)
    }

    public init(decoding reader: inout ByteReader) throws(WireError) {
        let limit = SchedulingLimits.gatherTextBytes
        self.init(
            id: try reader.string(max: .nameBytes), client: try reader.string(max: limit),
            leaf: try reader.string(max: limit),
            merge: try reader.optionalString(max: limit), sharder: try reader.string(max: limit),
            parallel: try reader.natural(max: GatherProgress.shardLimit))
        let at = reader.position
        minSuccess = try reader.f64()
        guard (0...1).contains(minSuccess) else { throw .invalid(at: at, what: "share of success") }
        options = try reader.stringMap(maxCount: SchedulingLimits.gatherOptions, keyBytes: limit, valueBytes: limit)
    }
}

extension PodReport {
    public func encode(into writer: inout ByteWriter) {
        writer.string(name)
        writer.varint(uid)
        writer.varint(generation)
        writer.nodeID(node)
        status.encode(into: &writer)
        writer.bool(gone)
    }

    public init(decoding reader: inout ByteReader) throws(WireError) {
        self.init(
            name: try reader.string(max: .nameBytes), uid: try reader.varint(), generation: try reader.varint(),
            node: try reader.nodeID(), status: try PodStatus(decoding: &reader), gone: try reader.bool())
    }
}

extension PodBinding {
    func encode(into writer: inout ByteWriter) {
        writer.string(name)
        writer.varint(uid)
        writer.nodeID(node)
        writer.varint(generation)
    }

    init(decoding reader: inout ByteReader) throws(WireError) {
        self.init(
            name: try reader.string(max: .nameBytes), uid: try reader.varint(), node: try reader.nodeID(),
            generation: try reader.varint())
    }
}

extension PodExplanation {
    fileprivate func encode(into writer: inout ByteWriter) {
        writer.string(name)
        writer.varint(uid)
        writer.strings(
            reasons.prefix(SchedulingLimits.reasons).map { $0.clipped(SchedulingLimits.reasonBytes) })
    }
}

extension SchedulingCommand {
    public func encode(into writer: inout ByteWriter) {
        switch self {
        case .createPods(let specs, let owner):
            writer.u8(1)
            writer.specs(specs)
            writer.optional(owner) { $1.encode(into: &$0) }
        case .applyPods(let specs, let owner):
            writer.u8(2)
            writer.specs(specs)
            writer.optional(owner) { $1.encode(into: &$0) }
        case .deletePods(let names):
            writer.u8(3)
            writer.strings(names)
        case .deleteOwned(let owner):
            writer.u8(4)
            owner.encode(into: &writer)
        case .bind(let bindings):
            writer.u8(5)
            writer.count(bindings.count)
            for binding in bindings { binding.encode(into: &writer) }
        case .explain(let explanations):
            let hasCauses: Bool = explanations.contains { !$0.causes.isEmpty }
            writer.u8(hasCauses ? 30 : 6)
            writer.count(explanations.count)
            for explanation in explanations {
                explanation.encode(into: &writer)
                if hasCauses { writer.causes(explanation.causes) }
            }
        case .report(let reports):
            let hasUpdates: Bool = reports.contains { $0.confirmedUpdate != nil }
            writer.u8(hasUpdates ? 32 : 7)
            writer.count(reports.count)
            for report in reports {
                report.encode(into: &writer)
                if hasUpdates { writer.optional(report.confirmedUpdate) { $0.varint($1) } }
            }
        case .nodeGone(let node):
            writer.u8(8)
            writer.nodeID(node)
        case .createGather(let definition, let pods):
            writer.u8(9)
            definition.encode(into: &writer)
            writer.specs(pods)
        case .updateGather(let id, let progress):
            writer.u8(10)
            writer.string(id)
            progress.encode(into: &writer)
        case .finishGather(let id, let state, let progress):
            writer.u8(11)
            writer.string(id)
            writer.string(state.rawValue)
            progress.encode(into: &writer)
        case .cancelGather(let id):
            writer.u8(12)
            writer.string(id)
        case .forgetGather(let id):
            writer.u8(13)
            writer.string(id)
        case .cordon(let node, let isCordoned):
            writer.u8(14)
            writer.nodeID(node)
            writer.bool(isCordoned)
        case .drain(let node):
            writer.u8(15)
            writer.nodeID(node)
        case .mark(let node, let mark, let isSet):
            writer.u8(31)
            writer.nodeID(node)
            writer.u8(mark.rawValue)
            writer.bool(isSet)
        case .retire(let node, let forget):
            writer.u8(16)
            writer.nodeID(node)
            writer.bool(forget)
        case .nodeDown(let node):
            writer.u8(17)
            writer.nodeID(node)
        case .nodeSilent(let node, let spared):
            writer.u8(40)
            writer.nodeID(node)
            writer.strings(spared)
        case .workload(let command):
            writer.u8(18)
            command.encode(into: &writer)
        case .applyClaim(let spec, let seconds):
            writer.u8(19)
            spec.encode(into: &writer)
            writer.varint(seconds)
        case .deleteClaim(let name):
            writer.u8(20)
            writer.string(name)
        case .applyConfig(let object, let seconds):
            writer.u8(21)
            object.encode(into: &writer)
            writer.varint(seconds)
        case .deleteConfig(let reference):
            writer.u8(22)
            reference.encode(into: &writer)
        case .nameImage(let image):
            writer.u8(23)
            image.encode(into: &writer)
        case .removeImage(let name):
            writer.u8(24)
            writer.string(name)
        case .applyService(let spec, let seconds):
            writer.u8(25)
            spec.encode(into: &writer)
            writer.varint(seconds)
        case .deleteService(let name):
            writer.u8(26)
            writer.string(name)
        case .reportVolumes(let report):
            writer.u8(report.hasReturned ? 28 : 27)
            report.encode(into: &writer)
        case .giveUpAwaitedNodes: writer.u8(29)
        case .setPodNetwork(let range):
            writer.u8(50)
            range.encode(into: &writer)
        }
    }

    public init(decoding reader: inout ByteReader) throws(WireError) {
        let at = reader.position
        let batch = SchedulingLimits.batch
        let kind: UInt8 = try reader.u8()
        switch kind {
        case 1: self = .createPods(try reader.specs(), owner: try reader.owner())
        case 2: self = .applyPods(try reader.specs(), owner: try reader.owner())
        case 3: self = .deletePods(try reader.strings(maxCount: .pods, bytes: .nameBytes))
        case 4: self = .deleteOwned(try PodOwner(decoding: &reader))
        case 5:
            var bindings: [PodBinding] = []
            for _ in 0..<(try reader.count(max: batch, itemBytes: 19)) {
                bindings.append(try PodBinding(decoding: &reader))
            }
            self = .bind(bindings)
        case 6, 30:
            var explanations: [PodExplanation] = []
            for _ in 0..<(try reader.count(max: batch, itemBytes: 3)) {
                explanations.append(
                    PodExplanation(
                        name: try reader.string(max: .nameBytes), uid: try reader.varint(),
                        reasons: try reader.reasons(), causes: kind == 30 ? try reader.causes() : []))
            }
            self = .explain(explanations)
        case 7, 32:
            var reports: [PodReport] = []
            for _ in 0..<(try reader.count(max: batch, itemBytes: 26)) {
                var report = try PodReport(decoding: &reader)
                if kind == 32, try reader.bool() { report.confirmedUpdate = try reader.varint() }
                reports.append(report)
            }
            self = .report(reports)
        case 8: self = .nodeGone(try reader.nodeID())
        case 9: self = .createGather(try GatherDefinition(decoding: &reader), pods: try reader.specs())
        case 10:
            self = .updateGather(
                id: try reader.string(max: .nameBytes), progress: try GatherProgress(decoding: &reader))
        case 11:
            self = .finishGather(
                id: try reader.string(max: .nameBytes), state: try reader.named("gather state"),
                progress: try GatherProgress(decoding: &reader))
        case 12: self = .cancelGather(id: try reader.string(max: .nameBytes))
        case 13: self = .forgetGather(id: try reader.string(max: .nameBytes))
        case 14: self = .cordon(try reader.nodeID(), try reader.bool())
        case 15: self = .drain(try reader.nodeID())
        case 16: self = .retire(try reader.nodeID(), forget: try reader.bool())
        case 17: self = .nodeDown(try reader.nodeID())
        case 40:
            self = .nodeSilent(
                try reader.nodeID(),
                sparing: try reader.strings(maxCount: SchedulingLimits.pods, bytes: Limits.nameBytes))
        case 18: self = .workload(try WorkloadCommand(decoding: &reader))
        case 19: self = .applyClaim(try VolumeClaimSpec(decoding: &reader), seconds: try reader.varint())
        case 20: self = .deleteClaim(try reader.string(max: .nameBytes))
        case 21: self = .applyConfig(try ConfigObject(decoding: &reader), seconds: try reader.varint())
        case 22: self = .deleteConfig(try ConfigReference(decoding: &reader))
        case 23: self = .nameImage(try ImageRecord(decoding: &reader))
        case 24: self = .removeImage(try reader.string(max: .keyBytes))
        case 25: self = .applyService(try ServiceSpec(decoding: &reader), seconds: try reader.varint())
        case 26: self = .deleteService(try reader.string(max: .nameBytes))
        case 27: self = .reportVolumes(try VolumeReport(decoding: &reader))
        case 28:
            var report = try VolumeReport(decoding: &reader)
            report.hasReturned = true
            self = .reportVolumes(report)
        case 29: self = .giveUpAwaitedNodes
        case 31:
            let node: NodeID = try reader.nodeID()
            guard let mark = NodeMark(rawValue: try reader.u8()) else { throw .invalid(at: at, what: "mark of a node") }
            self = .mark(node, mark, try reader.bool())
        case 50: self = .setPodNetwork(try CIDR(decoding: &reader))
        default: throw .invalid(at: at, what: "scheduling command")
        }
    }
}

extension SchedulingResult {
    public func encode(into writer: inout ByteWriter) {
        switch self {
        case .created(let uids):
            writer.u8(1)
            writer.count(uids.count)
            for uid in uids { writer.varint(uid) }
        case .unchanged: writer.u8(2)
        case .done: writer.u8(3)
        case .notFound(let what):
            writer.u8(4)
            writer.string(what)
        case .refused(let code, let message, let hint):
            writer.u8(5)
            writer.errorCode(code)
            writer.string(message)
            writer.optionalString(hint)
        }
    }

    public init(decoding reader: inout ByteReader) throws(WireError) {
        let at = reader.position
        switch try reader.u8() {
        case 1:
            var uids: [UInt64] = []
            for _ in 0..<(try reader.count(max: SchedulingLimits.batch)) { uids.append(try reader.varint()) }
            self = .created(uids)
        case 2: self = .unchanged
        case 3: self = .done
        case 4: self = .notFound(try reader.string(max: 4_096))
        case 5:
            self = .refused(
                try reader.errorCode(), try reader.string(max: 65_536), hint: try reader.optionalString(max: 65_536))
        default: throw .invalid(at: at, what: "scheduling result")
        }
    }
}

extension ByteWriter {
    fileprivate mutating func specs(_ specs: [PodSpec]) {
        count(specs.count)
        for spec in specs { spec.encode(into: &self) }
    }

    fileprivate mutating func causes(_ causes: [Cause]) {
        count(min(causes.count, SchedulingLimits.reasons))
        for one in causes.prefix(SchedulingLimits.reasons) { cause(one) }
    }
}

extension ByteReader {
    fileprivate mutating func specs() throws(WireError) -> [PodSpec] {
        var specs: [PodSpec] = []
        for _ in 0..<(try count(max: .pods, itemBytes: 20)) {
            specs.append(try PodSpec(decoding: &self))
        }
        return specs
    }

    fileprivate mutating func owner() throws(WireError) -> PodOwner? {
        try optional { (r: inout ByteReader) throws(WireError) in try PodOwner(decoding: &r) }
    }

    fileprivate mutating func reasons() throws(WireError) -> [String] {
        try strings(maxCount: SchedulingLimits.reasons, bytes: SchedulingLimits.reasonBytes)
    }

    fileprivate mutating func causes() throws(WireError) -> [Cause] {
        try strings(maxCount: SchedulingLimits.reasons, bytes: Cause.nameBytes).map { Cause(name: $0) }
    }
}

// MARK: - Snapshot

extension PodRecord {
    /// A flag in the byte that encodes `moving` and `leaving`. If it is set, the record ends with `pendingCauses`.
    private static let causesBit: UInt8 = 0x80
    /// Another flag in that byte. If it is set, `pendingUpdate` follows.
    private static let updateBit: UInt8 = 0x40
    /// The flag in that byte for `isLost`.
    private static let lostBit: UInt8 = 0x20

    func encode(into writer: inout ByteWriter) {
        spec.encode(into: &writer)
        writer.varint(uid)
        writer.varint(generation)
        writer.optional(node) { $0.nodeID($1) }
        status.encode(into: &writer)
        writer.optional(statusNode) { $0.nodeID($1) }
        writer.optional(owner) { $1.encode(into: &$0) }
        writer.bool(deleting)
        // The value 2 (`leaving`) needs no new format version: only pods of workloads can be leaving, and every build
        // that knows workloads can read it.
        let movement: UInt8 = moving ? 1 : leaving ? 2 : 0
        let update: UInt8 = pendingUpdate == nil ? 0 : PodRecord.updateBit
        let lost: UInt8 = isLost ? PodRecord.lostBit : 0
        writer.u8(movement | update | lost | (pendingCauses.isEmpty ? 0 : PodRecord.causesBit))
        if let pendingUpdate { writer.varint(pendingUpdate) }
        writer.varint(createdMilliseconds)
        writer.strings(pendingReasons)
        if !pendingCauses.isEmpty { writer.causes(pendingCauses) }
    }

    init(decoding reader: inout ByteReader) throws(WireError) {
        self.init(spec: try PodSpec(decoding: &reader), uid: try reader.varint(), generation: try reader.varint())
        node = try reader.optional { (r: inout ByteReader) throws(WireError) in try r.nodeID() }
        status = try PodStatus(decoding: &reader)
        statusNode = try reader.optional { (r: inout ByteReader) throws(WireError) in try r.nodeID() }
        owner = try reader.owner()
        deleting = try reader.bool()
        let at = reader.position
        let flags: UInt8 = try reader.u8()
        if flags & PodRecord.updateBit != 0 { pendingUpdate = try reader.varint() }
        isLost = flags & PodRecord.lostBit != 0
        switch flags & ~(PodRecord.causesBit | PodRecord.updateBit | PodRecord.lostBit) {
        case 0: break
        case 1: moving = true
        case 2: leaving = true
        default: throw .invalid(at: at, what: "whether a pod moves")
        }
        createdMilliseconds = try reader.varint()
        pendingReasons = try reader.reasons()
        if flags & PodRecord.causesBit != 0 { pendingCauses = try reader.causes() }
    }
}

extension GatherRecord {
    func encode(into writer: inout ByteWriter) {
        definition.encode(into: &writer)
        writer.string(state.rawValue)
        progress.encode(into: &writer)
        writer.strings(pods)
        writer.varint(uid)
        writer.varint(createdMilliseconds)
        writer.optional(endedMilliseconds) { $0.varint($1) }
    }

    init(decoding reader: inout ByteReader) throws(WireError) {
        self.init(
            definition: try GatherDefinition(decoding: &reader), state: try reader.named("gather state"),
            progress: try GatherProgress(decoding: &reader),
            pods: try reader.strings(maxCount: SchedulingLimits.batch, bytes: Limits.nameBytes),
            uid: try reader.varint(),
            createdMilliseconds: try reader.varint(),
            endedMilliseconds: try reader.optional { (r: inout ByteReader) throws(WireError) in try r.varint() })
    }
}

extension SchedulingMachine {
    /// Version 2 added the removed nodes, and version 3 the workloads. Versions 1 and 2 can still be read.
    public static let version: UInt8 = 3
    /// This version is written only if there are volume claims. In the snapshot, they come after the workloads.
    private static let versionWithClaims: UInt8 = 4
    /// This version is written only if there are ConfigMaps or Secrets. They come after the volume claims.
    private static let versionWithConfigs: UInt8 = 5
    /// This version is written only if there are images or Services. They come after the ConfigMaps and Secrets.
    private static let versionWithServices: UInt8 = 6
    /// This version is written only if nodes still have data of deleted claims. Those claims come after the Services.
    private static let versionWithDeletions: UInt8 = 7
    /// This version is written only if there is a pod network. The pods' addresses come after the deleted claims.
    private static let versionWithAddresses: UInt8 = 8
    /// This version is written only while the cluster waits for nodes after a restore. The awaited nodes come after the
    /// addresses, which are optional from this version on.
    private static let versionWithAwaitedNodes: UInt8 = 9
    /// This version is written only if a workload has unsent logs or a node has marks (``NodeMark``). Both come after
    /// the awaited nodes, which are optional from this version on.
    private static let versionWithUnsentLogs: UInt8 = 10
    /// This version is written only if a workload has recorded a change. The histories come after the marks.
    private static let versionWithHistories: UInt8 = 11
    /// This version is written only if a pod or workload is a guest's. Those marks come after the histories.
    private static let versionWithGuests: UInt8 = 12
    /// This version is written only if a pod or workload is, or has been, strict by default. Those marks come next.
    private static let versionWithStrictWork: UInt8 = 13
    /// This version is written only if there is something for `RolloutStateCodec.swift`, which comes last.
    private static let versionWithRolloutState: UInt8 = 14

    public func encode(into writer: inout ByteWriter) {
        // Write the lowest version that can hold the state, so that earlier builds can read the snapshot whenever
        // possible.
        var version =
            !imageTable.isEmpty || !serviceTable.isEmpty
            ? SchedulingMachine.versionWithServices
            : !configTable.isEmpty
                ? SchedulingMachine.versionWithConfigs
                : !volumeClaims.table.isEmpty
                    ? SchedulingMachine.versionWithClaims : workloadTable.isEmpty ? 2 : SchedulingMachine.version
        if !volumeClaims.deleted.isEmpty { version = SchedulingMachine.versionWithDeletions }
        if podNetwork != nil { version = SchedulingMachine.versionWithAddresses }
        if volumeClaims.awaited != nil { version = SchedulingMachine.versionWithAwaitedNodes }
        if hasUnsentLogs || !marks.isEmpty { version = SchedulingMachine.versionWithUnsentLogs }
        if hasHistories { version = SchedulingMachine.versionWithHistories }
        if hasGuestWork { version = SchedulingMachine.versionWithGuests }
        if hasStrictWork { version = SchedulingMachine.versionWithStrictWork }
        if hasRolloutState { version = SchedulingMachine.versionWithRolloutState }
        writer.u8(version)
        writer.varint(lastUID)
        let pods = pods
        writer.count(pods.count)
        for pod in pods { pod.encode(into: &writer) }
        let gathers = gathers
        writer.count(gathers.count)
        for gather in gathers { gather.encode(into: &writer) }
        writer.count(cordoned.count)
        for node in cordoned.sorted() { writer.nodeID(node) }
        writer.count(retired.count)
        for node in retired { writer.nodeID(node) }
        guard version >= SchedulingMachine.version else { return }
        let workloads = workloads
        writer.count(workloads.count)
        for workload in workloads { workload.encode(into: &writer) }
        if version >= SchedulingMachine.versionWithClaims { volumeClaims.encode(into: &writer) }
        guard version >= SchedulingMachine.versionWithConfigs else { return }
        encodeConfigs(into: &writer)
        guard version >= SchedulingMachine.versionWithServices else { return }
        encodeImages(into: &writer)
        encodeServices(into: &writer)
        if version >= SchedulingMachine.versionWithDeletions { volumeClaims.encodeDeleted(into: &writer) }
        if version >= SchedulingMachine.versionWithAwaitedNodes { writer.bool(podNetwork != nil) }
        if podNetwork != nil { encodeAddresses(into: &writer) }
        if version >= SchedulingMachine.versionWithUnsentLogs { writer.bool(volumeClaims.awaited != nil) }
        volumeClaims.awaited?.encode(into: &writer)
        guard version >= SchedulingMachine.versionWithUnsentLogs else { return }
        encodeUnsentLogs(into: &writer)
        encodeMarks(into: &writer)
        if version >= SchedulingMachine.versionWithHistories { encodeHistories(into: &writer) }
        if version >= SchedulingMachine.versionWithGuests { encodeGuestWork(into: &writer) }
        if version >= SchedulingMachine.versionWithStrictWork { encodeStrictWork(into: &writer) }
        if version >= SchedulingMachine.versionWithRolloutState { encodeRolloutState(into: &writer) }
    }

    public init(decoding reader: inout ByteReader) throws(WireError) {
        self.init()
        let start = reader.position
        let version = try reader.u8()
        guard (1...SchedulingMachine.versionWithRolloutState).contains(version) else {
            throw .invalid(at: start, what: "version of scheduling")
        }
        lastUID = try reader.varint()
        var uids: Set<UInt64> = []
        for _ in 0..<(try reader.count(max: SchedulingLimits.pods, itemBytes: 34)) {
            let at = reader.position
            let record = try PodRecord(decoding: &reader)
            guard podTable[record.name] == nil, record.uid <= lastUID, uids.insert(record.uid).inserted else {
                throw .invalid(at: at, what: "pod: its name or uid is there twice")
            }
            let bytes = record.spec.encoded.count
            specBytes += bytes
            podTable[record.name] = Stored(record: record, bytes: bytes)
            reindex(from: nil, to: record)
        }
        let gatherLimit = SchedulingLimits.runningGathers + SchedulingLimits.endedGathers
        for _ in 0..<(try reader.count(max: gatherLimit, itemBytes: 40)) {
            let at = reader.position
            let record = try GatherRecord(decoding: &reader)
            guard gatherTable[record.id] == nil, record.uid <= lastUID, uids.insert(record.uid).inserted else {
                throw .invalid(at: at, what: "gather: its id is there twice")
            }
            gatherTable[record.id] = record
        }
        for _ in 0..<(try reader.count(max: SchedulingLimits.cordons, itemBytes: 16)) {
            cordoned.insert(try reader.nodeID())
        }
        guard version >= 2 else { return }
        for _ in 0..<(try reader.count(max: SchedulingLimits.retired, itemBytes: 16)) {
            retired.append(try reader.nodeID())
        }
        guard version >= 3 else { return }
        for _ in 0..<(try reader.count(max: SchedulingLimits.workloads, itemBytes: 30)) {
            let at = reader.position
            let workload = try WorkloadRecord(decoding: &reader)
            guard workloadTable[workload.name] == nil else {
                throw .invalid(at: at, what: "workload: its name is there twice")
            }
            workloadTable[workload.name] = workload
        }
        noteJobDeadline()
        guard version >= SchedulingMachine.versionWithClaims else { return }
        volumeClaims = try VolumeClaims(decoding: &reader, lastUID: lastUID)
        guard version >= SchedulingMachine.versionWithConfigs else { return }
        try decodeConfigs(from: &reader)
        guard version >= SchedulingMachine.versionWithServices else { return }
        try decodeImages(from: &reader)
        try decodeServices(from: &reader)
        if version >= SchedulingMachine.versionWithDeletions { try volumeClaims.decodeDeleted(from: &reader) }
        if version == SchedulingMachine.versionWithAddresses { try decodeAddresses(from: &reader) }
        guard version >= SchedulingMachine.versionWithAwaitedNodes else { return }
        if try reader.bool() { try decodeAddresses(from: &reader) }
        let hasAwaited: Bool = version == SchedulingMachine.versionWithAwaitedNodes ? true : try reader.bool()
        if hasAwaited { volumeClaims.awaited = try AwaitedNodes(decoding: &reader) }
        guard version >= SchedulingMachine.versionWithUnsentLogs else { return }
        try decodeUnsentLogs(from: &reader)
        try decodeMarks(from: &reader)
        if version >= SchedulingMachine.versionWithHistories { try decodeHistories(from: &reader) }
        if version >= SchedulingMachine.versionWithGuests { try decodeGuestWork(from: &reader) }
        if version >= SchedulingMachine.versionWithStrictWork { try decodeStrictWork(from: &reader) }
        if version >= SchedulingMachine.versionWithRolloutState { try decodeRolloutState(from: &reader) }
    }
}
