// The attempts of a job with `here` (a shared directory) that were lost with their leaf. They may have left
// half-written files, so every client reports them.
import Model
import Wire

public struct StoppedAttempts: TaggedRecord, Hashable, Sendable {
    public private(set) var count: Int = 0
    /// The shard and node of the first stopped attempt.
    private var shard: Int = 0
    private var node: String = ""

    public static var absent: StoppedAttempts { StoppedAttempts() }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &count)
        field(2, &shard)
        field(3, &node)
    }

    public mutating func add(_ shard: Int, on node: String) {
        if count == 0 { (self.shard, self.node) = (shard, node) }
        count = min(count, ScatterGatherSpec.shardLimit) + 1
    }

    var isValid: Bool { node.utf8.count <= Limits.nameBytes }

    /// The warning for the user; nil if no attempt was stopped.
    public var warning: String? {
        guard count > 0 else { return nil }
        let others: String = count > 1 ? " (and so were \(count - 1) more)" : ""
        return "an attempt of shard \(shard) was stopped with its leaf on node \(node)\(others); "
            + "the shard started again afterwards, without using a retry"
    }

    var document: JSONValue { ["count": JSONValue(count), "firstShard": JSONValue(shard), "firstNode": .string(node)] }

    init() {}

    init(document: JSONValue?) {
        count = Int(clamping: document?["count"]?.intValue ?? 0)
        shard = Int(clamping: document?["firstShard"]?.intValue ?? 0)
        node = document?["firstNode"]?.stringValue ?? ""
    }
}
