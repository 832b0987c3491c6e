// One stream of a leaf or a merge to its node's file cache.
import EventLoop
import Glibc
import JobFiles
import Model
import Pods
import Protocol
import Replicas
import ScatterClient
import ScatterJobs

package final class FileCacheSession: StoreSession {
    /// The container that opened the stream. The closures run their work on the agent's event loop.
    package struct Caller: Sendable {
        var job: String
        package var pod: PodSpec
        var isLeaf: Bool
        var site: JobFilesSite
        package var mount: @Sendable (_ layers: [String], _ then: @escaping @Sendable (CoterieError?) -> Void) -> Void
        package var link: @Sendable (_ target: String, _ then: @escaping @Sendable (CoterieError?) -> Void) -> Void
        package var evict: @Sendable (_ reason: String, _ message: String) -> Void

        package init(
            job: String, pod: PodSpec, isLeaf: Bool, site: JobFilesSite,
            mount:
                @escaping @Sendable (_ layers: [String], _ then: @escaping @Sendable (CoterieError?) -> Void) -> Void,
            link: @escaping @Sendable (_ target: String, _ then: @escaping @Sendable (CoterieError?) -> Void) -> Void,
            evict: @escaping @Sendable (_ reason: String, _ message: String) -> Void
        ) {
            self.job = job
            self.pod = pod
            self.isLeaf = isLeaf
            self.site = site
            self.mount = mount
            self.link = link
            self.evict = evict
        }
    }

    /// The state of a setup command that this leaf runs on behalf of all leaves on the node. Its result becomes a cache
    /// entry.
    private struct Claim {
        var entry: String
        /// A snapshot, taken before the setup, of the container's files outside the job's directories.
        var surroundings: Set<String>?
        var writer: TreeWriter?
        var bytesLeft = 0
    }

    /// A request that takes longer is answered with `unavailable`, and repeated.
    private static let timeout = TimeSpan.seconds(10)

    private let cache: FileCache
    private let caller: Caller
    private var claim: Claim?

    package init(_ cache: FileCache, _ caller: Caller) { (self.cache, self.caller) = (cache, caller) }

    public var quota: StreamQuota? { StreamQuota(client: caller.pod.name, streams: 8) }

    package func answer(_ request: [UInt8], attachment: Payload) async throws(CoterieError) -> Payload {
        Payload(try await serve(request, attachment: attachment.bytes))
    }

    private func serve(_ payload: [UInt8], attachment: [UInt8]) async throws(CoterieError) -> [UInt8] {
        guard let request = try? FileCacheRequest(encoded: payload) else {
            throw CoterieError(.badInput, "malformed request for a job's files")
        }
        guard let job = cache.view.jobs[caller.job], job.key == request.key, job.run <= request.run else {
            throw CoterieError(
                cache.view.isCurrent ? .notFound : .unavailable, "this run of gather \(caller.job) is over")
        }
        guard job.run == request.run, job.revision >= request.revision, job.isOpen, !job.awaitsSourceFiles else {
            throw CoterieError(.unavailable, "this node does not know the job's files yet")
        }
        switch request.kind {
        case .files: return try await mount(job, cachesSetup: false).encoded
        case .cachedSetup: return try await mount(job, cachesSetup: caller.isLeaf).encoded
        case .beginResult: try await beginResult(of: job, bytes: request.bytes)
        case .resultPiece: try await take(attachment)
        case .withholdResult:
            if let claim { cache.endClaim(claim.entry, withholdingFrom: job.key) }
            claim = nil
        case .value: return Array(try await path(ofValue: request.name, of: job).utf8)
        case .useCopy: try await useCopy(of: job)
        case .lacksRoom: try require(.mustWait("its disk has no room for another leaf's copies of the files"))
        }
        return []
    }

    /// Throws unless the files fit. A leaf's pod is also evicted, so that the job moves to another node.
    private func require(_ verdict: FileCachePlan.Verdict) throws(CoterieError) {
        let (reason, why): (String, String)
        switch verdict {
        case .fits: return
        case .mustWait(let text): (reason, why) = ("FileCacheFull", text)
        case .doesNotFit(let text): (reason, why) = ("NoRoomForFiles", text)
        }
        if caller.isLeaf { caller.evict(reason, "\(cache.settings.name): \(why)") }
        throw CoterieError(caller.isLeaf ? .unavailable : .tooLarge, why)
    }

    // MARK: - Mounting

    private func mount(_ job: ScatterJob, cachesSetup: Bool) async throws(CoterieError) -> MountedFiles {
        let isPlain: Bool = caller.pod.isOfPlainJob
        if !isPlain, let blocker = caller.site.blocker ?? (cache.canMount ? nil : "this node cannot mount overlays") {
            try require(
                cache.makeRoom(for: 2 * job.fileArchives.reduce(0) { $0 + $1.archiveBytes }, of: job, isInBudget: false)
            )
            throw CoterieError(.failed, blocker)
        }
        let (keys, deadline): (FileCacheKeys, MonotonicTime) = (
            try cache.keys(of: job), cache.loop.now + FileCacheSession.timeout
        )
        try await awaitFiles(of: job, until: deadline)
        var (answer, names): (MountedFiles, [String]) = (MountedFiles(), keys.archives)
        answer.movedTimes = names.last.flatMap { cache.disk.entries[$0]?.info.movedTimes } ?? []
        if cachesSetup, let entry = keys.setupEntry(in: caller.pod) {
            answer.setup = try await awaitSetup(entry, until: deadline)
            if answer.setup == .included { names.insert(entry, at: keys.setupArchives) }
            if answer.setup == .wanted { names = Array(names.prefix(keys.setupArchives)) }
        }
        guard names.allSatisfy(cache.disk.isComplete) else {
            throw CoterieError(.unavailable, "the files were evicted")
        }
        let layers: [String] = names.reversed().map(cache.disk.use)
        guard !isPlain else {
            // The base archive usually holds packages, which the leaf does not copy.
            try require(
                cache.makeRoom(for: job.chain.archive.archiveBytes + job.files.archiveBytes, of: job, isInBudget: false)
            )
            answer.layers = layers.reversed()
            return answer
        }
        let failure: CoterieError? = await withCheckedContinuation { continuation in
            caller.mount(layers) { continuation.resume(returning: $0) }
        }
        guard let failure else { return answer }
        // Blame the node only if the entries still exist: the mount also fails if the job was deleted meanwhile.
        if failure.code == .failed, names.allSatisfy(cache.disk.isComplete) { cache.noteFailedMount(failure) }
        throw failure
    }

    private func useCopy(of job: ScatterJob) async throws(CoterieError) {
        guard caller.site.hasOwnTemporaryDirectory else {
            throw CoterieError(.failed, "the container's /tmp is a volume, or read-only")
        }
        let bytes: Int = job.fileArchives.reduce(0) { $0 + $1.archiveBytes }
        let verdict: FileCachePlan.Verdict = try cache.makeRoom(for: bytes, of: job, isInBudget: false)
        // A job that has not asked for a copy can do without one.
        guard verdict == .fits || job.spec.copyFiles else { throw CoterieError(.tooLarge, "no room for a copy") }
        try require(verdict)
        let failure: CoterieError? = await withCheckedContinuation { continuation in
            caller.link(FileCacheService.copyDirectory) { continuation.resume(returning: $0) }
        }
        if let failure { throw failure }
    }

    private func pause(until deadline: MonotonicTime) async throws(CoterieError) {
        guard cache.loop.now < deadline else { throw CoterieError(.unavailable, "the files are not ready yet") }
        await cache.changed.wait(atMost: .seconds(1), on: cache.loop)
    }

    private func awaitFiles(of job: ScatterJob, until deadline: MonotonicTime) async throws(CoterieError) {
        let (verdict, fetches) = try cache.fetchFiles(of: job)
        try require(verdict)
        for fetch in fetches {
            while !fetch.isReady { try await pause(until: deadline) }
            do { try await fetch.value() } catch {
                // Many small files take more room than their archive.
                if error.isLackOfSpace { try require(.doesNotFit("its disk has no room for the unpacked files")) }
                throw error
            }
        }
    }

    // MARK: - Values

    private func path(ofValue wanted: String, of job: ScatterJob) async throws(CoterieError) -> String {
        guard let value = job.wholeValues.first(where: { $0.name == wanted }) else {
            throw CoterieError(.notFound, "gather \(job.id) has no value \(wanted)")
        }
        let name: String = FileCacheKeys.key(of: value, in: job)
        let deadline: MonotonicTime = cache.loop.now + FileCacheSession.timeout
        switch try cache.fetch(value, as: name, of: job) {
        case (.mustWait(let why), _), (.doesNotFit(let why), _): throw CoterieError(.tooLarge, why)
        case (.fits, nil): break
        case (.fits, let fetch?):
            while !fetch.isReady { try await pause(until: deadline) }
            // The leaf would repeat a transient error for ever.
            do { try await fetch.value() } catch {
                throw CoterieError(error.isLackOfSpace ? .tooLarge : .failed, error.message, hint: error.hint)
            }
        }
        let file: String = cache.disk.use(name) + "/" + value.name
        let shared: (host: String, inside: String) = try await cache.loop.blocking { [site = caller.site] in
            Result { () throws(CoterieError) in try site.share(file, as: value.name) }
        }.get()
        cache.disk.note(link: shared.host, to: name)
        return shared.inside
    }

    // MARK: - Cached setups

    private func awaitSetup(_ entry: String, until deadline: MonotonicTime) async throws(CoterieError)
        -> MountedFiles.Setup
    {
        while true {
            if let setup = cache.claim(entry, for: self) {
                claim = setup == .wanted ? Claim(entry: entry, surroundings: await surroundings()) : nil
                return setup
            }
            try await pause(until: deadline)
        }
    }

    private func surroundings() async -> Set<String>? {
        await cache.loop.blocking { [site = caller.site] in site.contents() }
    }

    private func beginResult(of job: ScatterJob, bytes: Int) async throws(CoterieError) {
        guard let entry = claim?.entry, claim?.writer == nil else { throw unclaimed }
        guard let before = claim?.surroundings, let after = await surroundings() else {
            throw CoterieError(.failed, "the container has too many other files to tell what it wrote")
        }
        if let path = after.subtracting(before).min() {
            throw CoterieError(
                .failed, "it wrote \(path.prefix { $0 != "\0" }.debugDescription) outside of its directories")
        }
        guard try cache.makeRoom(for: bytes, of: job) == .fits else {
            throw CoterieError(.tooLarge, "the node's cache has no room for it")
        }
        claim?.writer = try TreeWriter(layer: cache.disk.begin(entry, bytes: bytes))
        claim?.bytesLeft = bytes
        await cache.disk.awaitRemovals()
    }

    private func take(_ piece: [UInt8]) async throws(CoterieError) {
        guard let claim, let writer = claim.writer else { throw unclaimed }
        guard piece.count <= claim.bytesLeft else { throw CoterieError(.tooLarge, "it grew while it was read") }
        self.claim?.bytesLeft -= piece.count
        try await cache.loop.blocking {
            Result { () throws(CoterieError) in try piece.isEmpty ? writer.finish() : writer.take(piece) }
        }.get()
        guard piece.isEmpty else { return }
        try await cache.disk.complete(claim.entry)
        cache.endClaim(claim.entry)
        self.claim = nil
    }

    private var unclaimed: CoterieError { CoterieError(.conflict, "the connection to the node was interrupted") }
}
