// Keeps a job's record and data in memory, instead of replicating them in a cluster.
import Model
import Protocol
import ScatterClient
import ScatterCore
import ScatterJobs
import Scheduling
import Wire

final class LocalBackend: ScatterBackend {
    private static let node = NodeID(high: 0, low: 1)

    private var machine = ScatterJobMachine()
    private var id = ""
    private var blobs: [ContentDigest: [UInt8]] = [:]
    private var watchers: [(Int?) -> Void] = []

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

    func update(segments: Int, batches: Int) throws(CoterieError) -> ScatterJobUpdate {
        guard let job = machine[id] else { throw CoterieError(.notFound, "there is no gather \(id)") }
        return ScatterJobUpdate(of: job, segments: segments, batches: batches, now: 0)
    }

    func content(_ request: ContentRequest) throws(CoterieError) -> [UInt8] {
        switch request.kind {
        case .put:
            // Nothing verifies these digests, so the blob's number serves as its digest.
            let digest = ContentDigest(digits: String(repeating: hexadecimal(UInt64(blobs.count)), count: 4)) ?? .absent
            blobs[digest] = request.bytes
            return Blob(digest: digest, size: request.bytes.count, holders: [LocalBackend.node]).encoded
        case .get:
            guard let bytes = blobs[request.blob.digest] else { throw CoterieError(.notFound, "there is no such blob") }
            return request.part(of: bytes)
        case .offer, .recall, .discard, .locate, .makeRoom, .lookUp, .record, .link, .slices, .outline, .room,
            .confirm, .hostFiles, .routes, .share, .passOn:
            return []
        }
    }

    func watch(_ onChange: @escaping (Int?) -> Void) { watchers.append(onChange) }
    func close() {}
}
