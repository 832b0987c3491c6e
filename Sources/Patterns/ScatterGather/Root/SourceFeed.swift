// Gives a job the data of its sources, as its client would after downloading them. The same results always give the same bytes, so a
// successor of this root, or that of a retry, continues where it stopped.
import EventLoop
import JobFiles
import Model
import ScatterClient
import ScatterCore
import ScatterJobs
import Wire

final class SourceFeed {
    private let handle: JobHandle
    private let scratch: String
    private let newBackend: () -> any ScatterBackend
    /// The first part of each command.
    private var feed: ScatterJobCommand.Feed = .absent
    private var sources: [JobHandle] = []
    private var warnings: [String] = []

    init(_ handle: JobHandle, epoch: Int, scratch: String, newBackend: @escaping () -> any ScatterBackend) {
        self.handle = handle
        self.scratch = scratch
        self.newBackend = newBackend
        feed.epoch = epoch
    }

    /// Marks the errors that the sources' data causes, which an unchanged retry would meet again.
    static func cause(of error: CoterieError) -> Cause? {
        error.code == .badInput || error.code == .conflict ? .sourceUnusable : nil
    }

    private func open(_ named: JobSource) async throws(CoterieError) -> JobHandle {
        let source = JobHandle(
            loop: handle.loop, id: named.id, backend: SourceBackend(named, through: newBackend()), patience: nil)
        sources.append(source)
        source.onObstacle = { [unowned source, handle] in handle.note(source.obstacle) }
        try await source.refresh()
        return source
    }

    private func closeSources() {
        for source in sources { source.close() }
        sources = []
        warnings = []
    }

    private func doubt(_ text: String) throws(CoterieError) {
        guard !handle.job.spec.strict else { throw CoterieError(doubt: text) }
        warnings.append(text)
    }

    // MARK: - Files for all shards

    /// Stores the files of the sources, unless the job has them, and compares them with the shipped ones. Returns why the job must
    /// fail, or nil when its record has the files.
    func storeFiles() async throws(CoterieError) -> CoterieError? {
        // No dispatcher reports for the root yet.
        handle.onObstacle = { [unowned self] in handle.loop.spawn { await self.reportObstacle() } }
        defer {
            handle.onObstacle = nil
            closeSources()
        }
        while !handle.job.isOpen, !handle.job.isSubmitted { try await handle.nextChange() }
        var feed: ScatterJobCommand.Feed = feed
        do throws(CoterieError) {
            let shipped: ShippedPaths = try await ShippedPaths(
                in: [handle.job.baseFiles, handle.job.files], of: handle)
            feed.sourceFiles = handle.job.chain.archive
            if feed.sourceFiles.isEmpty {
                feed.sourceFiles = try await storeArchive(beside: shipped)
            } else {
                try await ShippedPaths.list(feed.sourceFiles, of: handle, shipped.requireFree)
            }
        } catch {
            try handle.checkOpen()
            return error
        }
        feed.warnings = warnings
        try await handle.send(.feed(feed))
        try await handle.refresh()
        return nil
    }

    private func reportObstacle() async {
        var commit: ScatterJobCommand.Commit = ScatterJobCommand.Commit()
        commit.epoch = feed.epoch
        commit.status = handle.job.status
        commit.status.waiting = handle.obstacle.map { "\($0)" } ?? ""
        commit.status.waitingCause = handle.obstacle.map { $0.cause ?? .other }
        _ = try? await handle.send(.commit(commit))
    }

    private func storeArchive(beside shipped: ShippedPaths) async throws(CoterieError) -> [Blob] {
        for named in handle.job.chain.files { _ = try await open(named) }
        let files: SourceFiles = try await SourceFiles(of: sources, scratch: scratch)
        let items: [(path: String, item: ReturnedTree.Item)] = files.tree.contents(of: "")
        for job in sources.indices
        where !items.contains(where: { $0.item.origin.job == job && $0.item.kind != .directory }) {
            try doubt("its source, gather \(sources[job].id), has returned no file (write them into $COTERIE_OUT)")
        }
        for (path, item) in items { try shipped.requireFree(item.entry(at: path)) }
        let upload: ArchiveUpload = ArchiveUpload(to: handle)
        try await files.archive(items, upload.write)
        return try await upload.finish()
    }

    // MARK: - Input

    func feedInput() async throws(CoterieError) {
        guard let named = handle.job.chain.input else { return }
        defer { closeSources() }
        let source: JobHandle = try await open(named)
        let spec: ScatterGatherSpec = handle.job.chain.format.added(to: handle.job.spec)
        var feed: ScatterJobCommand.Feed = feed
        if handle.job.chain.format.slots > 0, handle.job.isOpen, case .bytes(let chosen) = spec.sharder {
            feed.shardBytes = chosen
        } else if case let slots = handle.job.chain.format.slots, slots > 0 {
            let size: Int = source.job.end.merged?.outputBytes ?? source.job.outputBytes
            feed.shardBytes = UInt64(ShardSizing(spec, clusterSlots: slots).shardBytes(ofInput: size))
        }
        let format: RecordFormat = RecordFormat(of: spec)
        let feeder: JobFeeder = JobFeeder(handle, format: format, isReplay: true, fromRoot: feed)
        if spec.shardsAreFiles {
            try await write(filesOf: source, to: feeder)
        } else {
            let decodes: Bool =
                spec.decompress ?? (feed.shardBytes > 0 || format.impliesDecompression(with: spec.sharder))
            try await write(outputOf: source, format: format, decodes: decodes, to: feeder)
        }
        feeder.notes += warnings.map(InputWarning.source)
        try await feeder.finish()
    }

