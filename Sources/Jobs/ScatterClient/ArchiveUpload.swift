// Stores a tar archive of the files that are shipped with a job. The archive is uploaded while it is being read, in the
// blobs that ``ArchiveCutter`` makes.
import EventLoop
import Model
import ScatterJobs

/// Confined to its handle's loop.
package final class ArchiveUpload {
    private let handle: JobHandle
    private var cutter: ArchiveCutter = ArchiveCutter()
    private var storing = FIFO<LoopFuture<Blob>>()
    private var stored: [Blob] = []

    package init(to handle: JobHandle) { self.handle = handle }

    /// Adds the next bytes of the archive. Waits while too many blobs are being stored.
    package func write(_ input: [UInt8]) async throws(CoterieError) {
        var rest: ArraySlice<UInt8> = input[...]
        while !rest.isEmpty { for blob in cutter.take(&rest) { try await store(blob) } }
    }

    /// Ends the present blob, and returns the number of blobs so far.
    @discardableResult
    func endStretch() async throws(CoterieError) -> Int {
        for blob in cutter.finish() { try await store(blob) }
        cutter = ArchiveCutter(after: stored.count + storing.count)
        return stored.count + storing.count
    }

    package func finish() async throws(CoterieError) -> [Blob] {
        try await endStretch()
        while let first = storing.popFirst() { stored.append(try await first.value()) }
        return stored
    }

    private func store(_ blob: OutgoingBlob) async throws(CoterieError) {
        storing.append(LoopFuture(on: handle.loop) { [handle] () throws(CoterieError) in try await handle.store(blob) })
        if storing.count >= handle.uploadsInFlight, let first = storing.popFirst() {
            stored.append(try await first.value())
        }
    }
}
