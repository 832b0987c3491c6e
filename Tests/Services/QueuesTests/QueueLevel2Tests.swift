// The rules of ``QueueMachine`` from feature level 2 on: two clocks, counted tokens, attempts, failures and outcomes.
import Model
import Testing
import Wire

@testable import Queues

@Suite struct QueueLevel2Tests {
    private func log() -> Log {
        var log = Log()
        log.machine.expire(now: log.now)
        log.machine.raiseToLevel2(index: 0)
        return log
    }

    /// Lets real time pass while log time stands still, as without a leader.
    private func outage(_ log: inout Log, _ milliseconds: UInt64) {
        log.machine.expire(now: log.now, stamp: RealTimeStamp(real: log.machine.realTime + milliseconds, wall: 0))
    }

    private func encoded(_ machine: QueueMachine) -> [UInt8] {
        var writer = ByteWriter()
        machine.encode(into: &writer)
        return writer.bytes
    }

    private func decoded(_ bytes: [UInt8]) throws -> QueueMachine {
        var reader = ByteReader(bytes)
        return try QueueMachine(decoding: &reader)
    }

    private func listed(_ log: Log, _ states: [JobState], limit: Int = 100) -> JSONValue {
        log.machine.listDocument(tube: "t", states: states, limit: limit, now: 0) { _ in [7: ("n1", nil)] }
    }

    // MARK: - Time

    @Test func `downtime counts for delays, pauses, windows and ages, and not for leases`() {
        var log = log()
        log.apply(.setTube(name: "keys", settings: ["dedupe-window": "20s"]))
        log.put(ttr: 5_000)
        _ = log.reserve("t")
        log.put(delay: 20_000)
        log.put("paused")
        log.apply(.pause(tube: "paused", milliseconds: 20_000))
        log.put("keys", key: "k")
        log.apply(.delete(id: 4, lease: nil))
        outage(&log, 19_999)
        #expect(log.state(2) == .delayed && !log.machine.hasReady(["paused"]) && log.put("keys", key: "k") == 4)
        #expect(log.machine.nextDeadline == log.now + 1)
        outage(&log, 1)
        #expect(log.state(2) == .ready && log.machine.hasReady(["paused"]) && log.put("keys", key: "k") == 5)
        #expect(log.machine.job(1)?.leftMilliseconds == 5_000 && log.machine.job(1)?.ageMilliseconds == 20_000)
    }

    @Test func `the delays that an outage has ended do not all end with one entry`() {
        var log = log()
        log.apply(.put([NewJob](repeating: NewJob(tube: "t", delayMilliseconds: 10, body: []), count: 2_500)))
        outage(&log, 1_000)
        for ready in [UInt64(1_000), 2_000] {
            #expect(log.machine.totals.ready == ready && log.machine.nextDeadline == log.now)
            log.now = log.machine.time(upTo: log.now + 1, ending: 1_000)
            log.machine.expire(now: log.now)
        }
        #expect(log.machine.totals.ready == 2_500 && log.machine.nextDeadline == nil)
    }

    // MARK: - Tokens

