// Recognizes Coterie's keys, so that a shipped folder does not hand them to every leaf.
import EventLoop
import Glibc
import Security

enum KeyDetection {
    /// How the tokens of `coterie token` begin. They can be exchanged for keys.
    private static let tokenPrefixes: [String] = ["coterie-join-v1.", "coterie-login-v1."]

    /// Whether a regular file is a cluster key, a credential, a token, a node's keyring or its console's key.
    static func isKey(_ path: String, name: String, size: Int) -> Bool {
        if name == "cluster.key" || name == "console.key" { return true }
        guard size <= 64 << 10 else { return false }
        let descriptor: Int32 = open(path, O_RDONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK)
        guard descriptor >= 0 else { return false }
        defer { close(descriptor) }
        let bytes: [UInt8] = readChunk(descriptor, limit: 256) ?? []
        if bytes.starts(with: "CTKR\u{1}".utf8) { return true }
        let words: [ArraySlice<UInt8>] = bytes.split { $0 <= 32 }
        guard let first = words.first else { return false }
        if tokenPrefixes.contains(where: { first.starts(with: $0.utf8) }) { return true }
        if CredentialKey.isOne(String(decoding: first, as: UTF8.self)) { return true }
        // A SHA-256 checksum has the same form as a cluster key, so exclude files that are named like checksums.
        let isChecksum: Bool = name.lowercased().split(separator: ".").contains { $0.hasPrefix("sha256") }
        return !isChecksum && words.count == 1 && first.count == 64 && first.allSatisfy { isxdigit(Int32($0)) != 0 }
    }

    /// Whether a directory is a node's data directory, which also holds the cluster's state.
    static func isDataDirectory(_ path: String) -> Bool {
        fileStatus(path + "/keys/keyring") != nil && fileStatus(path + "/keys/cluster.key") != nil
    }
}
