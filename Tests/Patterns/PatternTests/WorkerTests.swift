import EventLoop
import Glibc
import Model
import Queues
import Testing

@testable import PatternKit
@testable import WorkQueue

@Suite("Worker", .serialized)
struct WorkerTests {
    /// The parts of a queue that a worker uses.
    private final class TestQueue: QueueService {
        let loop: EventLoop
        private var ready: [ReservedJob] = []
        private(set) var reserved: [UInt64: ReservedJob] = [:]
        private(set) var told: [String] = []
        private(set) var touches = 0
        private var nextLease: UInt64 = 1
        /// If true, each touch finds that the lease is gone.
        var losesLeases = false
        /// The number of requests that fail before the first success.
        var failures = 0
        /// If true, the answers about a queue's backoff wait in `heldBackoffs`.
        var holdsBackoffs = false
        var heldBackoffs: [() -> Void] = []
        private(set) var mostReserved = 0
        private(set) var hasReleasedHolder = false

        init(_ loop: EventLoop) { self.loop = loop }

        func waitingJobs(in tube: String, done: @escaping (Result<Int, CoterieError>) -> Void) {
            loop.beforeWaiting { [count = ready.count] in done(.success(count)) }
        }

        func endWait() -> Bool { false }

        func hasBackoff(in tube: String, done: @escaping (Result<Bool, CoterieError>) -> Void) {
            guard holdsBackoffs else { return loop.beforeWaiting { done(.success(false)) } }
            heldBackoffs.append { done(.success(false)) }
        }

        func featureLevel(done: @escaping (Result<Int, CoterieError>) -> Void) {
            loop.beforeWaiting { done(.success(FeatureLevel.highest)) }
        }

        func put(_ id: UInt64, _ body: String, ttr: UInt64 = 10_000) {
            ready.append(
                ReservedJob(
                    id: id, tube: "t", priority: 5, ttrMilliseconds: ttr, lease: 0, reserves: 0, body: Array(body.utf8))
            )
        }

        func queue(
            _ command: QueueCommand, wait: TimeSpan?, done: @escaping (Result<QueueResult, CoterieError>) -> Void
        ) {
            if case .reserve = command {
            } else if failures > 0 {
                failures -= 1
                return loop.beforeWaiting { done(.failure(CoterieError(.unavailable, "no connection"))) }
            }
            func end(_ id: UInt64, _ lease: UInt64, _ what: String) {
                guard reserved[id]?.lease == lease else { return loop.beforeWaiting { done(.success(.leaseExpired)) } }
                reserved[id] = nil
                told.append("\(what) \(id)")
                loop.beforeWaiting { done(.success(.done)) }
            }
            switch command {
            case .reserve(_, _, let count):
                guard !ready.isEmpty || (wait ?? .zero) <= .zero else {
                    let timer = LoopTimer(loop: loop)
                    return timer.start(after: .milliseconds(5)) { [weak self] in
                        timer.close()
                        self?.queue(command, wait: wait.map { $0 - .milliseconds(5) }, done: done)
                    }
                }
                var jobs = Array(ready.prefix(count))
                ready.removeFirst(jobs.count)
                for i in jobs.indices {
                    jobs[i].lease = nextLease
                    jobs[i].reserves += 1
                    nextLease += 1
                    reserved[jobs[i].id] = jobs[i]
                }
                mostReserved = max(mostReserved, reserved.count)
                loop.beforeWaiting { done(.success(.reserved(jobs))) }
            case .delete(let id, let lease): end(id, lease ?? 0, "delete")
            case .fail(let id, let lease, _, let delay): end(id, lease, delay.map { "release after \($0)" } ?? "bury")
            case .giveBack(let id, let lease, let delay): end(id, lease, "give back after \(delay)")
            case .interrupt(let id, let lease, _, let delay): end(id, lease, "cut, give back after \(delay)")
            case .touch:
                touches += 1
                let answer = losesLeases ? QueueResult.leaseExpired : .done
                loop.beforeWaiting { done(.success(answer)) }
            case .releaseHolder:
                hasReleasedHolder = true
                loop.beforeWaiting { done(.success(.done)) }
            default: Issue.record("unexpected \(command)")
            }
        }
    }

    private let scratch = TestDirectory()

