// Submitting, finding and retrying scatter jobs.
import Client
import EventLoop
import JobFiles
import Manifests
import Model
import Protocol
import ScatterClient
import ScatterCore
import ScatterJobs
import Scheduling
import Wire

package struct SubmitRequest {
    package enum Input {
        /// What the specification contains, if anything.
        case inline
        case stream(JobInput)
        /// Local files, folders, or rows with their files.
        case files([LocalShard])
        /// Files and input come with later calls, perhaps from another client.
        case later
    }

    /// Its name is the job's id.
    package var spec: ScatterGatherSpec
    package var input: Input
    /// For the working directories, beside the files that the specification contains.
    package var files: [TreeFile] = []
    /// The pod of the leaves.
    package var template: LeafTemplate?
    /// Shards that need not run, because the caller has their results.
    package var skipped = ShardSet()
    /// Of the directory `here`, as the submitter sees it.
    package var directoryIdentity: DirectoryIdentity?
    /// The root chooses the size of the shards, once it knows that of its source's output.
    package var leavesSharderOpen: Bool = false
    /// The input may be read before the nodes have admitted the job, which saves a round trip.
    package var readsAhead: Bool = false
    /// The stream for the job's data is dialled while the job is created. Needs ``ScatterSupport/holdsEarlyStreams``, and an id that
    /// no job has had.
    package var dialsAhead: Bool = false
    /// What the cluster has said when this request was made, which saves asking again.
    var support: ScatterSupport?

    package init(_ spec: ScatterGatherSpec, input: Input) { (self.spec, self.input) = (spec, input) }

    var allFiles: [TreeFile] {
        files + spec.files.sorted { $0.key < $1.key }.map { TreeFile($0.key, bytes: $0.value, isExecutable: false) }
    }
}

package struct SubmittedJob {
    /// Close it when it is no longer needed.
    package var handle: JobHandle
    /// Ends when the job has all its input, and no longer needs its client.
    package var upload: LoopFuture<[InputWarning]>
}

package struct RetryRequest {
    package var leaf: String?
    package var merge: String?
    /// Replaces the job's files, unless it is empty.
    package var files: [TreeFile]
    /// Instead of `files`: an archive that has been stored for this job.
    package var archive: [Blob] = []
    package var changes: RetryChanges
    /// About `files`: see ``ProjectTree/doubts``.
    package var doubts: [String] = []

    package init(leaf: String?, merge: String?, files: [TreeFile], changes: RetryChanges = RetryChanges()) {
        (self.leaf, self.merge, self.files, self.changes) = (leaf, merge, files, changes)
    }
}

/// What a cluster offers to scatter jobs.
package struct ScatterSupport {
    /// The feature level that can be used.
    package var level: Int
    package var isPool: Bool
    /// How many shards the cluster can run at a time; 0 if its release does not say.
    package var slots: Int
    /// Whether limits of CPU and of memory are only reserved.
    var unenforced: (cpu: Bool, memory: Bool)

    /// A strict job needs no warning, because the nodes refuse it.
    func limitWarning(cpuMilli: UInt64, memoryBytes: UInt64, isStrict: Bool) -> String? {
        let flags: [String] =
            (unenforced.cpu && cpuMilli > 0 ? ["--cpus"] : [])
            + (unenforced.memory && memoryBytes > 0 ? ["--memory"] : [])
        guard !flags.isEmpty, !isStrict else { return nil }
        return "no node can enforce \(flags.joined(separator: " and ")), so shards reserve that much, and may use more"
    }

    /// Whether a stream to the data of a job may arrive before that job.
    package var holdsEarlyStreams: Bool { level >= 4 }

    /// False below feature level 2, as during an upgrade.
    package var isDurable: Bool { level >= 2 }
}

extension ClusterAPI {
    /// How long a client of a job waits for a cluster that does not answer.
    private static let patience = TimeSpan.seconds(120)

    func scatterSupport(for request: SubmitRequest) async throws(CoterieError) -> ScatterSupport {
        if let known = request.support { known } else { try await scatterSupport() }
    }

    package func scatterSupport() async throws(CoterieError) -> ScatterSupport {
        let version = try await client.query(.version)
        return ScatterSupport(
            level: Int(clamping: version["usableFeatureLevel"]?.intValue ?? 0), isPool: version["pool"] != nil,
            slots: Int(clamping: version["scatterSlots"]?.intValue ?? 0),
            unenforced: (version["unenforced"]?["cpu"] == true, version["unenforced"]?["memory"] == true))
    }

    func handle(_ id: String, dialsAtOnce: Bool = false) -> JobHandle {
        let backend: ClusterBackend = ClusterBackend(loop: loop, client: client, id: id)
        if dialsAtOnce { backend.dial() }
        return JobHandle(loop: loop, id: id, backend: backend, patience: ClusterAPI.patience)
    }