    private func write(outputOf source: JobHandle, format: RecordFormat, decodes: Bool, to feeder: JobFeeder)
        async throws(CoterieError)
    {
        let output: SourceOutput = SourceOutput(source)
        defer { output.close() }
        let stream = DecodedStream(
            decodes ? .ifCompressed : .never, name: "the output of gather \(source.id)", loop: handle.loop,
            source: output.next)
        var isFirst: Bool = true
        while case let bytes = try await stream.read(), !bytes.isEmpty {
            if isFirst { try format.check(beginning: bytes) }
            isFirst = false
            try await feeder.write(bytes)
        }
        if let text = output.warning { try doubt("in the output of gather \(source.id), \(text)") }
    }

    private func write(filesOf source: JobHandle, to feeder: JobFeeder) async throws(CoterieError) {
        let job: ScatterJob = handle.job
        let files: SourceFiles = try await SourceFiles(of: [source], scratch: scratch)
        var doubts: [String] = []
        let matches: [ShardFile]
        do {
            matches = try FileGlob.expand(
                job.spec.fromFiles, in: files.tree, limit: ScatterGatherSpec.shardLimit / job.spec.shardsPerInput
            ) {
                doubts.append($0)
            }
        } catch {
            let hint: String? =
                files.tree.isEmpty ? "it has returned no file; write them into $COTERIE_OUT" : error.hint
            throw CoterieError(error.code, "\(error.message) in gather \(source.id)", hint: hint)
        }
        for text in doubts { try doubt(text) }
        // A file may be a shard's input, and also among the files of the same source that all shards get.
        let isAlsoShipped: Bool = job.chain.files.contains { $0.key == source.job.key }
        let shipped = try await ShippedPaths(
            in: [job.baseFiles, job.files, isAlsoShipped ? [] : job.chain.archive], of: handle)
        // Nothing runs before all shards are known to be sound.
        for match in matches {
            for (path, item) in try items(of: match, in: files.tree) { try shipped.requireFree(item.entry(at: path)) }
        }
        let combinations: Int = job.spec.shardsPerInput
        for match in matches {
            let items: [(path: String, item: ReturnedTree.Item)] = try items(of: match, in: files.tree)
            if let file = items.first, file.item.kind != .directory {
                var head: FileShardHead = match.head
                head.mode = file.item.mode
                try await feeder.write(head.encoded)
                try await files.read(file.item, feeder.write)
            } else {
                try await feeder.write(ShardBundle(folder: match.head.path).encoded)
                feeder.beginArchive()
                try await files.archive(items, feeder.write)
            }
            try await feeder.cut(times: combinations)
        }
    }

    /// The file, or the folder and its contents. A link that leaves the folder is replaced by its file.
    private func items(of match: ShardFile, in tree: ReturnedTree) throws(CoterieError) -> [(
        path: String, item: ReturnedTree.Item
    )] {
        let top: String = match.head.path
        guard let first = tree[match.path], top.isPlainRelativePath, top.utf8.count <= GatherLimits.pathBytes else {
            throw CoterieError(
                .badInput, "\(match.path.debugDescription) cannot be a shard", hint: "give it by its name")
        }
        var items: [(path: String, item: ReturnedTree.Item)] = [(top, first)]
        for (path, item) in tree.contents(of: match.path) {
            guard case .link(let target) = item.kind, !ReturnedTree.staysInside(target, at: path) else {
                items.append((top + "/" + path, item))
                continue
            }
            guard let file = tree[match.path + "/" + path], case .file = file.kind else {
                throw CoterieError(
                    .badInput, "the link \((top + "/" + path).debugDescription) leads out of its shard, and to no file",
                    hint: "let the source return a copy")
            }
            items.append((top + "/" + path, file))
        }
        return items
    }
}

/// The paths of a job's archives, which no file of a source may have.
private struct ShippedPaths {
    /// Whether each is a folder.
    private var paths: [[UInt8]: Bool] = [:]

    init(in archives: [[Blob]], of handle: JobHandle) async throws(CoterieError) {
        for archive in archives {
            try await ShippedPaths.list(archive, of: handle) { entry in
                for (path, isFolder) in ShippedPaths.places(of: entry) { paths[path] = isFolder }
            }
        }
    }

    static func list(_ archive: [Blob], of handle: JobHandle, _ take: (TarEntry) throws(CoterieError) -> Void)
        async throws(CoterieError)
    {
        var reader: TarReader = TarReader()
        for (number, blob) in archive.enumerated() {
            if number + 1 < archive.count { handle.prefetch(archive[number + 1]) }
            reader.feed(try await handle.fetch(blob, keeps: false))
            while let event = try reader.nextOfJob() { if case .entry(let entry) = event { try take(entry) } }
        }
    }

    /// The entry, and the folders above it.
    private static func places(of entry: TarEntry) -> [(path: [UInt8], isFolder: Bool)] {
        let names: [String] = entry.path.pathComponents().filter { $0 != "." }
        return names.indices.map {
            (Array(names[...$0].joined(separator: "/").utf8), $0 < names.count - 1 || entry.kind == .directory)
        }
    }

    func requireFree(_ entry: TarEntry) throws(CoterieError) {
        guard !paths.isEmpty else { return }
        for (path, isFolder) in ShippedPaths.places(of: entry) where paths[path].map({ !$0 || !isFolder }) == true {
            throw CoterieError(
                .conflict,
                "\(String(decoding: path, as: UTF8.self).debugDescription) is both a file of a source and a shipped file",
                hint: "rename one")
        }
    }
}
