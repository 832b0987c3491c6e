// Checks candidate ranges for pod addresses against the networks of this host. Pods could not reach a network that
// their own range overlaps.
import EventLoop
import Model
import Pods

public struct HostRoutes {
    private static let candidates = ["10.87.0.0/16", "172.27.0.0/16", "100.87.0.0/16", "198.19.0.0/16"]
        .compactMap { CIDR(text: $0) }

    private var networks: [CIDR] = []

    /// `table` has the format of /proc/net/route.
    package init(table: String, addresses: [SocketAddress.Host]) {
        for line in table.split(separator: "\n") {
            let words = line.split(whereSeparator: \.isWhitespace)
            guard words.count > 7, let address = UInt32(words[1], radix: 16), let mask = UInt32(words[7], radix: 16)
            else { continue }
            // Skip very wide routes. They are default routes, which VPNs often split into two halves.
            guard mask.nonzeroBitCount >= PodNetwork.prefixes.lowerBound else { continue }
            networks.append(CIDR(address: UInt32(bigEndian: address), prefix: mask.nonzeroBitCount))
        }
        for case .v4(let address) in addresses { networks.append(CIDR(address: address, prefix: 32)) }
    }

    public init() {
        self.init(table: textFile("/proc/net/route") ?? "", addresses: SocketAddress.Host.ofInterfaces())
    }

    /// A route or address of the host that overlaps the range.
    public func conflict(with range: CIDR) -> CIDR? { networks.first(where: range.overlaps) }

    /// The range for a cluster whose operator names none.
    package var freeRange: CIDR { Self.candidates.first { conflict(with: $0) == nil } ?? Self.candidates[0] }
}