    @Test(arguments: [UInt64(5), 20_000_000, 40_000_000, 9 << 32])
    func `tokens fit JSON after the upgrade, and outstanding ones work`(entries: UInt64) throws {
        var log = Log()
        log.index = entries << 12
        for _ in 0..<2 { log.put() }
        let old = try #require(log.reserve("t").first)
        log.machine.raiseToLevel2(index: log.index + 1)
        let new = try #require(log.reserve("t").first)
        #expect(new.lease < 1 << 53)
        if entries <= 20_000_000 { #expect(new.lease > old.lease) }
        #expect(log.apply(.delete(id: old.id, lease: old.lease)) == .done)
    }

    @Test func `ids and tokens rise and fit JSON through a thousand restores`() throws {
        var log = log()
        var last: (id: UInt64, lease: UInt64) = (0, 0)
        for _ in 0..<1_000 {
            let snapshot = encoded(log.machine)
            log.put()
            let lost = try #require(log.reserve("t").first)
            #expect(lost.id > last.id && lost.lease > last.lease && lost.id < 1 << 53 && lost.lease < 1 << 53)
            last = (lost.id, lost.lease)
            log.machine = try decoded(snapshot)
            log.machine.skipLostHistory()
            log.index += 1 << 44
        }
    }

    /// Packing a block of bodies visits its range of ids.
    @Test func `jobs from both sides of a restore are deleted in no time`() throws {
        var log = log()
        let body = String(repeating: "x", count: 8_000)
        var ids: [UInt64] = []
        for _ in 0..<20 {
            ids.append(try #require(log.put(body: body) as UInt64?))
            log.machine.skipLostHistory()
        }
        for id in ids { #expect(log.apply(.delete(id: id, lease: nil)) == .done) }
    }

    // MARK: - Attempts

    @Test func `giving back costs no attempt, and a kick starts the count again`() throws {
        var log = log()
        log.apply(.setTube(name: "t", settings: ["max-attempts": "2"]))
        log.put()
        for _ in 0..<5 {
            let job = try #require(log.reserve("t").first)
            #expect(!job.isSuspect)
            #expect(log.apply(.giveBack(id: 1, lease: job.lease, delayMilliseconds: 0)) == .done)
        }
        for _ in 0..<2 {
            for expected in [QueueResult.done, .buried] {
                let job = try #require(log.reserve("t").first)
                #expect(log.apply(.release(id: 1, lease: job.lease, priority: 0, delayMilliseconds: 0)) == expected)
            }
            #expect(log.apply(.kick(tube: "t", count: 1)) == .kicked(1))
        }
    }

    @Test(arguments: ["1", "3"]) func `a job that kills its worker takes no neighbour with it`(attempts: String) {
        var log = log()
        log.apply(.setTube(name: "t", settings: ["max-attempts": attempts, "backoff": "10s"]))
        for _ in 0..<8 { log.put() }
        for _ in 0..<30 {
            let jobs = log.reserve("t", count: 8)
            #expect(jobs.count == 1 || !jobs.contains(where: \.isSuspect))
            if jobs.contains(where: { $0.id == 4 }) {
                log.apply(.releaseHolder(7))
                #expect(log.state(4) != .ready, "the tube's backoff applies")
            } else {
                for job in jobs { log.apply(.delete(id: job.id, lease: job.lease)) }
            }
            log.now += 60_000
        }
        #expect(log.state(4) == .buried && log.machine.totals.buried == 1 && log.machine.openJobs(in: "t") == 0)
        #expect(log.machine.peekDocument(job: 4)?["failure"]?["reason"] == "its worker was lost")
    }

    // MARK: - Operators and producers

    @Test func `a failure stays with its job, and lists leave out its output`() throws {
        var log = log()
        log.put(body: "secret body")
        let job = try #require(log.reserve("t").first)
        let failure = JobFailure(exitCode: 65, reason: "why", standardError: Array("secret output".utf8))
        #expect(log.apply(.fail(id: 1, lease: job.lease + 1, failure, delayMilliseconds: nil)) == .leaseExpired)
        #expect(log.machine.peekDocument(job: 1)?["failure"] == nil)
        #expect(log.apply(.fail(id: 1, lease: job.lease, failure, delayMilliseconds: nil)) == .done)
        log.machine = try decoded(encoded(log.machine))
        let shown = log.machine.peekDocument(tube: "t", state: .buried)?["failure"]
        #expect(shown?["exitCode"] == 65 && shown?["standardError"] == "secret output")
        let list = listed(log, [.buried]).text()
        #expect(list.contains("why") && !list.contains("secret"))
        log.apply(.purge(tube: "t"))
        #expect(log.machine.memoryBytes == 0)
    }

    @Test func `lists are in the order of service`() {
        var log = log()
        var source = CommandSource(generator: SeededGenerator(seed: 1))
        for _ in 0..<200 { log.put(priority: UInt32(source.number(20))) }
        let list = listed(log, [.ready], limit: 50)
        let served = log.reserve("t", count: 50).map(\.id)
        #expect(list["total"] == 200 && list["jobs"]?.arrayValue?.map { $0["id"] } == served.map { JSONValue($0) })
        let reserved = listed(log, [.reserved])["jobs"]?.arrayValue ?? []
        #expect(reserved.map { $0["id"] } == served.sorted().map { JSONValue($0) } && reserved[0]["node"] == "n1")
        #expect(log.machine.peek(tube: "t", state: .reserved)?.id == served.min())
    }

    @Test func `awaited jobs leave their outcome for an hour`() {
        var log = log()
        for _ in 0..<2 { log.apply(.putAwaited(NewJob(tube: "t", body: []))) }
        log.put(priority: 2_000)
        let jobs = log.reserve("t", count: 3)
        #expect(log.machine.outcomeDocument(job: 1)?["state"] == "reserved")
        log.apply(.complete(id: 1, lease: jobs[0].lease, result: [0xFF]))
        #expect(log.apply(.cancel(id: 2)) == .done && log.apply(.touch(id: 2, lease: jobs[1].lease)) == .notFound)
        log.apply(.complete(id: 3, lease: jobs[2].lease, result: [1]))
        outage(&log, 3_600_000)
        #expect(log.machine.outcomeDocument(job: 1)?["resultBase64"] == "/w==" && log.machine.tube(ofJob: 1) == "t")
        #expect(log.machine.outcomeDocument(job: 2)?["state"] == "cancelled")
        #expect(log.machine.outcomeDocument(job: 3) == nil)
        outage(&log, 1)
        #expect(log.machine.outcomeDocument(job: 1) == nil && log.machine.memoryBytes == 0)
    }

    @Test func `the oldest results make room for new ones`() throws {
        var log = log()
        let result = [UInt8](repeating: 65, count: QueueLimits.resultBytes)
        for _ in 0..<40 {
            log.apply(.putAwaited(NewJob(tube: "t", body: [])))
            let job = try #require(log.reserve("t").first)
            log.apply(.complete(id: job.id, lease: job.lease, result: result))
        }
        #expect(log.machine.memoryBytes <= 32 << 20)
        #expect(log.machine.tube(ofJob: 1) == nil && log.machine.tube(ofJob: 40) == "t")
    }

    // MARK: - Replicas

    @Test(arguments: 0..<20) func `a replica from a snapshot goes on like the original`(seed: UInt64) throws {
        var source = CommandSource(generator: SeededGenerator(seed: seed))
        var (first, second) = (QueueMachine(), QueueMachine())
        var (now, real): (UInt64, UInt64) = (0, 0)
        for index in UInt64(1)...300 {
            (first.smallPurge, second.smallPurge) = (0, 0)
            if index == 40 {
                first.raiseToLevel2(index: index)
                second.raiseToLevel2(index: index)
            }
            let step = source.number(40)
            (now, real) = (now + step, real + step + (source.number(20) == 0 ? 500 : 0))
            var command = source.next(lastID: first.nextID - 1)
            let failure = JobFailure(exitCode: 1, reason: "r", standardError: [0xFF, 10])
            switch command {
            case _ where source.number(2) == 0: break
            case .put(let jobs): command = .putAwaited(jobs[0])
            case .delete(let id, let lease?): command = .complete(id: id, lease: lease, result: [1])
            case .delete(let id, nil): command = .cancel(id: id)
            case .release(let id, let lease, _, let delay):
                command = .fail(id: id, lease: lease, failure, delayMilliseconds: delay)
            case .touch(let id, let lease): command = .giveBack(id: id, lease: lease, delayMilliseconds: step)
            default: command = .pipeline([command, source.next(lastID: first.nextID - 1)])
            }
            var writer = ByteWriter()
            command.encode(into: &writer)
            var reader = ByteReader(writer.bytes)
            try #require(try QueueCommand(decoding: &reader) == command)
            first.expire(now: now, stamp: RealTimeStamp(real: real, wall: real + 7))
            second.expire(now: now, stamp: RealTimeStamp(real: real, wall: real + 7))
            let result = first.apply(command, index: index, now: now)
            try #require(second.apply(command, index: index, now: now) == result, "seed \(seed), entry \(index)")
            writer = ByteWriter()
            result.encode(into: &writer)
            reader = ByteReader(writer.bytes)
            try #require(try QueueResult(decoding: &reader) == result)
            source.learn(result)
            first.freePurged(Int(source.number(2)))
            first.checkInvariants()
            guard index % 10 == 0 else { continue }
            try #require(encoded(first) == encoded(second), "seed \(seed), entry \(index)")
            second = try decoded(encoded(first))
            second.checkInvariants()
        }
    }
}
