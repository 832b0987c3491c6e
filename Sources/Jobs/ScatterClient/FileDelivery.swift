// Installs the files of many results in an output folder. Small archives are installed in batches, so that they share
// one staging directory and one switch to a worker thread.
import EventLoop
import JobFiles
import Model

/// Confined to its loop.
package final class FileDelivery {
    /// Archives up to this size are batched. A larger archive is installed while it is read.
    private static let smallBytes: Int = 256 << 10
    private static let batchBytes: Int = 4 << 20
    private static let batchArchives: Int = 256

    /// The number of shards whose files an earlier delivery has put in place.
    package private(set) var skipped: Int = 0

    private let folder: OutputFolder
    private let loop: EventLoop
    private var archives: [(shard: Int, bytes: [UInt8])] = []
    private var bytes: Int = 0

    package init(to folder: OutputFolder, on loop: EventLoop) {
        self.folder = folder
        self.loop = loop
    }

    /// Whether some files wait for ``flush()``.
    package var hasPending: Bool { !archives.isEmpty }

    /// Results are installed in the order of these calls.
    package func add(_ result: StoredResult) async throws(CoterieError) {
        let size: Int = result.size(of: .files)
        guard size > 0 || folder.inPlace?.record != nil && result.head.state == .done else { return }
        if folder.inPlace?.hasApplied(result.head.shard) == true { return skipped += 1 }
        guard size <= FileDelivery.smallBytes else {
            try await flush()
            return try await result.installFiles(in: folder, isMerge: false, on: loop)
        }
        var archive: [UInt8] = []
        try await result.read(.files) { archive += $0 }
        archives.append((result.head.shard, archive))
        bytes += size
        if archives.count >= FileDelivery.batchArchives || bytes >= FileDelivery.batchBytes { try await flush() }
    }

    package func flush() async throws(CoterieError) {
        guard hasPending else { return }
        let batch: [(shard: Int, bytes: [UInt8])] = archives
        archives = []
        bytes = 0
        try await loop.blocking { [folder] in Result { () throws(CoterieError) in try folder.install(batch) } }.get()
    }
}
