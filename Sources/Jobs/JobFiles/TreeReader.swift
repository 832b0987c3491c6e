// Reads files of this machine as an archive, for jobs and `coterie cp`.
import EventLoop
import Glibc
import Model
import Wire

/// Makes a tar archive piece by piece. It holds no owners, so files that have not changed always give the same bytes.
/// Calls block. Make them on any thread, one at a time.
package final class TreeReader: @unchecked Sendable {
    private enum Item {
        case listed(TreeFile)
        /// A path that has not been examined yet. A directory includes its contents.
        case unknown(path: String, name: String)
    }

    private static let chunkBytes = 64 << 10

    /// The items that are still to be archived, in reverse order.
    private var pending: [Item]
    private let onLeftOut: ((_ path: String, _ reason: String) -> Void)?
    private var file: Int32 = -1
    private var filePath = ""
    private var left: UInt64 = 0
    private var padding = 0
    private var hasEnd: Bool = true
    private var isOver = false
    private var failure: CoterieError?
    package private(set) var leftOut = 0

    /// An archive of exactly these files. It is an error if one cannot be read.
    /// - Parameter hasEnd: false for a part of an archive that is not the last.
    package init(_ files: [TreeFile], hasEnd: Bool = true) {
        self.hasEnd = hasEnd
        pending = files.reversed().map(Item.listed)
        onLeftOut = nil
    }

    /// An archive of all that can be read at `path`. With the name `.`, it has the contents of a directory, but not the
    /// directory itself.
    package init(_ path: String, as name: String, onLeftOut: @escaping (_ path: String, _ reason: String) -> Void) {
        pending = [.unknown(path: path, name: name)]
        self.onLeftOut = onLeftOut
    }

    deinit { if file >= 0 { close(file) } }

    /// The next bytes of the archive, and none at its end. Never throws if there is an `onLeftOut`.
    package func next() throws(CoterieError) -> [UInt8] {
        var bytes: [UInt8] = []
        while bytes.count < TreeReader.chunkBytes, !isOver, failure == nil {
            if file >= 0 {
                bytes += readOn()
                continue
            }
            switch pending.popLast() {
            case .listed(let file): bytes += begin(file)
            case .unknown(let path, let name): bytes += begin(path, name)
            case nil:
                isOver = true
                if hasEnd { bytes += TarEntry.end }
            }
        }
        if let failure { throw failure }
        return bytes
    }

    private func begin(_ listed: TreeFile) -> [UInt8] {
        var entry: TarEntry = listed.entry
        guard case .file = entry.kind else { return entry.header }
        switch listed.source {
        case .path(let path): return beginFile(path, entry.path, mode: entry.mode, isDated: entry.modified != nil)
        case .bytes(let bytes):
            entry.kind = .file(bytes: UInt64(bytes.count))
            return entry.header + bytes + [UInt8](repeating: 0, count: TarEntry.padding(after: UInt64(bytes.count)))
        }
    }

    private func begin(_ path: String, _ name: String) -> [UInt8] {
        guard let info = fileStatus(path) else { return leaveOut(path, errnoText()) }
        switch info.kind {
        case S_IFDIR:
            guard let entries = DirectoryEntry.all(in: path) else { return leaveOut(path, errnoText()) }
            pending += entries.reversed().map { .unknown(path: path + "/" + $0.name, name: name + "/" + $0.name) }
            return name == "." ? [] : TarEntry(path: name, kind: .directory, mode: info.permissions).header
        case S_IFLNK:
            guard let target = linkTarget(path) else { return leaveOut(path, errnoText()) }
            return TarEntry(path: name, kind: .link(to: target), mode: info.permissions).header
        case S_IFREG: return beginFile(path, name, mode: info.permissions)
        default: return leaveOut(path, "it is neither a file nor a directory")
        }
    }

    /// The file may have changed since it was listed, so its size and time are taken now.
    private func beginFile(_ path: String, _ name: String, mode: UInt32, isDated: Bool = false) -> [UInt8] {
        let descriptor: Int32 = open(path, O_RDONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK)
        guard descriptor >= 0 else { return leaveOut(path, errnoText()) }
        var info = stat()
        guard fstat(descriptor, &info) == 0, info.kind == S_IFREG else {
            close(descriptor)
            return leaveOut(path, "it is no longer a regular file")
        }
        (file, filePath, left) = (descriptor, path, UInt64(max(0, info.st_size)))
        padding = TarEntry.padding(after: left)
        return TarEntry(path: name, kind: .file(bytes: left), mode: mode, modified: isDated ? info.modified : nil)
            .header
    }

    private func readOn() -> [UInt8] {
        guard left > 0 else {
            close(file)
            file = -1
            return [UInt8](repeating: 0, count: padding)
        }
        let limit = Int(min(left, UInt64(TreeReader.chunkBytes)))
        var piece: [UInt8] = readChunk(file, limit: limit) ?? []
        if piece.isEmpty {
            if onLeftOut == nil { _ = leaveOut(filePath, errno == 0 ? "it shrank while it was read" : errnoText()) }
            // Pad with zeros, because the entry's header has already announced the file's size.
            piece = [UInt8](repeating: 0, count: limit)
        }
        left -= UInt64(piece.count)
        return piece
    }

    private func leaveOut(_ path: String, _ reason: String) -> [UInt8] {
        leftOut += 1
        if let onLeftOut {
            onLeftOut(path, reason)
        } else {
            failure = CoterieError(.failed, "cannot read \(path): \(reason)")
        }
        return []
    }
}
