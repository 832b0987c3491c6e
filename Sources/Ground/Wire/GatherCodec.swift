// The progress of a scatter-gather job, as bytes (from the root pod to the cluster) and as the JSON document
// that users see.
import Model

extension GatherProgress {
    static let version: UInt8 = 1

    public func encode(into writer: inout ByteWriter) {
        writer.u8(GatherProgress.version)
        for value in [total, successful, failed, timedOut, cancelled, running, pending, retried, hedged] {
            writer.natural(value)
        }
        for value in [milliseconds, bytesIn, bytesOut] { writer.varint(value) }
        writer.count(min(failures.count, GatherProgress.failureLimit))
        for failure in failures.prefix(GatherProgress.failureLimit) { failure.encode(into: &writer) }
    }

    public init(decoding reader: inout ByteReader) throws(WireError) {
        let at = reader.position
        guard try reader.u8() == GatherProgress.version else {
            throw .invalid(at: at, what: "version of gather progress")
        }
        self.init()
        for field in [
            \Self.total, \.successful, \.failed, \.timedOut, \.cancelled, \.running, \.pending, \.retried, \.hedged,
        ] { self[keyPath: field] = try reader.natural(max: GatherProgress.shardLimit) }
        for field in [\Self.milliseconds, \.bytesIn, \.bytesOut] { self[keyPath: field] = try reader.varint() }
        for _ in 0..<(try reader.count(max: GatherProgress.failureLimit, itemBytes: 4)) {
            failures.append(try GatherFailure(decoding: &reader))
        }
    }

    /// The document of `scatter --summary` and `gather show`: `{"id","state","shards":{…},"retried",…,"failures":[…]}`.
    public func document(id: String, state: GatherState) -> JSONValue {
        let members: JSONValue = [
            "id": .string(id),
            "state": .string(state.rawValue),
            "shards": [
                "total": JSONValue(total), "successful": JSONValue(successful), "failed": JSONValue(failed),
                "timedOut": JSONValue(timedOut), "cancelled": JSONValue(cancelled), "running": JSONValue(running),
                "pending": JSONValue(pending),
            ],
            "retried": JSONValue(retried),
            "hedged": JSONValue(hedged),
            "milliseconds": JSONValue(milliseconds),
            "bytesIn": JSONValue(bytesIn),
            "bytesOut": JSONValue(bytesOut),
            "failures": .array(failures.map(\.document)),
        ]
        guard let reused else { return members }
        return members.adding("reused", JSONValue(reused))
    }
}

extension GatherFailure {
    /// Maximum number of bytes of ``error`` and ``standardError`` together.
    private static let textBytes = 4_096
    /// The value that stands for "no shard": one more than the highest number of a shard.
    private static let noShard = GatherProgress.shardLimit

    fileprivate var document: JSONValue {
        var members: JSONMembers = .pairs([
            "shard": shard.map { JSONValue($0) } ?? .null, "node": .string(node), "attempts": JSONValue(attempts),
            "error": .string(error), "stderr": .string(standardError),
        ])
        if let recordedCause { members.text("cause", recordedCause.name) }
        return .object(members)
    }

    /// The first releases with this format had no field for standard error. So standard error is appended to the error
    /// text, after a line feed, instead of getting a new field. That keeps Raft log entries readable for older nodes,
    /// which would otherwise miss an entry in their state.
    fileprivate func encode(into writer: inout ByteWriter) {
        writer.natural(shard ?? GatherFailure.noShard)
        writer.text(node, max: Limits.nameBytes)
        writer.natural(attempts)
        writer.text(standardError.isEmpty ? error : error + "\n" + standardError, max: GatherFailure.textBytes)
    }

    fileprivate init(decoding reader: inout ByteReader) throws(WireError) {
        let shard = try reader.natural(max: GatherProgress.shardLimit)
        self.init(
            shard: shard == GatherFailure.noShard ? nil : shard, node: try reader.string(max: Limits.nameBytes),
            attempts: try reader.natural(max: GatherProgress.shardLimit),
            error: try reader.string(max: GatherFailure.textBytes))
        if let feed = error.utf8.firstIndex(of: 10), error.utf8.index(after: feed) < error.utf8.endIndex {
            standardError = String(error[error.utf8.index(after: feed)...])
            error = String(error[..<feed])
        }
    }
}
