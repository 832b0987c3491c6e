// Keeps Python from using stale bytecode. Python treats cached bytecode as current if the source file has the same size
// and modification time, to the second. Two shards can easily bring different source files that agree in both. Removing
// the cache would recompile every module for every shard. So the cached files get the flags of PEP 552, which make
// Python compare a hash of the source instead. The files contain no valid hash yet, so Python compiles each module once
// more, and keeps the flags.
import Glibc
import JobFiles

struct PythonBytecode {
    /// A file begins with two bytes for the version, CR LF, and the flags.
    private static let flagsOffset: Int = 4
    private static let checksSourceHash: UInt8 = 0b11
    /// The first bytecode version with flags, that of Python 3.7. Python 2 has higher version numbers, but it never
    /// writes a `__pycache__` directory.
    private static let firstVersionWithFlags: Int = 3_392
    /// A directory that has changed within this many nanoseconds may change again without getting a new timestamp.
    private static let clockTick: Int64 = 20_000_000

    /// Whether anything but bytecode is removed from a cache, and then the cache itself if it is empty.
    private let removesOthers: Bool
    private var seen: [RawPath: PathStatus] = [:]

    init(removesOthers: Bool = false) { self.removesOthers = removesOthers }

    /// Sets the flags of each `.pyc` file in a `__pycache__` directory, and removes the files that cannot take them.
    /// Blocks.
    mutating func requireSourceHashes(in cache: RawPath) {
        guard let stamp = PathStatus(cache), stamp.isDirectory, stamp != seen[cache] else { return }
        if ArrivalTimes.fileClock - stamp.changed > PythonBytecode.clockTick { seen[cache] = stamp }
        for name in cache.entries() where (removesOthers || name.text.hasSuffix(".pyc")) && !keeps(cache / name) {
            (cache / name).remove()
        }
        if removesOthers { rmdir(cache.c) }
    }

    /// Sets the flags of one file in a `__pycache__` directory. False if it is no bytecode that can take them.
    func keeps(_ file: RawPath) -> Bool { file.text.hasSuffix(".pyc") && PythonBytecode.setFlags(of: file) }

    private static func setFlags(of path: RawPath) -> Bool {
        let file: Int32 = open(path.c, O_RDWR | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK)
        guard file >= 0 else { return false }
        defer { close(file) }
        guard let head = try? readSome(file, at: 0, limit: flagsOffset + 1).get(), head.count > flagsOffset,
            Int(head[0]) | Int(head[1]) << 8 >= firstVersionWithFlags
        else { return false }
        return head[flagsOffset] == checksSourceHash || pwrite(file, [checksSourceHash], 1, off_t(flagsOffset)) == 1
    }
}
