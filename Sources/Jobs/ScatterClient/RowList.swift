// Collects the *rows* of shards that are files, folders or rows of a sample sheet: their names, arguments and variables.
// A later job with the option `each` needs them after the input has been released, so they get blobs of their own. Each
// blob is a series of whole ``ShardBundle`` heads, one for each input.
import Model
import ScatterCore
import ScatterJobs

package final class RowList {
    /// The stored rows.
    private(set) var blobs: [Blob] = []
    private var unstored: [[UInt8]] = []
    /// The first bytes of the current shard; nil once its head is complete.
    private var beginning: [UInt8]? = []

    package init() {}

    /// The row of a shard that begins with these bytes. Nil if they do not have its whole head.
    package static func row(beginning bytes: ArraySlice<UInt8>) -> ShardBundle? {
        guard bytes.first != 0 else { return ShardBundle.decode(bytes)?.head }
        return bytes.contains(0) ? ShardBundle(folder: FileShardHead(decoding: bytes).path) : nil
    }

    /// Takes the next bytes of the input.
    func take(_ bytes: [UInt8]) {
        guard let known = beginning else { return }
        let all: [UInt8] = known.isEmpty ? bytes : known + bytes
        guard let row = RowList.row(beginning: all[...])?.encoded else { return beginning = all }
        beginning = nil
        if unstored.last?.count ?? .max >= Blob.usualBytes { unstored.append([]) }
        unstored[unstored.count - 1] += row
    }

    func endShard() { beginning = [] }

    /// Stores the rows, unless the input is so small that the cluster keeps it instead.
    func store(in handle: JobHandle, inputBytes: Int) async throws(CoterieError) {
        guard inputBytes > ScatterJob.keptFileInputBytes, !handle.job.inputEnded else { return }
        for bytes in unstored { blobs.append(try await handle.store(bytes, as: .input)) }
    }
}
