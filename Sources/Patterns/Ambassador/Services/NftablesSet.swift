// Changes the elements of an nftables set over netlink. Every pod of a node is updated when a Service gains its first ready pod or loses
// its last, which would be too slow with one `nft` process for each. The numbers are those of <linux/netfilter/nf_tables.h>.
import EventLoop
import Glibc

/// A set in the table `ip coterie`, in the network namespace of a non-blocking netfilter socket.
struct NftablesSet {
    let socket: Int32
    let name: String

    enum Change: UInt16 {
        case add = 12
        case delete = 14
    }

    private static let subsystem: UInt8 = 10
    private static let batchBegin: UInt16 = 16
    private static let batchEnd: UInt16 = 17
    private static let nested: UInt16 = 0x8000
    private static let headerBytes = 16
    /// Keeps the element list below 64 KiB, the limit of an attribute.
    private static let batchSize = 1_000

    /// The keys are in network byte order, with each part of a concatenation padded to four bytes.
    func apply(_ change: Change, _ keys: [[UInt8]]) throws(UVError) {
        for start in stride(from: 0, to: keys.count, by: Self.batchSize) {
            let request = batch(change, keys[start...].prefix(Self.batchSize))
            guard send(socket, request, request.count, 0) >= 0 else { throw UVError(errno: errno) }
            // The kernel commits the batch during send(), and replies only if it fails: a header, then a negated errno.
            var reply = [Int32](repeating: 0, count: Self.headerBytes / 4 + 1)
            guard recv(socket, &reply, Self.headerBytes + 4, 0) < 0 else {
                throw UVError(code: reply[Self.headerBytes / 4])
            }
            guard errno == EAGAIN else { throw UVError(errno: errno) }
        }
    }

    private func batch(_ change: Change, _ keys: ArraySlice<[UInt8]>) -> [UInt8] {
        // NFTA_LIST_ELEM { NFTA_SET_ELEM_KEY { NFTA_DATA_VALUE } }
        let elements = keys.flatMap { attribute(Self.nested | 1, attribute(Self.nested | 1, attribute(1, $0))) }
        // NFTA_SET_ELEM_LIST_TABLE, _SET and _ELEMENTS
        var body = attribute(1, Array("coterie\0".utf8))
        body += attribute(2, Array("\(name)\0".utf8))
        body += attribute(Self.nested | 3, elements)
        let type = UInt16(Self.subsystem) << 8 | change.rawValue
        return message(Self.batchBegin, []) + message(type, body) + message(Self.batchEnd, [])
    }

    /// `struct nlmsghdr` with NLM_F_REQUEST, `struct nfgenmsg`, and the body.
    private func message(_ type: UInt16, _ body: [UInt8]) -> [UInt8] {
        let parts: [[UInt8]] = [
            bytes(UInt32(Self.headerBytes + 4 + body.count)), bytes(type), bytes(UInt16(1)), bytes(UInt64(0)),
            [UInt8(AF_INET), 0, 0, Self.subsystem], body,
        ]
        return Array(parts.joined())
    }

    private func attribute(_ type: UInt16, _ value: [UInt8]) -> [UInt8] {
        let header = bytes(UInt16(4 + value.count)) + bytes(type)
        return header + value + [UInt8](repeating: 0, count: -value.count & 3)
    }

    private func bytes(_ value: some FixedWidthInteger) -> [UInt8] { withUnsafeBytes(of: value) { Array($0) } }
}
