// Gets cache keys from an earlier job with the same stored input, so that the root of a rerun does not have to read
// that input. The root's node compares the jobs. Whatever the node cannot supply, the root hashes itself, and with
// `--refresh` it hashes everything. The labels of the shards come from the earlier job's results.
import EventLoop
import Model
import Protocol
import ScatterClient
import ScatterJobs

final class EarlierKeys {
    /// The hash of the shipped files and the header; nil if no earlier job has the same ones.
    private(set) var context: ContentDigest?
    private let handle: JobHandle
    private let epoch: Int
    private let backend: any ScatterBackend
    /// The shards of the node's last answer, and the first shard that this answer does not cover.
    private var known: [Int: CacheRequest.Shard] = [:]
    private var end: Int = .max

    /// A job with `refresh` asks for nothing, so that it depends on no earlier job.
    init(_ handle: JobHandle, epoch: Int, backend: any ScatterBackend) async {
        self.handle = handle
        self.epoch = epoch
        self.backend = backend
        if !handle.job.spec.refresh { context = await load(from: handle.job.runnableCount) }
    }

    /// The key and label of a shard, if an earlier job has them. Ask for shards in ascending order.
    func shard(_ number: Int) async -> CacheRequest.Shard? {
        if number >= end { _ = await load(from: number) }
        return known[number]
    }

    /// Asks for the shards from `first` on, and returns the context.
    private func load(from first: Int) async -> ContentDigest? {
        let hasArrived: Bool = first < handle.job.shardCount
        (known, end) = ([:], .max)
        guard let answer = await ask(from: first), answer.context != .absent else { return nil }
        for shard in answer.earlier { known[shard.number] = shard }
        // Once the input differs from that of every earlier job, further requests would find nothing either.
        if answer.count > 0 || !hasArrived { end = first + answer.count }
        return answer.context
    }

    /// Nil if the node does not answer. The lookup that follows reports lasting errors.
    private func ask(from first: Int) async -> CacheAnswer? {
        var question = CacheRequest()
        question.epoch = epoch
        question.earlierKeysFrom = first
        question.revision = handle.job.revision
        let request = ContentRequest(.lookUp, bytes: question.encoded)
        let deadline: MonotonicTime = handle.loop.now + JobHandle.quietWait
        while true {
            do throws(CoterieError) {
                let bytes: [UInt8] = try await backend.content(request)
                return try? CacheAnswer(encoded: bytes)
            } catch {
                guard error.isTransient, handle.loop.now < deadline else { return nil }
                await handle.loop.sleep(.milliseconds(20))
            }
        }
    }
}
