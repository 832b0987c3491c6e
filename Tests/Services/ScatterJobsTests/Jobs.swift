// A machine with several jobs. After every command it checks the invariants and the snapshot.
import Model
import Scheduling
import Testing
import Wire

@testable import ScatterJobs

struct Jobs {
    var machine = ScatterJobMachine()
    var now: UInt64 = 1_000
    var serial: UInt64 = 0
    var holders = [node(1)]

    subscript(id: String) -> ScatterJob { machine[id] ?? .absent }

    mutating func blob() -> Blob {
        serial += 1
        let digest = ContentDigest(digits: String(repeating: hexadecimal(serial), count: 4)) ?? .absent
        return Blob(digest: digest, size: 100, holders: holders)
    }

    func check() {
        machine.checkInvariants()
        var writer = ByteWriter()
        machine.encode(into: &writer)
        var reader = ByteReader(writer.bytes)
        #expect((try? ScatterJobMachine(decoding: &reader))?.jobs == machine.jobs)
    }

    @discardableResult
    mutating func send(_ id: String, _ action: ScatterJobCommand.Action) -> SchedulingResult {
        serial += 1
        defer { check() }
        return machine.apply(ScatterJobCommand(id, key: self[id].key, action), index: serial, now: now)
    }

    mutating func order(_ command: SchedulingCommand) {
        _ = machine.apply(onBehalfOf: command, now: now)
        check()
    }

    /// With all that its client sends.
    mutating func submit(
        _ id: String, from source: String? = nil, shards: Int = 1,
        _ change: (inout ScatterGatherSpec) -> Void = { _ in }
    ) {
        var spec = ScatterGatherSpec(
            name: id, leaf: "true", sharder: source == nil ? .index(shards) : .lines(1), fromJob: source)
        change(&spec)
        var seed = ScatterJob(id: id, spec: spec)
        seed.key = serial + 1
        seed.rootPod = PodSpec(
            name: "root", containers: [ContainerSpec(name: "root", image: "i")], restartPolicy: .never)
        seed.leafPod = seed.rootPod
        seed.chain.input = source.map { JobSource(id: $0, key: self[$0].key) }
        #expect(send(id, .create(seed)).error == nil)
        var feed = ScatterJobCommand.Feed()
        (feed.opens, feed.isLast) = (true, true)
        #expect(send(id, .feed(feed)) == .done)
    }

    /// A job with the options `each` and `after`, and all that its client sends.
    @discardableResult
    mutating func submit(_ id: String, each: [String], after: [String] = [], intermediate: Bool = false)
        -> SchedulingResult
    {
        var spec = ScatterGatherSpec(name: id, leaf: "true", sharder: each.isEmpty ? .index(1) : .arguments)
        (spec.eachJobs, spec.afterJobs, spec.shardsAreFiles) = (each, after, !each.isEmpty)
        spec.intermediate = intermediate
        var seed = ScatterJob(id: id, spec: spec)
        seed.key = serial + 1
        seed.rootPod = PodSpec(
            name: "root", containers: [ContainerSpec(name: "root", image: "i")], restartPolicy: .never)
        let sources = each.map { JobSource(id: $0, key: self[$0].key) }
        (seed.chain.isEach, seed.chain.input, seed.chain.joined) = (
            !each.isEmpty, sources.first, Array(sources.dropFirst())
        )
        seed.chain.after = after.map { JobSource(id: $0, key: self[$0].key) }
        let result = send(id, .create(seed))
        var feed = ScatterJobCommand.Feed()
        (feed.opens, feed.isLast) = (true, true)
        send(id, .feed(feed))
        return result
    }

    /// As the root: borrows the blobs, and ends the input with one shard.
    mutating func refer(_ id: String, to blobs: [Blob]) {
        send(id, .claim)
        var (feed, segment) = (ScatterJobCommand.Feed(), InputSegment())
        (feed.epoch, feed.borrowed) = (self[id].epoch, blobs)
        #expect(send(id, .feed(feed)) == .done)
        (segment.blob, segment.endShard, segment.homes) = (blob(), 1, [ShardHome(node: node(1), shards: ShardSet([0]))])
        (feed.borrowed, feed.segments, feed.opens, feed.isLast) = ([], [segment], true, true)
        #expect(send(id, .feed(feed)) == .done)
    }

    mutating func commit(_ id: String, done: [Int], referring referred: [Blob] = []) {
        var (commit, batch) = (ScatterJobCommand.Commit(), ResultBatch())
        (batch.blobs, batch.done, batch.resolvedBytes) = ([blob()], ShardSet(done), referred.isEmpty ? 0 : 500)
        (commit.epoch, commit.position, commit.batches, commit.referred) = (
            self[id].epoch, self[id].results.count, [batch], referred
        )
        #expect(send(id, .commit(commit)) == .done)
    }

    mutating func succeed(_ id: String) {
        send(id, .claim)
        commit(id, done: [0])
        send(id, .finish(epoch: self[id].epoch, JobEnd(.succeeded)))
        send(id, .deliver(position: 1, isWhole: true, run: self[id].run))
    }

    @discardableResult
    mutating func feedAsRoot(_ id: String, isLast: Bool, epoch: Int? = nil) -> SchedulingResult {
        var feed = ScatterJobCommand.Feed()
        (feed.epoch, feed.opens, feed.isLast) = (epoch ?? self[id].epoch, true, isLast)
        return send(id, .feed(feed))
    }

    @discardableResult
    mutating func retry(_ id: String, merge: String? = nil) -> SchedulingResult {
        var retry = ScatterJobCommand.Retry()
        (retry.run, retry.merge) = (self[id].run, merge)
        return send(id, .retry(retry))
    }

    mutating func reclaim() { send("", .reclaim(.init(node: node(1), bytes: 1 << 30, owner: nil))) }
}
