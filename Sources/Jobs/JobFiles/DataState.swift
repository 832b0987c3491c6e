// Identifies data of this machine without reading it: by the device, inode, size and times of its files. A program can
// restore a modification time, but not a change time.
import Glibc
import Model
import Wire

/// Calls block.
package struct DataState: Sendable {
    /// A file's times advance in steps, of two seconds on FAT. So a file that is younger than this could be written again
    /// without a trace.
    private static let settlingNanoseconds: Int64 = 2_100_000_000
    /// Opening a file costs about as much as reading this many bytes.
    private static let openingBytes: Int = 4 << 10
    /// Below this ``effort``, reading and sending everything is as quick as avoiding that.
    package static let worthwhileEffort: Int = 1 << 20

    private var writer: ByteWriter = ByteWriter()
    private let settledBefore: Int64
    /// Whether any later write will give another state.
    private(set) var isSettled: Bool = true
    /// False if a file is missing, or is something like a pipe, which must not be read twice.
    package private(set) var isRepeatable: Bool = true
    /// The total size of the files, and the cost of reading them, in bytes.
    package private(set) var bytes: Int = 0
    package private(set) var effort: Int = 0

    /// - Parameter details: everything besides the files on which a value for this state depends.
    package init(_ details: [UInt8]) {
        var now: timespec = timespec()
        clock_gettime(CLOCK_REALTIME, &now)
        settledBefore = now.nanoseconds - DataState.settlingNanoseconds
        writer.slice(details)
    }

    var identity: [UInt8] { writer.bytes }

    package func isSame(as other: DataState) -> Bool { identity == other.identity }

    package mutating func add(file path: String) { add(fileStatus(path, followingLinks: true)) }

    package mutating func add(_ source: InputSource) { add(source.status) }

    package mutating func add(_ files: some Sequence<TreeFile>) {
        for file in files {
            let entry: TarEntry = file.entry
            writer.string(entry.path)
            writer.u32(entry.mode)
            writer.optional(entry.modified) { $0.i64($1) }
            switch (entry.kind, file.source) {
            case (.file, .path(let path)):
                writer.u8(1)
                add(fileStatus(path))
            case (.file, .bytes(let content)):
                writer.u8(2)
                writer.slice(content)
                bytes += content.count
            default:
                writer.u8(3)
                writer.slice(entry.header)
            }
        }
    }

    package mutating func add(_ other: DataState) {
        writer.slice(other.identity)
        (isSettled, isRepeatable) = (isSettled && other.isSettled, isRepeatable && other.isRepeatable)
        (bytes, effort) = (bytes + other.bytes, effort + other.effort)
    }

    private mutating func add(_ info: stat?) {
        guard let info, info.kind == S_IFREG else { return (isSettled, isRepeatable) = (false, false) }
        let changed: Int64 = info.st_ctim.nanoseconds
        for number in [UInt64(info.st_dev), UInt64(info.st_ino)] { writer.u64(number) }
        for number in [Int64(info.st_size), info.modified, changed] { writer.i64(number) }
        isSettled = isSettled && max(info.modified, changed) < settledBefore
        bytes += Int(info.st_size)
        effort += max(Int(info.st_size), DataState.openingBytes)
    }
}
