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
        /// The input in the job's specification, if there is any.
        case inline
        case stream(InputSource)
        /// Local files, folders, or rows with their files.
        case files([LocalShard])
        /// Files and input come with later calls, perhaps from another client.
        case later
    }

    /// The job's specification, whose name is the job's id.
    package var spec: ScatterGatherSpec
    package var input: Input
    /// Files for the leaves' working directories, in addition to those in the specification.
    package var files: [TreeFile] = []
    /// The pod template for the job's leaves.
    package var template: LeafTemplate?
    /// The identity of the job's shared directory (`here`), as the submitter sees it.
    package var directoryIdentity: DirectoryIdentity?
    /// The submitter's umask, for a job with `here`.
    package var umask: UInt16?
    /// Whether the root chooses the size of the shards, once it knows the size of the source job's output.
    package var leavesSharderOpen: Bool = false
    /// Set if the size of the shards follows the pace of a stream.
    package var growth: ShardGrowth?
    /// Whether to start reading the input before the nodes have confirmed that they have storage for the job. This
    /// saves a round trip.
    package var readsAhead: Bool = false
    /// Whether to open the stream for the job's data while the job is still being created. This requires a job id
    /// that has never been used.
    package var dialsAhead: Bool = false
    /// The client whose names of options the warnings about the input use.
    package var client: JobClient = .commandLine
    /// See ``ScatterSupport/slots``. Needed with ``leavesSharderOpen``.
    var clusterSlots: Int = 0
    /// Whether a strict job gets ``JobChecks/checked``. The input is cut before the new job's record is read.
    var clusterChecksStrictJobs: Bool = false
    /// Whether the cluster has ``FeatureLevel/heldResults``.
    var clusterHoldsResults: Bool = false

    package init(_ spec: ScatterGatherSpec, input: Input) { (self.spec, self.input) = (spec, input) }

    /// The files of this machine that the job is given.
    var localPaths: [String] {
        let inputs: [String] =
            switch input {
            case .stream(let input): input.localPath.map { [$0] } ?? []
            case .files(let shards): shards.flatMap(\.localPaths)
            case .inline, .later: []
            }
        return inputs + files.compactMap(\.localPath)
    }

    var localOrigin: LocalInput.Origin? {
        switch input {
        case .stream(let source): .stream(source)
        case .files(let shards): .files(shards)
        case .inline, .later: nil
        }
    }

    var isChecked: Bool { spec.strict && clusterChecksStrictJobs }

    var allFiles: [TreeFile] {
        files + spec.files.sorted { $0.key < $1.key }.map { TreeFile($0.key, bytes: $0.value, isExecutable: false) }
    }
}

package struct SubmittedJob {
    /// The handle of the new job. The caller must close it.
    package var handle: JobHandle
    /// Completes when the job has all its input, and no longer needs its client.
    package var upload: LoopFuture<[String]>
}

package struct RetryRequest {
    package var leaf: String?
    package var merge: String?
    /// Files that replace the job's files. If empty, the job keeps its files.
    package var files: [TreeFile]
    /// Instead of `files`: an archive that has been stored for this job.
    package var archive: [Blob] = []
    package var changes: RetryChanges
    /// See ``ScatterJobCommand/Retry/keepsCheckpoints``.
    package var keepsCheckpoints: Bool?

    package init(leaf: String?, merge: String?, files: [TreeFile], changes: RetryChanges = RetryChanges()) {
        self.leaf = leaf
        self.merge = merge
        self.files = files
        self.changes = changes
    }
}

