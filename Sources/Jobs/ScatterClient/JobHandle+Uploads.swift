// Stores and finds the record of the local files that a job was given. See ``UploadedFiles``.
import Client
import EventLoop
import JobFiles
import Model
import ScatterJobs

extension UploadedFiles {
    package static var folder: String { DefaultPaths.stateDirectory + "/uploads" }

    /// The present state of a new job's files. The inputs of earlier stages count as its own, because its results may
    /// replace them.
    package static func of(_ paths: [String], chain: JobChain, on loop: EventLoop) async -> UploadedFiles {
        let sources: [String] = chain.sources.map(\.id)
        guard !paths.isEmpty || !sources.isEmpty else { return UploadedFiles() }
        return await loop.blocking {
            UploadedFiles(
                paths, inherited: sources.compactMap { UploadedFiles(readingFrom: folder + "/" + $0, submitted: nil) })
        }
    }
}

extension JobHandle {
    /// Starts to store the record of a new job. ``uploads`` completes when that is done.
    package func remember(_ files: UploadedFiles) {
        uploads = LoopFuture(on: loop) { [self] () throws(CoterieError) -> UploadedFiles in
            guard !files.isEmpty, let known = try? await outline() else { return files }
            return await loop.blocking { [id, submitted = known.submittedAt ?? "-"] in
                var files: UploadedFiles = files
                files.save(as: id, in: UploadedFiles.folder, submitted: submitted)
                return files
            }
        }
    }

    /// Adds the files of a retry to the job's record.
    package func remember(further paths: [String]) async {
        guard !paths.isEmpty else { return }
        await loop.blocking { [files = await uploadedFiles()] in
            var files: UploadedFiles = files
            files.add(paths)
        }
    }

    /// The job's record must have been read, unless this client has submitted it.
    package func uploadedFiles() async -> UploadedFiles {
        if let own = try? await uploads?.value() { return own }
        let stored: UploadedFiles? = await loop.blocking { [id, submitted = job.submittedAt ?? "-"] in
            UploadedFiles(readingFrom: UploadedFiles.folder + "/" + id, submitted: submitted)
        }
        return stored ?? job.filesGivenAt.map(UploadedFiles.init(unknownAt:)) ?? UploadedFiles()
    }
}
