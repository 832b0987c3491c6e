// Gives a job references to the results of its sources, as shards or as an archive. The blobs to which they point are
// first linked into the job and committed as borrowed, so no committed reference depends on its source.
import EventLoop
import Model
import Protocol
import ScatterClient
import ScatterCore
import ScatterJobs
import Wire

final class ReferenceWriter {
    /// The most blobs in one request to the node, which may have to copy them, and in one command.
    private static let linkCount: Int = 64
    private static let commitCount: Int = 1_024
    /// The number of shards whose blobs are linked together.
    private static let groupShards: Int = 1_024
    /// The size at which the list of an archive goes on in another blob.
    private static let listBytes: Int = 1 << 20

    private let handle: JobHandle
    private let listing: SourceListing
    private let feed: ScatterJobCommand.Feed
    /// The holders of the blobs that have been linked.
    private var holders: [ContentDigest: [NodeID]] = [:]
    /// The nodes that store most of the data of each large shard that is in no segment yet.
    private var homes: [Int: [NodeID]] = [:]

    init(_ handle: JobHandle, from listing: SourceListing, epoch: Int) {
        self.handle = handle
        self.listing = listing
        var feed = ScatterJobCommand.Feed()
        feed.epoch = epoch
        self.feed = feed
    }

    /// Writes `count` inputs, each as one shard for each combination of the job's grid.
    func write(count: Int, to feeder: JobFeeder, _ input: (Int) async throws(CoterieError) -> ShardReferences)
        async throws(CoterieError)
    {
        feeder.homes = { [self] in takeHomes(of: $0) }
        let combinations: Int = handle.job.spec.shardsPerInput
        for start in stride(from: 0, to: count, by: ReferenceWriter.groupShards) {
            var group: [ShardReferences] = []
            for number in start..<min(count, start + ReferenceWriter.groupShards) {
                group.append(try await input(number))
            }
            try await borrow(group.flatMap(\.slices))
            for (number, shard) in zip(start..., group) {
                if case let nodes = shard.homes(holders: { holders[$0] ?? [] }), !nodes.isEmpty {
                    for offset in 0..<combinations { homes[number * combinations + offset] = nodes }
                }
                try await feeder.write(shard.encoded)
                try await feeder.cut(times: combinations)
            }
            // None of the above need suspend this task, and the root must keep sending heartbeats to its leaves.
            await handle.loop.sleep(.zero)
        }
    }

    private func takeHomes(of shards: Range<Int>) -> [ShardHome] {
        var byNode: [NodeID: ShardSet] = [:]
        for shard in shards {
            for node in homes.removeValue(forKey: shard) ?? [] {
                byNode[node, default: ShardSet()].insert(shard..<shard + 1)
            }
        }
        return byNode.sorted { $0.key < $1.key }.map { ShardHome(node: $0.key, shards: $0.value) }
    }

    /// Stores an archive of references to these files.
    func store(archive files: [FileReference]) async throws(CoterieError) -> [Blob] {
        try await borrow(files.flatMap(\.content.slices))
        var rest: ArraySlice<FileReference> = files[...]
        var blobs: [Blob] = []
        repeat {
            var writer = ByteWriter()
            writer.u8(FileReference.archiveVersion)
            var size: Int = TarEntry.end.count
            while writer.count < ReferenceWriter.listBytes, let file = rest.popFirst() {
                file.write(to: &writer)
                size += file.archived.reduce(0) { $0 + $1.count }
            }
            var blob: Blob = try await handle.store(writer.bytes, as: .input)
            blob.resolvedBytes = size
            blobs.append(blob)
        } while !rest.isEmpty
        return blobs
    }

    private func borrow(_ slices: [BlobSlice]) async throws(CoterieError) {
        let new: [ContentDigest] = Set(slices.map(\.digest)).filter { holders[$0] == nil }.sorted()
        var feed: ScatterJobCommand.Feed = feed
        for (lender, digests) in Dictionary(grouping: new, by: { listing.lenders[$0] ?? 0 }) {
            for start in stride(from: 0, to: digests.count, by: ReferenceWriter.linkCount) {
                let part: [ContentDigest] = Array(digests[start...].prefix(ReferenceWriter.linkCount))
                let request = ContentRequest(.link, bytes: part.encoded)
                let answer: [UInt8] = try await listing.sources[lender].persist(in: request, needing: part)
                guard let blobs = try? [Blob](encoded: answer), blobs.map(\.digest) == part else {
                    throw CoterieError(.failed, "an answer of the wrong kind")
                }
                for blob in blobs { holders[blob.digest] = blob.holders }
                feed.borrowed += blobs
                guard feed.borrowed.count >= ReferenceWriter.commitCount else { continue }
                try await handle.send(.feed(feed))
                feed.borrowed = []
            }
        }
        if !feed.borrowed.isEmpty { try await handle.send(.feed(feed)) }
    }
}
