// A directory of immutable files, called blobs, each named by its SHA-256 hash. Images and scatter jobs keep their data
// in such directories. A file is written under a temporary name and renamed once it is complete and synced, so several
// threads or processes may add at the same time. Every call blocks.
import EventLoop
import Glibc
import Model
import Security
import Transport

public struct ContentStore: Sendable {
    /// A file of the store, or the remains of an interrupted write.
    public struct Entry: Sendable {
        public var name: String
        public var size: UInt64
        public var ageSeconds: Int
        /// The inode number, which is equal for all hard links to one file.
        public var inode: UInt64
    }

    public let directory: String

    /// The directory is created with the first blob.
    public init(directory: String) { self.directory = directory }

    public func path(_ digest: ContentDigest) -> String { directory + "/" + digest.digits }

    /// Begins to write a blob. The blob appears in the store when ``NewBlob/finish()`` has returned.
    public func add(_ digest: ContentDigest, size: UInt64) throws(CoterieError) -> NewBlob {
        try NewBlob(digest, size: size, in: self, isVerified: false)
    }

    /// The path of a blob, or of the file to which a call of ``add(_:size:)`` has written it last; nil if there is none.
    public func path(ofArriving digest: ContentDigest) -> String? {
        let partial: [Entry] = entries.filter { $0.name.hasSuffix("-" + digest.digits) }
        guard access(path(digest), F_OK) != 0 else { return path(digest) }
        return partial.min { $0.ageSeconds < $1.ageSeconds }.map { directory + "/" + $0.name }
    }

    /// Stores bytes whose digest the caller has just computed.
    public func put(_ bytes: [UInt8], digest: ContentDigest) throws(CoterieError) {
        let blob = try NewBlob(digest, size: UInt64(bytes.count), in: self, isVerified: true)
        try blob.write(bytes)
        try blob.finish()
    }

    /// Writes a new blob directly under its final name, without syncing it, so that the caller can ``sync(_:)`` the
    /// file and the directories in parallel. A crash before those syncs can leave a damaged file, so nothing may rely
    /// on this copy until then. Returns false if the file exists or cannot be written; use ``put(_:digest:)`` in that
    /// case.
    public func putUnsynced(_ bytes: [UInt8], digest: ContentDigest) -> Bool {
        if access(directory, F_OK) != 0 { try? makeDirectory(directory, mode: 0o700) }
        let descriptor: Int32 = open(path(digest), O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0o600)
        guard descriptor >= 0 else { return false }
        defer { close(descriptor) }
        guard writeAll(descriptor, bytes) == nil else {
            remove(digest.digits)
            return false
        }
        return true
    }

    /// Hard-links a blob from another store on the same file system into this store. The caller syncs the link.
    public func link(_ digest: ContentDigest, from other: ContentStore) throws(CoterieError) {
        if access(directory, F_OK) != 0 { try makeDirectory(directory, mode: 0o700) }
        guard Glibc.link(other.path(digest), path(digest)) == 0 else {
            throw CoterieError(.failed, "cannot link \(path(digest)): \(errnoText())")
        }
        utimes(path(digest), nil)
    }

    public static func sync(_ path: String) throws(CoterieError) {
        let descriptor: Int32 = open(path, O_RDONLY | O_CLOEXEC)
        defer { if descriptor >= 0 { close(descriptor) } }
        guard descriptor >= 0, fsync(descriptor) == 0 else {
            throw CoterieError(.failed, "cannot sync \(path): \(errnoText())")
        }
    }

    /// The content of a blob; nil if it is missing. A blob that is damaged or unreadable is removed, so that it is
    /// fetched again from another copy.
    /// - Parameter isKnownSound: a fast check of the content. If it returns true, the content is not hashed.
    public func get(
        _ digest: ContentDigest, limit: Int, staysCached: Bool = true, isKnownSound: ([UInt8]) -> Bool = { _ in false }
    ) -> [UInt8]? {
        let descriptor = open(path(digest), O_RDONLY | O_CLOEXEC)
        guard descriptor >= 0 else { return nil }
        defer { close(descriptor) }
        var info = stat()
        let size = fstat(descriptor, &info) == 0 ? min(Int(info.st_size), limit) : 0
        let bytes = [UInt8](unsafeUninitializedCapacity: size) { buffer, filled in
            while filled < size {
                let count = read(descriptor, buffer.baseAddress?.advanced(by: filled), size - filled)
                if count < 0 && errno == EINTR { continue }
                guard count > 0 else { return }
                filled += count
            }
        }
        if !staysCached { posix_fadvise(descriptor, 0, 0, POSIX_FADV_DONTNEED) }
        if isKnownSound(bytes) { return bytes }
        guard let found = try? ContentHasher.digest(of: bytes) else { return nil }
        if found != digest { remove(digest.digits) }
        return found == digest ? bytes : nil
    }

    public func remove(_ name: String) { unlink(directory + "/" + name) }

    public func removeAll() {
        for name in directoryEntries(directory) { remove(name) }
        rmdir(directory)
    }

    public var entries: [Entry] {
        let now = time(nil)
        return directoryEntries(directory).compactMap { name in
            var info = stat()
            guard lstat(directory + "/" + name, &info) == 0 else { return nil }
            return Entry(
                name: name, size: UInt64(clamping: info.st_size), ageSeconds: now - info.st_mtim.tv_sec,
                inode: UInt64(info.st_ino))
        }
    }

    public static func temporaryPath(in directory: String) -> String {
        "\(directory)/.new-\(getpid())-\(hexadecimal(UInt64.random(in: 0 ... .max)))"
    }
}
