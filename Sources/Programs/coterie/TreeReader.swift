// Reads a file or a directory of this machine as an archive, for `coterie cp`.
import Client
import EventLoop
import Glibc
import Model
import Wire

/// Makes an archive piece by piece. What cannot be read is named on standard error and left out.
final class TreeReader {
    /// What is still to come, the last one first: its path here, and its name in the archive.
    private var pending: [(path: String, name: String)]
    private var file: Int32 = -1
    private var left: UInt64 = 0
    private var padding = 0
    private var isOver = false
    private(set) var leftOut = 0

    /// With the name `.`, the archive has the contents of a directory, but not the directory itself.
    init(_ path: String, as name: String) { pending = [(path, name)] }

    /// The next bytes of the archive, and none at its end.
    func next() -> [UInt8] {
        if file >= 0 { return readOn() }
        while let (path, name) = pending.popLast() {
            if let header = begin(path, name) { return header }
        }
        guard !isOver else { return [] }
        isOver = true
        return TarEntry.end
    }

    private func begin(_ path: String, _ name: String) -> [UInt8]? {
        var info = stat()
        guard lstat(path, &info) == 0 else { return leaveOut(path, errnoText()) }
        let mode = UInt32(info.st_mode & 0o777)
        switch info.st_mode & S_IFMT {
        case S_IFDIR:
            guard let names = TreeReader.names(in: path) else { return leaveOut(path, errnoText()) }
            pending += names.sorted(by: >).map { (path + "/" + $0, name + "/" + $0) }
            return name == "." ? nil : TarEntry(path: name, kind: .directory, mode: mode).header
        case S_IFLNK:
            var target = [UInt8](repeating: 0, count: Int(PATH_MAX))
            let count = readlink(path, &target, target.count)
            guard count > 0 else { return leaveOut(path, errnoText()) }
            let text = String(decoding: target[..<count], as: UTF8.self)
            return TarEntry(path: name, kind: .link(to: text), mode: mode).header
        case S_IFREG:
            file = open(path, O_RDONLY | O_CLOEXEC)
            guard file >= 0 else { return leaveOut(path, errnoText()) }
            left = UInt64(max(0, info.st_size))
            padding = TarEntry.padding(after: left)
            return TarEntry(path: name, kind: .file(bytes: left), mode: mode).header
        default: return leaveOut(path, "it is neither a file nor a directory")
        }
    }

    private func readOn() -> [UInt8] {
        guard left > 0 else {
            close(file)
            file = -1
            return padding > 0 ? [UInt8](repeating: 0, count: padding) : next()
        }
        var piece = readPiece(of: file)
        // The header has promised so many bytes. Somebody has cut the file meanwhile.
        if piece.isEmpty { piece = [UInt8](repeating: 0, count: Int(min(left, 65_536))) }
        if UInt64(piece.count) > left { piece.removeLast(piece.count - Int(left)) }
        left -= UInt64(piece.count)
        return piece
    }

    private func leaveOut(_ path: String, _ why: String) -> [UInt8]? {
        leftOut += 1
        writeErrorBytes(TerminalText.bytes("coterie: left out \(path): \(why)\n"))
        return nil
    }

    private static func names(in path: String) -> [String]? {
        guard let stream = opendir(path) else { return nil }
        defer { closedir(stream) }
        var names: [String] = []
        while let entry = readdir(stream) { names.append(entryName(entry)) }
        return names.filter { $0 != "." && $0 != ".." }
    }
}
