// The job data on this node's disk, and the budget that bounds it. Each blob is a file `content/KEY/DIGEST`, where KEY
// identifies the job. Jobs of one owner share a blob by hard links, so the blob is deleted with the last of those jobs.
// `.pieces-DIGEST` lists the blob's pieces, the parts that later uploads can reuse. That list is not synced, because it
// is only a hint. Confined to the content store's event loop.
import Content
import EventLoop
import Glibc
import Model
import Protocol
import Replicas
import ScatterCore
import ScatterJobs
import Security
import Transport
import Wire

final class ContentDisk {
    /// How long a file that no job's record names is kept, because the commit that names it may still be pending.
    static let timeout = TimeSpan.seconds(600)

    private static let listPrefix = ".pieces-"
    /// Below this size, the syncs dominate the time of a write, so they are run concurrently.
    private static let smallBytes = 64 << 10

    private struct File {
        var blob: StoredBlob
        var oldAt: MonotonicTime
        var isLeaving: Bool = false
        var mark: CheckpointMark?

        var size: Int { blob.size }
    }

    let budget: Int
    /// Emptied when transfers pause.
    var frames: RecentFrames = RecentFrames()
    private let loop: EventLoop
    private let directory: String
    private var files: [UInt64: [String: File]] = [:]
    /// The jobs that have a file, by its name.
    private var jobsByName: [String: Set<UInt64>] = [:]
    /// The disk usage, including writes in progress.
    private var usage: DiskUsage = DiskUsage()
    private var owners: [UInt64: String] { usage.owners }
    /// The jobs that have gained or lost a file since ``takeTouched()``.
    private var touched: Set<UInt64> = []
    private var index = PieceIndex()
    /// The jobs whose directories are known to be durable.
    private var synced: Set<UInt64> = []
    /// The jobs whose files from before the start have not been searched for the marks of checkpoints.
    private var unsearched: Set<UInt64> = []
    /// The last read or write since memory was returned to the system.
    private var transferredAt: MonotonicTime?

    /// - Parameter budget: nil for a quarter of the file system.
    init(loop: EventLoop, directory: String, budget: Int?) {
        self.loop = loop
        self.directory = directory
        try? makeDirectory(directory, mode: 0o700)
        self.budget = budget ?? StorageShares.defaultBudget(ofFileSystem: DiskSpace(of: directory)?.total ?? 0)
        var blobs: [UInt64: StoredBlob] = [:]
        for name in directoryEntries(directory) {
            guard let key = UInt64(name, radix: 16) else { continue }
            files[key] = [:]
            unsearched.insert(key)
            for entry in store(key).entries where !entry.name.hasPrefix(ContentDisk.listPrefix) {
                let left = ContentDisk.timeout - .seconds(Int64(clamping: min(max(entry.ageSeconds, 0), 86_400)))
                let same: StoredBlob? = blobs[entry.inode]?.name == entry.name ? blobs[entry.inode] : nil
                let blob: StoredBlob = same ?? StoredBlob(name: entry.name, size: Int(clamping: entry.size))
                blobs[entry.inode] = blob
                add(blob, to: key, oldAt: loop.now + max(left, .zero))
            }
        }
        loop.spawn { [self, blobs] in for blob in blobs.values { await readPieces(of: blob) } }
    }

    private func store(_ key: UInt64) -> ContentStore { ContentStore(directory: directory + "/" + hexadecimal(key)) }

    func takeTouched() -> Set<UInt64> {
        defer { touched = [] }
        return touched
    }

    /// - Parameter keys: the keys of the jobs whose files are listed; nil for all jobs.
    func stored(of keys: Set<UInt64>? = nil) -> [UInt64: [String: ContentPlan.Stored]] {
        let now = loop.now
        let wanted: [UInt64: [String: File]] =
            keys.map { keys in Dictionary(uniqueKeysWithValues: keys.compactMap { key in files[key].map { (key, $0) } })
            } ?? files
        return wanted.mapValues {
            $0.mapValues { ContentPlan.Stored(size: $0.size, isOld: $0.oldAt <= now, mark: $0.mark) }
        }
    }

