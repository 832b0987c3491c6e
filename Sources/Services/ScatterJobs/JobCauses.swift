// A client that follows a job gets its record without the causes (machine-readable reasons for failures and waits) and
// several other fields, and gets those beside it as JSON. Clients and roots of release 0.7.0 expect them there, and clear
// the record's own.
import Model
import Wire

extension Cause: TaggedValue {
    public static var absent: Cause { Cause(name: "") }
    public func write(to writer: inout ByteWriter) { writer.cause(self) }
    public init(reading reader: inout ByteReader) throws(WireError) { self = try reader.cause() }
}

extension RootStatus {
    /// The members `stoppedAttempts` and `unfitNodes` of a job's JSON document, each omitted if it is empty.
    var explanations: JSONMembers {
        var members = JSONMembers()
        if stoppedAttempts != .absent { members.value("stoppedAttempts", stoppedAttempts.document) }
        members.items("unfitNodes", unfitNodes.map(\.document))
        return members
    }

    /// Why the root cannot store or fetch data at present; empty if it can.
    public var waits: [WaitReason] {
        waiting.isEmpty ? [] : WaitReason.list([waiting], causes: waitingCause.map { [$0] } ?? [])
    }
}

extension [GatherFailure] {
    fileprivate mutating func changeCauses(_ change: (inout Cause?) -> Void) {
        for index in indices { change(&self[index].recordedCause) }
    }
}

extension JobEnd {
    fileprivate mutating func changeCauses(_ change: (inout Cause?) -> Void) {
        if var changed = failure {
            change(&changed.recordedCause)
            failure = changed
        }
        unfinished.changeCauses(change)
    }
}

extension ScatterJob {
    /// Calls `change` for every field of the job that can hold a cause, always in the same order.
    fileprivate mutating func changeCauses(_ change: (inout Cause?) -> Void) {
        change(&status.waitingCause)
        failures.changeCauses(change)
        end.changeCauses(change)
    }
}

extension ScatterJobUpdate {
    /// A node's answer to a client that follows the job.
    public var document: JSONValue {
        var plain: ScatterJobUpdate = self
        var causes: [JSONValue] = []
        plain.job.changeCauses { causes.append(JSONValue($0.take()?.name)) }
        let references: String = plain.job.removeReferenceFields()
        plain.job.status.stoppedAttempts = .absent
        plain.job.status.unfitNodes = []
        plain.job.status.directShards = 0
        plain.job.status.slowLeaves = []
        plain.job.status.lostStarts = 0
        plain.job.end.setupOutput = ""
        plain.job.cacheDifference = ""
        plain.job.cacheNotices = []
        plain.job.provenance = nil
        plain.job.history = .absent
        plain.job.steering = .absent
        plain.job.pipelineFields = .absent
        if let error = job.provenance?.labelledError, !error.isEmpty { plain.job.end.failure?.error = error }
        var members: JSONMembers = .pairs(["update": .string(Base64.encode(plain.encoded))])
        members.value("causes", .array(causes))
        members.text("references", unlessEmpty: references)
        members += job.status.explanations
        members.text("setupOutput", unlessEmpty: job.end.setupOutput)
        members.text("cacheDifference", unlessEmpty: job.cacheDifference)
        members.texts("cacheNotices", job.cacheNotices)
        members.text("provenance", job.provenance.map { Base64.encode($0.encoded) })
        if job.history.restarts > 0 { members.value("restarts", JSONValue(job.history.restarts)) }
        if job.status.lostStarts > 0 { members.value("lostStarts", JSONValue(job.status.lostStarts)) }
        if job.steering != .absent { members.text("steering", Base64.encode(job.steering.encoded)) }
        if job.pipelineFields != .absent { members.text("pipeline", Base64.encode(job.pipelineFields.encoded)) }
        return .object(members)
    }

    /// Decodes a node's answer to a client that follows the job. Nil if the record cannot be read.
    public init?(document: JSONValue) {
        guard let bytes = document["update"]?.stringValue.flatMap({ Base64.decode($0) }),
            let update = try? ScatterJobUpdate(encoded: bytes)
        else { return nil }
        self = update
        guard job.restoreReferenceFields(document["references"]?.stringValue) else { return nil }
        var causes: ArraySlice<JSONValue> = (document["causes"]?.arrayValue ?? [])[...]
        job.changeCauses { $0 = Cause(document: causes.popFirst()) }
        job.status.stoppedAttempts = StoppedAttempts(document: document["stoppedAttempts"])
        job.status.unfitNodes = document["unfitNodes"]?.arrayValue?.map(UnfitNode.init(document:)) ?? []
        job.end.setupOutput = document["setupOutput"]?.stringValue ?? ""
        job.history.restarts = Int(clamping: document["restarts"]?.intValue ?? 0)
        job.status.lostStarts = Int(clamping: max(0, document["lostStarts"]?.intValue ?? 0))
        job.cacheDifference = document["cacheDifference"]?.stringValue ?? ""
        job.cacheNotices = document["cacheNotices"]?.arrayValue?.compactMap(\.stringValue) ?? []
        let provenance: [UInt8]? = document["provenance"]?.stringValue.flatMap { Base64.decode($0) }
        job.provenance = provenance.flatMap { try? JobProvenance(encoded: $0) }
        let steering: [UInt8]? = document["steering"]?.stringValue.flatMap { Base64.decode($0) }
        job.steering = steering.flatMap { try? JobSteering(encoded: $0) } ?? .absent
        let pipeline: [UInt8]? = document["pipeline"]?.stringValue.flatMap { Base64.decode($0) }
        job.pipelineFields = pipeline.flatMap { try? PipelineFields(encoded: $0) } ?? .absent
    }
}
