// Parses addresses of nodes, in which a host may have a name.
import Glibc
import Model

/// The addresses that a client was given, as text. The text is kept so that host names can be looked up again, because
/// they may resolve to other addresses later.
public struct GivenAddresses: Sendable {
    public let parts: [String]
    /// The beginning of error messages, such as `--address`.
    public let origin: String
    /// Whether any address contains a host name, so that another lookup can have another result.
    public let hasNames: Bool

    /// Parses a list with commas. Looks up no name.
    public init(_ list: String, origin: String) throws(CoterieError) {
        parts = list.split(separator: ",").map(String.init)
        self.origin = origin
        guard !parts.isEmpty else {
            throw CoterieError(.badInput, "\(origin) is empty", hint: "use HOST:PORT or unix:PATH")
        }
        var hasNames = false
        for part in parts where SocketAddress(text: part) == nil {
            _ = try splitAddress(part, for: origin)
            hasNames = true
        }
        self.hasNames = hasNames
    }

    /// Resolves all host names and returns every address; blocks the thread. Throws if no address is found.
    public func lookUp() throws(CoterieError) -> [SocketAddress] {
        var addresses: [SocketAddress] = []
        var problem: CoterieError?
        for part in parts {
            switch try lookUpAll(part, for: origin) {
            case .success(let found): addresses += found.filter { !addresses.contains($0) }
            case .failure(let name):
                problem = CoterieError(
                    .badInput, "\(origin): \(name.reason)", hint: "use HOST:PORT or unix:PATH")
            }
        }
        if addresses.isEmpty, let problem { throw problem }
        return addresses
    }
}

/// Parses an address and looks up its host name. `what` begins the error message. Prefers IPv4, because a node binds a
/// single address.
public func resolveAddress(_ text: String, for what: String) throws(CoterieError) -> SocketAddress {
    switch try lookUpAddress(text, for: what) {
    case .success(let address): return address
    case .failure(let name):
        throw CoterieError(.badInput, "\(what): \(name.reason)", hint: "use HOST:PORT or unix:PATH")
    }
}

/// A host name that cannot be resolved now, but perhaps later, when a name server or another host has started.
public struct UnknownName: Error {
    public var reason: String
}

/// Like ``resolveAddress(_:for:)``, but throws only for texts that can never be an address.
public func lookUpAddress(_ text: String, for what: String) throws(CoterieError) -> Result<SocketAddress, UnknownName> {
    try lookUpAll(text, for: what).map { $0[0] }
}

/// The host and the port of an address with a name.
private func splitAddress(_ text: String, for what: String) throws(CoterieError) -> (host: String, port: UInt16) {
    func wrong(_ why: String) -> CoterieError {
        CoterieError(.badInput, "\(what): \(why)", hint: "use HOST:PORT or unix:PATH")
    }
    if text.hasPrefix("unix:") { throw wrong("\(text) has no path, or one longer than 107 bytes") }
    guard let colon = text.lastIndex(of: ":") else { throw wrong("\(text) is not an address") }
    let host = String(text[..<colon])
    guard let port = UInt16(text[text.index(after: colon)...]), !host.isEmpty,
        !host.contains(where: { ":[]/ ".contains($0) })
    else {
        throw wrong("\(text) is not an address")
    }
    return (host, port)
}

/// All addresses to which the text resolves, IPv4 addresses first. A successful result has at least one address.
private func lookUpAll(_ text: String, for what: String) throws(CoterieError) -> Result<[SocketAddress], UnknownName> {
    if let address = SocketAddress(text: text) { return .success([address]) }
    let (host, port) = try splitAddress(text, for: what)
    var hints = addrinfo()
    hints.ai_family = AF_UNSPEC
    hints.ai_socktype = Int32(SOCK_STREAM.rawValue)
    var found: UnsafeMutablePointer<addrinfo>?
    let status = getaddrinfo(host, nil, &hints, &found)
    guard status == 0 else {
        let why = String(cString: gai_strerror(status))
        return .failure(UnknownName(reason: "the name \(host) cannot be resolved: \(why)"))
    }
    defer { freeaddrinfo(found) }
    var v4: [SocketAddress] = []
    var others: [SocketAddress] = []
    var next = found
    while let info = next?.pointee {
        next = info.ai_next
        var buffer = [CChar](repeating: 0, count: 256)
        guard getnameinfo(info.ai_addr, info.ai_addrlen, &buffer, 256, nil, 0, NI_NUMERICHOST) == 0 else { continue }
        let numeric = String(decoding: buffer.prefix { $0 != 0 }.map { UInt8(bitPattern: $0) }, as: UTF8.self)
        let isV6 = info.ai_family == AF_INET6
        guard let address = SocketAddress(text: isV6 ? "[\(numeric)]:\(port)" : "\(numeric):\(port)") else { continue }
        if isV6 { others.append(address) } else { v4.append(address) }
    }
    let all = v4 + others
    return all.isEmpty ? .failure(UnknownName(reason: "the name \(host) has no address")) : .success(all)
}