    /// Reads the marks of the files that were there at the start, for those of these jobs that have checkpoints.
    func findMarks(in jobs: ScatterJobMachine) async {
        for key in unsearched {
            guard let job = jobs.job(withKey: key) else {
                if files[key] == nil { unsearched.remove(key) }
                continue
            }
            unsearched.remove(key)
            guard job.spec.checkpoint != nil, let names = files[key].map({ Array($0.keys) }) else { continue }
            let directory: String = store(key).directory
            let marks: [CheckpointMark?] = await loop.blocking {
                names.map { name in
                    ContentDisk.read(0..<CheckpointMark.size, of: directory + "/" + name)
                        .flatMap { CheckpointMark(beginning: $0[...], ofJob: key) }
                }
            }
            for (name, mark) in zip(names, marks) { files[key]?[name]?.mark = mark }
            touched.insert(key)
        }
    }

    func note(owner: String, of key: UInt64) { if files[key] != nil { usage.note(owner: owner, of: key) } }

    // MARK: - Room

    var room: StoreRoom {
        StoreRoom(
            budget: budget, used: usage.total, byOwner: usage.byOwner, headroom: DiskSpace.headroom(in: directory))
    }

    /// The limits that these bytes would exceed, and by how much.
    func shortages(of size: Int, owner: String, as contentClass: ContentClass) -> [StorageShares.Shortage] {
        room.shortages(of: size, owner: owner, percent: contentClass.percent)
    }

    func bytes(ofJobs isCounted: (UInt64) -> Bool) -> Int {
        usage.byJob.reduce(0) { $0 + (isCounted($1.key) ? $1.value : 0) }
    }

    /// Why `size` more bytes of input would not fit even if the node held only the data that this job still needs; nil
    /// if they would fit.
    /// - Parameter sources: the size of the other jobs' results on this node that this job still has to read as its
    ///   input.
    func lastingRefusal(of size: Int, for job: ScatterJob, sources: Int) -> String? {
        let passing: Set<String> = Set(job.passingDigests.map(\.digits))
        let needed: Int = (files[job.key] ?? [:]).reduce(0) { $0 + (passing.contains($1.key) ? 0 : $1.value.size) }
        let limit: Int = StorageShares(budget: budget, owner: job.owner).inputLimit
        guard needed + sources + size > limit else { return nil }
        return "it has room for \(limit >> 20) MiB of input"
            + (sources > 0 ? ", and the job's sources take \(sources >> 20)" : "")
    }

    // MARK: - Giving up copies

    /// Makes a file old, so that it can go as soon as the record no longer lists it here. A later write renews it.
    func age(_ digest: ContentDigest, key: UInt64) {
        files[key]?[digest.digits]?.oldAt = .zero
    }

    /// Whether another node may rely on this copy.
    func confirm(_ digest: ContentDigest, key: UInt64) async -> Bool {
        await read(digest, key: key) != nil && files[key]?[digest.digits]?.isLeaving == false
    }

    /// Removes an old file if `isReplaced` finds enough other copies. Meanwhile the node confirms this copy to nobody,
    /// so two nodes never remove theirs in reliance on each other.
    func giveUp(_ digest: ContentDigest, key: UInt64, if isReplaced: () async -> Bool) async {
        let name: String = digest.digits
        files[key]?[name]?.isLeaving = true
        guard await isReplaced(), let file = files[key]?[name], file.isLeaving, file.oldAt <= loop.now else {
            files[key]?[name]?.isLeaving = false
            return
        }
        await remove([name], key: key)
    }

    // MARK: - Files

    /// Returns the memory of past transfers to the operating system once transfers have paused.
    func restIfIdle() {
        guard let last = transferredAt, loop.now - last > .seconds(2) else { return }
        transferredAt = nil
        frames = RecentFrames()
        loop.blocking(trimHeap) { _ in }
    }

