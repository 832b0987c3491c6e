// Records which host owns a file or directory in a home directory that several hosts share. The record, called a claim,
// is a symbolic link PATH.host whose target is the host's name. If several hosts create the link at the same time, only
// one succeeds, also on NFS.
import Client
import Glibc
import Model
import Transport

public enum HostClaim {
    public static func holder(of path: String) -> String? {
        var bytes: [UInt8] = Array(repeating: 0, count: 256)
        let count: Int = readlink(path + ".host", &bytes, bytes.count)
        return count > 0 ? String(decoding: bytes[..<count], as: UTF8.self) : nil
    }

    /// Claims the path for this host, unless it is claimed already. If no link can be created, the path stays
    /// unclaimed.
    public static func make(on path: String) throws(CoterieError) {
        try makeDirectory(path.parentDirectory, mode: 0o755)
        _ = symlink(hostName(), path + ".host")
    }

    static func hasAddress(_ wanted: SocketAddress) -> Bool {
        var list: UnsafeMutablePointer<ifaddrs>?
        guard getifaddrs(&list) == 0, let first = list else { return false }
        defer { freeifaddrs(first) }
        return sequence(first: first) { $0.pointee.ifa_next }.contains { entry in
            var text: [UInt8] = Array(repeating: 0, count: Int(NI_MAXHOST))
            let size: socklen_t = socklen_t(MemoryLayout<sockaddr_in6>.size)
            guard let address = entry.pointee.ifa_addr,
                getnameinfo(address, size, &text, socklen_t(NI_MAXHOST), nil, 0, NI_NUMERICHOST) == 0
            else { return false }
            return String(decoding: text.prefix { $0 != 0 }, as: UTF8.self) == wanted.hostText
        }
    }
}
