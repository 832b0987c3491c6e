// Finds the address of a node that is tied to a network interface (`agent --interface`). Such a node "follows" the
// interface: it uses whichever address the interface currently has.
import EventLoop
import Glibc
import Model
import Pods

/// An address of this host at which other hosts can reach it.
package struct InterfaceAddress: Equatable {
    package var interface: String
    package var host: SocketAddress.Host
    var prefixLength: Int

    package var text: String { SocketAddress(host: host, port: 0).hostText }

    package func isInSubnet(_ other: SocketAddress.Host) -> Bool {
        switch (host, other) {
        case (.v4(let own), .v4(let other)): (own ^ other).leadingZeroBitCount >= prefixLength
        case (.v6(let own, _), .v6(let other, _)): (own ^ other).leadingZeroBitCount >= min(prefixLength, 64)
        default: false
        }
    }

    /// In the kernel's order, which has primary addresses first. Without loopback and link-local addresses.
    package static func all() -> [InterfaceAddress] { version4() + version6() }

    private static func version4() -> [InterfaceAddress] {
        var list: UnsafeMutablePointer<ifaddrs>?
        guard getifaddrs(&list) == 0, let first = list else { return [] }
        defer { freeifaddrs(first) }
        return sequence(first: first) { $0.pointee.ifa_next }.compactMap { entry in
            guard Int(entry.pointee.ifa_flags) & Int(IFF_UP) != 0, let address = entry.pointee.ifa_addr,
                case .v4(let host)? = PortProbe.host(of: address), host >> 24 != 127, host >> 16 != 0xA9FE,
                let netmask = entry.pointee.ifa_netmask, case .v4(let mask)? = PortProbe.host(of: netmask)
            else { return nil }
            // An address with a label is listed under a name such as eth0:1.
            let name = String(String(cString: entry.pointee.ifa_name).prefix { $0 != ":" })
            return InterfaceAddress(interface: name, host: .v4(host), prefixLength: mask.nonzeroBitCount)
        }
    }

    /// The usable global IPv6 addresses. Reads /proc, because `getifaddrs` does not say which addresses are temporary
    /// or cannot be bound yet.
    private static func version6() -> [InterfaceAddress] {
        let unusable = Int(0x01 | 0x08 | 0x40)  // IFA_F_TEMPORARY, IFA_F_DADFAILED, IFA_F_TENTATIVE
        return (textFile("/proc/net/if_inet6") ?? "").split(separator: "\n").compactMap { line in
            // ADDRESS INDEX PREFIX-LENGTH SCOPE FLAGS NAME
            let words: [Substring] = line.split(separator: " ")
            guard words.count == 6, words[3] == "00", let flags = Int(words[4], radix: 16), flags & unusable == 0,
                let high = UInt64(words[0].prefix(16), radix: 16), let low = UInt64(words[0].suffix(16), radix: 16),
                let length = Int(words[2], radix: 16)
            else { return nil }
            return InterfaceAddress(interface: String(words[5]), host: .v6(high: high, low: low), prefixLength: length)
        }
    }
}

package struct FollowedInterface: Sendable {
    package let name: String
    /// The address that the configuration names. It selects the IP version, and guides the choice if the interface has
    /// several addresses.
    package let configured: SocketAddress.Host?

    package init(_ name: String, configured: SocketAddress.Host?) { (self.name, self.configured) = (name, configured) }

    /// Finds the interface that has this address, or else an interface in the same subnet. The subnet is needed for a
    /// temporary IPv6 address: a route may use it as its source, but `InterfaceAddress.all` does not list it.
    package init?(of host: SocketAddress.Host) {
        let all: [InterfaceAddress] = InterfaceAddress.all()
        guard let found = all.first(where: { $0.host == host }) ?? all.first(where: { $0.isInSubnet(host) }) else {
            return nil
        }
        self.init(found.interface, configured: host)
    }

    var exists: Bool { if_nametoindex(name) != 0 }

    /// The address to use; nil while the interface has none. If some of its addresses are in the subnet of
    /// `configured`, only those are considered. The order of preference is then `current`, `configured`, and the
    /// interface's primary address.
    package func address(current: SocketAddress.Host? = nil) -> SocketAddress.Host? {
        let all: [InterfaceAddress] = InterfaceAddress.all()
        // If no interface has this name, it may have been renamed, so look for the configured address on all
        // interfaces.
        let usable: [InterfaceAddress] =
            exists
            ? all.filter { $0.interface == name && $0.host.isIPv6 == configured?.isIPv6 ?? false }
            : all.filter { $0.host == configured }
        let near: [InterfaceAddress] = usable.filter { address in configured.map(address.isInSubnet) ?? false }
        let hosts: [SocketAddress.Host] = (near.isEmpty ? usable : near).map(\.host)
        return hosts.first { $0 == current } ?? hosts.first { $0 == configured } ?? hosts.first
    }

    /// Why ``address(current:)`` is nil.
    package var blocker: CoterieError {
        let version: String = configured?.isIPv6 == true ? "IPv6" : "IPv4"
        return CoterieError(
            .unavailable,
            exists ? "the interface \(name) has no \(version) address" : "this host has no interface \(name)",
            hint: "to use another one, run: coterie init --interface NAME")
    }
}
