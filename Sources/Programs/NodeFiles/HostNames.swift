// The names by which clients may know this host. Reads only local files, because a name server can be slow or absent.
import Client
import Model
import Pods

enum HostNames {
    /// The names of this host: its host name, the short form without a domain, its aliases in /etc/hosts, and the name
    /// with each of the resolver's search domains.
    static func own(address: SocketAddress) -> [String] {
        let full: String = hostName()
        let short = String(full.prefix { $0 != "." })
        let aliases: [String] = lines(of: "/etc/hosts")
            .filter { $0.first == address.hostText && !address.isLoopback || $0.contains(full) || $0.contains(short) }
            .flatMap { $0.dropFirst() }
        let domains: [String] = lines(of: "/etc/resolv.conf").filter { $0.first == "search" || $0.first == "domain" }
            .flatMap { $0.dropFirst() }
        return [full, short] + aliases.prefix(16) + domains.prefix(6).map { short + "." + $0 }
    }

    private static func lines(of file: String) -> [[String]] {
        (textFile(file) ?? "").split(separator: "\n").map { line in
            line.prefix { $0 != "#" }.split(whereSeparator: \.isWhitespace).map(String.init)
        }
    }
}

/// A host name or an IP address as a certificate lists it; nil if the text is neither.
public func certificateName(_ text: String) -> String? {
    if let address = SocketAddress(text: text + ":0") ?? SocketAddress(text: "[\(text)]:0") {
        if case .unix = address.host { return nil }
        return "IP:" + address.hostText
    }
    let name: Substring = text.hasSuffix(".") ? text.dropLast() : text[...]
    let isName: Bool = name.split(separator: ".", omittingEmptySubsequences: false).allSatisfy { label in
        (1...63).contains(label.count) && label.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || $0 == "-") }
    }
    return isName && name.count <= 253 ? "DNS:" + name.lowercased() : nil
}
