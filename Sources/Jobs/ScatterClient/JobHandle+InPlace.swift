// Chooses the folder for a job's files, and records that of an in-place job. See ``InPlaceDelivery``.
import EventLoop
import Glibc
import JobFiles
import Model
import ScatterJobs
import Transport

extension ScatterJob {
    /// See ``PlaceRecord/tag``.
    package var placeTag: String { "\(id)@\(submittedAt ?? "-")" }
}

extension PlaceRecord {
    /// The root of a new job. A stage without local inputs continues where an earlier in-place stage has its own. Throws
    /// if the files could not be delivered there. Blocks.
    package static func root(for spec: ScatterGatherSpec, inputs: [ShardFile]) throws(CoterieError) -> String {
        let source: String? = inputs.isEmpty ? spec.eachJobs.first ?? spec.fromJob : nil
        var inherited: String?
        if let source { inherited = try PlaceRecord(of: source, tag: nil, in: UploadedFiles.folder)?.root }
        let root: String = if let inherited { inherited } else { try PlaceRecord.root(of: inputs) }
        try makeDirectory(UploadedFiles.folder, mode: 0o700)
        for folder in [root, UploadedFiles.folder] where access(folder, W_OK) != 0 {
            throw CoterieError(.badInput, "cannot write into \(folder): \(errnoText())")
        }
        return root
    }

    /// A stage changes the folder as its in-place sources leave it, so theirs must be delivered first. Blocks.
    package static func requireDelivered(sourcesOf spec: ScatterGatherSpec) throws(CoterieError) {
        for source in spec.eachJobs + [spec.fromJob].compactMap({ $0 })
        where try PlaceRecord(of: source, tag: nil, in: UploadedFiles.folder)?.hasEnded == false {
            throw CoterieError(
                .conflict, "the changes of gather \(source) are not in place yet, and this job builds on them",
                hint: "first: coterie gather attach \(source)")
        }
    }
}

extension JobHandle {
    /// Records where the files of a new in-place job belong, and returns the job's tag. Nil if the job is gone, as
    /// when its input was refused, which its upload reports.
    @discardableResult
    package func remember(root: String) async throws(CoterieError) -> String? {
        let tag: String
        do { tag = try await outline().placeTag } catch {
            guard error.code == .notFound || deletionReason != nil else { throw error }
            return nil
        }
        try await loop.blocking { [id] in
            Result { () throws(CoterieError) in
                try PlaceRecord.create(of: id, tag: tag, root: root, in: UploadedFiles.folder)
            }
        }.get()
        return tag
    }

    /// The folder that takes the job's files, ready for them. Nil if none is named, and this machine has not submitted
    /// the job in place. The job's record must have been read.
    package func folder(named: OutputFolder?) async throws(CoterieError) -> OutputFolder? {
        var folder: OutputFolder? = named
        if job.spec.inPlace {
            folder = try await loop.blocking { [id, tag = job.placeTag, spec = job.spec] in
                Result { () throws(CoterieError) -> OutputFolder? in
                    let record: PlaceRecord? =
                        named == nil ? try PlaceRecord(of: id, tag: tag, in: UploadedFiles.folder) : nil
                    var folder: OutputFolder? = named
                    if let record {
                        guard realPath(record.root) != nil else {
                            throw CoterieError(
                                .notFound, "the inputs of gather \(id) were in \(record.root), which is gone",
                                hint: "name another folder for its files")
                        }
                        try PlaceRecord.requireDelivered(sourcesOf: spec)
                        try record.lock()
                        folder = try OutputFolder(path: record.root)
                    }
                    try folder?.deliverInPlace(job: tag, record: record, state: UploadedFiles.folder)
                    return folder
                }
            }.get()
        }
        if let folder { folder.inputs = await uploadedFiles() }
        return folder
    }

    /// Call this when all results have gone into the folder. The rest of a cancelled job may still follow.
    /// - Parameter isLast: false if a further job continues this one's work.
    package func endDelivery(into folder: OutputFolder?, isLast: Bool = true) throws(CoterieError) {
        guard let record = folder?.inPlace?.record else { return }
        if isLast, job.state.isTerminal, job.state != .cancelled { try record.end() }
        record.unlock()
    }
}
