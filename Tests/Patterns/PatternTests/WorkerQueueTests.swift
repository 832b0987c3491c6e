// The worker against the real queue machine, with real commands.
import EventLoop
import Glibc
import Model
import Queues
import Testing
import Wire

@testable import PatternKit
@testable import WorkQueue

@Suite("Worker on a queue", .serialized)
struct WorkerQueueTests {
    private final class MachineQueue: QueueService {
        private let loop: EventLoop
        private var machine = QueueMachine()

        init(_ loop: EventLoop, _ bodies: [String], attempts: Int) {
            self.loop = loop
            machine.raiseToLevel2(index: 0)
            apply(.setTube(name: "t", settings: ["max-attempts": "\(attempts)"]))
            for body in bodies { apply(.putAwaited(NewJob(tube: "t", ttrMilliseconds: 3_000, body: Array(body.utf8)))) }
        }

        @discardableResult func apply(_ command: QueueCommand) -> QueueResult {
            machine.apply(command, index: 0, now: loop.now.nanoseconds / 1_000_000)
        }

        var totals: QueueMachine.Totals { machine.totals }
        func outcome(_ id: UInt64) -> JSONValue? { machine.outcomeDocument(job: id) }
        func states(_ count: UInt64) -> [String] { (1...count).map { outcome($0)?["state"]?.stringValue ?? "" } }

        func queue(
            _ command: QueueCommand, wait: TimeSpan?, done: @escaping (Result<QueueResult, CoterieError>) -> Void
        ) {
            let result = apply(command)
            loop.beforeWaiting { done(.success(result)) }
        }

        func waitingJobs(in tube: String, done: @escaping (Result<Int, CoterieError>) -> Void) {
            loop.beforeWaiting { [totals] in done(.success(Int(totals.ready + totals.delayed))) }
        }

        func endWait() -> Bool { false }

        func hasBackoff(in tube: String, done: @escaping (Result<Bool, CoterieError>) -> Void) {
            loop.beforeWaiting { done(.success(false)) }
        }

        func featureLevel(done: @escaping (Result<Int, CoterieError>) -> Void) {
            loop.beforeWaiting { done(.success(FeatureLevel.highest)) }
        }
    }

    private final class Bench {
        let test: TestLoop
        let queue: MachineQueue
        let directory = TestDirectory()
        private let scratch = TestDirectory()
        private var worker: Worker?
        private var hasExited = false

        /// With one attempt, any blame buries a job.
        init(_ bodies: [String], attempts: Int = 1) throws {
            test = try TestLoop()
            queue = MachineQueue(test.loop, bodies, attempts: attempts)
        }

        func start(_ command: String..., adjust: (inout WorkerOptions) -> Void = { _ in }) throws {
            var options = WorkerOptions(tubes: ["t"], command: command)
            options.scratch = scratch.path
            options.directory = directory.path
            options.firstDelay = .milliseconds(10)
            options.stopsWhenEmpty = true
            adjust(&options)
            hasExited = false
            worker = Worker(loop: test.loop, options: options, service: queue, report: test.report)
            worker?.onExit = { [unowned self] _ in hasExited = true }
            try worker?.start()
        }

        func untilExit() {
            #expect(test.run(within: .seconds(60)) { self.hasExited }, "\(test.said)")
            #expect(scratch.names() == [])
        }

        func stop() {
            worker?.stop {}
            untilExit()
        }

        var activeNotices: ActiveNotices? { worker?.activeNotices }

        func said(_ text: String) -> Int { test.said.count { $0.contains(text) } }

        func script(_ name: String, _ text: String) {
            directory.append("new", "#!/bin/sh\n\(text)\n")
            chmod(directory.path + "/new", 0o700)
            directory.rename("new", name)
        }
    }

    @Test(arguments: [1, 8]) func aCommandThatCannotStartBuriesNothingAndTheWorkerResumes(concurrency: Int) throws {
        let bench = try Bench(Array(repeating: "", count: 20))
        try bench.start("./late.sh") { $0.concurrency = concurrency }
        #expect(bench.test.run { bench.said("cannot start jobs") == 1 && bench.queue.totals.reserved == 0 })
        #expect(bench.said("late.sh") == 1, "the message quotes the shell")
        #expect(bench.activeNotices?[.cannotWork]?.contains("late.sh") == true)
        bench.script("late.sh", "true")
        bench.untilExit()
        #expect(bench.activeNotices == [:])
        #expect(Set(bench.queue.states(20)) == ["done"] && bench.said("starts again") == 1)
    }

    @Test func aMissingProgramBlamesNoJob() throws {
        let bench = try Bench([""])
        try bench.start("no-such-program", "x")
        #expect(bench.test.run { bench.said("cannot run no-such-program") == 1 && bench.queue.totals.releases > 0 })
        bench.stop()
        #expect(bench.queue.totals.buried == 0)
    }

    @Test(arguments: [["nonsuch"], ["nonsuch", "true", "nonsuch", "nonsuch", "nonsuch", "true"]])
    func jobsThatThemselvesCannotStartAreBuried(bodies: [String]) throws {
        let bench = try Bench(bodies)
        try bench.start("sh \"$WORK_ITEM_FILE\"")
        bench.untilExit()
        #expect(bench.queue.states(UInt64(bodies.count)) == bodies.map { $0 == "true" ? "done" : "buried" })
    }

