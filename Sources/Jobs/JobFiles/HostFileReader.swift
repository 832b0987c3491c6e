// Finds the present state of a host's files: for the leaf that records them, and for the node that checks them later.
// Calls block.
import EventLoop
import Glibc
import Model
import ScatterCore
import ScatterJobs
import Security
import Wire

/// What `stat` says of a file.
package struct HostFileStatus: Hashable, Sendable {
    /// 0 if there is no such file.
    package var mode: UInt32 = 0
    package var size: Int64 = 0
    package var inode: UInt64 = 0
    /// Nanoseconds since 1970.
    package var modified: Int64 = 0
    package var changed: Int64 = 0

    package init() {}

    package init(_ status: stat) {
        func time(_ value: timespec) -> Int64 { Int64(value.tv_sec) &* 1_000_000_000 &+ Int64(value.tv_nsec) }
        (mode, size, inode) = (status.st_mode, Int64(status.st_size), UInt64(status.st_ino))
        (modified, changed) = (time(status.st_mtim), time(status.st_ctim))
    }

    package init(of path: [UInt8], followsLink: Bool = true) {
        var status = stat()
        let code: Int32 = path.withPath { followsLink ? stat($0, &status) : lstat($0, &status) }
        self = code == 0 ? HostFileStatus(status) : HostFileStatus()
    }

    package var isFolder: Bool { mode & S_IFMT == S_IFDIR }
    package var isFile: Bool { mode & S_IFMT == S_IFREG }
    package var isLink: Bool { mode & S_IFMT == S_IFLNK }

    package static var clock: Int64 {
        var now = timespec()
        clock_gettime(CLOCK_REALTIME, &now)
        return Int64(now.tv_sec) * 1_000_000_000 + Int64(now.tv_nsec)
    }
}

extension [UInt8] {
    fileprivate func withPath<Value>(_ body: (UnsafePointer<CChar>) -> Value) -> Value {
        body(map { CChar(truncatingIfNeeded: $0) } + [0])
    }
}

