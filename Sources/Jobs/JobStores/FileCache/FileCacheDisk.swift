// The entries of a node's file cache on disk. Each entry is a directory `files/NAME`. In it, `tree` holds the unpacked
// files, which pods mount as an overlay layer, and `info` describes them. An entry that also has a `listing` of its
// files can be updated in place to a later version of its archive. Confined to the cache's loop.
import EventLoop
import Glibc
import JobFiles
import Model
import Pods
import Replicas
import ScatterJobs
import Transport
import Wire

final class FileCacheDisk {
    struct Info: TaggedRecord, Sendable {
        var bytes = 0
        var movedTimes: [UInt64] = []
        /// The host's boot id when the entry was written. Entries are not synced, so they are valid only until the host
        /// restarts.
        var boot = ""
        /// The blobs of the entry's archive, if the entry has a listing.
        var blobs: [Blob] = []

        static var absent: Info { Info() }

        mutating func fields(_ field: inout FieldCoder) {
            field(1, &bytes)
            field(2, &movedTimes)
            field(3, &boot)
            field(4, &blobs)
        }
    }

    struct Entry {
        var info: Info
        var lastUsed: MonotonicTime
        /// The directory in which the entry is being written; nil once the entry is complete.
        var draft: String?
        /// The names that the entry's file has in pods. They would keep it on the disk.
        var links: Set<String> = []
    }

    private static let listingBytes: Int = 256 << 20

    private(set) var entries: [String: Entry] = [:]
    private let loop: EventLoop
    private let directory: String
    private let boot: String = textFile("/proc/sys/kernel/random/boot_id") ?? "\(UInt64.random(in: 0 ... .max))"
    /// The bytes of entries whose removal has not finished.
    private var leaving = 0
    private let hasRemoved = LoopCondition()

    init(loop: EventLoop, directory: String) {
        self.loop = loop
        self.directory = directory
        try? makeDirectory(directory, mode: 0o700)
        for name in directoryEntries(directory) {
            let info: Info? = try? Info(encoded: readFile("\(directory)/\(name)/info", limit: 16 << 20))
            if let info, info.boot == boot, !name.hasPrefix("tmp-") {
                entries[name] = Entry(info: info, lastUsed: loop.now)
            } else {
                discard("\(directory)/\(name)", bytes: 0)
            }
        }
    }

    var totalBytes: Int { DiskSpace(of: directory)?.total ?? 0 }

    /// The disk space that new entries may take. The node keeps a reserve of disk space free of stored job data. The
    /// cache may use half of that reserve, just as running shards may for their output.
    var room: Int {
        let drafts: Int = entries.values.reduce(0) { $0 + ($1.draft == nil ? 0 : $1.info.bytes) }
        return (DiskSpace(of: directory)?.free ?? 0) / 2 + DiskSpace.headroom(in: directory) / 2 + leaving - drafts
    }

    func isComplete(_ name: String) -> Bool { entries[name].map { $0.draft == nil } ?? false }

    /// Marks an entry as recently used, and returns the path of its overlay layer.
    func use(_ name: String) -> String {
        entries[name]?.lastUsed = loop.now
        return "\(directory)/\(name)/tree"
    }

    func note(link: String, to name: String) {
        if entries[name]?.links.insert(link) == nil { unlink(link) }
    }

    /// Reserves room for a new entry, and returns the directory for its layer.
    func begin(_ name: String, bytes: Int) throws(CoterieError) -> String {
        let draft: String = temporaryPath()
        try makeDirectory(draft + "/tree", mode: 0o755)
        entries[name] = Entry(info: Info(bytes: bytes), lastUsed: loop.now, draft: draft)
        return draft + "/tree"
    }

    /// Like ``begin(_:bytes:)``, but the new entry takes over the files of the entry `earlier`, which no pod may be
    /// using. Nil if that fails.
    func begin(_ name: String, from earlier: String) -> String? {
        let draft: String = temporaryPath()
        guard rename("\(directory)/\(earlier)", draft) == 0, let entry = entries.removeValue(forKey: earlier) else {
            return nil
        }
        entries[name] = Entry(info: entry.info, lastUsed: loop.now, draft: draft)
        return draft + "/tree"
    }

    /// The listing of the files that this unfinished entry has taken over from an earlier entry.
    func listing(of name: String) async -> TreeListing? {
        guard let draft = entries[name]?.draft else { return nil }
        return await loop.blocking {
            try? TreeListing(encoded: readFile(draft + "/listing", limit: FileCacheDisk.listingBytes))
        }
    }

    /// - Parameter archive: the unpacked archive; nil if the entry is the result of a setup.
    func complete(_ name: String, archive: (blobs: [Blob], outcome: TreeRevision.Outcome)? = nil)
        async throws(CoterieError)
    {
        guard let entry = entries[name], let draft = entry.draft else {
            throw CoterieError(.failed, "the entry has been removed")
        }
        var info = Info(movedTimes: archive?.outcome.times.moved ?? [], boot: boot)
        // Write a listing only for an archive of several blobs. An update saves work only for unchanged blobs, and if
        // an archive has just one blob, any edit changes it.
        if let (blobs, outcome) = archive, blobs.count > 1, let listing = outcome.listing {
            let isWritten: Bool = await loop.blocking { FileCacheDisk.write(listing.encoded, to: draft + "/listing") }
            if isWritten { info.blobs = blobs }
        }
        if let growth = archive?.outcome.growth {
            info.bytes = max(0, entry.info.bytes + growth)
        } else {
            info.bytes = await loop.blocking { Int(clamping: diskUsage(draft)) }
        }
        guard FileCacheDisk.write(info.encoded, to: draft + "/info"), rename(draft, "\(directory)/\(name)") == 0 else {
            throw writeFailure("cannot write \(draft)")
        }
        entries[name] = Entry(info: info, lastUsed: loop.now)
    }

    private static func write(_ bytes: [UInt8], to path: String) -> Bool {
        let file: Int32 = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0o600)
        defer { if file >= 0 { close(file) } }
        return file >= 0 && writeAll(file, bytes) == nil
    }

    func remove(_ name: String) {
        guard let entry = entries.removeValue(forKey: name) else { return }
        if let draft = entry.draft { return discard(draft, bytes: 0) }
        for link in entry.links { unlink(link) }
        // Rename the directory first, because its name may be needed again before the files are deleted.
        let old: String = "\(directory)/\(name)"
        let new: String = temporaryPath()
        discard(rename(old, new) == 0 ? new : old, bytes: entry.info.bytes)
    }

    /// Waits until the files of removed entries are deleted, if new entries need their space.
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
