// Moves the input and the result of a large shard between its leaf and the content store, bypassing the root. A
// transfer is tried only once. If it fails, the data goes through the root instead, which waits for nodes or room.
//
// An input is large from 128 KiB, and a result if it is over 1 MiB. In a cluster on several machines, a result from 128
// KiB is large too, but only in the first 16,384 shards, because each adds a batch to the job's record.
import EventLoop
import Model
import Protocol
import ScatterClient
import ScatterCore
import ScatterJobs
import Wire

/// A shard whose references have been replaced by their data.
struct ResolvedShard {
    /// The shard in the form in which a client uploads a file or a ``ShardBundle``.
    let input: ResultBuffer
    let standardInput: ResultBuffer
    let hasArgument: Bool
    /// The paths of the files that the shard gets from its sources.
    let paths: [String]
}

struct ShardTransfer {
    static let blobsInFlight = 3
    /// The root packs smaller results together, which saves more than the way to it costs.
    static let smallestResult: Int = 128 << 10
    /// Each result that a leaf stores lengthens the job's record. From this shard on, only those over 1 MiB may.
    private static let shardLimit: Int = 16_384

    let handle: JobHandle
    let task: ShardTask

    /// Appends the stored input to the task's input. Returns early if the task is dropped.
    func fetchInput(_ stored: [BlobPart]) async throws(CoterieError) {
        var parts: ArraySlice<BlobPart> = stored[...]
        var fetches = FIFO<LoopFuture<ArraySlice<UInt8>>>()
        while !task.isDropped {
            while fetches.count < ShardTransfer.blobsInFlight, let part = parts.popFirst() {
                fetches.append(
                    LoopFuture(on: handle.loop) { () throws(CoterieError) in try await handle.tryToFetch(part) })
            }
            guard let next = fetches.popFirst() else { return }
            try task.input.append(await next.value())
        }
    }

    /// Fetches the data of a shard whose input is a list of references. Unlike the other transfers, this waits for
    /// nodes that are down, because the root could not do better. Throws `badInput` if no attempt can succeed.
    func resolveReferences(scratch: String) async throws(CoterieError) -> ResolvedShard {
        let references = try ShardReferences(decoding: task.input.read(at: 0, limit: Int(task.input.count)))
        guard references.failure.isEmpty else { throw CoterieError(.badInput, references.failure) }
        let shard = ResolvedShard(
            input: ResultBuffer(directory: scratch), standardInput: ResultBuffer(directory: scratch),
            hasArgument: references.form != .withoutArgument,
            paths: references.files.filter { $0.entry.kind != .directory }.map(\.entry.path))
        let reader = ReferenceReader(handle) { [task] in !task.isDropped && !task.isInterrupted }
        do throws(CoterieError) {
            try await reader.read(references.resolved) { bytes throws(CoterieError) in try shard.input.append(bytes) }
            try await reader.read([references.standardInput]) { bytes throws(CoterieError) in
                try shard.standardInput.append(bytes)
            }
        } catch { throw error.code == .notFound ? CoterieError(.badInput, "\(error)") : error }
        return shard
    }

    /// Whether the result should stay on this node, instead of going to the root. On one machine, that pays only for a
    /// result which the root would not pack with others.
    func isWorthStoring(_ result: ShardTask.Result) async -> Bool {
        guard result.facts.bodyBytes <= ResultBuffer.memoryLimit else { return true }
        return task.order.shard < ShardTransfer.shardLimit ? await handle.spansMachines() : false
    }

    /// Stores the result in blobs that hold no other result, and returns them. After a failure, or if the task is
    /// dropped, discards what it has stored and returns no blobs.
    func store(_ result: ShardTask.Result, head: ShardResult, epoch: Int) async -> [Blob] {
        var writes: [LoopFuture<Blob?>] = []
        var (offset, isSound): (Int, Bool) = (0, true)
        let firstSerial: UInt64 = .random(in: 0..<1 << 62)
        while isSound, offset < result.facts.bodyBytes, !task.isDropped {
            var beginning = ByteWriter()
            beginning.raw(ResultBlob.prefix(epoch: epoch, serial: firstSerial + UInt64(writes.count)))
            if offset == 0 { head.encode(into: &beginning) }
            let count: Int = min(Blob.usualBytes, result.facts.bodyBytes - offset)
            let blob = [UInt8](unsafeUninitializedCapacity: beginning.count + count) { buffer, filled in
                filled = buffer.initialize(fromContentsOf: beginning.bytes)
                let rest = UnsafeMutableBufferPointer(rebasing: buffer[filled..<filled + count])
                filled += result.copy(at: offset, into: rest)
            }
            (offset, isSound) = (offset + count, blob.count == beginning.count + count)
            let request = ContentRequest(.put, bytes: blob, as: .result)
            writes.append(
                LoopFuture(on: handle.loop) { () throws(CoterieError) in try await handle.tryToStore(request) })
            if writes.count >= ShardTransfer.blobsInFlight,
                (try? await writes[writes.count - ShardTransfer.blobsInFlight].value()) == nil
            {
                isSound = false
            }
        }
        var blobs: [Blob] = []
        for write in writes { if let blob = try? await write.value() { blobs.append(blob) } }
        guard !isSound || blobs.count < writes.count || task.isDropped else { return blobs }
        for blob in blobs { _ = try? await handle.tryToStore(ContentRequest(.discard, blob)) }
        return []
    }
}
