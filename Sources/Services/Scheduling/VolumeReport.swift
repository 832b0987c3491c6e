// What a node tells the cluster about the volumes on its disk. A volume holds the data of one PersistentVolumeClaim
// (claim).
import Model
import Wire

/// The data of one claim. A later claim with the same name has another `uid`.
public struct VolumeID: Hashable, Sendable {
    public var claim: String
    public var uid: UInt64

    public init(claim: String, uid: UInt64) {
        self.claim = claim
        self.uid = uid
    }

    /// Whether this id is within the range that a cluster can have issued.
    var isValid: Bool { (1...Limits.nameBytes).contains(claim.utf8.count) && (1..<1 << 63).contains(uid) }

    func encode(into writer: inout ByteWriter) {
        writer.string(claim)
        writer.varint(uid)
    }

    init(decoding reader: inout ByteReader) throws(WireError) {
        self.init(claim: try reader.string(max: Limits.nameBytes), uid: try reader.varint())
    }
}

public struct VolumeReport: Hashable, Sendable {
    public struct Found: Hashable, Sendable {
        public var volume: VolumeID
        /// The node to which the claim was bound when the report was made. If the binding has changed since, this item
        /// is ignored.
        var boundTo: NodeID?
    }

    /// The maximum length of each list.
    static let limit = 1_000

    public var node: NodeID
    /// Volumes whose claims should be bound to the node.
    public var found: [Found] = []
    /// Deleted claims of which the node has no data left.
    var removed: [VolumeID] = []
    /// Whether the node is one of those that the cluster waits for after a restore (``AwaitedNodes``), and has now
    /// reported all its volumes. This flag is encoded in the tag of the command, not in the report.
    public internal(set) var hasReturned = false

    public var isEmpty: Bool { found.isEmpty && removed.isEmpty && !hasReturned }
}

extension VolumeReport {
    func encode(into writer: inout ByteWriter) {
        writer.nodeID(node)
        writer.count(found.count)
        for item in found {
            item.volume.encode(into: &writer)
            writer.optional(item.boundTo) { $0.nodeID($1) }
        }
        writer.count(removed.count)
        for volume in removed { volume.encode(into: &writer) }
    }

    init(decoding reader: inout ByteReader) throws(WireError) {
        self.init(node: try reader.nodeID())
        for _ in 0..<(try reader.count(max: VolumeReport.limit, itemBytes: 3)) {
            found.append(
                Found(
                    volume: try VolumeID(decoding: &reader),
                    boundTo: try reader.optional { (r: inout ByteReader) throws(WireError) in try r.nodeID() }))
        }
        for _ in 0..<(try reader.count(max: VolumeReport.limit, itemBytes: 2)) {
            removed.append(try VolumeID(decoding: &reader))
        }
    }
}