    func jobDocument(_ id: String) async throws(CoterieError) -> JSONValue {
        try await client.query(.gather(id))
    }

    /// Fits a job to its template and to the cluster. The request has inline input.
    package func request(
        for spec: ScatterGatherSpec, template file: ManifestFile?, in support: ScatterSupport,
        seesSubmittersFiles: Bool = true, onWarning: (String) -> Void
    ) async throws -> SubmitRequest {
        guard support.isDurable else {
            throw CoterieError(
                .conflict, "scatter jobs from this client need feature level 2",
                hint: "run the newest release on every node; see: coterie status")
        }
        var request = SubmitRequest(spec, input: .inline)
        request.support = support
        if support.isPool {
            guard file == nil else {
                throw CoterieError(
                    .badInput, "the leaves of a pool are running already, so they cannot take a template",
                    hint: "put it into spec.template of the ScatterGather that the pool is expanded from")
            }
            guard spec.here == nil, spec.resources.gpus == 0 else {
                throw CoterieError(
                    .badInput, "the leaves of a pool are running already, so they cannot take --here or --gpus",
                    hint: "give volumes and GPUs to the ScatterGather that the pool is expanded from")
            }
            if spec.image != ImageReference.host || spec.resources.memoryBytes > 0 {
                onWarning("--image and --memory do not change the leaves of a pool, which run already")
            }
            // The leaves of a pool are not on its node.
            request.spec.sharesSlots = false
        }
        if let file { request.template = try await leafTemplate(file, onWarning: onWarning) }
        request.template?.constrain(&request.spec)
        let limits: ResourceAmounts = request.spec.resources
        support.limitWarning(cpuMilli: limits.cpuMilli, memoryBytes: limits.memoryBytes, isStrict: spec.strict)
            .map(onWarning)
        if seesSubmittersFiles { await request.identifyDirectory(on: loop, onWarning: onWarning) }
        return request
    }

    /// Nil for a job that is not replicated.
    package func job(_ id: String) async throws(CoterieError) -> JobHandle? {
        guard try await jobDocument(id)["durable"] != nil else { return nil }
        let handle = handle(id)
        do { try await handle.refresh() } catch {
            handle.close()
            throw error
        }
        return handle
    }

    /// Returns when the job exists. Its pods start while its input is stored. If that fails, the job is cancelled.
    package func submit(_ request: SubmitRequest) async throws(CoterieError) -> SubmittedJob {
        let request: SubmitRequest = try await preparingShardFiles(of: request)
        let id = request.spec.name
        var seed = ScatterJob(id: id, spec: request.spec)
        if let why = ScatterPods.violation(id: id) ?? seed.spec.violation { throw CoterieError(.badInput, why) }
        (seed.rootPod, seed.leafPod) = Expansion.jobPods(
            request.spec, template: request.template, directory: request.directoryIdentity)
        (seed.client, seed.skipped) = (caller, request.skipped)
        seed.chain = try await chain(of: request)
        let handle = handle(id, dialsAtOnce: request.dialsAhead)
        do throws(CoterieError) {
            if let key {
                try await client.schedule(.scatter(ScatterJobCommand(id, key: 0, .create(seed))), key: key)
                try await handle.refresh()
            } else {
                try await handle.create(seed)
            }
        } catch {
            handle.close()
            throw error
        }
        handle.keepFeeding()
        let admission = LoopFuture(on: loop) { () throws(CoterieError) in try await requireRoom(handle) }
        handle.admission = admission
        let sending = LoopFuture(on: loop) { () throws(CoterieError) -> [InputWarning] in
            if !request.readsAhead { try await admission.value() }
            return try await ClusterAPI.upload(request, to: handle, isReplay: key != nil)
        }
        let upload = LoopFuture(on: loop) { () throws(CoterieError) -> [InputWarning] in
            do throws(CoterieError) {
                try await admission.value()
                return try await sending.value()
            } catch {
                try handle.checkOpen()
                if error.code != .notFound { _ = try? await client.schedule(.cancelGather(id: id)) }
                throw error
            }
        }
        return SubmittedJob(handle: handle, upload: upload)
    }

    /// A new job is refused if the nodes cannot make room for it. A lack of nodes only makes it wait.
    private func requireRoom(_ handle: JobHandle) async throws(CoterieError) {
        let until = loop.now + JobHandle.quietWait
        while true {
            do {
                _ = try await handle.tryToStore(ContentRequest(.put))
                return
            } catch {
                guard error.code == .tooLarge else { return }
                guard loop.now < until else {
                    let refusal = CoterieError(.busy, error.message, hint: error.hint)
                    handle.deletionReason = refusal
                    _ = try? await withoutKey.deleteScatterGather(handle.id)
                    throw refusal
                }
                await loop.sleep(.milliseconds(200))
            }
        }
    }