    /// Stores a blob durably for a job. Returns true if the file is new.
    /// - Parameter isRecorded: if true, the file is synced before it gets its final name. The job's record already
    ///   lists this copy, so a crash must not leave a partial file.
    @discardableResult
    func write(
        _ bytes: [UInt8], _ digest: ContentDigest, key: UInt64, owner: String, pieces: [ContentPiece] = [],
        isRecorded: Bool = false
    ) async throws(CoterieError) -> Bool {
        files[key] = files[key] ?? [:]
        touched.insert(key)
        usage.note(owner: owner, of: key)
        usage.add(bytes.count, to: key)
        defer { usage.add(-bytes.count, to: key) }
        let store: ContentStore = store(key)
        let isSmall: Bool = bytes.count < ContentDisk.smallBytes && !isRecorded
        let (checksum, isSynced): (UInt32, Bool) = try await loop.blocking {
            Result { () throws(CoterieError) -> (UInt32, Bool) in
                let isWritten: Bool = isSmall && store.putUnsynced(bytes, digest: digest)
                if !isWritten { try store.put(bytes, digest: digest) }
                return (CRC32C.transient(bytes), !isWritten)
            }
        }.get()
        transferredAt = loop.now
        try await sync(digest, key: key, isSynced: isSynced)
        let isNew: Bool = files[key]?[digest.digits] == nil
        let blob = StoredBlob(name: digest.digits, size: bytes.count, checksum: checksum)
        add(blob, to: key, oldAt: loop.now + ContentDisk.timeout)
        files[key]?[blob.name]?.mark = CheckpointMark(beginning: bytes[...], ofJob: key)
        await record(pieces, of: blob, key: key)
        return isNew
    }

    /// Syncs a new file and its parent directories concurrently. If that fails, the file is removed.
    /// - Parameter isSynced: if true, the file and its own directory are skipped, because they are already synced.
    private func sync(_ digest: ContentDigest, key: UInt64, isSynced: Bool = false) async throws(CoterieError) {
        let store: ContentStore = store(key)
        let paths: [String] =
            (isSynced ? [] : [store.path(digest), store.directory]) + (synced.contains(key) ? [] : [directory])
        let syncs: [LoopFuture<Void>] = paths.map { path in
            LoopFuture(on: loop) { [loop] () throws(CoterieError) in
                try await loop.blocking { Result { () throws(CoterieError) in try ContentStore.sync(path) } }.get()
            }
        }
        do throws(CoterieError) { for sync in syncs { try await sync.value() } } catch {
            if files[key]?[digest.digits] == nil { await loop.blocking { store.remove(digest.digits) } }
            throw error
        }
        synced.insert(key)
    }

    /// Reads a blob. Nil if the blob is missing or damaged. A large blob is usually read only once, so it is dropped
    /// from the page cache unless `staysCached` is set.
    func read(_ digest: ContentDigest, key: UInt64, staysCached: Bool = false) async -> [UInt8]? {
        let shared: StoredBlob? = files[key]?[digest.digits]?.blob
        if let bytes = await readOwn(digest, key: key, staysCached: staysCached) { return bytes }
        // If the file is damaged, remove its hard links in other jobs too, or it would be given to later jobs again.
        for other in shared?.jobs ?? [] where other != key {
            guard await readOwn(digest, key: other, staysCached: false) == nil else { break }
        }
        return nil
    }

    /// Reads byte ranges of blobs. An element is nil if its blob is missing or damaged.
    func read(_ slices: [BlobSlice], key: UInt64) async -> [[UInt8]?] {
        let directory: String = store(key).directory
        let present: [Bool] = slices.map { files[key]?[$0.digest.digits] != nil }
        let found: [[UInt8]?] = await loop.blocking {
            zip(slices, present).map { slice, isPresent in
                let range: Range<Int> = slice.offset..<slice.offset + slice.count
                let bytes: [UInt8]? =
                    isPresent ? ContentDisk.read(range, of: directory + "/" + slice.digest.digits) : nil
                return bytes.flatMap { slice.matches($0[...]) ? $0 : nil }
            }
        }
        transferredAt = loop.now
        for digest in Set(slices.indices.filter { present[$0] && found[$0] == nil }.map { slices[$0].digest }) {
            _ = await read(digest, key: key)
        }
        return found
    }

    /// Reads a byte range of a file. Nil if the file cannot be opened. Blocks.
    private static func read(_ range: Range<Int>, of path: String) -> [UInt8]? {
        let descriptor: Int32 = open(path, O_RDONLY | O_CLOEXEC)
        guard descriptor >= 0 else { return nil }
        defer { close(descriptor) }
        return [UInt8](unsafeUninitializedCapacity: range.count) { buffer, filled in
            filled = max(0, pread(descriptor, buffer.baseAddress, range.count, off_t(range.lowerBound)))
        }
    }

