// What a shard of an in-place job had found at the paths that it returns or has deleted. A client replaces or deletes only
// that content without keeping it, so it needs no memory of the upload, and a cached result is as safe as a new one.
//
// The list follows the end marker of the shard's archive, where readers of tar ignore it. Each line ends with a zero byte:
//
//     cotgiven1
//     returned|deleted MODE FINGERPRINT PATH
import EventLoop
import Glibc
import Model
import Security
import Wire

/// Tells one content of a path from another: the SHA-256 of a file, `l` and that of a link's text, or `d` for a folder.
package enum Fingerprint {
    package static let folder: String = "d"

    /// Nil for a path that is missing, unreadable, or of another kind. Blocks.
    package static func of(_ path: String, followingLinks: Bool = false) -> String? {
        switch fileStatus(path, followingLinks: followingLinks)?.kind {
        case S_IFDIR: folder
        case S_IFLNK: linkTarget(path).map { "l" + of(text: $0) }
        case S_IFREG: of(file: path)
        default: nil
        }
    }

    package static func of(text: String) -> String {
        guard let digest = try? ContentHasher.digest(of: Array(text.utf8)) else {
            preconditionFailure("OpenSSL cannot compute SHA-256")
        }
        return digest.digits
    }

    private static func of(file path: String) -> String? {
        let file: Int32 = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK)
        guard file >= 0 else { return nil }
        defer { close(file) }
        guard let hasher = try? ContentHasher() else { return nil }
        while let piece = readChunk(file, limit: 256 << 10), (try? hasher.update(piece[...])) != nil {
            if piece.isEmpty { return try? hasher.finish().digits }
        }
        return nil
    }
}

package struct GivenFiles: Sendable {
    package struct File: Sendable {
        package let fingerprint: String
        package let mode: UInt32
        package var isDeleted: Bool = false

        package init(fingerprint: String, mode: UInt32) { (self.fingerprint, self.mode) = (fingerprint, mode) }
    }

    private static let head: [UInt8] = Array("cotgiven1".utf8) + [0]

    /// By relative path.
    package var files: [[UInt8]: File] = [:]

    package init() {}

    /// Leaves out lines that are damaged, which only makes a delivery more cautious.
    /// - Parameter ending: what follows the end marker of an archive.
    init(decoding ending: [UInt8]) {
        guard ending.starts(with: GivenFiles.head) else { return }
        let lines: [ArraySlice<UInt8>] = ending.split(separator: 0, omittingEmptySubsequences: false)
        for line in lines.dropFirst().dropLast().prefix(while: { !$0.isEmpty }) {
            let fields: [String] = line.fields(4)
            guard fields.count == 4, let mode = UInt32(fields[1]), fields[3].isPlainRelativePath else { continue }
            var file: File = File(fingerprint: fields[2], mode: mode)
            file.isDeleted = fields[0] == "deleted"
            files[Array(fields[3].utf8)] = file
        }
    }

    /// The bytes to append to the archive, in whole blocks.
    package var encoded: [UInt8] {
        guard !files.isEmpty else { return [] }
        var bytes: [UInt8] = GivenFiles.head
        for (path, file) in files.sorted(by: { $0.key.lexicographicallyPrecedes($1.key) }) {
            bytes += "\(file.isDeleted ? "deleted" : "returned") \(file.mode) \(file.fingerprint) ".utf8
            bytes += path + [0]
        }
        return bytes + [UInt8](repeating: 0, count: 1 + TarEntry.padding(after: UInt64(bytes.count + 1)))
    }

    /// The deleted paths, each folder after its contents.
    var deletions: [(path: String, fingerprint: String)] {
        files.filter(\.value.isDeleted).sorted { $1.key.lexicographicallyPrecedes($0.key) }
            .map { (String(decoding: $0.key, as: UTF8.self), $0.value.fingerprint) }
    }
}

extension ArraySlice<UInt8> {
    /// Up to `count` words, of which the last may have spaces.
    func fields(_ count: Int) -> [String] {
        split(separator: UInt8(ascii: " "), maxSplits: count - 1, omittingEmptySubsequences: false)
            .map { String(decoding: $0, as: UTF8.self) }
    }
}
