// Python takes cached bytecode for current if its source has the same size and the same second as before. The files of two shards
// often have. Removing the cache would compile every module for every shard. So its files get the flags of PEP 552, with which Python
// compares a hash of the source instead. They have no such hash yet, so Python compiles each once more, and keeps the flags.
import Glibc
import JobFiles

struct PythonBytecode {
    /// A file begins with two bytes for the version, CR LF, and the flags.
    private static let flagsOffset: Int = 4
    private static let checksSourceHash: UInt8 = 0b11
    /// From Python 3.7 on. The versions of Python 2 are higher, and it has no such directory.
    private static let firstVersionWithFlags: Int = 3_392
    /// A directory that has changed within this many nanoseconds may change again without a new time.
    private static let clockTick: Int64 = 20_000_000

    private var seen: [RawPath: FileStamp] = [:]

    /// Blocks.
    mutating func requireSourceHashes(in cache: RawPath) {
        guard let stamp = FileStamp(cache), stamp.isDirectory, stamp != seen[cache] else { return }
        if ArrivalTimes.fileClock - stamp.changed > PythonBytecode.clockTick { seen[cache] = stamp }
        for name in cache.entries() where name.text.hasSuffix(".pyc") && !PythonBytecode.setFlags(of: cache / name) {
            (cache / name).remove()
        }
    }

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