    private func worker(
        _ test: TestLoop, _ queue: TestQueue, _ command: String, _ adjust: (inout WorkerOptions) -> Void = { _ in }
    ) throws -> Worker {
        var options = WorkerOptions(tubes: ["t"], command: [command])
        options.scratch = scratch.path
        options.node = "node-1"
        options.wait = .seconds(1)
        adjust(&options)
        let worker = Worker(loop: test.loop, options: options, service: queue, report: test.report)
        try worker.start()
        return worker
    }

    private func stop(_ test: TestLoop, _ worker: Worker) {
        var code: Int32?
        worker.onExit = { code = $0 }
        worker.stop {}
        #expect(test.run { code == 0 })
    }

    @Test func theCommandGetsItemAndEnvironmentInAnEmptyDirectory() throws {
        let test = try TestLoop()
        let queue = TestQueue(test.loop)
        queue.put(7, "the body\n")
        let out = TestDirectory()
        let worker = try worker(
            test, queue,
            "{ cat \"$WORK_ITEM_FILE\"; cat; echo $COTERIE_TUBE $COTERIE_ITEM $COTERIE_NODE; ls; "
                + "set -- $(cat /proc/$$/stat); [ $5 = $$ ] && echo leads; } > \(out.path)/out"
        )
        #expect(test.run { queue.told == ["delete 7"] }, "\(queue.told) \(test.said)")
        #expect(out.lines("out") == ["the body", "the body", "t 7 node-1", "item", "leads"])
        stop(test, worker)
        #expect(scratch.names() == [])
        #expect(queue.hasReleasedHolder)
    }

    /// Root may remove files from read-only directories, so for root only the depth and the name matter.
    @Test func theScratchDirectoryGoesWhateverTheCommandLeaves() throws {
        let test = try TestLoop()
        let queue = TestQueue(test.loop)
        queue.put(1, "")
        let deep = String(repeating: "d/", count: 100)
        let command = #"mkdir -p cache \#(deep) && touch "cache/$(printf '\377')" && chmod 555 cache ."#
        let worker = try worker(test, queue, command)
        #expect(test.run { queue.told == ["delete 1"] }, "\(queue.told) \(test.said)")
        stop(test, worker)
        #expect(scratch.names() == [])
    }

