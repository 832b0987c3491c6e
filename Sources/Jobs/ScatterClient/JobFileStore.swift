// Ships the files of a job as an archive, and unpacks it.
import EventLoop
import JobFiles
import Model
import ScatterCore
import ScatterJobs
import Security
import Wire

extension JobHandle {
    package func store(files: [TreeFile]) async throws(CoterieError) -> [Blob] {
        guard !files.isEmpty else { return [] }
        return try await store(loop.blocking { ShippedArchive(files) })
    }

    /// Reads only the stretches that are not remembered, or that the cluster no longer has.
    package func store(_ archive: ShippedArchive) async throws(CoterieError) -> [Blob] {
        let adopted: [ContentDigest: Blob] = try await adopt(archive.stretches.flatMap { $0.blobs ?? [] })
        let upload: ArchiveUpload = ArchiveUpload(to: self)
        var stretches: [[Blob]] = []
        var uploaded: [(stretch: Int, blobs: Range<Int>)] = []
        for (number, stretch) in archive.stretches.enumerated() {
            stretches.append((stretch.blobs ?? []).compactMap { adopted[$0.digest] })
            guard stretches[number].count != stretch.blobs?.count else { continue }
            let reader: TreeReader = stretch.reader()
            while case let bytes = try await loop.blocking({ reader.next(atLeast: 1 << 20) }).get(), !bytes.isEmpty {
                try await upload.write(bytes)
            }
            uploaded.append((number, (uploaded.last?.blobs.upperBound ?? 0)..<(try await upload.endStretch())))
        }
        let new: [Blob] = try await upload.finish()
        for (number, blobs) in uploaded { stretches[number] = Array(new[blobs]) }
        if archive.isRemembered, !uploaded.isEmpty {
            await loop.blocking { [stretches, uploaded] in
                for (number, _) in uploaded { archive.note(stretches[number], ofStretch: number) }
                archive.save()
            }
        }
        return Array(stretches.joined())
    }

    /// Whether the job was given exactly these files, regardless of where its client split the archive into blobs.
    package func has(files: [TreeFile]) async throws(CoterieError) -> Bool {
        guard !files.isEmpty else { return job.files.isEmpty }
        let reader = TreeReader(files)
        var pending: [UInt8] = []
        for blob in job.files {
            let missing: Int = blob.size - pending.count
            pending += try await loop.blocking { reader.next(atLeast: missing) }.get()
            guard (try? ContentHasher.digest(of: Array(pending.prefix(blob.size)))) == blob.digest else { return false }
            pending = Array(pending.dropFirst(blob.size))
        }
        pending += try await loop.blocking { reader.next(atLeast: 1) }.get()
        return pending.isEmpty
    }

    /// Unpacks shipped files into a directory.
    @discardableResult
    package func unpack(_ blobs: [Blob], into directory: String) async throws(CoterieError) -> ArrivalTimes {
        guard !blobs.isEmpty else { return ArrivalTimes([]) }
        return try await unpack(blobs, into: directory, over: nil).times
    }

    /// - Parameter earlier: the listing of the archive version that the directory already holds. Only the blobs that
    ///   differ from that version are read.
    package func unpack(_ blobs: [Blob], into directory: String, over earlier: TreeListing?) async throws(CoterieError)
        -> TreeRevision.Outcome
    {
        guard !blobs.holdReferences else { return try await unpack(references: blobs, into: directory) }
        let revision: TreeRevision = try await loop.blocking {
            Result { () throws(CoterieError) in try TreeRevision(of: directory, to: blobs.map(\.digest), from: earlier)
            }
        }.get()
        try await fetch(inOrder: revision.wanted.map { blobs[$0] }) { bytes throws(CoterieError) in
            try await loop.blocking { Result { () throws(CoterieError) in try revision.take(bytes) } }.get()
        }
        return try await loop.blocking { Result { () throws(CoterieError) in try revision.finish() } }.get()
    }

    /// Unpacks an archive of references into an empty directory.
    private func unpack(references blobs: [Blob], into directory: String) async throws(CoterieError)
        -> TreeRevision.Outcome
    {
        let revision = try TreeRevision(of: directory, to: [], from: nil)
        func write(_ bytes: [UInt8]) async throws(CoterieError) {
            try await loop.blocking { Result { () throws(CoterieError) in try revision.take(unlisted: bytes) } }.get()
        }
        for blob in blobs {
            try await ReferenceReader(self).read(files(listedIn: blob).lazy.flatMap(\.archived), write)
        }
        try await write(TarEntry.end)
        return try await loop.blocking { Result { () throws(CoterieError) in try revision.finish() } }.get()
    }
}

extension StoredResult {
    /// Installs the files that the command wrote into `$COTERIE_OUT`.
    package func installFiles(in folder: OutputFolder, isMerge: Bool, on loop: EventLoop) async throws(CoterieError) {
        guard head.facts.fileBytes > 0 else { return }
        let installation = try folder.begin(shard: isMerge ? OutputFolder.merge : head.shard)
        var left: Int = head.facts.fileBytes
        try await read(.files) { piece throws(CoterieError) in
            left -= piece.count
            try await loop.blocking { [isLast = left == 0] in
                Result { () throws(CoterieError) in
                    try installation.take(Array(piece))
                    if isLast { try installation.finish() }
                }
            }.get()
        }
    }
}

extension TreeReader {
    /// The next bytes of the archive. Returns fewer than `count` only at the archive's end.
    fileprivate func next(atLeast count: Int) -> Result<[UInt8], CoterieError> {
        Result { () throws(CoterieError) in
            var bytes: [UInt8] = []
            while bytes.count < count, case let more = try next(), !more.isEmpty { bytes += more }
            return bytes
        }
    }
}
