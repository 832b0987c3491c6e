// The addresses of pods, and the IPv4 range that they come from.

/// An IPv4 address with a prefix length, such as 10.87.3.4/16: a range, and one address in it.
public struct CIDR: Hashable, Sendable, CustomStringConvertible {
    public var address: UInt32
    public let prefix: Int

    public init(address: UInt32, prefix: Int) {
        precondition((0...32).contains(prefix))
        self.address = address
        self.prefix = prefix
    }

    public init?(text: some StringProtocol) {
        let parts = text.split(separator: "/", omittingEmptySubsequences: false)
        guard parts.count == 2, case .v4(let address)? = SocketAddress(text: "\(parts[0]):0")?.host,
            let prefix = Int(parts[1]), (0...32).contains(prefix)
        else { return nil }
        self.init(address: address, prefix: prefix)
    }

    /// The number of addresses in the range.
    public var count: UInt64 { 1 << UInt64(32 - prefix) }
    /// The same range, with the host bits of the address cleared.
    public var range: CIDR { CIDR(address: address & ~UInt32(count - 1), prefix: prefix) }
    public var addressText: String { SocketAddress(host: .v4(address), port: 0).hostText }
    public var description: String { "\(addressText)/\(prefix)" }

    public func contains(_ other: UInt32) -> Bool { CIDR(address: other, prefix: prefix).range == range }
    public func overlaps(_ other: CIDR) -> Bool { contains(other.address) || other.contains(address) }
}

/// The range from which each pod of a cluster gets an address.
public enum PodNetwork {
    /// The allowed prefix lengths. Even the smallest range, a /18, has an address for each of the 10,000 pods that a
    /// cluster may have.
    public static let prefixes = 8...18

    /// The address of the name server in every pod, 192.0.0.3. If the cluster has a Service, the node's Service proxy
    /// answers queries to it. Otherwise they go to the host's name server.
    public static let resolver: UInt32 = 0xC000_0003

    /// Ranges that pods cannot use: "this host", loopback, link-local, the addresses of gateways and relays, multicast
    /// and above.
    private static let reserved = ["0.0.0.0/8", "127.0.0.0/8", "169.254.0.0/16", "192.0.0.0/24", "224.0.0.0/3"]
        .compactMap { CIDR(text: $0) }

    /// Why pods cannot have this range; nil if they can.
    public static func violation(_ range: CIDR) -> String? {
        guard prefixes.contains(range.prefix) else {
            return "the prefix length must be from \(prefixes.lowerBound) to \(prefixes.upperBound)"
        }
        guard range == range.range else { return "the range begins at \(range.range)" }
        return reserved.first(where: range.overlaps).map { "it overlaps the reserved range \($0)" }
    }
}

extension PodSpec {
    public static let addressAnnotation = "coterie.internal/address"

    /// The pod's address with the prefix of its range. The cluster keeps it in the pod's record, and the node copies it here for the runtime.
    public var address: CIDR? {
        get { annotations[PodSpec.addressAnnotation].flatMap { CIDR(text: $0) } }
        set { annotations[PodSpec.addressAnnotation] = newValue?.description }
    }
}
