// Simulates how a scatter job's root pod reads the results of the job's sources, which are earlier jobs. Replaces
// `SourceFeed`. Each result of a source becomes the input of one shard, or a part of the job's files. A job with
// references first borrows the blobs of these results.
import Model
import NodeCore
import ScatterJobs

extension World {
    /// The maximum number of shards in one input segment. It is small, so that a root may die in the middle of the
    /// input.
    private static let segmentShards: Int = 4

    /// Returns the next command with which the root adds its sources' results to its own job, as input or as files. Nil
    /// if the job already has all that data, or if the root must wait.
    func takeFromSources(for root: SimulatedRoot) throws -> ScatterJobCommand.Action? {
        let job: ScatterJob = root.job
        var feed = ScatterJobCommand.Feed()
        feed.epoch = root.epoch
        // The simulated root's copy of the record lacks the fields of references, so take them from its node.
        guard let known = view(of: root)?.jobs.job(withKey: job.key) else { return nil }
        let lenders: [JobSource] =
            job.awaitsSourceFiles
            ? (job.chain.archive.isEmpty ? job.chain.files : [])
            : known.hasReferenceShards && !job.inputEnded ? known.chain.inputSources : []
        if known.chain.usesReferences, !lenders.isEmpty {
            guard let blobs = bodies(of: lenders, for: root) else { return nil }
            scatter.chains.references[job.key, default: []].formUnion(blobs.map(\.digest))
            // Borrow one blob at a time, so that a root may die between two.
            if let next = blobs.first(where: { known.borrowedBlob($0.digest) == nil }) {
                guard let linked = try link(next, to: job, through: root.place.host) else { return nil }
                feed.borrowed = [linked]
                return .feed(feed)
            }
        }
        if job.awaitsSourceFiles {
            let parts: [[UInt64]] = try job.chain.files.compactMap { try results(of: $0, for: root) }
            guard parts.count == job.chain.files.count, job.isOpen || job.isSubmitted,
                let blob = try store([:], size: ScatterScene.shardBytes, as: .input, of: job, through: root.place.host)
            else { return nil }
            scatter.chains.files[job.key] = parts.joined().reduce(0, &+)
            feed.sourceFiles = [blob]
            return .feed(feed)
        }
        guard !job.inputEnded, let source = job.chain.input, var values = try results(of: source, for: root) else {
            return nil
        }
        for named in known.chain.joined {
            guard let more = try results(of: named, for: root) else { return nil }
            guard more.count == values.count else { throw Violation("gather \(job.id) joins unrelated sources") }
            values = zip(values, more).map(&+)
        }
        var segment = InputSegment()
        segment.endShard = min(job.shardCount + World.segmentShards, values.count)
        segment.endByte = segment.endShard * ScatterScene.shardBytes
        segment.cutByte = segment.endByte
        let size: Int = (segment.endShard - job.shardCount) * ScatterScene.shardBytes
        guard let blob = try store([:], size: size, as: .input, of: job, through: root.place.host) else { return nil }
        scatter.chains.inputs[job.key] = values
        segment.blob = blob
        feed.segments = [segment]
        feed.position = job.input.count
        feed.opens = !job.isOpen
        feed.isLast = segment.endShard == values.count
        return .feed(feed)
    }

    /// The blobs that hold the results of these sources. Nil if any result cannot be read at present.
    private func bodies(of sources: [JobSource], for root: SimulatedRoot) -> [Blob]? {
        var blobs: [Blob] = []
        for named in sources {
            guard let found = stored(in: named, for: root) else { return nil }
            blobs += found.map(\.body)
        }
        return blobs
    }

    /// The results of a source job, in the order of its shards. Nil if any result cannot be read at present.
    private func results(of named: JobSource, for root: SimulatedRoot) throws -> [UInt64]? {
        guard let values = stored(in: named, for: root)?.map(\.value) else { return nil }
        try scatter.chains.check(values, of: named)
        return values
    }

    private func stored(in named: JobSource, for root: SimulatedRoot) -> [(value: UInt64, body: Blob)]? {
        guard let source = view(of: root)?.jobs.job(withKey: named.key), source.run == named.run else { return nil }
        let found: [(value: UInt64, body: Blob)] = (0..<source.shardCount).compactMap { shard in
            source.results.firstIndex { $0.done.contains(shard) }
                .flatMap { result(of: shard, in: $0, of: source, through: root.place.host) }
        }
        return found.count == source.shardCount ? found : nil
    }
}
