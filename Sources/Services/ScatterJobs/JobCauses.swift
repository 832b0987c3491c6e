// The causes in a job's record and commands. Older releases cannot read a field that they do not know, so causes stay out of the log
// below their feature level, and reach a follower of the job beside its record. The same holds for the other explanations of
// that level: stopped attempts, unfit nodes, and a setup's output.
import Model
import Wire

extension Cause: TaggedValue {
    public static var absent: Cause { Cause(name: "") }
    public func write(to writer: inout ByteWriter) { writer.cause(self) }
    public init(reading reader: inout ByteReader) throws(WireError) { self = try reader.cause() }
}

extension RootStatus {
    /// For a job's document, as far as there are any.
    var explanations: [JSONValue.Member] {
        (stoppedAttempts == .absent ? [] : [.init("stoppedAttempts", stoppedAttempts.document)])
            + (unfitNodes.isEmpty ? [] : [.init("unfitNodes", .array(unfitNodes.map(\.document)))])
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

extension ScatterJobCommand {
    /// Nil if the command has none.
    public var withoutCauses: ScatterJobCommand? {
        var hadCause: Bool = false
        func remove(_ cause: inout Cause?) { if cause.take() != nil { hadCause = true } }
        var plain: ScatterJobCommand = self
        switch action {
        case .commit(var commit):
            remove(&commit.status.waitingCause)
            commit.failures.changeCauses(remove)
            hadCause = hadCause || commit.status.stoppedAttempts != .absent || !commit.status.unfitNodes.isEmpty
            (commit.status.stoppedAttempts, commit.status.unfitNodes) = (.absent, [])
            hadCause = hadCause || commit.status.directShards != 0
            commit.status.directShards = 0
            plain.action = .commit(commit)
        case .finish(let epoch, var end):
            end.changeCauses(remove)
            hadCause = hadCause || !end.setupOutput.isEmpty
            end.setupOutput = ""
            plain.action = .finish(epoch: epoch, end)
        default: break
        }
        return hadCause ? plain : nil
    }
}

extension ScatterJob {
    /// Visits the places for causes, always in the same order.
    fileprivate mutating func changeCauses(_ change: (inout Cause?) -> Void) {
        change(&status.waitingCause)
        failures.changeCauses(change)
        end.changeCauses(change)
    }
}

extension ScatterJobUpdate {
    /// A node's answer to a follower. The member `causes` also tells it that its commands may have some.
    public func document(withCauses: Bool) -> JSONValue {
        var plain: ScatterJobUpdate = self
        var causes: [JSONValue] = []
        plain.job.changeCauses { causes.append(JSONValue($0.take()?.name)) }
        (plain.job.status.stoppedAttempts, plain.job.status.unfitNodes) = (.absent, [])
        plain.job.status.directShards = 0
        plain.job.end.setupOutput = ""
        plain.job.cacheDifference = ""
        var members: [JSONValue.Member] = [.init("update", .string(Base64.encode(plain.encoded)))]
        if withCauses { members.append(.init("causes", .array(causes))) }
        members += job.status.explanations
        if !job.end.setupOutput.isEmpty { members.append(.init("setupOutput", .string(job.end.setupOutput))) }
        if !job.cacheDifference.isEmpty { members.append(.init("cacheDifference", .string(job.cacheDifference))) }
        return .object(members)
    }

    /// Nil if the record cannot be read.
    public init?(document: JSONValue) {
        guard let bytes = document["update"]?.stringValue.flatMap({ Base64.decode($0) }),
            let update = try? ScatterJobUpdate(encoded: bytes)
        else { return nil }
        self = update
        var causes: ArraySlice<JSONValue> = (document["causes"]?.arrayValue ?? [])[...]
        job.changeCauses { $0 = Cause(document: causes.popFirst()) }
        job.status.stoppedAttempts = StoppedAttempts(document: document["stoppedAttempts"])
        job.status.unfitNodes = document["unfitNodes"]?.arrayValue?.map(UnfitNode.init(document:)) ?? []
        job.end.setupOutput = document["setupOutput"]?.stringValue ?? ""
        job.cacheDifference = document["cacheDifference"]?.stringValue ?? ""
    }
}
