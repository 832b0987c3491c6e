// Gives a scatter job the files for its leaves' working directories, as a tar archive. The caller either uploads the
// archive, or names by its digest an archive that an earlier job already has.
import Client
import EventLoop
import Model
import Protocol
import ScatterClient
import ScatterJobs
import Security
import Wire

extension ClusterAPI {
    private static let blobsInFlight = 8

    /// Checks and stores the archive, and adds it to the job. `next` returns the archive's next bytes, and an empty
    /// array at the end.
    /// - Parameter isBase: stores the archive as the job's second archive, for files that many jobs have in common
    ///   (``ScatterJob/baseFiles``).
    package func storeArchive(
        in handle: JobHandle, expecting expected: ContentDigest?, isBase: Bool,
        next: () async throws(CoterieError) -> [UInt8]
    ) async throws -> (digest: ContentDigest, bytes: Int) {
        let (digest, blobs) = try await uploadArchive(to: handle, expecting: expected, next: next)
        return (digest, try await commit(blobs, digest, isBase: isBase, to: handle))
    }

    /// Like `storeArchive`, but does not add the archive to the job's record. Nodes remove the uploaded blobs unless
    /// the caller adds them soon.
    package func uploadArchive(
        to handle: JobHandle, expecting expected: ContentDigest? = nil, next: () async throws(CoterieError) -> [UInt8]
    ) async throws -> (digest: ContentDigest, blobs: [Blob]) {
        let hasher = try ContentHasher()
        var reader = TarReader()
        let upload = ArchiveUpload(to: handle)
        while case let piece = try await next(), !piece.isEmpty {
            try await loop.computing(over: piece.count) { Result { try hasher.update(piece[...]) } }.get()
            reader.feed(piece)
            while try ClusterAPI.nextEvent(of: &reader) != nil {}
            try await upload.write(piece)
        }
        guard reader.isComplete else { throw ClusterAPI.invalidArchive("it is incomplete") }
        let digest = try hasher.finish()
        guard digest == expected ?? digest else { throw ClusterAPI.invalidArchive("its SHA-256 is \(digest.digits)") }
        return (digest, try await upload.finish())
    }

    /// Gives the job an archive that one of the caller's jobs already has, and returns its size. Throws `notFound` if
    /// none has it.
    package func reuseArchive(_ digest: ContentDigest, isBase: Bool, in handle: JobHandle) async throws(CoterieError)
        -> Int
    {
        if let blobs = handle.job.archive(withDigest: digest.digits) {
            return try await commit(blobs, digest, isBase: isBase, to: handle)
        }
        let unknown = CoterieError(.notFound, "none of your jobs has the archive \(digest.digits)", hint: "send it")
        guard let id = try await client.query(.ownArchive(digest: digest.digits))["gather"]?.stringValue,
            let source = try await job(id)
        else { throw unknown }
        defer { source.close() }
        guard let archive = source.job.archive(withDigest: digest.digits) else { throw unknown }
        var (storing, blobs): (FIFO<LoopFuture<Blob>>, [Blob]) = (FIFO(), [])
        for blob in archive {
            storing.append(
                LoopFuture(on: loop) { () throws(CoterieError) in
                    if let known = try await handle.adopt(blob) { return known }
                    return try await handle.store(source.fetch(blob, keeps: false), as: .input)
                })
            if storing.count >= ClusterAPI.blobsInFlight, let first = storing.popFirst() {
                blobs.append(try await first.value())
            }
        }
        while let first = storing.popFirst() { blobs.append(try await first.value()) }
        return try await commit(blobs, digest, isBase: isBase, to: handle)
    }

    private func commit(_ blobs: [Blob], _ digest: ContentDigest, isBase: Bool, to handle: JobHandle)
        async throws(CoterieError) -> Int
    {
        var feed = ScatterJobCommand.Feed()
        (feed.files, feed.filesDigest, feed.isBase) = (blobs, digest.digits, isBase)
        try await handle.send(.feed(feed))
        return blobs.reduce(0) { $0 + $1.size }
    }

    /// Returns the archive's next event, and rejects paths that leave the working directory. This only reports common
    /// mistakes early: the leaves do not rely on the check.
    static func nextEvent(of reader: inout TarReader) throws(CoterieError) -> TarReader.Event? {
        let event: TarReader.Event?
        do { event = try reader.next() } catch { throw invalidArchive("\(error)") }
        if case .entry(let entry) = event, entry.path.isAbsolutePath || entry.path.pathComponents().contains("..") {
            throw invalidArchive("\(entry.path.debugDescription) leads out of the working directory")
        }
        return event
    }

    static func invalidArchive(_ why: String) -> CoterieError {
        CoterieError(
            .badInput, "cannot use the archive: \(why)",
            hint: "make it without compression: tar -H posix -cf - -C DIR .")
    }
}