    private func readOwn(_ digest: ContentDigest, key: UInt64, staysCached: Bool) async -> [UInt8]? {
        guard let file = files[key]?[digest.digits] else { return nil }
        let store: ContentStore = store(key)
        let size: Int = file.size
        let checksum: UInt32? = file.blob.checksum
        let bytes = await loop.blocking {
            store.get(digest, limit: Blob.largestBytes, staysCached: staysCached || size < 1 << 20) { bytes in
                bytes.count == size && checksum == CRC32C.transient(bytes)
            }
        }
        transferredAt = loop.now
        if bytes == nil, access(store.path(digest), F_OK) != 0 { forget(digest.digits, key) }
        return bytes
    }

    /// Whether each blob has a file. Damage is found only by reading.
    func has(_ digests: [ContentDigest], key: UInt64) async -> [Bool] {
        let store = store(key)
        let paths: [String?] = digests.map { files[key]?[$0.digits] == nil ? nil : store.path($0) }
        return await loop.blocking {
            paths.map { path in path.map { access($0, F_OK) == 0 || errno != ENOENT } ?? false }
        }
    }

    func remove(_ names: [String], key: UInt64, isJobGone: Bool = false) async {
        for name in names { forget(name, key) }
        if isJobGone {
            for name in (files[key] ?? [:]).keys { forget(name, key) }
            files[key] = nil
            usage.remove(key)
            synced.remove(key)
        }
        let store: ContentStore = store(key)
        let all: [String] = names + names.map { ContentDisk.listPrefix + $0 }
        await loop.blocking { if isJobGone { store.removeAll() } else { all.forEach(store.remove) } }
    }

    private func add(_ blob: StoredBlob, to key: UInt64, oldAt: MonotonicTime) {
        forget(blob.name, key)
        touched.insert(key)
        if blob.jobs.isEmpty { usage.add(blob.size, to: key) }
        blob.jobs.append(key)
        jobsByName[blob.name, default: []].insert(key)
        files[key, default: [:]][blob.name] = File(blob: blob, oldAt: oldAt)
    }

    private func forget(_ name: String, _ key: UInt64) {
        guard let blob = files[key]?.removeValue(forKey: name)?.blob, let charged = blob.jobs.first else { return }
        touched.insert(key)
        jobsByName[name]?.remove(key)
        if jobsByName[name]?.isEmpty == true { jobsByName[name] = nil }
        usage.add(-blob.size, to: charged)
        blob.jobs.removeAll { $0 == key }
        if let next = blob.jobs.first { usage.add(blob.size, to: next) } else { index.remove(blob) }
    }

    // MARK: - Reuse

    /// Hard-links a blob that another job of the same owner has into this job. Returns the blob's size; nil if this
    /// node has no undamaged copy.
    func adopt(_ digest: ContentDigest, key: UInt64, owner: String, pieces: [ContentPiece]) async -> Int? {
        let name: String = digest.digits
        let other: UInt64? = jobsByName[name]?.first { owners[$0] == owner }
        guard let source = files[key]?[name] == nil ? other : key, let blob = files[source]?[name]?.blob,
            await read(digest, key: source, staysCached: true) != nil
        else { return nil }
        if files[key]?[name] == nil {
            files[key] = files[key] ?? [:]
            touched.insert(key)
            usage.note(owner: owner, of: key)
            let from: ContentStore = store(source)
            let to: ContentStore = store(key)
            let isLinked: Bool = await loop.blocking {
                guard (try? to.link(digest, from: from)) != nil else { return false }
                let list: String = "/" + ContentDisk.listPrefix + name
                Glibc.link(from.directory + list, to.directory + list)
                return true
            }
            guard isLinked, (try? await sync(digest, key: key)) != nil else { return nil }
            add(blob, to: key, oldAt: .zero)
        }
        files[key]?[name]?.oldAt = loop.now + ContentDisk.timeout
        if blob.pieces.isEmpty { await record(pieces, of: blob, key: key) }
        return blob.size
    }

