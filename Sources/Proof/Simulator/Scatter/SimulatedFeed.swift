// How a root takes the data of its job's sources. Replaces `SourceFeed`. Each result of a source becomes the input of one shard, or a
// part of the job's files.
import Model
import NodeCore
import ScatterJobs

extension World {
    /// The most shards in one segment, so that a root may end in the middle of the input.
    private static let segmentShards: Int = 4

    /// The next command of a root whose job lacks data of its sources. Nil if it lacks none, or must wait.
    func takeFromSources(for root: SimulatedRoot) throws -> ScatterJobCommand.Action? {
        let job: ScatterJob = root.job
        var feed: ScatterJobCommand.Feed = ScatterJobCommand.Feed()
        feed.epoch = root.epoch
        if job.awaitsSourceFiles {
            let parts: [[UInt64]] = try job.chain.files.compactMap { try results(of: $0, for: root) }
            guard parts.count == job.chain.files.count, job.isOpen || job.isSubmitted,
                let blob = try store([:], size: ScatterScene.shardBytes, as: .input, of: job, through: root.place.host)
            else { return nil }
            scatter.chains.files[job.key] = parts.joined().reduce(0, &+)
            feed.sourceFiles = [blob]
            return .feed(feed)
        }
        guard !job.inputEnded, let source = job.chain.input, let values = try results(of: source, for: root) else {
            return nil
        }
        var segment: InputSegment = InputSegment()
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

    /// In the order of the shards. Nil if one cannot be read at present.
    private func results(of named: JobSource, for root: SimulatedRoot) throws -> [UInt64]? {
        guard let source = view(of: root)?.jobs.job(withKey: named.key), source.run == named.run else { return nil }
        let values: [UInt64] = (0..<source.shardCount).compactMap { shard in
            source.results.firstIndex { $0.done.contains(shard) }
                .flatMap { result(of: shard, in: $0, of: source, through: root.place.host) }?.value
        }
        guard values.count == source.shardCount else { return nil }
        try scatter.chains.check(values, of: named)
        return values
    }
}
