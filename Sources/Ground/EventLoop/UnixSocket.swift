// Unix sockets as plain descriptors: for programs that pass them on, or that connect before there is a loop.
import CPlatform
import CUV
import Glibc

public enum UnixSocket {
    /// Binds the path, replaces a file that is there, and listens. The caller owns the descriptor.
    public static func listen(at path: String) throws(UVError) -> Int32 {
        unlink(path)
        return try withAddress(path) { descriptor, address, size in
            Glibc.bind(descriptor, address, size) == 0 && Glibc.listen(descriptor, 8) == 0
        }
    }

    /// Listens at a name that is no file, and that ends with the socket. The caller owns the descriptor.
    public static func listen(abstract name: String) throws(UVError) -> Int32 {
        try withAddress("\0" + name) { descriptor, address, _ in
            // All bytes within the address's size belong to such a name.
            let size: Int = MemoryLayout<sa_family_t>.size + 1 + name.utf8.count
            return Glibc.bind(descriptor, address, socklen_t(size)) == 0 && Glibc.listen(descriptor, 8) == 0
        }
    }

    /// Connects without waiting. The caller owns the descriptor. A path at which no process listens any more refuses the
    /// connection.
    public static func connect(to path: String) throws(UVError) -> Int32 {
        try withAddress(path) { Glibc.connect($0, $1, $2) == 0 }
    }

    /// Two sockets that are connected to each other. The caller owns both.
    public static func pair() throws(UVError) -> (Int32, Int32) {
        var pair: [Int32] = [-1, -1]
        try UVError.check(coterie_socket_pair(&pair))
        return (pair[0], pair[1])
    }

    /// Calls `body` with a new socket and the address of `path`. If the path is too long for a socket address, its
    /// directory is opened, and the address is `/proc/self/fd/N/NAME`.
    private static func withAddress(
        _ path: String, _ body: (Int32, UnsafePointer<sockaddr>, socklen_t) -> Bool
    ) throws(UVError) -> Int32 {
        var address = sockaddr_un()
        address.sun_family = sa_family_t(AF_UNIX)
        var bytes = Array(path.utf8)
        var directory: Int32 = -1
        defer { if directory >= 0 { close(directory) } }
        if bytes.count >= MemoryLayout.size(ofValue: address.sun_path), let slash = path.lastIndex(of: "/") {
            directory = open(String(path[..<slash]), O_RDONLY | O_DIRECTORY | O_CLOEXEC)
            guard directory >= 0 else { throw UVError(errno: errno) }
            bytes = Array("/proc/self/fd/\(directory)\(path[slash...])".utf8)
        }
        guard bytes.count < MemoryLayout.size(ofValue: address.sun_path) else { throw UVError(errno: ENAMETOOLONG) }
        withUnsafeMutableBytes(of: &address.sun_path) { $0.copyBytes(from: bytes) }
        let type = SOCK_STREAM.rawValue | SOCK_CLOEXEC.rawValue | SOCK_NONBLOCK.rawValue
        let descriptor = socket(AF_UNIX, Int32(type), 0)
        guard descriptor >= 0 else { throw UVError(errno: errno) }
        let isDone = withUnsafePointer(to: &address) { pointer in
            pointer.withMemoryRebound(to: sockaddr.self, capacity: 1) {
                body(descriptor, $0, socklen_t(MemoryLayout<sockaddr_un>.size))
            }
        }
        guard isDone else {
            let error = UVError(errno: errno)
            close(descriptor)
            throw error
        }
        return descriptor
    }
}
