// PersistentVolumeClaims, and on which nodes the pods that use them can run.
//
//   applied ──────────▶ without a node ──the first pod that uses the claim gets its node──▶ bound ──delete──▶ (gone)
//   made for a pod ────────────────────────────────────────────────────────────────────────▲
//
// The command that binds a pod to a node also binds the pod's claims, so no claim is ever bound to two nodes. From then on, pods
// that use the claim run on that node only. While the node is away they wait: elsewhere they would start without their data.
import Model
import Wire

extension SchedulingLimits {
    public static let volumeClaims: Int = Limit.objects.maximum
}

/// The replicated record of one claim.
public struct VolumeClaimRecord: Hashable, Sendable {
    public var spec: VolumeClaimSpec
    /// A unique id, from the same series as the ids of pods. The name of the data directory contains this id, so a
    /// claim never gets the data of an earlier claim with the same name.
    public var uid: UInt64
    /// When a client created the claim, by the client's clock, in seconds since 1970; 0 if it was made for a pod.
    public var seconds: UInt64
    /// The node that has the data; nil until a pod has used the claim.
    public var node: NodeID?

    public var name: String { spec.name }
    var volume: VolumeID { VolumeID(claim: name, uid: uid) }
}

/// A deleted claim whose data a node has yet to remove.
struct DeletedClaim: Hashable, Sendable {
    var volume: VolumeID
    var node: NodeID
}

/// All claims. The scheduler (``Placement``) and the state machine both use this type, so they apply the same rules.
public struct VolumeClaims: Sendable {
    private(set) var table: [String: VolumeClaimRecord] = [:]
    /// Deleted claims whose nodes have not confirmed the removal of the data yet, oldest first.
    var deleted: [DeletedClaim] = []
    /// Replaces `deleted` below feature level 2, where snapshots have no field for deleted claims. Not part of the
    /// replicated state.
    var deletedBelowLevel2: [DeletedClaim] = []
    /// Nil unless nodes have yet to report their volumes after a restore or a recovery.
    public internal(set) var awaited: AwaitedNodes?

    public init() {}

    public var count: Int { table.count }

    /// Where a pod can run as far as its claims are concerned.
    enum Place: Hashable, Sendable {
        case anywhere
        /// This node has the data of the claim.
        case at(NodeID, claim: String)
        case nowhere(reason: String)
    }

    /// All claims, ordered by name.
    var all: [VolumeClaimRecord] { table.values.sorted { $0.name < $1.name } }

    subscript(name: String) -> VolumeClaimRecord? {
        get { table[name] }
        set { table[name] = newValue }
    }

    /// Where the pod's claims allow it to run. `user` returns the name of a bound, unfinished pod that uses a given
    /// claim.
    func place(of pod: PodSpec, user: (_ claim: String) -> String?) -> Place {
        var place = Place.anywhere
        var missing = 0
        for (name, use) in pod.volumeClaims {
            if let awaited, table[name]?.node == nil, table[name] != nil || use.isPerPod {
                return .nowhere(reason: "the PersistentVolumeClaim \(name) may have data elsewhere: \(awaited.reason)")
            }
            guard let claim = table[name] else {
                guard !use.isPerPod else {
                    missing += 1
                    if table.count + missing <= SchedulingLimits.volumeClaims { continue }
                    let limit = SchedulingLimits.volumeClaims
                    return .nowhere(reason: "there are \(limit) PersistentVolumeClaims, the most there may be")
                }
                return .nowhere(reason: "there is no PersistentVolumeClaim \(name)")
            }
            if claim.spec.terms.access == .onePod, let other = user(name), other != pod.name {
                return .nowhere(
                    reason: "the PersistentVolumeClaim \(name) serves one pod at a time, and the pod \(other) uses it")
            }
            guard let node = claim.node else { continue }
            if case .at(let other, let first) = place, other != node {
                return .nowhere(
                    reason: "the data of the PersistentVolumeClaims \(first) and \(name) are on different nodes")
            }
            place = .at(node, claim: name)
        }
        return place
    }

    /// Binds the claims of a pod to its node, and creates those that are made for the pod. ``place(of:user:)`` must allow the
    /// node. Each new claim gets the next unique id.
    mutating func bind(_ pod: PodSpec, to node: NodeID, lastUID: inout UInt64) {
        for (name, use) in pod.volumeClaims {
            if table[name] == nil, let terms = use.template {
                lastUID = lastUID == .max ? .max : lastUID + 1
                table[name] = VolumeClaimRecord(
                    spec: VolumeClaimSpec(name: name, terms: terms), uid: lastUID, seconds: 0)
            }
            table[name]?.node = node
        }
    }
}

// MARK: - Codec

extension VolumeClaims {
    func encode(into writer: inout ByteWriter) {
        writer.count(table.count)
        for claim in all {
            claim.spec.encode(into: &writer)
            writer.varint(claim.uid)
            writer.varint(claim.seconds)
            writer.optional(claim.node) { $0.nodeID($1) }
        }
    }

    func encodeDeleted(into writer: inout ByteWriter) {
        writer.count(deleted.count)
        for claim in deleted {
            claim.volume.encode(into: &writer)
            writer.nodeID(claim.node)
        }
    }

    mutating func decodeDeleted(from reader: inout ByteReader) throws(WireError) {
        for _ in 0..<(try reader.count(max: SchedulingLimits.volumeClaims, itemBytes: 18)) {
            deleted.append(DeletedClaim(volume: try VolumeID(decoding: &reader), node: try reader.nodeID()))
        }
    }

    /// `lastUID` is the highest id that was given to any object.
    init(decoding reader: inout ByteReader, lastUID: UInt64) throws(WireError) {
        for _ in 0..<(try reader.count(max: SchedulingLimits.volumeClaims, itemBytes: 6)) {
            let at = reader.position
            let claim = VolumeClaimRecord(
                spec: try VolumeClaimSpec(decoding: &reader), uid: try reader.varint(), seconds: try reader.varint(),
                node: try reader.optional { (r: inout ByteReader) throws(WireError) in try r.nodeID() })
            guard table[claim.name] == nil, claim.uid <= lastUID else {
                throw .invalid(at: at, what: "volume claim: its name is there twice, or its id is too high")
            }
            table[claim.name] = claim
        }
    }
}
