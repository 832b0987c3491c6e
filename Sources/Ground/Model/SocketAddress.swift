import CPure

/// An IP address with port, or the path of a Unix socket. Host names must be resolved before.
public struct SocketAddress: Hashable, Sendable, Comparable, CustomStringConvertible {
    public enum Host: Hashable, Sendable {
        case v4(UInt32)
        case v6(high: UInt64, low: UInt64)
        case unix(path: String)
    }

    public var host: Host
    /// 0 for a Unix socket. When binding, 0 requests any free port.
    public var port: UInt16

    public init(host: Host, port: UInt16) {
        self.host = host
        self.port = port
    }

    public static func loopback(port: UInt16) -> Self { Self(host: .v4(0x7F00_0001), port: port) }

    /// Reads `1.2.3.4:5`, `[::1]:5` and `unix:/path`. Nil for anything else, including host names.
    public init?(text: some StringProtocol) {
        if text.hasPrefix("unix:") {
            let path = String(text.dropFirst(5))
            guard !path.isEmpty, path.utf8.count < 108 else { return nil }
            self.init(host: .unix(path: path), port: 0)
            return
        }
        guard let colon = text.lastIndex(of: ":"), let port = decimal(text[text.index(after: colon)...], max: 65535)
        else { return nil }
        let name = text[..<colon]
        if name.hasPrefix("[") && name.hasSuffix("]") {
            guard let host = parseV6(name.dropFirst().dropLast()) else { return nil }
            self.init(host: host, port: UInt16(port))
        } else {
            let parts = name.split(separator: ".", omittingEmptySubsequences: false)
            guard parts.count == 4 else { return nil }
            var value: UInt32 = 0
            for part in parts {
                guard let byte = decimal(part, max: 255) else { return nil }
                value = value << 8 | UInt32(byte)
            }
            self.init(host: .v4(value), port: UInt16(port))
        }
    }

    /// Whether the address is in 127.0.0.0/8, is ::1, or is a Unix socket.
    public var isLoopback: Bool {
        switch host {
        case .v4(let value): value >> 24 == 127
        case .v6(let high, let low): high == 0 && low == 1
        case .unix: true
        }
    }

    /// Whether the address is 0.0.0.0 or ::. A socket can be bound to it, but other nodes cannot use it.
    public var isUnspecified: Bool {
        switch host {
        case .v4(let value): value == 0
        case .v6(let high, let low): high == 0 && low == 0
        case .unix: false
        }
    }

    /// The address without its port.
    public var hostText: String {
        switch host {
        case .v4(let v): "\(v >> 24).\(v >> 16 & 255).\(v >> 8 & 255).\(v & 255)"
        case .v6(let high, let low): formatV6(high, low)
        case .unix(let path): "unix:" + path
        }
    }

    public var description: String {
        switch host {
        case .v4: hostText + ":\(port)"
        case .v6: "[" + hostText + "]:\(port)"
        case .unix: hostText
        }
    }

    public static func < (a: Self, b: Self) -> Bool { a.description < b.description }
}

private func decimal(_ text: some StringProtocol, max: Int) -> Int? {
    guard !text.isEmpty, text.utf8.count <= 5, text.utf8.allSatisfy({ $0 >= 48 && $0 <= 57 }), let n = Int(text),
        n <= max
    else {
        return nil
    }
    return n
}

/// Reads eight groups of hexadecimal digits. A single run of zero groups may be written as `::`. Embedded IPv4
/// addresses and zones are not supported.
private func parseV6(_ text: some StringProtocol) -> SocketAddress.Host? {
    var address: (high: UInt64, low: UInt64) = (0, 0)
    guard !text.utf8.contains(where: { $0 == UInt8(ascii: ".") || $0 == 0 }), pure_ipv6_parse(String(text), &address)
    else { return nil }
    return .v6(high: UInt64(bigEndian: address.high), low: UInt64(bigEndian: address.low))
}

/// Formats an address as in RFC 5952: in lower case, with `::` for the longest run of at least two zero groups.
private func formatV6(_ high: UInt64, _ low: UInt64) -> String {
    let address: [UInt64] = [high.bigEndian, low.bigEndian]
    let text = String(unsafeUninitializedCapacity: 46) { pure_ipv6_text(address, $0.baseAddress, $0.count) }
    // The library writes an embedded IPv4 address with dots, which `parseV6` would refuse.
    guard text.contains("."), let colon = text.lastIndex(of: ":") else { return text }
    return text[...colon] + String(low >> 16 & 0xFFFF, radix: 16) + ":" + String(low & 0xFFFF, radix: 16)
}
