// Reads and writes small files as a whole. Reading has a size limit. A crash during a write leaves either the old file
// or the new one.
import EventLoop
import Glibc
import Model
import Security

/// Makes a path absolute, so that other processes can use it. Removes `.` and doubled slashes.
public func absolutePath(_ path: String) -> String {
    var whole = path
    if !path.isAbsolutePath {
        guard let here = getcwd(nil, 0) else { return path }
        defer { free(here) }
        whole = String(cString: here) + "/" + path
    }
    return "/" + whole.pathComponents().filter { $0 != "." }.joined(separator: "/")
}

/// Creates a directory and its parents. An existing directory is left unchanged.
public func makeDirectory(_ path: String, mode: mode_t) throws(CoterieError) {
    if mkdir(path, mode) == 0 || errno == EEXIST {
        var info = stat()
        guard stat(path, &info) == 0, info.st_mode & S_IFMT == S_IFDIR else {
            throw CoterieError(.badInput, "\(path) is not a directory")
        }
        return
    }
    if errno == ENOENT, let slash = path.lastIndex(of: "/"), slash != path.startIndex {
        try makeDirectory(String(path[..<slash]), mode: mode)
        if mkdir(path, mode) == 0 || errno == EEXIST { return }
    }
    throw writeFailure("cannot make the directory \(path)")
}

/// Reads a whole file. Throws if it is larger than `limit` bytes.
public func readFile(_ path: String, limit: Int) throws(CoterieError) -> [UInt8] {
    // Duplicate standard input instead of opening /dev/stdin. Opening fails if standard input is a socket or another
    // user's pipe, as under sudo -u.
    let descriptor = path == "/dev/stdin" ? fcntl(0, F_DUPFD_CLOEXEC, 3) : open(path, O_RDONLY | O_CLOEXEC)
    guard descriptor >= 0 else {
        throw CoterieError(errno == ENOENT ? .notFound : .failed, "cannot read \(path): \(errnoText())")
    }
    defer { close(descriptor) }
    var bytes: [UInt8] = []
    var chunk = [UInt8](repeating: 0, count: 65_536)
    while true {
        let n = chunk.withUnsafeMutableBytes { read(descriptor, $0.baseAddress, $0.count) }
        if n < 0 && errno == EINTR { continue }
        guard n >= 0 else { throw CoterieError(.failed, "cannot read \(path): \(errnoText())") }
        if n == 0 { return bytes }
        guard bytes.count + n <= limit else { throw CoterieError(.tooLarge, "\(path) is larger than \(limit) bytes") }
        bytes.append(contentsOf: chunk[..<n])
    }
}

/// Replaces a file safely: writes a new file beside it, syncs it, renames it over the old one, and syncs the directory.
public func writeFileDurably(_ path: String, _ bytes: [UInt8], mode: mode_t) throws(CoterieError) {
    let temporary = path + ".new"
    // Remove any leftover of an earlier write. It may have other permissions, or be a symbolic link to another file.
    unlink(temporary)
    let descriptor = open(temporary, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, mode)
    guard descriptor >= 0 else { throw CoterieError(.failed, "cannot write \(temporary): \(errnoText())") }
    if let code = writeAll(descriptor, bytes) {
        close(descriptor)
        unlink(temporary)
        throw CoterieError(.failed, "cannot write \(temporary): \(errnoText(code))")
    }
    let synced = fsync(descriptor) == 0
    close(descriptor)
    guard synced, rename(temporary, path) == 0 else {
        let why = errnoText()
        unlink(temporary)
        throw CoterieError(.failed, "cannot write \(path): \(why)")
    }
    try syncParent(of: path)
}

/// Removes a file, if it exists, and syncs the directory.
public func removeFileDurably(_ path: String) throws(CoterieError) {
    guard unlink(path) == 0 || errno == ENOENT else {
        throw CoterieError(.failed, "cannot remove \(path): \(errnoText())")
    }
    try syncParent(of: path)
}

