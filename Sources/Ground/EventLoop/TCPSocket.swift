// TCP sockets that need options or a local address before a `Listener` or `ByteStream` takes them over.
import CPlatform
import CUV
import Glibc
import Model

/// A descriptor of a TCP socket. The caller closes it or passes it on.
public struct TCPSocket {
    public let descriptor: Int32

    public init(descriptor: Int32) { self.descriptor = descriptor }

    /// Creates a socket of the address family of `host`.
    public init(for host: SocketAddress.Host) throws(UVError) {
        let type = SOCK_STREAM.rawValue | SOCK_CLOEXEC.rawValue | SOCK_NONBLOCK.rawValue
        descriptor = socket(host.isIPv6 ? AF_INET6 : AF_INET, Int32(type), 0)
        guard descriptor >= 0 else { throw UVError(errno: errno) }
    }

    public var isIPv6: Bool {
        var family: Int32 = 0
        var size = socklen_t(MemoryLayout<Int32>.size)
        return getsockopt(descriptor, SOL_SOCKET, SO_DOMAIN, &family, &size) == 0 && family == AF_INET6
    }

    public func setOption(_ level: some BinaryInteger, _ name: Int32, to value: Int32) throws(UVError) {
        var value = value
        guard setsockopt(descriptor, Int32(level), name, &value, socklen_t(MemoryLayout<Int32>.size)) == 0 else {
            throw UVError(errno: errno)
        }
    }

    public func bind(to address: SocketAddress) throws(UVError) {
        let size = address.host.isIPv6 ? MemoryLayout<sockaddr_in6>.size : MemoryLayout<sockaddr_in>.size
        try UVError.check(
            address.withSystemAddress { Glibc.bind(descriptor, $0, socklen_t(size)) == 0 ? 0 : -errno } ?? -EINVAL)
    }

    public func close() { Glibc.close(descriptor) }
}

extension SocketAddress.Host {
    public var isIPv6: Bool { if case .v6 = self { true } else { false } }

    /// The addresses of the interfaces that are up, except loopback and IPv6 link-local addresses.
    public static func ofInterfaces() -> [Self] { askInterfaces() ?? [] }

    /// Like ``ofInterfaces()``, but nil if the kernel cannot be asked, as without a free descriptor.
    package static func askInterfaces() -> [Self]? {
        var list: UnsafeMutablePointer<ifaddrs>?
        guard getifaddrs(&list) == 0 else { return nil }
        guard let list else { return [] }
        defer { freeifaddrs(list) }
        return sequence(first: list, next: { $0.pointee.ifa_next }).compactMap { entry in
            guard entry.pointee.ifa_flags & UInt32(IFF_UP) != 0, let pointer = entry.pointee.ifa_addr,
                let address = SocketAddress(system: pointer), !address.isLoopback
            else { return nil }
            if case .v6(let high, _) = address.host, high >> 54 == 0xFE80 >> 6 { return nil }
            return address.host
        }
    }
}
