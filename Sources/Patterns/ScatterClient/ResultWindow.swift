// The next results in a reader's order, and their downloads. Batches hold results in the order in which they were finished, so
// a window asks for its own shards from each batch, with all requests at the same time. No result is downloaded twice.
import EventLoop
import Model
import ScatterCore
import ScatterJobs

/// The first blob of a batch, or a selection from it.
struct ResultIndex {
    let bytes: [UInt8]
    /// Empty if the blob cannot be read.
    let results: [Int: (result: ShardResult, offset: Int)]

    init(_ bytes: [UInt8]) { (self.bytes, results) = (bytes, (try? ResultBlob.index(bytes)) ?? [:]) }
}

struct ResultWindow {
    struct Step {
        let shard: Int
        let batch: Int
        /// The cursor's position behind this result.
        let position: Int
    }

    /// The most that the blobs of a window have together, which bounds its memory.
    private static let byteLimit = 8 << 20
    private static let batchLimit = 256

    private(set) var steps = FIFO<Step>()
    private var shards: [Int: Range<Int>] = [:]
    private(set) var bytes = 0
    private var downloads: [Int: LoopFuture<ResultIndex>] = [:]

    /// False if the step belongs into the next window.
    mutating func add(_ step: Step, of job: ScatterJob) -> Bool {
        let known: Range<Int> = shards[step.batch] ?? step.shard..<step.shard + 1
        if shards[step.batch] == nil {
            let size: Int = job.results[step.batch].blobs.first?.size ?? 0
            guard shards.isEmpty || bytes + size <= ResultWindow.byteLimit && shards.count < ResultWindow.batchLimit
            else { return false }
            bytes += size
        }
        shards[step.batch] = min(known.lowerBound, step.shard)..<max(known.upperBound, step.shard + 1)
        steps.append(step)
        return true
    }

    mutating func startDownloads(from handle: JobHandle) {
        for (number, wanted) in shards.sorted(by: { $0.value.lowerBound < $1.value.lowerBound }) {
            let batch: ResultBatch = handle.job.results[number]
            downloads[number] = LoopFuture(on: handle.loop) { () throws(CoterieError) in
                ResultIndex(try await handle.fetch(wanted, of: batch))
            }
        }
    }

    mutating func next() -> (step: Step, download: LoopFuture<ResultIndex>)? {
        steps.popFirst().flatMap { step in downloads[step.batch].map { (step, $0) } }
    }
}
