// What a reservation ahead costs a job, however it ends.
import Model
import Testing
import Wire

@testable import Queues

extension Log {
    /// A queue in which a single attempt buries a job, and a failure delays it.
    fileprivate init(jobs: Int) {
        self.init()
        machine.expire(now: now)
        machine.raiseToLevel2(index: 0)
        apply(.setTube(name: "t", settings: ["max-attempts": "1", "backoff": "1m"]))
        for _ in 0..<jobs { put() }
    }

    fileprivate mutating func reserveAhead(_ count: Int = 10) -> [ReservedJob] {
        defer { machine.checkInvariants() }
        guard case .reserved(let jobs) = apply(.reserveAhead(tubes: ["t"], holder: 7, count: count)) else { return [] }
        return jobs
    }

    fileprivate mutating func loseWorker(isSilent: Bool) {
        now += isSilent ? 10_000 : 0
        apply(.releaseHolder(isSilent ? 9 : 7))
        machine.checkInvariants()
    }
}

@Suite struct JobsAheadTests {
    @Test func `a job that is given back is as new`() throws {
        var log = Log(jobs: 1)
        for _ in 0..<5 {
            let job = try #require(log.reserveAhead().first)
            #expect(job.reserves == 1 && job.releases == 0)
            #expect(log.apply(.giveBack(id: 1, lease: job.lease, delayMilliseconds: 0)) == .done)
        }
    }

    @Test(arguments: [false, true], [1, 3])
    func `lost jobs keep their attempts, until they are suspects and run alone`(isSilent: Bool, jobs: Int) {
        var log = Log(jobs: jobs)
        for _ in 0..<2 {
            #expect(log.reserveAhead().count == jobs)
            log.loseWorker(isSilent: isSilent)
            #expect(log.machine.totals.ready == jobs)
        }
        #expect(log.reserveAhead().isEmpty)
        #expect(log.reserve("t", count: 3).map(\.isSuspect) == [true])
        log.loseWorker(isSilent: isSilent)
        #expect(log.state(1) == .buried && log.machine.totals.buried == 1)
    }

    @Test func `a failure counts, and so does the loss of a job that was touched`() throws {
        var log = Log(jobs: 3)
        let jobs: [ReservedJob] = log.reserveAhead()
        try #require(jobs.count == 3)
        log.apply(.fail(id: 1, lease: jobs[0].lease, JobFailure(exitCode: 1, reason: ""), delayMilliseconds: 0))
        log.apply(.touch(id: 2, lease: jobs[1].lease))
        log.loseWorker(isSilent: true)
        #expect([1, 2, 3].map(log.state) == [.buried, .buried, .ready])
    }

    @Test func `a job with a short lease is neither reserved ahead nor overtaken`() {
        var log = Log(jobs: 1)
        log.put(ttr: 999)
        log.put()
        #expect(log.reserveAhead().map(\.id) == [1])
    }

    @Test func `a pipeline ends only the jobs that were reserved ahead`() throws {
        var log = Log(jobs: 3)
        let jobs: [ReservedJob] = log.reserveAhead(2) + log.reserve("t")
        try #require(jobs.count == 3)
        let commands: [QueueCommand] = [
            .complete(id: 1, lease: jobs[0].lease, result: [1]),
            .giveBack(id: 2, lease: jobs[1].lease, delayMilliseconds: 0),
            .complete(id: 3, lease: jobs[2].lease, result: [1]),
        ]
        #expect(log.apply(.pipeline(commands)) == .pipeline([.done, .done]))
        #expect([1, 2, 3].map(log.state) == [nil, .ready, .reserved])
    }

    @Test func `a snapshot knows which jobs are reserved ahead`() throws {
        var log = Log(jobs: 2)
        _ = log.reserveAhead(1) + log.reserve("t")
        var writer = ByteWriter()
        log.machine.encode(into: &writer)
        var reader = ByteReader(writer.bytes)
        log.machine = try QueueMachine(decoding: &reader)
        log.loseWorker(isSilent: true)
        #expect([1, 2].map(log.state) == [.ready, .buried])
    }

    @Test func `the command keeps its bytes, and needs its level also in a pipeline`() throws {
        let command: QueueCommand = .reserveAhead(tubes: ["a", "b"], holder: 7, count: 300)
        var writer = ByteWriter()
        command.encode(into: &writer)
        var reader = ByteReader(writer.bytes)
        #expect(try QueueCommand(decoding: &reader) == command)
        #expect(QueueCommand.pipeline([command]).neededLevel == FeatureLevel.jobsAhead)
    }
}