    @Test func gracefulRestartsCostNoAttempt() throws {
        let bench = try Bench([""])
        for round in 1...2 {
            try bench.start("echo x >> began; exec sleep 60") { $0.grace = .zero }
            #expect(bench.test.run { bench.directory.lines("began").count == round })
            bench.stop()
            #expect(bench.queue.states(1) == ["ready"])
        }
    }

    @Test func resultsAndFailuresReachTheQueue() throws {
        let bench = try Bench([
            "printf 42 > $WORK_RESULT_FILE", "echo broken >&2; exit 65",
            "head -c 1048577 /dev/zero > $WORK_RESULT_FILE",
        ])
        try bench.start("sh \"$WORK_ITEM_FILE\"")
        bench.untilExit()
        #expect(bench.queue.states(3) == ["done", "buried", "buried"] && bench.queue.outcome(1)?["result"] == "42")
        let failure = bench.queue.outcome(2)?["failure"]
        #expect(failure?["exitCode"] == 65 && failure?["standardError"] == "broken\n")
    }

    @Test func aKillFromElsewhereIsNotCalledOutOfMemory() throws {
        let bench = try Bench([""])
        try bench.start("kill -9 $$")
        bench.untilExit()
        #expect(bench.said("ended with 137") == 1 && bench.said("out of memory") == 0)
    }

    @Test func aJobOverItsTimeLimitFailsEvenIfItExitsCleanly() throws {
        let bench = try Bench([""], attempts: 2)
        try bench.start("trap 'exit 0' TERM; sleep 60 & wait") { $0.timeLimit = .milliseconds(200) }
        bench.untilExit()
        #expect(bench.queue.states(1) == ["buried"] && bench.said("time limit") == 2)
    }

    @Test func aCancelledJobsCommandIsKilled() throws {
        let bench = try Bench([""])
        try bench.start("echo x > began; exec sleep 600")
        #expect(bench.test.run { bench.directory.names() == ["began"] })
        bench.queue.apply(.cancel(id: 1))
        bench.untilExit()
        #expect(bench.said("cancelled") == 1)
    }

    @Test func discardedFilesAreMentionedOnce() throws {
        let bench = try Bench(["", "", ""])
        try bench.start("touch small.png") { $0.directory = nil }
        bench.untilExit()
        #expect(bench.said("small.png") == 1 && bench.said("--workdir") == 1)
    }

    @Test func suspectsRunAlone() throws {
        let bench = try Bench(["", "", ""])
        for _ in 0..<2 {
            bench.queue.apply(.reserve(tubes: ["t"], holder: 9, count: 3))
            bench.queue.apply(.releaseHolder(9))
        }
        try bench.start("mkdir lock && sleep 0.05 && rmdir lock") { $0.concurrency = 3 }
        bench.untilExit()
        #expect(bench.queue.states(3) == ["done", "done", "done"])
    }

    // MARK: - Long-lived commands

    @Test func oneCommandAnswersManyJobsAndFailsOneByExiting() throws {
        let bench = try Bench(["a", "", "bad", "b\n", "last", "c"])
        let script =
            "echo x >> starts; while read -r l; do [ \"$l\" = bad ] && echo no >&2 && exit 65; "
            + "echo \"<$l>\"; [ \"$l\" = last ] && exit 0; done"
        try bench.start(script) { $0.stream = .lines }
        bench.untilExit()
        let results = (1...6).map { bench.queue.outcome($0)?["result"]?.stringValue }
        #expect(results == ["<a>\n", "<>\n", nil, "<b>\n", "<last>\n", "<c>\n"])
        #expect(bench.queue.outcome(3)?["failure"]?["standardError"] == "no\n")
        #expect(bench.directory.lines("starts").count == 3)
    }

    @Test func framesCarryAnyBytes() throws {
        let bodies = (0..<20).map { "two\nlines \($0)" }
        let bench = try Bench(bodies)
        try bench.start("cat") { ($0.stream, $0.concurrency, $0.directory) = (.frames, 3, nil) }
        bench.untilExit()
        #expect((1...20).map { bench.queue.outcome($0)?["result"]?.stringValue } == bodies)
    }

    // MARK: - Finding scripts

    @Test func scriptsAreFoundWhereTheyWereTyped() {
        let directory = TestDirectory()
        directory.append("job.sh", "")
        let here = directory.path
        #expect(anchored(["./job.sh", "./job.sh"], in: here) == ["\(here)/./job.sh", "./job.sh"])
        #expect(anchored(["python3", "-u", "job.sh"], in: here) == ["python3", "-u", "\(here)/job.sh"])
        #expect(anchored([" ./job.sh|wc"], in: here) == [" '\(here)'/./job.sh|wc"])
        #expect(anchored(["sh job.sh é"], in: here) == ["sh '\(here)'/job.sh é"])
        for command in [["./item"], ["job.sh"], ["cat", "job.sh"], ["sh", "-c", "job.sh"], ["sh; job.sh"], [""]] {
            #expect(anchored(command, in: here) == command)
        }
    }
}
