// A *value* is data that a client adds to a running job, for shards that name it instead of carrying it. A node fetches
// it once for all its leaves. The client drops it when no shard needs it any more.
import Model
import Scheduling
import Wire

public struct JobValue: TaggedRecord, Sendable {
    public static let nameBytes: Int = 32
    /// The length of ``prefix(at:)``.
    public static let prefixBytes: Int = nameBytes + 8
    /// The most blobs of all values that a job has not dropped.
    static let blobLimit: Int = 32_768
    /// Nodes delete a blob when they see it released in the record. So the record lists this many of the latest.
    static let releasedLimit: Int = 4_096

    /// Hexadecimal digits that the client chooses at random.
    public var name: String = ""
    public var size: Int = 0
    /// The consecutive parts that have been stored so far. Each begins with its ``prefix(at:)``.
    public var blobs: [Blob] = []

    public init(name: String, size: Int) { (self.name, self.size) = (name, size) }
    public static var absent: JobValue { JobValue(name: "", size: 0) }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &name)
        field(2, &size)
        field(3, &blobs)
    }

    public var hasValidName: Bool {
        name.utf8.count == JobValue.nameBytes && ContentDigest(digits: name + name) != nil
    }

    public var storedBytes: Int { blobs.reduce(0) { $0 + $1.size - JobValue.prefixBytes } }
    var isDropped: Bool { blobs.contains(where: \.isReleased) }

    /// Makes each blob differ from all others. A node that deletes a dropped value could otherwise hit an equal one
    /// that is being stored.
    public func prefix(at offset: Int) -> [UInt8] {
        var writer: ByteWriter = ByteWriter()
        writer.raw(Array(name.utf8))
        writer.u64(UInt64(offset))
        return writer.bytes
    }
}

extension ScatterJob {
    /// The cache would not compare values, and nodes below that level do not know them.
    public var takesValues: Bool { spec.streamFrames && !spec.cache && createdAtLevel >= FeatureLevel.jobValues }

    /// The values that shards can use.
    public var wholeValues: [JobValue] { values.filter { !$0.isDropped && $0.storedBytes == $0.size } }

    /// A part whose blobs are released is what remains of a failed upload. It drops its value.
    mutating func take(_ part: JobValue, at offset: Int, now: UInt64) -> SchedulingResult {
        guard !state.isTerminal else { return hasEnded }
        if takesValues, part.hasValidName, part.isDropped { return drop(values: [part.name], remains: part) }
        guard takesValues, part.hasValidName, !part.blobs.isEmpty,
            part.blobs.allSatisfy({ $0.isValid && $0.size > JobValue.prefixBytes }),
            part.storedBytes <= part.size - offset
        else { return invalid("value") }
        let index: Int? = values.lastIndex { $0.name == part.name }
        let known: JobValue = index.map { values[$0] } ?? JobValue(name: part.name, size: part.size)
        guard !known.isDropped, known.size == part.size else { return invalid("name of a value") }
        if known.blobs.map(\.digest).contains(part.blobs.map(\.digest)) { return .unchanged }
        guard offset == known.storedBytes else { return invalid("offset of a value") }
        guard values.reduce(part.blobs.count, { $0 + ($1.isDropped ? 0 : $1.blobs.count) }) <= JobValue.blobLimit else {
            return .refused(.tooLarge, "gather \(id) has too many values", hint: "drop those that no shard needs")
        }
        if let index { values[index].blobs += part.blobs } else { values.append(part) }
        fedAt = now
        return .done
    }

    mutating func drop(values names: [String], remains: JobValue? = nil) -> SchedulingResult {
        let wanted: Set<String> = Set(names)
        var dropped: [JobValue] = values.filter { wanted.contains($0.name) && !$0.isDropped }
        if let remains { dropped.append(remains) }
        guard !dropped.isEmpty else { return .unchanged }
        for i in dropped.indices { for j in dropped[i].blobs.indices { dropped[i].blobs[j].holders = [] } }
        var room: Int = JobValue.releasedLimit
        let earlier: [JobValue] = values.filter(\.isDropped).reversed().prefix {
            room -= $0.blobs.count
            return room >= 0
        }.reversed()
        values = earlier + dropped + values.filter { !$0.isDropped && !wanted.contains($0.name) }
        return .done
    }
}