    @Test func exitCodesDecide() throws {
        let test = try TestLoop()
        let queue = TestQueue(test.loop)
        for (id, code) in [
            (1, "exit 0"), (2, "exit 75"), (3, "exit 65"), (4, "exit 1"), (5, "kill -9 $$"), (6, "nonsuch-command"),
        ].enumerated() {
            queue.put(UInt64(id + 1), code.1)
        }
        let worker = try worker(test, queue, ". \"$WORK_ITEM_FILE\"") { $0.concurrency = 3 }
        #expect(test.run { queue.told.count == 6 }, "\(queue.told)")
        #expect(
            queue.told.sorted() == [
                "bury 3", "bury 6", "delete 1", "release after 1000 2", "release after 1000 4", "release after 1000 5",
            ])
        #expect(queue.mostReserved == 3)
        stop(test, worker)
        #expect(worker.deleted == 1 && worker.buried == 2 && worker.released == 3)
    }

    @Test func aFailedJobKeepsItsPlaceUntilItIsReleased() throws {
        let test = try TestLoop()
        let queue = TestQueue(test.loop)
        queue.holdsBackoffs = true
        queue.put(1, "exit 1")
        let worker = try worker(test, queue, ". \"$WORK_ITEM_FILE\"") { $0.concurrency = 2 }
        #expect(test.run { queue.heldBackoffs.count == 1 })
        for id in 2...5 { queue.put(UInt64(id), "exit 0") }
        #expect(test.run { queue.told.count == 4 }, "\(queue.told)")
        queue.heldBackoffs[0]()
        #expect(test.run { queue.told.count == 5 }, "\(queue.told)")
        #expect(queue.mostReserved == 2)
        stop(test, worker)
    }

    @Test func theLeaseIsKeptWhileTheCommandRunsAndTheAnswerIsRepeated() throws {
        let test = try TestLoop()
        let queue = TestQueue(test.loop)
        queue.put(1, "", ttr: 2_000)
        let signals = TestDirectory()
        let worker = try worker(test, queue, "until [ -e \(signals.path)/end ]; do sleep 0.02; done")
        #expect(test.run { queue.touches >= 3 })
        queue.failures = 2
        mkdir(signals.path + "/end", 0o700)
        #expect(test.run { queue.told == ["delete 1"] })
        stop(test, worker)
    }

    @Test func aCommandWhoseLeaseIsLostIsKilled() throws {
        let test = try TestLoop()
        let queue = TestQueue(test.loop)
        queue.losesLeases = true
        queue.put(1, "", ttr: 2_000)
        let worker = try worker(test, queue, "sleep 60 & sleep 60; true")
        #expect(test.run { test.said.contains { $0.contains("is lost") } })
        #expect(test.run { scratch.names() == [] })
        #expect(queue.told == [])
        stop(test, worker)
    }

    @Test func aReservationOfUnknownAgeIsConfirmedBeforeItsCommandStarts() throws {
        let test = try TestLoop()
        let queue = TestQueue(test.loop)
        let out = TestDirectory()
        queue.losesLeases = true
        let worker = try worker(test, queue, "touch \(out.path)/ran") { $0.wait = .seconds(60) }
        test.run(for: .milliseconds(100))
        queue.put(1, "", ttr: 100)
        #expect(test.run { test.said.contains { $0.contains("before its command began") } })
        stop(test, worker)
        #expect(out.names().isEmpty && queue.told.isEmpty)
    }

    @Test func anExpiredReservationSparesTheOtherCommands() throws {
        let test = try TestLoop()
        let queue = TestQueue(test.loop)
        let out = TestDirectory()
        queue.put(1, "exec sleep 60", ttr: 2_000)
        queue.put(2, "until [ -e \(out.path)/end ]; do sleep 0.02; done", ttr: 600_000)
        queue.failures = .max
        let expiry = test.loop.now + .milliseconds(2_500)
        let worker = try worker(test, queue, ". \"$WORK_ITEM_FILE\"") { $0.concurrency = 2 }
        #expect(test.run { test.loop.now > expiry && test.said.contains { $0.contains("item 1: cannot release") } })
        queue.failures = 0
        mkdir(out.path + "/end", 0o700)
        #expect(test.run { queue.told.sorted() == ["delete 2", "give back after 0 1"] }, "\(queue.told)")
        stop(test, worker)
    }

    @Test func stoppingLetsFinishWhatCanAndGivesTheRestBack() throws {
        let test = try TestLoop()
        let queue = TestQueue(test.loop)
        queue.put(1, "sleep 0.2")
        queue.put(2, "sleep 60")
        let worker = try worker(test, queue, "sh \"$WORK_ITEM_FILE\"") {
            $0.concurrency = 2
            $0.grace = .seconds(2)
        }
        #expect(test.run { scratch.names().count == 2 })
        queue.put(3, "true")
        stop(test, worker)
        #expect(queue.told == ["delete 1", "cut, give back after 0 2"])
    }

    @Test func stoppingEndsAlthoughTheQueueConfirmsNothing() throws {
        let test = try TestLoop()
        let queue = TestQueue(test.loop)
        queue.put(1, "true")
        queue.put(2, "sleep 60")
        queue.failures = .max
        let worker = try worker(test, queue, "sh \"$WORK_ITEM_FILE\"") {
            $0.concurrency = 2
            $0.grace = .milliseconds(100)
        }
        #expect(test.run { scratch.names().count == 2 })
        stop(test, worker)
        #expect(queue.told.isEmpty && scratch.names().isEmpty)
    }

    @Test(arguments: [
        (Int32(0), "delete"), (64, "bury"), (75, "release"), (76, "bury"), (79, "release"), (126, "bury"),
        (127, "bury"), (1, "release"), (137, "release"),
    ])
    func exitCodesDecideAnItemsFate(_ code: Int32, _ verdict: String) {
        #expect("\(WorkerOptions.verdict(code))" == verdict)
    }

    @Test func delaysGrowToTheirLimit() {
        let options = WorkerOptions(tubes: ["t"], command: ["true"])
        #expect(options.delay(reserves: 1) == .seconds(1))
        #expect(options.delay(reserves: 3) == .seconds(4))
        #expect(options.delay(reserves: .max) == .seconds(300))
    }
}
