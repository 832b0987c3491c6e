// Writes one version of a checkpoint into the content store, a few blobs at a time.
import EventLoop
import Glibc
import JobFiles
import Model
import Protocol
import ScatterClient
import ScatterCore
import ScatterJobs

struct CheckpointUpload {
    /// How long a refused write is repeated. Nodes need a few seconds to remove what they can do without.
    private static let writeTime: TimeSpan = .seconds(6)

    let file: OpenCheckpoint
    let mark: CheckpointMark
    let hostFiles: (lists: [[UInt8]], node: String)
    let handle: JobHandle
    let isWanted: () -> Bool

    func run() async -> CheckpointMachine.Upload {
        var stored = StoredCheckpoint()
        (stored.bytes, stored.permissions) = (Int(file.status.st_size), Int(file.status.permissions))
        guard stored.bytes <= StoredCheckpoint.byteLimit else {
            return .failed("it is larger than \(StoredCheckpoint.byteLimit >> 30) GiB")
        }
        var fingerprint = CheckpointFingerprint()
        var writes: FIFO<LoopFuture<Blob>> = FIFO()
        do throws(CoterieError) {
            for (position, offset) in stride(from: 0, to: stored.bytes, by: Blob.usualBytes).enumerated() {
                let count: Int = min(Blob.usualBytes, stored.bytes - offset)
                let head: [UInt8] = mark.encoded(forJob: handle.job.key, position: position)
                let blob: [UInt8]
                (blob, fingerprint) = await handle.loop.blocking { [descriptor = file.descriptor, fingerprint] in
                    let part: [UInt8] = readChunk(descriptor, at: off_t(offset), limit: count) ?? []
                    var extended: CheckpointFingerprint = fingerprint
                    extended.add(part[...])
                    return (head + part, extended)
                }
                guard isWanted() else { return .abandoned }
                guard blob.count == head.count + count else { return .failed("its file cannot be read") }
                writes.append(LoopFuture(on: handle.loop) { () throws(CoterieError) in try await store(blob) })
                if writes.count >= ShardTransfer.blobsInFlight, let oldest = writes.popFirst() {
                    stored.blobs.append(try await oldest.value())
                }
            }
            while let write = writes.popFirst() { stored.blobs.append(try await write.value()) }
            for list in hostFiles.lists { stored.hostLists.append(try await store(list)) }
            stored.node = hostFiles.node
        } catch { return isWanted() ? .failed("\(error)") : .abandoned }
        if handle.job.createdAtLevel >= FeatureLevel.checkpointProgress { stored.fingerprint = fingerprint.value }
        return isWanted() ? .stored(stored) : .abandoned
    }

    private func store(_ bytes: [UInt8]) async throws(CoterieError) -> Blob {
        let request = ContentRequest(.put, bytes: bytes, as: .result)
        var firstFailure: MonotonicTime?
        while true {
            do {
                if let blob = try await handle.tryToStore(request) { return blob }
            } catch {
                let since: MonotonicTime = firstFailure ?? handle.loop.now
                firstFailure = since
                guard error.isTransient || error.code == .tooLarge, isWanted(),
                    handle.loop.now - since < CheckpointUpload.writeTime
                else { throw error }
            }
            await handle.loop.sleep(.milliseconds(200))
        }
    }
}