    /// Hard-links committed blobs of another job into this job durably, without reading them. Returns for each digest
    /// whether this job now has the blob.
    /// - Parameter source: 0 for any job of the owner.
    func link(_ digests: [ContentDigest], from source: UInt64, to key: UInt64, owner: String) async -> [Bool] {
        var new: [ContentDigest: StoredBlob] = [:]
        var stores: [ContentDigest: ContentStore] = [:]
        for digest in digests where files[key]?[digest.digits] == nil {
            guard let lender = source == 0 ? jobsByName[digest.digits]?.first(where: { owners[$0] == owner }) : source,
                let blob = files[lender]?[digest.digits]?.blob
            else { continue }
            (new[digest], stores[digest]) = (blob, store(lender))
        }
        if !new.isEmpty {
            let to: ContentStore = store(key)
            let top: String = directory
            let linked: [ContentDigest] = await loop.blocking { [stores] in
                let linked: [ContentDigest] = stores.compactMap { (try? to.link($0, from: $1)) == nil ? nil : $0 }
                guard [to.directory, top].allSatisfy({ (try? ContentStore.sync($0)) != nil }) else {
                    for digest in linked { to.remove(digest.digits) }
                    return []
                }
                return linked
            }
            files[key] = files[key] ?? [:]
            touched.insert(key)
            usage.note(owner: owner, of: key)
            for digest in linked { if let blob = new[digest] { add(blob, to: key, oldAt: .zero) } }
        }
        for digest in digests { files[key]?[digest.digits]?.oldAt = loop.now + ContentDisk.timeout }
        return digests.map { files[key]?[$0.digits] != nil }
    }

    /// Indexes a blob's pieces and saves their list. The list is not synced: if it is lost, clients just send these
    /// pieces again.
    private func record(_ pieces: [ContentPiece], of blob: StoredBlob, key: UInt64) async {
        guard !pieces.isEmpty, pieces.fit(into: blob.size) else { return }
        index.add(pieces, of: blob)
        let path: String = listPath(of: blob, key: key)
        await loop.blocking {
            let descriptor: Int32 = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0o600)
            guard descriptor >= 0 else { return }
            _ = writeAll(descriptor, pieces.encoded)
            close(descriptor)
        }
    }

    private func listPath(of blob: StoredBlob, key: UInt64) -> String {
        store(key).directory + "/" + ContentDisk.listPrefix + blob.name
    }

    private func readPieces(of blob: StoredBlob) async {
        guard blob.size >= ContentPiece.smallestBytes else { return }
        // A job that has linked the blob without reading it has no list.
        let paths: [String] = blob.jobs.map { listPath(of: blob, key: $0) }
        let pieces: [ContentPiece]? = await loop.blocking {
            paths.first { access($0, F_OK) == 0 }.flatMap {
                try? [ContentPiece](encoded: readFile($0, limit: Blob.largestBytes))
            }
        }
        index.add(pieces ?? [], of: blob)
    }

    private func place(of piece: ContentPiece, owner: String) -> PieceIndex.Place? {
        index.place(of: piece.digest) { $0.jobs.contains { owners[$0] == owner } }
    }

    /// Whether a job of this owner has each piece.
    func has(_ pieces: [ContentPiece], owner: String) -> [Bool] { pieces.map { place(of: $0, owner: owner) != nil } }

    /// The concatenated bytes of the pieces. Nil if a piece is missing or does not match its digest.
    func read(_ pieces: [ContentPiece], owner: String) async -> [UInt8]? {
        let wanted: [(path: String, range: Range<Int>, digest: ContentDigest)] = pieces.compactMap { piece in
            guard let place = place(of: piece, owner: owner), place.range.count == piece.count,
                let key = place.blob.jobs.first
            else { return nil }
            return (store(key).directory + "/" + place.blob.name, place.range, piece.digest)
        }
        guard wanted.count == pieces.count, pieces.byteCount <= Blob.largestBytes else { return nil }
        transferredAt = loop.now
        return await loop.blocking {
            var all: [UInt8] = []
            for (path, range, digest) in wanted {
                guard let bytes = ContentDisk.read(range, of: path), (try? ContentHasher.digest(of: bytes)) == digest
                else {
                    return nil
                }
                all += bytes
            }
            return all
        }
    }
}
