// The files of one shard that is a ``ShardBundle``, while they are in the leaf's working directory. If a file already
// exists, because it was shipped or the setup made it, it must equal the bundle's file, and is not removed after the
// shard.
import EventLoop
import Glibc
import JobFiles
import Model
import ScatterCore
import Wire

/// Sendable, because one thread at a time uses it.
final class PlacedBundle: @unchecked Sendable {
    let head: ShardBundle
    /// The paths of all its entries.
    private(set) var paths: [RawPath] = []
    private let headBytes: Int
    private let directory: String
    /// The paths that unpacking has created, without those below another such path. Removing them removes the bundle.
    private var roots: [PlacedPath] = []
    private var watch: DirectoryWatch?

    private var reader = TarReader()
    private var writer: TreeWriter?
    /// The number of zero bytes that must follow the last entry's content in the tar stream for `writer`.
    private var padding: Int = 0
    /// The existing file with which the content of the last entry is compared.
    private var compared: (descriptor: Int32, path: String)?

    /// Reads the bundle's header from a shard. Nil if the shard is not a bundle.
    init?(_ shard: ResultBuffer, in directory: String) {
        guard (try? shard.read(at: 0, limit: 1)) == [0],
            let beginning = try? shard.read(at: 0, limit: ShardBundle.byteLimit),
            let (head, count) = ShardBundle.decode(beginning[...])
        else { return nil }
        (self.head, headBytes, self.directory) = (head, count, directory)
    }

    deinit { endComparison() }

    /// Unpacks the bundle's files. Large files take long, so they are written on another thread, and the event loop
    /// stays in contact with the root.
    func unpack(_ shard: ResultBuffer, on loop: EventLoop) async throws(CoterieError) {
        guard shard.count > headBytes else { return }
        writer = try TreeWriter(into: directory, label: "the shard's files")
        defer { writer = nil }
        var offset = UInt64(headBytes)
        while case let bytes = try shard.read(at: offset, limit: 1 << 20), !bytes.isEmpty {
            offset += UInt64(bytes.count)
            try await loop.blocking { [self] in Result { () throws(CoterieError) in try take(bytes) } }.get()
        }
        try await loop.blocking { [self] in Result { () throws(CoterieError) in try finish() } }.get()
    }

    /// Removes the bundle's files. Returns those among them that the command has created or changed.
    func remove() -> [RawPath] {
        let written: [RawPath] = watch?.written() ?? []
        for root in roots where root.isInSameDirectory { (RawPath(directory) / root.path).remove() }
        return written
    }

    private func take(_ bytes: [UInt8]) throws(CoterieError) {
        reader.feed(bytes)
        while let event = try nextEvent() {
            switch event {
            case .entry(let entry): try begin(entry)
            case .content(let content):
                guard let compared else {
                    try writer?.take(content)
                    continue
                }
                guard try readSome(compared.descriptor, at: nil, limit: content.count).get() == content else {
                    throw PlacedBundle.conflict(compared.path)
                }
            }
        }
    }

    private func nextEvent() throws(CoterieError) -> TarReader.Event? {
        do { return try reader.next() } catch {
            throw CoterieError(.badInput, "the shard's files are damaged: \(error)")
        }
    }

    private func begin(_ entry: TarEntry) throws(CoterieError) {
        endComparison()
        guard isShippable(entry.path.pathComponents().joined(separator: "/")), !entry.path.isAbsolutePath else {
            throw CoterieError(.badInput, "invalid name for a shipped file: \(entry.path.debugDescription)")
        }
        paths.append(RawPath(entry.path.pathComponents().joined(separator: "/")))
        var path = RawPath()
        for name in entry.path.pathComponents() {
            path = path / RawPath(name)
            guard PathStatus(RawPath(directory) / path) == nil else { continue }
            if !isBelowLastRoot(path) { roots.append(PlacedPath(path, in: directory)) }
            try writer?.take([UInt8](repeating: 0, count: padding) + entry.header)
            padding = if case .file(let bytes) = entry.kind { TarEntry.padding(after: bytes) } else { 0 }
            return
        }
        guard isThere(entry) else { throw PlacedBundle.conflict(entry.path) }
    }

    private func isBelowLastRoot(_ path: RawPath) -> Bool {
        roots.last.map { path.c.starts(with: $0.path.c.dropLast() + [47]) } ?? false
    }

    /// Whether the file that already exists at the entry's path matches the entry. For a regular file, this checks the
    /// size and opens the file, and the content is compared as it arrives.
    private func isThere(_ entry: TarEntry) -> Bool {
        let path: String = directory + "/" + entry.path.pathComponents().joined(separator: "/")
        var (found, other): (stat, stat) = (stat(), stat())
        let isReachable: Bool = stat(path, &found) == 0
        switch entry.kind {
        case .directory: return isReachable && found.kind == S_IFDIR
        case .file(let bytes):
            guard isReachable, found.kind == S_IFREG, found.st_size == bytes else { return false }
            compared = (open(path, O_RDONLY | O_CLOEXEC), entry.path)
            return true
        case .link(let target):
            // The link's target may come later in the archive, so two dangling links count as equal.
            let parent: String = "/" + path.pathComponents().dropLast().joined(separator: "/")
            guard stat(parent + "/" + target, &other) == 0 else { return !isReachable }
            return isReachable && (found.st_dev, found.st_ino) == (other.st_dev, other.st_ino)
        case .hardLink, .special, .misnamed: return false
        }
    }

    private func endComparison() {
        if let compared, compared.descriptor >= 0 { close(compared.descriptor) }
        compared = nil
    }

    private func finish() throws(CoterieError) {
        guard reader.isComplete else { throw CoterieError(.badInput, "the shard's files are incomplete") }
        try writer?.take([UInt8](repeating: 0, count: padding) + TarEntry.end)
        try writer?.finish()
        watch = DirectoryWatch(RawPath(directory), roots: roots.map(\.path))
        watch?.written()
    }

    static func conflict(_ path: String) -> CoterieError {
        CoterieError(
            .badInput,
            "the input file would replace another \(path), which was shipped or made by the setup; "
                + "if you have edited it, submit a new job, because a retry keeps the old input "
                + "(jobs with --cache skip the shards whose input and shipped files are unchanged); otherwise rename one"
        )
    }
}