private func syncParent(of path: String) throws(CoterieError) {
    let parent: String = path.parentDirectory
    let directory = open(parent, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
    guard directory >= 0 else {
        // Without a directory there is no entry to make durable.
        if errno == ENOENT { return }
        throw CoterieError(.failed, "cannot sync \(parent): \(errnoText())")
    }
    defer { close(directory) }
    guard fsync(directory) == 0 else { throw CoterieError(.failed, "cannot sync \(parent): \(errnoText())") }
}

/// Whether root has given a file or directory to a group of this process, as Kubernetes does with the volumes of a pod
/// that has an `fsGroup`. Access for that group is then acceptable even for a key, because root chose it deliberately.
public func isSharedByRoot(_ info: stat) -> Bool {
    // If this process is root, ignore group 0. Root's files have that group by default, so it does not indicate
    // deliberate sharing.
    guard info.st_uid == 0, geteuid() != 0 || info.st_gid != 0 else { return false }
    var groups = [gid_t](repeating: 0, count: max(0, Int(getgroups(0, nil))))
    let count = getgroups(Int32(groups.count), &groups)
    return info.st_gid == getegid() || groups.prefix(max(0, Int(count))).contains(info.st_gid)
}

/// The file with the cluster key (64 hexadecimal digits) or with the key of a credential, readable only by its owner.
public enum KeyFile {
    /// Reads the cluster's key, for a node.
    public static func read(_ path: String) throws(CoterieError) -> ClusterKey {
        guard let key = try readAccess(path) as? ClusterKey else {
            throw CoterieError(
                .notAllowed, "\(path) is a credential for clients, and a node needs the cluster's key",
                hint: "copy keys/cluster.key from a member")
        }
        return key
    }

    /// Reads a key of either kind, for a client.
    public static func readAccess(_ path: String) throws(CoterieError) -> any AccessKey {
        var info = stat()
        guard stat(path, &info) == 0 else {
            throw CoterieError(
                .badInput, "cannot read the key file \(path): \(errnoText())",
                hint: "make one with: coterie keygen FILE")
        }
        guard info.st_mode & 0o077 == 0 || info.st_mode & 0o037 == 0 && isSharedByRoot(info) else {
            throw CoterieError(.notAllowed, "the key file \(path) can be read by others", hint: "chmod 600 \(path)")
        }
        return try parse(readFile(path, limit: 256), from: path)
    }

    /// The key of either kind in the text of a key file. `path` names it in errors.
    public static func parse(_ text: [UInt8], from path: String) throws(CoterieError) -> any AccessKey {
        var digits = text
        while let last = digits.last, last == 10 || last == 13 || last == 32 { digits.removeLast() }
        let line = String(decoding: digits, as: UTF8.self)
        if CredentialKey.isOne(line) {
            if let key = CredentialKey(text: line) { return key }
            throw CoterieError(
                .badInput, "\(path) is a damaged credential", hint: "make one with: coterie credential create")
        }
        var bytes: [UInt8] = []
        if digits.count == 64 {
            for i in stride(from: 0, to: 64, by: 2) {
                guard let byte = UInt8(hexadecimal: digits[i..<i + 2]) else { break }
                bytes.append(byte)
            }
        }
        guard bytes.count == 32, let key = try? ClusterKey(bytes) else {
            throw CoterieError(
                .badInput, "\(path) is not a key file: 64 hexadecimal digits are expected",
                hint: "make one with: coterie keygen FILE")
        }
        return key
    }

    public static func write(_ key: CredentialKey, to path: String) throws(CoterieError) {
        try writeFileDurably(path, Array("\(key.secretText)\n".utf8), mode: 0o600)
    }

    public static func write(_ key: ClusterKey, to path: String) throws(CoterieError) {
        try writeFileDurably(path, Array("\(hexadecimal(key.bytes))\n".utf8), mode: 0o600)
    }
}
