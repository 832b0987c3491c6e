import Model
import Scheduling
import Testing
import Wire

@testable import ScatterJobs

func node(_ number: UInt64) -> NodeID { NodeID(high: 0, low: number) }

/// A machine with one job, `j`. After every command it checks the invariants, the snapshot, and a follower's copy.
struct JobBench {
    var machine = ScatterJobMachine()
    var now: UInt64 = 1_000
    var level = 3
    var follower = ScatterJob.absent
    private var blobs: UInt64 = 0

    init(
        _ sharder: ScatterGatherSpec.Sharder = .index(4), level: Int = 3,
        _ change: (inout ScatterJob) -> Void = { _ in }
    ) {
        self.level = level
        var seed = ScatterJob(id: "j", spec: ScatterGatherSpec(name: "j", leaf: "true", sharder: sharder))
        seed.key = 7
        seed.rootPod = PodSpec(
            name: "root", containers: [ContainerSpec(name: "root", image: "i")], restartPolicy: .never)
        seed.leafPod = PodSpec(name: "leaf", containers: [ContainerSpec(name: "leaf", image: "i")])
        change(&seed)
        #expect(send(.create(seed)) == .created([7]))
        if case .index = sharder { feed([], isLast: true) }
    }

    var job: ScatterJob { machine["j"] ?? .absent }

    @discardableResult
    mutating func send(_ action: ScatterJobCommand.Action) -> SchedulingResult {
        let command = ScatterJobCommand("j", key: 7, action)
        #expect((try? ScatterJobCommand(encoded: command.encoded)) == command)
        let result = machine.apply(command, index: 1, now: now, level: level)
        machine.checkInvariants()
        var writer = ByteWriter()
        machine.encode(into: &writer)
        var reader = ByteReader(writer.bytes)
        #expect((try? ScatterJobMachine(decoding: &reader))?.jobs == machine.jobs)
        let update = ScatterJobUpdate(
            of: job, segments: follower.input.count, batches: follower.results.count, now: now)
        try? ScatterJobUpdate(encoded: update.encoded).apply(to: &follower)
        #expect(follower.progress(now: now) == job.progress(now: now) && follower.done == job.done)
        return result
    }

    mutating func blob(on holders: [UInt64] = [1, 2]) -> Blob {
        blobs += 1
        let digest = ContentDigest(digits: String(repeating: hexadecimal(blobs), count: 4)) ?? .absent
        return Blob(digest: digest, size: 100, holders: holders.map(node))
    }

    @discardableResult
    mutating func feed(_ ends: [(byte: Int, shard: Int, cut: Int)], isLast: Bool) -> SchedulingResult {
        var feed = ScatterJobCommand.Feed()
        (feed.position, feed.opens, feed.isLast) = (job.input.count, true, isLast)
        for end in ends {
            var segment = InputSegment()
            (segment.blob, segment.endByte, segment.endShard, segment.cutByte) = (blob(), end.byte, end.shard, end.cut)
            feed.segments.append(segment)
        }
        return send(.feed(feed))
    }

    mutating func commit(done: [Int], failed: [Int] = [], epoch: Int? = nil) -> ScatterJobCommand.Action {
        var (commit, batch) = (ScatterJobCommand.Commit(), ResultBatch())
        (batch.blobs, batch.done, batch.failed) = ([blob()], ShardSet(done), ShardSet(failed))
        (commit.epoch, commit.position, commit.batches) = (epoch ?? job.epoch, job.results.count, [batch])
        return .commit(commit)
    }

    mutating func settle(done: [Int], failed: [Int] = []) {
        if job.epoch == 0 { send(.claim) }
        let action = commit(done: done, failed: failed)
        #expect(send(action) == .done)
    }

    mutating func finish(_ state: GatherState) { #expect(send(.finish(epoch: job.epoch, JobEnd(state))) == .done) }

    mutating func pass(_ span: TimeSpan) {
        now += UInt64(span.milliseconds)
        machine.expire(now: now)
    }

    /// Asks for all the room that can be had on node 1.
    mutating func reclaim(streams: [UInt64] = []) {
        var request = ScatterJobCommand.Reclaim(node: node(1), bytes: 1 << 30, owner: nil)
        request.streams = streams
        let isUseful = machine.canReclaim(request, level: level)
        #expect(send(.reclaim(request)) == (isUseful ? .done : .unchanged))
    }
}