/// What a cluster offers to scatter jobs.
package struct ScatterSupport {
    /// How many shards the cluster can run at a time.
    package var slots: Int
    /// `cpu` is true if no node can enforce CPU limits, and `memory` likewise. Such limits only count as reservations.
    var unenforced: (cpu: Bool, memory: Bool)
    /// Whether the cluster has ``FeatureLevel/strictByDefault``.
    var isStrictByDefault: Bool
    var holdsResults: Bool = false

    /// The warning for limits that no node can enforce, if any.
    func limitWarning(cpuMilli: UInt64, memoryBytes: UInt64) -> String? {
        let flags: [String] =
            (unenforced.cpu && cpuMilli > 0 ? ["--cpus"] : [])
            + (unenforced.memory && memoryBytes > 0 ? ["--memory"] : [])
        guard !flags.isEmpty else { return nil }
        return "no node can enforce \(flags.joined(separator: " and ")), so shards reserve that much, and may use more"
    }
}

extension ClusterAPI {
    /// How long a client of a job waits for a cluster that is stopped or has no leader. See also ``NetworkWait``.
    private static let timeout = TimeSpan.seconds(120)

    package func scatterSupport() async throws(CoterieError) -> ScatterSupport {
        let version = try await client.query(.version)
        return ScatterSupport(
            slots: Int(clamping: version["scatterSlots"]?.intValue ?? 0),
            unenforced: (version["unenforced"]?["cpu"] == true, version["unenforced"]?["memory"] == true),
            isStrictByDefault: version["usableFeatureLevel"]?.intValue ?? 0 >= FeatureLevel.strictByDefault,
            holdsResults: version["usableFeatureLevel"]?.intValue ?? 0 >= FeatureLevel.heldResults)
    }

    func handle(_ id: String, dialsAtOnce: Bool = false) -> JobHandle {
        let backend = ClusterBackend(loop: loop, client: client, id: id)
        if dialsAtOnce { backend.dial() }
        return JobHandle(loop: loop, id: id, backend: backend, timeout: ClusterAPI.timeout)
    }

    func jobDocument(_ id: String) async throws(CoterieError) -> JSONValue {
        try await client.query(.gather(id))
    }

    /// Builds the request for a job, adapted to the leaves' pod template and to what the cluster supports. The request
    /// has inline input.
    package func request(
        for spec: ScatterGatherSpec, template file: ManifestFile?, in support: ScatterSupport,
        seesSubmittersFiles: Bool = true, namesNodesDirectory: Bool = false, onWarning: (String) -> Void
    ) async throws -> SubmitRequest {
        var request = SubmitRequest(spec, input: .inline)
        request.clusterSlots = support.slots
        request.clusterChecksStrictJobs = support.lenientDefault == nil
        request.clusterHoldsResults = support.holdsResults
        if let file { request.template = try await leafTemplate(file, onWarning: onWarning) }
        request.template?.constrain(&request.spec)
        let limits: ResourceAmounts = request.spec.resources
        support.limitWarning(cpuMilli: limits.cpuMilli, memoryBytes: limits.memoryBytes).map(onWarning)
        if seesSubmittersFiles {
            await request.identifyDirectory(on: loop, isOfNodes: namesNodesDirectory, onWarning: onWarning)
        }
        return request
    }

    /// A handle for an existing job. Nil for a job of 0.1.0, of which the cluster has stored only the record.
    package func job(_ id: String) async throws(CoterieError) -> JobHandle? {
        guard try await jobDocument(id)["durable"] != nil else { return nil }
        let handle = handle(id)
        do { try await handle.refresh() } catch {
            handle.close()
            throw error
        }
        return handle
    }

    /// The record in the command that creates the job.
    func definition(of request: SubmitRequest) async throws(CoterieError) -> ScatterJob {
        let id: String = request.spec.name
        var definition = ScatterJob(id: id, spec: request.spec)
        if let why = ScatterPods.violation(id: id) ?? definition.spec.violation { throw CoterieError(.badInput, why) }
        try definition.spec.checkCommands()
        (definition.rootPod, definition.leafPod) = Expansion.jobPods(
            request.spec, template: request.template, directory: request.directoryIdentity, umask: request.umask)
        definition.client = caller
        definition.chain = try await chain(of: request)
        // Any other value of `keep` shows by itself that it was given.
        definition.retention.hasExplicitKeep =
            request.spec.hasExplicitKeep && request.spec.keep == ScatterGatherSpec.absent.keep
        return definition
    }

