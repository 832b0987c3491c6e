// Collects what a shard or the merge has written into `$COTERIE_OUT`.
import EventLoop
import JobFiles
import Model
import PatternKit
import ScatterClient
import ScatterCore
import Wire

extension CommandProcess.End {
    private static let warningLimit = 100

    /// Archives the directory into ``files``, with a ``FileList``. If archiving fails, the attempt fails too. An attempt that had already
    /// failed keeps its original reason.
    /// - Parameter inPlace: adds its changes.
    mutating func collectFiles(
        from directory: String, inPlace: InPlaceShard? = nil, scratch: String, on loop: EventLoop
    ) async {
        do throws(CoterieError) {
            let tree: InPlaceShard.Changes = try await loop.blocking {
                Result { () throws(CoterieError) -> InPlaceShard.Changes in
                    if let inPlace { return try inPlace.collect() }
                    let output: ProjectTree = try ProjectTree(output: directory)
                    return (output.files, GivenFiles(), output.warnings)
                }
            }.get()
            var warnings = Array(tree.warnings.prefix(CommandProcess.End.warningLimit))
            if tree.warnings.count > warnings.count {
                warnings.append("left out \(tree.warnings.count - warnings.count) more")
            }
            for warning in warnings { standardError += "coterie: \(warning.clipped(GatherLimits.errorBytes))\n".utf8 }
            facts.errorBytes = standardError.count
            guard !tree.files.isEmpty else { return }
            let reader = TreeReader(tree.files)
            let archive = ResultBuffer(directory: scratch)
            let lister = FileLister()
            let next: @Sendable () -> Result<[UInt8], CoterieError> = {
                Result { () throws(CoterieError) in
                    let bytes: [UInt8] = try reader.next()
                    try lister.take(bytes)
                    return bytes
                }
            }
            while case let bytes = try await loop.blocking(next).get(), !bytes.isEmpty {
                try archive.append(bytes)
                guard outcome == .exited(0) || archive.count <= ShardTask.Result.failedFilesLimit else {
                    throw CoterieError(.tooLarge, "they exceed \(ShardTask.Result.failedFilesLimit >> 30) GiB")
                }
            }
            try archive.append(tree.given.encoded + lister.finish().trailer)
            (files, facts.fileBytes) = (archive, Int(archive.count))
        } catch {
            let why: String = "\(error)".clipped(GatherFailure.errorBytes)
            guard outcome == .exited(0) else {
                standardError += "coterie: the files of this failed attempt are not kept: \(why)\n".utf8
                return facts.errorBytes = standardError.count
            }
            outcome = error.code == .failed ? .notStored(why) : .impossible("cannot return its files: " + why)
        }
    }
}

/// The directories of a merge.
struct MergeFiles {
    /// `$COTERIE_OUT`.
    let output: String
    private let scratch: String
    private let loop: EventLoop
    private let watch: DirectoryWatch

    /// - Parameter directory: the working directory, with the shipped files.
    init(in directory: String, scratch: String, on loop: EventLoop) async throws(CoterieError) {
        output = try makeScratch(in: scratch)
        self.scratch = scratch
        self.loop = loop
        watch = await loop.blocking {
            var watch = DirectoryWatch(RawPath(directory))
            watch.written()
            return watch
        }
    }

    /// Adds the returned files of a merge that succeeded, and the names of those that are discarded.
    func added(to end: CommandProcess.End?) async -> CommandProcess.End? {
        guard var end, end.outcome == .exited(0) else { return end }
        await end.collectFiles(from: output, scratch: scratch, on: loop)
        let discarded: [RawPath] = await loop.blocking { [watch] in
            var watch: DirectoryWatch = watch
            return watch.written()
        }
        end.facts.noteDiscarded(discarded)
        return end
    }
}
