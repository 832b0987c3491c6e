// The entries of a node's file cache, in `files/NAME`: `tree` is a layer of an overlay, and `info` describes it. Confined to the cache's loop.
import Content
import EventLoop
import Glibc
import Model
import Pods
import Replicas
import ScatterJobs
import Transport

final class FileCacheDisk {
    struct Info: TaggedRecord, Sendable {
        var bytes = 0
        var movedTimes: [UInt64] = []
        /// Entries are not synced, so they last only until the host restarts.
        var boot = ""

        static var absent: Info { Info() }

        mutating func fields(_ field: inout FieldCoder) {
            field(1, &bytes)
            field(2, &movedTimes)
            field(3, &boot)
        }
    }

    struct Entry {
        var info: Info
        var lastUsed: MonotonicTime
        /// The directory in which it is being written; nil once it is complete.
        var draft: String?
    }

    private(set) var entries: [String: Entry] = [:]
    private let loop: EventLoop
    private let directory: String
    private let boot: String = textFile("/proc/sys/kernel/random/boot_id") ?? "\(UInt64.random(in: 0 ... .max))"
    /// The bytes of entries whose removal has not finished.
    private var leaving = 0
    private let hasRemoved = LoopCondition()

    init(loop: EventLoop, directory: String) {
        (self.loop, self.directory) = (loop, directory)
        try? makeDirectory(directory, mode: 0o700)
        for name in ContentStore.names(in: directory) {
            let info: Info? = try? Info(encoded: readFile("\(directory)/\(name)/info", limit: 16 << 20))
            if let info, info.boot == boot, !name.hasPrefix("tmp-") {
                entries[name] = Entry(info: info, lastUsed: loop.now)
            } else {
                discard("\(directory)/\(name)", bytes: 0)
            }
        }
    }

    var totalBytes: Int { DiskSpace(of: directory)?.total ?? 0 }

    /// What new entries may take: the cache may use half of the disk's reserve, as the output of shards does.
    var room: Int {
        let drafts: Int = entries.values.reduce(0) { $0 + ($1.draft == nil ? 0 : $1.info.bytes) }
        return (DiskSpace(of: directory)?.free ?? 0) / 2 + DiskSpace.headroom(in: directory) / 2 + leaving - drafts
    }

    func isComplete(_ name: String) -> Bool { entries[name].map { $0.draft == nil } ?? false }

    /// The layer of an entry, which counts as used now.
    func use(_ name: String) -> String {
        entries[name]?.lastUsed = loop.now
        return "\(directory)/\(name)/tree"
    }

    /// Reserves room for a new entry, and returns the directory for its layer.
    func begin(_ name: String, bytes: Int) throws(CoterieError) -> String {
        let draft: String = temporaryPath()
        try makeDirectory(draft + "/tree", mode: 0o755)
        entries[name] = Entry(info: Info(bytes: bytes), lastUsed: loop.now, draft: draft)
        return draft + "/tree"
    }

    func complete(_ name: String, movedTimes: [UInt64] = []) async throws(CoterieError) {
        guard let draft = entries[name]?.draft else { throw CoterieError(.failed, "the entry has been removed") }
        let bytes: Int = await loop.blocking { Int(clamping: diskUsage(draft)) }
        let info = Info(bytes: bytes, movedTimes: movedTimes, boot: boot)
        let file: Int32 = open(draft + "/info", O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0o600)
        defer { if file >= 0 { close(file) } }
        guard file >= 0, writeAll(file, info.encoded) == nil, rename(draft, "\(directory)/\(name)") == 0 else {
            throw writeFailure("cannot write \(draft)")
        }
        entries[name] = Entry(info: info, lastUsed: loop.now)
    }

    func remove(_ name: String) {
        guard let entry = entries.removeValue(forKey: name) else { return }
        if let draft = entry.draft { return discard(draft, bytes: 0) }
        // The name may be needed again before the files are gone.
        let (old, new): (String, String) = ("\(directory)/\(name)", temporaryPath())
        discard(rename(old, new) == 0 ? new : old, bytes: entry.info.bytes)
    }

    /// Waits for the files of removed entries to go, if new entries need their room.
    func awaitRemovals() async { while leaving > max(room, 0) { await hasRemoved.wait() } }

    private func temporaryPath() -> String { "\(directory)/tmp-\(UInt64.random(in: 0 ... .max))" }

    private func discard(_ path: String, bytes: Int) {
        leaving += bytes
        loop.blocking {
            removeTree(path)
        } then: { [self] _ in
            leaving -= bytes
            hasRemoved.signal()
        }
    }
}