    /// Creates the job, and returns once it exists. Its pods start while its input is uploaded. If the upload fails,
    /// the job is cancelled. If its input is refused from the start, it is deleted, which frees its name for the corrected job.
    package func submit(_ request: SubmitRequest) async throws(CoterieError) -> SubmittedJob {
        let request: SubmitRequest = try await preparingShardFiles(of: request)
        let id = request.spec.name
        let definition: ScatterJob = try await definition(of: request)
        // The console's jobs get their files later, from another machine.
        let uploaded: UploadedFiles? =
            if case .later = request.input { nil } else {
                await .of(request.localPaths, chain: definition.chain, on: loop)
            }
        let handle = handle(id, dialsAtOnce: request.dialsAhead)
        do throws(CoterieError) {
            if let key {
                try await client.schedule(.scatter(ScatterJobCommand(id, key: 0, .create(definition))), key: key)
                try await handle.refresh()
            } else {
                try await handle.create(definition)
            }
        } catch {
            handle.close()
            throw error
        }
        uploaded.map(handle.remember(_:))
        handle.resumesJob = true
        handle.keepFeeding()
        let admission = LoopFuture(on: loop) { () throws(CoterieError) in try await requireRoom(handle) }
        handle.admission = admission
        var isRefusedAtStart: Bool = false
        let sending = LoopFuture(on: loop) { () throws(CoterieError) -> [String] in
            if !request.readsAhead { try await admission.value() }
            return try await ClusterAPI.upload(
                request, to: handle, isReplay: key != nil, isRefusedAtStart: &isRefusedAtStart)
        }
        let upload = LoopFuture(on: loop) { () throws(CoterieError) -> [String] in
            do throws(CoterieError) {
                try await admission.value()
                _ = try await handle.uploads?.value()
                return try await sending.value()
            } catch {
                try handle.checkOpen()
                if error.code == .badInput, isRefusedAtStart {
                    handle.deletionReason = error
                    _ = try? await withoutKey.deleteScatterGather(id)
                } else if error.code != .notFound {
                    _ = try? await client.schedule(.cancelGather(id: id))
                }
                throw error
            }
        }
        return SubmittedJob(handle: handle, upload: upload)
    }

    /// Deletes the new job and throws if the nodes cannot free enough storage for it. Other errors, such as too few
    /// nodes for the job's copies, are ignored here: the job then waits.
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

    private static func upload(
        _ request: SubmitRequest, to handle: JobHandle, isReplay: Bool, isRefusedAtStart: inout Bool
    )
        async throws(CoterieError)
        -> [String]
    {
        if case .later = request.input { return [] }
        let shipped: [TreeFile] = request.allFiles
        let archive: ShippedArchive =
            shipped.isEmpty ? ShippedArchive([]) : await handle.loop.blocking { ShippedArchive(shipped) }
        let files: [Blob] = try await handle.store(archive)
        let format = RecordFormat(of: request.spec)
        // Inline input is always cut at the same positions, so that a later `apply` can compare it.
        let feeder = JobFeeder(
            handle, format: format, files: files, isReplay: isReplay || request.spec.input != nil,
            client: request.client, isChecked: request.isChecked)
        defer { isRefusedAtStart = feeder.isRefusedAtStart }
        feeder.rows = request.spec.shardsAreFiles ? RowList() : nil
        if request.spec.cache {
            let warning: String? = await handle.loop.blocking { [spec = request.spec] in
                TreeFile.cacheWarning(about: shipped, for: spec)
            }
            if let warning { feeder.notes.append(warning) }
        }
        let spec: ScatterGatherSpec = request.spec
        // A repeated upload must have the same segments, whatever the cache has by then.
        if let origin = request.localOrigin, spec.cache, request.clusterHoldsResults, !spec.hasSources, !isReplay {
            let input: LocalInput = await handle.loop.blocking {
                [isChecked = request.isChecked, client = request.client] in
                LocalInput(origin, for: spec, isChecked: isChecked, client: client, isDryRun: false)
            }
            try await feeder.feed(input, beside: archive) { () throws(CoterieError) in
                try await write(request, with: feeder, to: handle)
            }
        } else {
            try await write(request, with: feeder, to: handle)
            try await feeder.finish()
        }
        return feeder.warnings
    }

