// Keeps a job's record and data in the root's own process and scratch directory, instead of replicating them in the
// cluster. The rest of the root runs on this backend unchanged. It serves clients of older releases, and clusters below
// feature level 2.
import Model
import Protocol
import ScatterClient
import ScatterCore
import ScatterJobs
import Scheduling
import Wire

final class LocalBackend: ScatterBackend {
    private static let node = NodeID(high: 0, low: 1)

    /// The size of the blobs that have not been released.
    private(set) var storedBytes = 0
    private var machine = ScatterJobMachine()
    private var id = ""
    private let spool: SegmentedSpool
    private var places: [ContentDigest: ShardRange] = [:]
    private var watchers: [(Int?) -> Void] = []

    init(scratch: String) { spool = SegmentedSpool(in: scratch) }

    func command(_ command: ScatterJobCommand) -> SchedulingResult {
        var command = command
        if case .create(var job) = command.action {
            job.key = 1
            id = command.id
            command.action = .create(job)
        }
        let result = machine.apply(command, index: 1, now: 0)
        for watcher in watchers { watcher(machine[id]?.revision) }
        return result
    }

    package func update(segments: Int, batches: Int) throws(CoterieError) -> ScatterJobUpdate {
        guard let job = machine[id] else { throw CoterieError(.notFound, "there is no gather \(id)") }
        return ScatterJobUpdate(of: job, segments: segments, batches: batches, now: 0)
    }

    func content(_ request: ContentRequest) throws(CoterieError) -> [UInt8] {
        switch request.kind {
        case .put:
            // Nothing verifies these digests, so the blob's offset in the spool serves as its digest.
            let place = ShardRange(spool.count, spool.count + UInt64(request.bytes.count))
            let digest = ContentDigest(digits: String(repeating: hexadecimal(place.start), count: 4)) ?? .absent
            try spool.append(request.bytes)
            (places[digest], storedBytes) = (place, storedBytes + request.bytes.count)
            return Blob(digest: digest, size: request.bytes.count, holders: [LocalBackend.node]).encoded
        case .get:
            guard let place = places[request.blob.digest] else {
                throw CoterieError(.unavailable, "the data has been released")
            }
            var bytes: [UInt8] = []
            while bytes.count < place.count {
                bytes += try spool.read(at: place.start + UInt64(bytes.count), limit: Int(place.count) - bytes.count)
            }
            return request.part(of: bytes)
        case .reuse, .offer, .recall, .discard, .locate, .makeRoom, .lookUp, .record, .link, .slices, .outline, .room,
            .confirm:
            return []
        }
    }

    /// Frees the disk space of the blobs that the job no longer needs.
    func reclaim() {
        let request = ScatterJobCommand.Reclaim(node: LocalBackend.node, bytes: 1, owner: nil)
        guard command(ScatterJobCommand(id, key: 0, .reclaim(request))) == .done else { return }
        for blob in machine[id]?.blobs ?? [] where blob.isReleased {
            guard let place = places.removeValue(forKey: blob.digest) else { continue }
            spool.forget(place.start, place.end)
            storedBytes -= blob.size
        }
    }

    package func watch(_ onChange: @escaping (Int?) -> Void) { watchers.append(onChange) }
    func close() {}
}