package struct HostFileReader: Sendable {
    /// Whether a job can reach an entry, given by its path without symbolic links.
    package typealias View = @Sendable (_ path: String, _ status: HostFileStatus) -> Bool

    /// A larger file counts by its size and modification time.
    private static let hashedBytes: Int64 = 256 << 20
    /// A file that has changed this recently, in nanoseconds, could change again without getting other times.
    private static let settlingTime: Int64 = 2_000_000_000
    private static let rememberedDigests: Int = 200_000
    private static let linkLimit: Int = 40
    private static let slash: UInt8 = UInt8(ascii: "/")

    /// Nil if the job sees all that this process does.
    package var view: View?
    /// Whether the job has only the permissions of other users.
    package var isStranger: Bool = false
    private var digests: [HostFileStatus: [UInt8]] = [:]

    package init() {}

    /// The file with its present state and stamp, and the status from which those follow.
    /// - Parameter file: its state stays if its stamp is still the same.
    package mutating func read(_ file: HostFile) -> (file: HostFile, status: HostFileStatus) {
        let needsPath: Bool = view != nil || isStranger
        var found: (path: [UInt8], status: HostFileStatus) =
            needsPath
            ? resolve(file.path, followsLink: file.use != .link)
            : (file.path, HostFileStatus(of: file.path, followsLink: file.use != .link))
        if !needsPath, file.use == .probe, found.status.isFolder {
            found.path = resolve(file.path, followsLink: true).path
        }
        let (path, status): ([UInt8], HostFileStatus) = found
        var present: HostFile = file
        present.stamp = file.use == .content && status.isFile ? HostFileReader.stamp(of: status) : 0
        guard present.stamp == 0 || present.stamp != file.stamp else { return (file, status) }
        let form: HostFile.Form =
            status.mode == 0
            ? .absent
            : status.isFolder ? .folder : !status.isFile ? .other : status.mode & 0o111 != 0 ? .program : .file
        present.state = HostFile.State(form)
        if status.isFile { present.state.size = UInt64(clamping: status.size) }
        let mayRead: Bool = !isStranger || status.mode & S_IROTH != 0
        switch file.use {
        case .probe where status.isFolder:
            present.state.digest = path == file.path ? [] : HostFileReader.digest(of: path)
        case .content where status.isFile && mayRead:
            present.state.digest = content(of: path, status, isSettled: present.stamp != 0)
        case .link where status.isLink:
            present.state.digest = HostFileReader.digest(of: HostFileReader.target(of: path))
        case .listing where status.isFolder && mayRead, .modules where status.isFolder && mayRead:
            present.state.digest = HostFileReader.listing(of: path, modules: file.use == .modules ? file.modules : nil)
        default: break
        }
        return (present, status)
    }

    private static func stamp(of status: HostFileStatus) -> UInt64 {
        guard HostFileStatus.clock - status.changed >= settlingTime else { return 0 }
        var writer = ByteWriter()
        for value in [status.size, status.modified, status.changed, Int64(bitPattern: status.inode)] {
            writer.i64(value)
        }
        var reader = ByteReader(digest(of: writer.bytes))
        return ((try? reader.u64()) ?? 0) >> 1
    }

    private static func shortened(_ digest: ContentDigest?) -> [UInt8] {
        var writer = ByteWriter()
        digest.map(CacheKey.init)?.write(to: &writer)
        return Array(writer.bytes.prefix(HostFile.digestBytes))
    }

    private static func digest(of bytes: [UInt8]) -> [UInt8] { shortened(try? ContentHasher.digest(of: bytes)) }

    private static func target(of link: [UInt8]) -> [UInt8] {
        var bytes: [UInt8] = Array(repeating: 0, count: Int(PATH_MAX))
        let count: Int = link.withPath { readlink($0, &bytes, bytes.count) }
        return Array(bytes.prefix(max(count, 0)))
    }

    private static func listing(of path: [UInt8], modules: [String]?) -> [UInt8] {
        guard let entries = path.withPath({ listDirectory($0) }) else { return [] }
        let names: [[UInt8]] =
            modules.map { HostPaths.entries(entries.map(\.name), providing: $0).map { Array($0.utf8) + [0] } }
            ?? entries.filter { $0.name != "__pycache__" }.map {
                // Programs such as `find` take an entry's kind from the list.
                $0.rawName.map { UInt8(truncatingIfNeeded: $0) } + [UInt8(truncatingIfNeeded: $0.type)]
            }
        return digest(of: Array(names.sorted { $0.lexicographicallyPrecedes($1) }.joined()))
    }

    /// Empty if the file cannot be read.
    private mutating func content(of path: [UInt8], _ status: HostFileStatus, isSettled: Bool) -> [UInt8] {
        guard status.size <= HostFileReader.hashedBytes else {
            return HostFileReader.digest(of: Array("\(status.modified)".utf8))
        }
        if let known = digests[status] { return known }
        let descriptor: Int32 = path.withPath { open($0, O_RDONLY | O_NONBLOCK | O_CLOEXEC | O_NOCTTY) }
        guard descriptor >= 0 else { return [] }
        defer { close(descriptor) }
        func isSame() -> Bool {
            var opened = stat()
            return fstat(descriptor, &opened) == 0 && HostFileStatus(opened) == status
        }
        guard isSame(), let hasher = try? ContentHasher() else { return [] }
        var rest: Int64 = status.size
        while rest > 0, let bytes = readChunk(descriptor, limit: Int(min(rest, 256 << 10))), !bytes.isEmpty,
            (try? hasher.update(bytes[...])) != nil
        {
            rest -= Int64(bytes.count)
        }
        guard rest == 0, isSame() else { return [] }
        let digest: [UInt8] = HostFileReader.shortened(try? hasher.finish())
        if digests.count >= HostFileReader.rememberedDigests { digests = [:] }
        if isSettled { digests[status] = digest }
        return digest
    }

    /// Follows the path name by name, so that a job learns nothing of the folders that it cannot enter, not even through a
    /// link or `..`.
    private func resolve(_ path: [UInt8], followsLink: Bool) -> (path: [UInt8], status: HostFileStatus) {
        let (slash, root): (UInt8, HostFileStatus) = (HostFileReader.slash, HostFileStatus(of: [HostFileReader.slash]))
        var rest: [ArraySlice<UInt8>] = path.split(separator: slash).reversed()
        var steps: [(path: [UInt8], status: HostFileStatus)] = [([], root)]
        var links: Int = 0
        while let name = rest.popLast(), let folder = steps.last {
            guard folder.status.isFolder, !isStranger || folder.status.mode & S_IXOTH != 0 else {
                return (path, HostFileStatus())
            }
            if name.elementsEqual("..".utf8), steps.count > 1 { steps.removeLast() }
            if name.elementsEqual("..".utf8) || name.elementsEqual(".".utf8) { continue }
            let next: [UInt8] = folder.path + [slash] + name
            let status = HostFileStatus(of: next, followsLink: false)
            guard status.mode != 0, links < HostFileReader.linkLimit,
                view?(String(decoding: next, as: UTF8.self), status) != false
            else { return (path, HostFileStatus()) }
            guard status.isLink, followsLink || !rest.isEmpty else {
                steps.append((next, status))
                continue
            }
            let target: [UInt8] = HostFileReader.target(of: next)
            if target.first == slash { steps.removeLast(steps.count - 1) }
            rest += target.split(separator: slash).reversed()
            links += 1
        }
        return steps.count > 1 ? steps[steps.count - 1] : ([slash], root)
    }
}