    private static func write(_ request: SubmitRequest, with feeder: JobFeeder, to handle: JobHandle)
        async throws(CoterieError)
    {
        switch request.input {
        case _ where request.spec.takesInputFromJob: break
        case .later: break
        case .inline: try await feeder.write(whole: request.spec.input ?? [], for: request.spec)
        case .stream(let input):
            if let name = input.localPath?.pathComponents().last { feeder.note(fileName: name) }
            var growth: ShardGrowth? = request.growth
            var askedAt: MonotonicTime = handle.loop.now
            while case let bytes = try await handle.loop.blocking({ input.nextBlob() }).get(), !bytes.isEmpty {
                if let size = growth?.shardBytes(forNext: bytes.count, after: handle.loop.now - askedAt) {
                    feeder.resizeShards(to: size)
                }
                try await feeder.write(bytes)
                askedAt = handle.loop.now
            }
        case .files(let shards): try await feeder.write(shards, for: request.spec, on: handle.loop)
        }
    }

    /// Runs again those shards of an ended job that have no result, and then the job's merge. Returns false if there
    /// was nothing to run.
    package func retry(_ handle: JobHandle, _ request: RetryRequest, onWarning: (String) -> Void = { _ in })
        async throws(CoterieError) -> Bool
    {
        if let why = request.changes.violation { throw CoterieError(.badInput, why) }
        if handle.job.rules == .checked {
            var changed: ScatterGatherSpec = handle.job.spec
            (changed.leaf, changed.merge, changed.setup) = (request.leaf ?? "", request.merge, nil)
            try changed.checkCommands()
        }
        var retry = ScatterJobCommand.Retry()
        (retry.changes, retry.keepsCheckpoints) = (request.changes, request.keepsCheckpoints)
        if request.changes.cpuMilli != nil || request.changes.memoryBytes != nil {
            try await scatterSupport().limitWarning(
                cpuMilli: request.changes.cpuMilli ?? 0, memoryBytes: request.changes.memoryBytes ?? 0
            ).map(onWarning)
        }
        if handle.job.state == .succeeded, request.merge == nil {
            try await handle.checkOutputIsStored()
        } else if handle.job.state.isTerminal {
            try await handle.checkRetry(replacesFiles: !request.files.isEmpty || !request.archive.isEmpty)
        }
        retry.run = handle.job.run
        retry.leaf = request.leaf
        retry.merge = request.merge
        try await handle.checkStored { _ in request.archive }
        await handle.remember(further: request.files.compactMap(\.localPath))
        retry.files = request.archive.isEmpty ? try await handle.store(files: request.files) : request.archive
        let earlier: ScatterJob = handle.job
        if let key {
            try await client.schedule(
                .scatter(ScatterJobCommand(handle.id, key: handle.job.key, .retry(retry))), key: key)
        } else {
            try await handle.send(.retry(retry))
        }
        try await handle.refresh()
        let isRetried: Bool = handle.job.run > retry.run
        if isRetried, !handle.job.steering.startsNoShards {
            handle.job.mixedResultsWarning(since: earlier).map(onWarning)
        }
        return isRetried
    }
}

extension InputSource {
    /// Blocks until there are bytes; empty at the end.
    fileprivate func nextBlob() -> Result<[UInt8], CoterieError> {
        Result { () throws(CoterieError) in try read(limit: Blob.usualBytes) }
    }
}
