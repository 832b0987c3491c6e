// A window is a group of results that are next in a reader's order, with their downloads. Results are stored in
// batches, in the order in which they finished, so a window's results may be spread over many batches. The window
// requests only its own shards from each batch, and sends all requests at once. The holder verifies the whole blob and
// cuts those shards out, so no result is downloaded twice.
import EventLoop
import Model
import ScatterCore
import ScatterJobs

/// The first blob of a batch, or a selection from it.
struct ResultIndex {
    let bytes: [UInt8]
    /// The results in the blob, by shard; empty if the blob cannot be decoded.
    let results: [Int: (result: ShardResult, offset: Int)]

    init(_ bytes: [UInt8]) { (self.bytes, results) = (bytes, (try? ResultBlob.index(bytes)) ?? [:]) }
}

struct ResultWindow {
    struct Step {
        let shard: Int
        let batch: Int
        /// The cursor's position after this result.
        let position: Int
    }

    /// The maximum total size of a window's blobs, which bounds its memory.
    private static let byteLimit = 8 << 20
    private static let batchLimit = 256

    private(set) var steps = FIFO<Step>()
    private var shards: [Int: Range<Int>] = [:]
    private(set) var bytes = 0
    private var downloads: [Int: LoopFuture<ResultIndex>] = [:]

    /// Adds a result to the window. Returns false if the window is full, so that the result belongs in the next one.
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
