// A node's cache of the files that jobs ship, and of the files that their setup commands produce. It fetches and
// unpacks each archive once, if possible by updating an unpacked earlier version. ``FileCachePlan`` decides what is
// evicted. Confined to an event loop of its own.
import Client
import EventLoop
import Glibc
import JobFiles
import Model
import Protocol
import Replicas
import ScatterClient
import ScatterJobs
import Transport

package final class FileCache: ReplicaStore {
    package typealias Session = FileCacheSession

    /// What the cache knows of the cluster.
    package struct View: Sendable {
        package var jobs: ScatterJobMachine
        /// The ids of the jobs that have a leaf or a merge on this node.
        package var present: Set<String>
        /// Whether `jobs` and `present` are recent enough to decide which files to remove.
        package var isCurrent: Bool

        package init(jobs: ScatterJobMachine, present: Set<String>, isCurrent: Bool) {
            self.jobs = jobs
            self.present = present
            self.isCurrent = isCurrent
        }
    }

    /// Records which leaf is running a setup command on behalf of all leaves on this node.
    private struct Claim { weak var session: FileCacheSession? }

    package static var streams: StoreProtocol { FileCacheService.streams }
    /// After a mount has failed, pods make their own copies for this long.
    private static let mountRetryInterval = TimeSpan.seconds(600)
    /// How long a value's holders may be away. Its client can send it again, so they are not awaited for good.
    private static let valueTimeout: TimeSpan = .seconds(20)
    private static let largeValueBytes: Int = 32 << 20

    package let loop: EventLoop
    let disk: FileCacheDisk
    let settings: ContentHost.Settings
    /// Signalled when an entry is completed or abandoned.
    let changed = LoopCondition()
    private(set) var view: View
    private let client: ClusterClient
    private var keysOfJobs: [UInt64: (run: Int, keys: FileCacheKeys)] = [:]
    /// For each cache key in use: its owner, and the number of jobs that have it, as of ``counted``.
    private var owners: [String: (owner: String, jobs: Int)] = [:]
    private var counted: (jobs: ScatterJobMachine, keys: [UInt64: [String]]) = (ScatterJobMachine(), [:])
    private var stored: (bytes: StoredBytes, at: MonotonicTime?)
    private var fetches: [String: (handle: JobHandle, end: LoopFuture<Void>)] = [:]
    private var claims: [String: Claim] = [:]
    /// The setups whose result could not be shared, so that each leaf runs them itself. Maps the cache entry's name to
    /// the key of the job in which sharing failed.
    private var withheld: [String: UInt64] = [:]
    private var mountFailedAt: MonotonicTime?

    package init(loop: EventLoop, settings: ContentHost.Settings, view: View) {
        self.loop = loop
        self.settings = settings
        self.view = view
        stored = (StoredBytes(on: settings.node), nil)
        disk = FileCacheDisk(loop: loop, directory: settings.directory)
        client = ClusterClient(
            loop: loop, endpoints: [SocketAddress(host: .unix(path: settings.socket), port: 0)], key: nil,
            origin: "this node", timeout: .seconds(10))
    }

    package func close() {
        for fetch in fetches.values { fetch.handle.close(CoterieError(.unavailable, "the node is stopping")) }
        client.close()
    }

    // MARK: - Removal

    package func follow(_ view: View) {
        self.view = view
        for (name, claim) in claims where claim.session == nil { endClaim(name) }
        withheld = withheld.filter { _, key in view.present.contains { view.jobs[$0]?.key == key } }
        guard view.isCurrent, !disk.entries.isEmpty else { return }
        let plan: FileCachePlan = plan()
        for entry in plan.entries where !entry.isInUse {
            fetches[entry.name]?.handle.close(CoterieError(.unavailable, "no pod needs the files any more"))
        }
        let orphans: [String] = disk.entries.keys.filter { owners[FileCacheKeys.key(ofEntry: $0)] == nil }
        remove(orphans.isEmpty ? plan.evictions() : orphans)
    }

    private func remove(_ names: [String]) { for name in names where disk.isComplete(name) { disk.remove(name) } }

    func keys(of job: ScatterJob) throws(CoterieError) -> FileCacheKeys {
        var keys: FileCacheKeys =
            if let known = keysOfJobs[job.key], known.run == job.run { known.keys } else { try FileCacheKeys(job) }
        if job.isOpen, !job.awaitsSourceFiles { keysOfJobs[job.key] = (job.run, keys) }
        keys.values = job.wholeValues.map { FileCacheKeys.key(of: $0, in: job) }
        return keys
    }

    private func countOwners() {
        for job in view.jobs.changedKeys(since: counted.jobs) {
            for key in counted.keys.removeValue(forKey: job) ?? [] {
                owners[key]?.jobs -= 1
                if owners[key]?.jobs == 0 { owners[key] = nil }
            }
            guard let record = view.jobs.job(withKey: job), let keys = try? keys(of: record).all else {
                keysOfJobs[job] = nil
                continue
            }
            counted.keys[job] = keys
            for key in keys { owners[key, default: (record.owner, 0)].jobs += 1 }
        }
        counted.jobs = view.jobs
    }

    private func plan() -> FileCachePlan {
        countOwners()
        let used: Set<String> = Set(
            view.present.flatMap { id in view.jobs[id].flatMap { try? keys(of: $0).all } ?? [] })
        let entries: [FileCachePlan.Entry] = disk.entries.sorted { $0.value.lastUsed < $1.value.lastUsed }.map {
            let key: String = FileCacheKeys.key(ofEntry: $0.key)
            return FileCachePlan.Entry(
                name: $0.key, bytes: $0.value.info.bytes, owner: owners[key]?.owner ?? "",
                isInUse: used.contains(key) || !view.isCurrent,
                blobs: $0.value.draft == nil && owners[key] != nil ? $0.value.info.blobs : [])
        }
        return FileCachePlan(
            entries: entries, budget: settings.budget ?? disk.totalBytes / 4,
            stored: entries.allSatisfy(\.isInUse) ? 0 : storedBytes(), room: disk.room)
    }

    /// The bytes that the content store holds on this node. Computing them visits every blob of the changed jobs, so
    /// the value is cached for two seconds.
    private func storedBytes() -> Int {
        if stored.at.map({ loop.now - $0 >= .seconds(2) }) ?? true {
            stored.bytes.follow(view.jobs)
            stored.at = loop.now
        }
        return stored.bytes.total
    }

    // MARK: - Room

    /// Decides whether `bytes` more of a job's files fit, and if so evicts unused entries to make room for them.
    func makeRoom(for bytes: Int, of job: ScatterJob, isInBudget: Bool = true) throws(CoterieError)
        -> FileCachePlan.Verdict
    {
        guard bytes > 0 else { return .fits }
        let keys: [String] = try keys(of: job).all
        let own: Set<String> = Set(disk.entries.keys.filter { keys.contains(FileCacheKeys.key(ofEntry: $0)) })
        var plan: FileCachePlan = plan()
        if !isInBudget { plan.budget = .max / 2 }
        let verdict: FileCachePlan.Verdict = plan.verdict(on: bytes, own: own, owner: job.owner)
        if verdict == .fits { remove(plan.evictions(for: bytes).filter { !own.contains($0) }) }
        return verdict
    }

    // MARK: - Shipped files

    /// Begins to fetch the archives that are missing, if all of them fit. Returns the fetches that the job must wait for.
    func fetchFiles(of job: ScatterJob) throws(CoterieError) -> (FileCachePlan.Verdict, [LoopFuture<Void>]) {
        let names: [String] = try keys(of: job).archives
        let missing: [(name: String, blobs: [Blob])] = zip(names, job.fileArchives).filter { disk.entries[$0.0] == nil }
        let verdict: FileCachePlan.Verdict = try makeRoom(
            for: missing.reduce(0) { $0 + $1.blobs.archiveBytes }, of: job)
        for (name, blobs) in missing where verdict == .fits && disk.entries[name] == nil {
            let earlier: String? = blobs.holdReferences ? nil : plan().predecessor(of: blobs, owner: job.owner)
            let revised: String? = earlier.flatMap { names.contains($0) ? nil : disk.begin(name, from: $0) }
            var layer: String = if let revised { revised } else { try disk.begin(name, bytes: blobs.archiveBytes) }
            fetch(name, of: job) { [self] handle throws(CoterieError) in
                defer { loop.blocking(trimHeap) { _ in } }
                if revised != nil {
                    if let listing = await disk.listing(of: name),
                        (try? await unpack(blobs, of: handle, as: name, into: layer, over: listing)) != nil
                    {
                        return
                    }
                    try handle.checkOpen()
                    disk.remove(name)
                    layer = try disk.begin(name, bytes: blobs.archiveBytes)
                }
                try await unpack(blobs, of: handle, as: name, into: layer, over: nil)
            }
        }
        return (verdict, names.compactMap { fetches[$0]?.end })
    }

    /// Like ``fetchFiles(of:)``, for the entry `name` of one value.
    func fetch(_ value: JobValue, as name: String, of job: ScatterJob) throws(CoterieError)
        -> (FileCachePlan.Verdict, LoopFuture<Void>?)
    {
        let verdict: FileCachePlan.Verdict = try makeRoom(for: disk.entries[name] == nil ? value.size : 0, of: job)
        if verdict == .fits, disk.entries[name] == nil {
            let layer: String = try disk.begin(name, bytes: value.size)
            fetch(name, of: job) { [self] handle throws(CoterieError) in
                // Small values come often, and would each have to get their buffers from the system again.
                defer { if value.size >= FileCache.largeValueBytes { loop.blocking(trimHeap) { _ in } } }
                handle.dataTimeout = FileCache.valueTimeout
                try await handle.fetch(value, into: layer + "/" + value.name)
                try await disk.complete(name)
            }
        }
        return (verdict, fetches[name]?.end)
    }

    /// Fills an entry that has been begun, and removes it if that fails.
    private func fetch(
        _ name: String, of job: ScatterJob, _ fill: @escaping (JobHandle) async throws(CoterieError) -> Void
    ) {
        let handle: JobHandle = JobHandle(
            loop: loop, id: job.id, backend: ClusterBackend(loop: loop, client: client, id: job.id), timeout: nil)
        let end: LoopFuture<Void> = LoopFuture<Void>(on: loop) { [self] () throws(CoterieError) in
            defer {
                handle.close()
                fetches[name] = nil
                if !disk.isComplete(name) { disk.remove(name) }
                changed.signal()
            }
            await disk.awaitRemovals()
            try await fill(handle)
        }
        fetches[name] = (handle, end)
    }

    private func unpack(
        _ blobs: [Blob], of handle: JobHandle, as name: String, into layer: String, over earlier: TreeListing?
    ) async throws(CoterieError) {
        let work: String = layer + "/" + FileCacheService.workDirectory
        try makeDirectory(work, mode: 0o755)
        chmod(work, 0o755)
        try await disk.complete(name, archive: (blobs, handle.unpack(blobs, into: work, over: earlier)))
    }

    var canMount: Bool { mountFailedAt.map { loop.now - $0 > FileCache.mountRetryInterval } ?? true }

    func noteFailedMount(_ error: CoterieError) {
        guard canMount else { return }
        mountFailedAt = loop.now
        settings.log(
            "each leaf copies its job's files, because this node cannot share them: cannot \(error.message) "
                + "(that needs Linux 5.19 or later, and a data directory on a file system that overlayfs can use)")
    }

    // MARK: - Cached setups

    /// Decides whether a leaf uses a setup's cached result, runs the setup for the cache, or runs it for itself only.
    /// Returns nil while another leaf is running the setup.
    func claim(_ name: String, for session: FileCacheSession) -> MountedFiles.Setup? {
        if disk.isComplete(name) { return .included }
        if withheld[name] != nil { return .own }
        if let other = claims[name]?.session, other !== session { return nil }
        disk.remove(name)
        claims[name] = Claim(session: session)
        return .wanted
    }

    /// - Parameter job: if set, the key of a job in which the setup's result could not be shared. While that job has
    ///   pods on this node, each leaf runs the setup for itself.
    func endClaim(_ name: String, withholdingFrom job: UInt64? = nil) {
        (claims[name], withheld[name]) = (nil, job)
        if !disk.isComplete(name) { disk.remove(name) }
        changed.signal()
    }
}

extension [Blob] {
    package var bytes: Int { reduce(0) { $0 + $1.size } }
}