    private static func upload(_ request: SubmitRequest, to handle: JobHandle, isReplay: Bool)
        async throws(CoterieError)
        -> [InputWarning]
    {
        if case .later = request.input { return [] }
        let files = try await handle.store(files: request.allFiles)
        let format = RecordFormat(of: request.spec)
        // Inline input is always cut at the same positions, so that a later `apply` can compare it.
        let feeder = JobFeeder(handle, format: format, files: files, isReplay: isReplay || request.spec.input != nil)
        if request.spec.cache {
            let warning: String? = await handle.loop.blocking { [spec = request.spec, shipped = request.allFiles] in
                TreeFile.cacheWarning(about: shipped, for: spec)
            }
            if let warning { feeder.notes.append(.cache(warning)) }
        }
        switch request.input {
        case _ where request.spec.fromJob != nil: break
        case .later: break
        case .inline:
            if let input = request.spec.input, !input.isEmpty { try format.check(beginning: input) }
            try await feeder.write(whole: request.spec.input ?? [], for: request.spec)
        case .stream(let input):
            var offset = 0
            while case let bytes = try await input.read(at: offset), !bytes.isEmpty {
                if offset == 0 { try format.check(beginning: bytes) }
                offset += bytes.count
                try await feeder.write(bytes)
            }
        case .files(let shards): try await feeder.write(shards, for: request.spec, on: handle.loop)
        }
        try await feeder.finish()
        return feeder.warnings
    }

    /// Runs the shards of an ended job that have no result, and then its merge. Returns false if nothing was missing.
    package func retry(_ handle: JobHandle, _ request: RetryRequest, onWarning: (String) -> Void = { _ in })
        async throws(CoterieError) -> Bool
    {
        if let why = request.changes.violation { throw CoterieError(.badInput, why) }
        if handle.job.spec.strict, let doubt = request.doubts.first { throw CoterieError(doubt: doubt) }
        try await requireLevel(for: request.changes)
        if request.changes.cpuMilli != nil || request.changes.memoryBytes != nil {
            try await scatterSupport().limitWarning(
                cpuMilli: request.changes.cpuMilli ?? 0, memoryBytes: request.changes.memoryBytes ?? 0,
                isStrict: handle.job.spec.strict
            ).map(onWarning)
        }
        if handle.job.state == .succeeded, request.merge == nil {
            try await handle.checkOutputIsStored()
        } else if handle.job.state.isTerminal {
            try await handle.checkRetry(replacesFiles: !request.files.isEmpty || !request.archive.isEmpty)
        }
        var retry = ScatterJobCommand.Retry()
        (retry.run, retry.leaf, retry.merge) = (handle.job.run, request.leaf, request.merge)
        retry.changes = request.changes
        try await handle.checkStored { _ in request.archive }
        retry.files = request.archive.isEmpty ? try await handle.store(files: request.files) : request.archive
        let hasNewFiles: Bool = !retry.files.isEmpty && retry.files.map(\.digest) != handle.job.files.map(\.digest)
        let (kept, earlier): (Int, ScatterGatherSpec) = (handle.job.done.count, handle.job.spec)
        if let key {
            try await client.schedule(
                .scatter(ScatterJobCommand(handle.id, key: handle.job.key, .retry(retry))), key: key)
        } else {
            try await handle.send(.retry(retry))
        }
        try await handle.refresh()
        let isRetried: Bool = handle.job.run > retry.run
        let spec: ScatterGatherSpec = handle.job.spec
        let changed: [String] = [
            hasNewFiles ? "files" : nil, spec.leaf != earlier.leaf ? "leaf" : nil,
            spec.setup != earlier.setup ? "setup" : nil, spec.environment != earlier.environment ? "variables" : nil,
        ].compactMap { $0 }
        if isRetried, !changed.isEmpty, kept > 0 {
            onWarning(
                "\(kept) of \(handle.job.shardCount) shards keep the results that they made with the earlier \(changed.joined(separator: " and ")) "
                    + "(submit a new job to run all with these)")
        }
        return isRetried
    }

    /// A node of an older release could not even read the command, so the client refuses it.
    private func requireLevel(for changes: RetryChanges) async throws(CoterieError) {
        guard changes != .absent, case let level = try await scatterSupport().level, level < changes.neededLevel else {
            return
        }
        throw CoterieError(
            .conflict,
            "an option of this retry needs feature level \(changes.neededLevel), and the cluster runs \(level)",
            hint: "run the newest release on every node, and end a hold with: coterie upgrade finish")
    }
}
