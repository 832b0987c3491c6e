// Lists and reads the checkpoints of a job, for the leaves that restore them and for clients.
import EventLoop
import JobFiles
import Model
import Protocol
import ScatterJobs
import Wire

extension JobHandle {
    package typealias Sink = (ArraySlice<UInt8>) async throws(CoterieError) -> Void

    private static let blobsInFlight: Int = 3
    /// How often a client starts again because the shard has stored a newer version meanwhile.
    private static let rereadLimit: Int = 5

    /// All checkpoints, without their blobs. Empty for a job without the option.
    package func checkpoints() async throws(CoterieError) -> CheckpointList {
        guard job.spec.checkpoint != nil else { return .absent }
        var list: CheckpointList = try await checkpoints(from: 0, isSingle: false)
        while let next = list.next {
            let page: CheckpointList = try await checkpoints(from: next, isSingle: false)
            (list.shards, list.next, list.now) = (list.shards + page.shards, page.next, page.now)
            list.saving.formUnion(page.saving)
        }
        return list
    }

    /// A list with at most this shard, and with its blobs.
    package func checkpoint(of shard: Int) async throws(CoterieError) -> CheckpointList {
        job.spec.checkpoint == nil ? .absent : try await checkpoints(from: shard, isSingle: true)
    }

    /// Passes on the file's content. Throws `conflict` if the version has been replaced, and `notFound` if it is lost.
    /// - Parameter onWait: called repeatedly while no node gives a part.
    package func read(
        _ checkpoint: StoredCheckpoint, of shard: Int, to take: Sink,
        onWait: @escaping (CoterieError) async throws(CoterieError) -> Void
    ) async throws(CoterieError) {
        var blobs: ArraySlice<Blob> = checkpoint.blobs[...]
        var fetches: FIFO<LoopFuture<[UInt8]>> = FIFO()
        while true {
            while fetches.count < JobHandle.blobsInFlight, let blob = blobs.popFirst() {
                fetches.append(
                    LoopFuture(on: loop) { () throws(CoterieError) in
                        try await self.fetch(blob, of: checkpoint, shard: shard, onWait: onWait)
                    })
            }
            guard let next = fetches.popFirst() else { return }
            try await take(await next.value().dropFirst(CheckpointMark.size))
        }
    }

    private func fetch(
        _ blob: Blob, of stored: StoredCheckpoint, shard: Int,
        onWait: (CoterieError) async throws(CoterieError) -> Void
    ) async throws(CoterieError) -> [UInt8] {
        let bytes: [UInt8] = try await repeating(within: dataTimeout) { () throws(CoterieError) in
            try await content(ContentRequest(.get, blob))
        } onFailure: { error throws(CoterieError) in
            // A new version is committed before the old files go, so the record is read after the nodes have answered.
            let loss: CoterieError? = await lossAmong([blob.digest])
            guard try await checkpoint(of: shard).shards.first?.stored?.version == stored.version else {
                throw CoterieError(
                    .conflict, "the checkpoint of shard \(shard) was replaced while it was read", hint: "try again")
            }
            guard loss == nil else {
                throw CoterieError(.notFound, "the checkpoint of shard \(shard) is lost: no member has a part of it")
            }
            try await onWait(error)
            await loop.sleep(.milliseconds(400))
        }
        let writer: CheckpointWriter =
            stored.writer ?? CheckpointWriter(job: job.key, shard: shard, version: stored.version)
        let mark = CheckpointMark(beginning: bytes[...], ofJob: writer.job)
        guard bytes.count == blob.size, mark == CheckpointMark(shard: writer.shard, version: writer.version) else {
            throw CoterieError(.failed, "a part of the checkpoint of shard \(shard) belongs to something else")
        }
        return bytes
    }

    /// Passes on a tar archive with the shard's checkpoint under the file's name.
    /// - Parameter begin: gets the archive's size first.
    package func readCheckpointArchive(of shard: Int, begin: (Int) -> Void = { _ in }, to take: Sink)
        async throws(CoterieError)
    {
        guard let path = job.spec.checkpoint, let stored = try await checkpoint(of: shard).shards.first?.stored else {
            throw CoterieError(.notFound, "shard \(shard) of gather \(id) has no checkpoint")
        }
        let names: [String] = path.pathComponents()
        let folders: [TarEntry] = (1..<names.count).map {
            TarEntry(path: names.prefix($0).joined(separator: "/"), kind: .directory, mode: 0o755)
        }
        let file = TarEntry(path: path, kind: .file(bytes: UInt64(stored.bytes)), mode: UInt32(stored.permissions))
        let head: [UInt8] = (folders + [file]).flatMap(\.header)
        let end: [UInt8] = Array(repeating: 0, count: TarEntry.padding(after: UInt64(stored.bytes))) + TarEntry.end
        begin(head.count + stored.bytes + end.count)
        try await take(head[...])
        let began: MonotonicTime = loop.now
        defer { note(nil) }
        try await read(stored, of: shard, to: take) { [self] in if loop.now - began > JobHandle.quietWait { note($0) } }
        try await take(end[...])
    }

    /// Writes each shard's checkpoint into a folder of its own, `checkpoint-N`.
    /// - Parameter shard: if set, only this shard's.
    /// - Returns: the shards that had one, and their folders.
    package func saveCheckpoints(below directory: String, shard: Int? = nil) async throws(CoterieError)
        -> [(shard: Int, folder: String)]
    {
        var saved: [(shard: Int, folder: String)] = []
        var clash: CoterieError?
        for entry in try await settledCheckpoints(of: shard).shards
        where entry.stored != nil && shard ?? entry.shard == entry.shard {
            let path: String = directory + (directory.hasSuffix("/") ? "" : "/") + "checkpoint-\(entry.shard)"
            guard let folder = try await saveCheckpoint(of: entry.shard, in: path) else { continue }
            saved.append((entry.shard, path))
            clash = clash ?? folder.clashes.error
        }
        if let clash { throw clash }
        return saved
    }

    /// The checkpoints, once the stopped attempts have stored their last versions.
    /// - Parameter shard: if set, waits only for this one.
    private func settledCheckpoints(of shard: Int?) async throws(CoterieError) -> CheckpointList {
        let until: MonotonicTime = loop.now + job.leafStopWait
        defer { note(nil) }
        while true {
            let list: CheckpointList = try await checkpoints()
            guard loop.now < until, let saving = list.saving.ranges.joined().first(where: { shard ?? $0 == $0 }) else {
                return list
            }
            note(CoterieError(.conflict, "shard \(saving) is still saving its checkpoint"))
            await loop.sleep(.milliseconds(250))
        }
    }

    /// Returns nil if the shard has succeeded meanwhile.
    private func saveCheckpoint(of shard: Int, in path: String) async throws(CoterieError) -> OutputFolder? {
        var rereads: Int = 0
        while try await checkpoint(of: shard).shards.first?.stored != nil {
            let folder: OutputFolder = try OutputFolder(path: path)
            let installation: OutputFolder.Installation = try folder.begin(shard: shard)
            do throws(CoterieError) {
                try await readCheckpointArchive(of: shard) { piece throws(CoterieError) in
                    try await loop.blocking {
                        Result { () throws(CoterieError) in try installation.take(Array(piece)) }
                    }
                    .get()
                }
                try await loop.blocking { Result { () throws(CoterieError) in try installation.finish() } }.get()
                return folder
            } catch {
                rereads += 1
                guard error.code == .conflict, rereads <= JobHandle.rereadLimit else { throw error }
            }
        }
        return nil
    }
}
