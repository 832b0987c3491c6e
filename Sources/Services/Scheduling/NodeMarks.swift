// Replicated flags about a node, in addition to its cordon: its role, whether it is being drained, and whether it can
// be reached.
import Model
import Wire

/// A flag about a node. The raw values are stored.
public enum NodeMark: UInt8, CaseIterable, Sendable {
    /// The node is a worker node: it has no vote, and has handed over its copies of data.
    case worker = 1
    /// Other nodes are taking over the node's data. The node is cordoned.
    case emptying = 2
    /// The node's pods get no further queue jobs. The node is cordoned.
    case finishing = 4
    /// The node answers gossip, but cannot use the Raft log or does not reach other nodes.
    case unreached = 8

    /// Whether an operator sets this mark. Such a mark is cleared when the node is uncordoned. The leader sets the
    /// other marks.
    public var isOrdered: Bool { self == .emptying || self == .finishing }
}

extension SchedulingMachine {
    public func has(_ mark: NodeMark, _ node: NodeID) -> Bool { marks[node]?.contains(mark) ?? false }

    /// The nodes that have this mark, sorted.
    public func nodes(with mark: NodeMark) -> [NodeID] { marks.filter { $0.value.contains(mark) }.keys.sorted() }

    public func holdsClaims(_ node: NodeID) -> Bool { volumeClaims.table.values.contains { $0.node == node } }

    mutating func mark(_ node: NodeID, _ mark: NodeMark, _ isSet: Bool) -> SchedulingResult {
        guard has(mark, node) != isSet, !isRetired(node) else { return .unchanged }
        guard isSet else {
            marks[node]?.remove(mark)
            if marks[node]?.isEmpty == true { marks[node] = nil }
            return .done
        }
        guard marks[node] != nil || marks.count < SchedulingLimits.cordons else {
            return .refused(.busy, "\(SchedulingLimits.cordons) nodes are workers or drained already", hint: nil)
        }
        if mark.isOrdered, case let result = cordon(node, true), case .refused = result { return result }
        marks[node, default: []].insert(mark)
        return .done
    }

    func encodeMarks(into writer: inout ByteWriter) {
        writer.count(marks.count)
        for (node, set) in marks.sorted(by: { $0.key < $1.key }) {
            writer.nodeID(node)
            writer.u8(set.reduce(0) { $0 | $1.rawValue })
        }
    }

    mutating func decodeMarks(from reader: inout ByteReader) throws(WireError) {
        for _ in 0..<(try reader.count(max: SchedulingLimits.cordons, itemBytes: 17)) {
            let node: NodeID = try reader.nodeID()
            let bits: UInt8 = try reader.u8()
            let set: [NodeMark] = NodeMark.allCases.filter { bits & $0.rawValue != 0 }
            guard set.count == bits.nonzeroBitCount, bits != 0 else {
                throw .invalid(at: reader.position - 1, what: "marks of a node")
            }
            marks[node] = Set(set)
        }
    }
}
