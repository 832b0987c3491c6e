// Gives a job the data of its *sources*, the earlier jobs whose results it takes as input or files. Returned files
// become references, unless the job was created below their feature level. Other data is downloaded, and fed to the job
// as a client would. The same results always give the same bytes, so a later root, also after a retry, can continue from
// the stored part.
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
    /// Each feed command starts as a copy of this value. It carries the root's epoch, the number by which the cluster
    /// recognises the job's current root.
    private var feed: ScatterJobCommand.Feed = .absent
    private var sources: [JobHandle] = []
    private var warnings: [String] = []

    init(_ handle: JobHandle, epoch: Int, scratch: String, newBackend: @escaping () -> any ScatterBackend) {
        self.handle = handle
        self.scratch = scratch
        self.newBackend = newBackend
        feed.epoch = epoch
    }

    /// The cause `sourceUnusable` for errors in the sources' data, which an unchanged retry would meet again; otherwise
    /// nil.
    static func cause(of error: CoterieError) -> Cause? {
        error.code == .badInput || error.code == .conflict ? .sourceUnusable : nil
    }

    private func open(_ named: JobSource) async throws(CoterieError) -> JobHandle {
        let source = JobHandle(
            loop: handle.loop, id: named.id, backend: SourceBackend(named, through: newBackend()), timeout: nil)
        sources.append(source)
        source.onBlocker = { [unowned source, handle] in handle.note(source.blocker) }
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

    /// Stores the sources' files as an archive of this job, unless an earlier root has done so, and checks that their
    /// paths do not clash with the shipped files. Returns the error that must fail the job, or nil once the job's
    /// record has the files.
    func storeFiles() async throws(CoterieError) -> CoterieError? {
        // The root has no dispatcher yet to report why it waits, so report that from here.
        handle.onBlocker = { [unowned self] in handle.loop.spawn { await self.reportBlocker() } }
        defer {
            handle.onBlocker = nil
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

    private func reportBlocker() async {
        var commit = ScatterJobCommand.Commit()
        commit.epoch = feed.epoch
        commit.status = handle.job.status
        commit.status.waiting = handle.blocker.map { "\($0)" } ?? ""
        commit.status.waitingCause = handle.blocker.map { $0.cause ?? .other }
        _ = try? await handle.send(.commit(commit))
    }

    private func storeArchive(beside shipped: ShippedPaths) async throws(CoterieError) -> [Blob] {
        for named in handle.job.chain.files { _ = try await open(named) }
        guard handle.job.chain.usesReferences else {
            let files = try await SourceFiles(of: sources, scratch: scratch)
            let upload = ArchiveUpload(to: handle)
            try await files.archive(allItems(of: files.tree, beside: shipped), upload.write)
            return try await upload.finish()
        }
        let listing = try await SourceListing(of: sources, byShard: false)
        let files: [FileReference] = listing.files(try await allItems(of: listing.tree(), beside: shipped))
        return try await ReferenceWriter(handle, from: listing, epoch: feed.epoch).store(archive: files)
    }

    private func allItems(of tree: ReturnedTree, beside shipped: ShippedPaths) async throws(CoterieError) -> [(
        path: String, item: ReturnedTree.Item
    )] {
        let items: [(path: String, item: ReturnedTree.Item)] = tree.contents(of: "")
        for (path, item) in items { try tree.requireUnique(item, at: path) }
        for job in sources.indices
        where !items.contains(where: { $0.item.origin.job == job && $0.item.kind != .directory }) {
            let text: String =
                "its source, gather \(sources[job].id), has returned no file (write them into $COTERIE_OUT)"
            // A source that has discarded nothing may just have found nothing.
            if try await sources[job].onlyDiscardedFiles() == nil { warnings.append(text) } else { try doubt(text) }
        }
        for (path, item) in items { try shipped.requireFree(item.entry(at: path)) }
        return items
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
        let format = RecordFormat(of: spec)
        let feeder = JobFeeder(handle, format: format, isReplay: true, fromRoot: feed)
        if handle.job.chain.isEach {
            try await inheritHeader(of: source)
            for named in handle.job.chain.joined { _ = try await open(named) }
            let listing = try await SourceListing(of: sources, byShard: true)
            let shards = try EachShards(listing)
            try await ReferenceWriter(handle, from: listing, epoch: feed.epoch)
                .write(count: shards.count, to: feeder, shards.shard)
            for name in shards.variables.sorted() where spec.environment[name] != nil {
                warnings.append("the variable \(name) of gather \(source.id) replaces this job's variable of that name")
            }
        } else if handle.job.hasReferenceShards {
            try await refer(toFilesOf: source, in: feeder)
        } else if spec.shardsAreFiles {
            try await copy(filesOf: source, to: feeder)
        } else {
            let decodes: Bool = spec.decompressesInput(
                isStrict: handle.job.rules == .checked, isPresumed: feed.shardBytes > 0)
            try await write(outputOf: source, decodes: decodes, to: feeder)
        }
        feeder.notes += warnings
        try await feeder.finish()
    }

    private func inheritHeader(of source: JobHandle) async throws(CoterieError) {
        guard handle.job.createdAtLevel >= FeatureLevel.wholePipelines, !handle.job.isOpen,
            let header = source.job.tableHeader, !header.isReleased
        else { return }
        var feed: ScatterJobCommand.Feed = feed
        feed.inheritedHeader = [try await handle.store(source.fetch(header, keeps: false), as: .input)]
        try await handle.send(.feed(feed))
    }

    private func write(outputOf source: JobHandle, decodes: Bool, to feeder: JobFeeder)
        async throws(CoterieError)
    {
        let output = SourceOutput(source)
        defer { output.close() }
        let stream = DecodedStream(
            decodes ? .ifCompressed : .never, name: "the output of gather \(source.id)", loop: handle.loop,
            source: output.next)
        var isFirst: Bool = true
        while case let bytes = try await stream.read(), !bytes.isEmpty {
            isFirst = false
            try await feeder.write(bytes)
        }
        if isFirst, let text = try await source.unreadFilesWarning() {
            if handle.job.rules == .checked { try doubt(text) } else { warnings.append(text) }
        }
        guard let text = output.warning.map({ "in the output of gather \(source.id), \($0)" }) else { return }
        if source.job.distrusts(headerWarning: text) { try doubt(text) } else { warnings.append(text) }
    }

    /// The files or folders that match the job's patterns. Throws if one of them cannot be a shard.
    private func matches(in tree: ReturnedTree, of source: JobHandle) async throws(CoterieError) -> [ShardFile] {
        let job: ScatterJob = handle.job
        var doubts: [String] = []
        let matches: [ShardFile]
        do {
            matches = try FileGlob.expand(
                job.spec.fromFiles, in: tree, limit: ScatterGatherSpec.shardLimit / job.spec.shardsPerInput
            ) {
                doubts.append($0)
            }
        } catch {
            let hint: String? =
                tree.isEmpty ? "it has returned no file; write them into $COTERIE_OUT" : error.hint
            throw CoterieError(error.code, "\(error.message) in gather \(source.id)", hint: hint)
        }
        for text in doubts { try doubt(text) }
        // If this source's files are also given to all shards, leave the archive of the sources' files out of the check
        // for name clashes. Otherwise each shard's input file would clash with its own copy in that archive.
        let isAlsoShipped: Bool = job.chain.files.contains { $0.key == source.job.key }
        let shipped = try await ShippedPaths(
            in: [job.baseFiles, job.files, isAlsoShipped ? [] : job.chain.archive], of: handle)
        // Check all shards for name clashes first, so that nothing runs if one of them is invalid.
        for match in matches {
            for (path, item) in try items(of: match, in: tree) {
                try tree.requireUnique(item, at: path)
                try shipped.requireFree(item.entry(at: path))
            }
        }
        return matches
    }

    private func refer(toFilesOf source: JobHandle, in feeder: JobFeeder) async throws(CoterieError) {
        let listing = try await SourceListing(of: [source], byShard: false)
        let tree: ReturnedTree = try listing.tree()
        let matches: [ShardFile] = try await matches(in: tree, of: source)
        let writer = ReferenceWriter(handle, from: listing, epoch: feed.epoch)
        try await writer.write(count: matches.count, to: feeder) { number throws(CoterieError) in
            let files: [FileReference] = listing.files(try items(of: matches[number], in: tree))
            let form: ShardReferences.Form = files.first?.entry.kind == .directory ? .withArgument : .file
            var shard = ShardReferences(ShardBundle(folder: matches[number].head.path), form: form)
            shard.files = files
            return shard
        }
    }

    private func copy(filesOf source: JobHandle, to feeder: JobFeeder) async throws(CoterieError) {
        let files = try await SourceFiles(of: [source], scratch: scratch)
        let combinations: Int = handle.job.spec.shardsPerInput
        for match in try await matches(in: files.tree, of: source) {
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

/// The paths in a job's shipped archives. No file of a source may have one of these paths.
private struct ShippedPaths {
    /// Maps each path to whether it is a folder.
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
        var reader = TarReader()
        for (number, blob) in archive.enumerated() {
            if number + 1 < archive.count { handle.prefetch(archive[number + 1]) }
            guard !archive.holdReferences else {
                for file in try await handle.files(listedIn: blob) { try take(file.entry) }
                continue
            }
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
