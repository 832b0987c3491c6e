import Client
import EventLoop
import Glibc
import Model
import Testing

@testable import PatternKit
@testable import LeaderElection

@Suite("Elected command", .serialized)
struct ElectedCommandTests {
    private let directory = TestDirectory()

    private func elect(
        _ test: TestLoop, _ leases: TestLeases, _ name: String, _ command: String, ttl: TimeSpan = .seconds(2),
        _ adjust: (inout ElectedCommandOptions) -> Void = { _ in }
    ) -> ElectedCommand {
        var options = ElectedCommandOptions(election: "job", command: [command])
        options.ttl = ttl
        options.identity = ProgramIdentity(name: name)
        options.grace = .milliseconds(300)
        adjust(&options)
        return ElectedCommand(loop: test.loop, options: options, service: leases, report: test.report)
    }

    /// The living processes among the process ids in a file.
    private func alive(_ file: String) -> [Int32] {
        directory.lines(file).compactMap { Int32($0) }.filter { id in
            let stat = String(decoding: readPrefix(ofFile: "/proc/\(id)/stat", limit: 4_096), as: UTF8.self)
            return !stat.isEmpty && !stat.contains(") Z ")
        }
    }

    @Test func theCommandRunsWithItsTokenAndItsCodeIsOurs() throws {
        let test = try TestLoop()
        let leases = TestLeases(test.loop)
        let elected = elect(test, leases, "a", "echo $COTERIE_FENCING_TOKEN > \(directory.path)/token; exit 7")
        var code: Int32?
        elected.onExit = { code = $0 }
        try elected.start()
        #expect(test.run { code == 7 })
        #expect(directory.text("token") == "\(leases.view("job")?.token ?? 0)\n")
        #expect(leases.view("job")?.holder == nil, "the lease is given up with the command's end")
    }

    @Test func theWholeTreeIsDeadBeforeTheLeaseCanPassOn() throws {
        let test = try TestLoop()
        let leases = TestLeases(test.loop)
        // The first process ignores SIGTERM. The second has a session of its own, and its parent has ended.
        // All hold a pipe open, so a thread sees when the last one dies, however long this loop takes to notice.
        try #require(mkfifo(directory.path + "/pipe", 0o600) == 0)
        let pipe = open(directory.path + "/pipe", O_RDONLY | O_NONBLOCK | O_CLOEXEC)
        defer { close(pipe) }
        let elected = elect(
            test, leases, "a",
            "exec 9> \(directory.path)/pipe; trap '' TERM; echo $$ > \(directory.path)/pids; "
                + "(setsid sh -c 'trap \"\" TERM; echo $$ >> \(directory.path)/pids; sleep 60' &); sleep 60 & echo $! >> \(directory.path)/pids; while :; do sleep 60; done",
            ttl: .seconds(6)
        )
        try elected.start()
        #expect(test.run { directory.lines("pids").count == 3 })
        #expect(alive("pids").count == 3)
        leases.isCut = true
        let cutAt = ContinuousClock.now
        let leaseEnd = cutAt + .milliseconds(try #require(leases.view("job")).expiresInMilliseconds)
        var death: ContinuousClock.Instant?
        test.loop.blocking {
            var wanted = pollfd(fd: pipe, events: 0, revents: 0)
            while poll(&wanted, 1, 60_000) < 0 && errno == EINTR {}
            return ContinuousClock.now
        } then: {
            death = $0
        }
        #expect(test.run(within: .seconds(90)) { elected.processID == nil && death != nil })
        #expect(alive("pids") == [])
        #expect(try #require(death) < leaseEnd, "the lease had not ended by then")
        leases.isCut = false
        #expect(test.run { elected.processID != nil }, "it runs again once it leads again")
        var stopped = false
        elected.stop { stopped = true }
        #expect(test.run { stopped })
        #expect(leases.view("job")?.holder == nil)
    }

    @Test func aCommandThatEndsWhenAskedIsRunAgainWhenTheLeaseIsBack() throws {
        let test = try TestLoop()
        let leases = TestLeases(test.loop)
        let elected = elect(test, leases, "a", "echo run >> \(directory.path)/runs; exec sleep 60")
        var code: Int32?
        elected.onExit = { code = $0 }
        try elected.start()
        #expect(test.run { directory.lines("runs").count == 1 })
        leases.isCut = true
        #expect(test.run { elected.processID == nil })
        #expect(test.said.contains { $0.contains("asked to end") })
        leases.isCut = false
        #expect(test.run { directory.lines("runs").count == 2 })
        #expect(code == nil, "the signal was ours, so the code is not the command's")
        elected.stop {}
        #expect(test.run { code == 143 })
    }

    @Test func withRunsOnceALostLeaseIsAFailure() throws {
        let test = try TestLoop()
        let leases = TestLeases(test.loop)
        let command = "trap 'exit 0' TERM; echo run >> \(directory.path)/runs; sleep 60 & wait"
        let elected = elect(test, leases, "a", command) { $0.runsOnce = true }
        var code: Int32?
        elected.onExit = { code = $0 }
        try elected.start()
        #expect(test.run { directory.lines("runs").count == 1 })
        leases.isCut = true
        #expect(test.run { elected.processID == nil })
        leases.isCut = false
        #expect(test.run { code != nil })
        #expect(code == 125 && directory.lines("runs").count == 1)
        #expect(test.said.contains { $0.contains("was lost before the command had finished") })
    }

    @Test func aWaitLimitAlsoHoldsWhenTheClusterIsSilent() throws {
        let test = try TestLoop()
        let leases = TestLeases(test.loop)
        leases.isCut = true
        let elected = elect(test, leases, "a", "true") {
            ($0.waitLimit, $0.answerTimeout) = (.zero, .milliseconds(50))
        }
        var code: Int32?
        elected.onExit = { code = $0 }
        try elected.start()
        #expect(test.run { code != nil })
        #expect(code == 125, "nobody said that the lock is held")
    }

    @Test func aRefusalStopsTheRunningCommand() throws {
        let test = try TestLoop()
        let leases = TestLeases(test.loop)
        let elected = elect(test, leases, "a", "exec sleep 60")
        var code: Int32?
        elected.onExit = { code = $0 }
        try elected.start()
        #expect(test.run { elected.processID != nil })
        leases.refusal = CoterieError(.notAllowed, "revoked")
        #expect(test.run { code != nil })
        #expect(code == 125 && elected.processID == nil && test.said.contains("elect: revoked"))
    }

    @Test func theOtherOneRunsOnlyAfterTheFirst() throws {
        let test = try TestLoop()
        let leases = TestLeases(test.loop)
        let first = elect(test, leases, "a", "sleep 60")
        let second = elect(test, leases, "b", "sleep 60")
        try first.start()
        #expect(test.run { first.processID != nil })
        try second.start()
        test.run(for: .milliseconds(500))
        #expect(second.processID == nil)
        let token = first.token ?? 0
        var stopped = false
        first.stop { stopped = true }
        #expect(test.run { stopped && second.processID != nil })
        #expect((second.token ?? 0) > token)
        second.stop { stopped = false }
        #expect(test.run { !stopped })
    }

    @Test func theGuardKillsWhatAKilledParentLeavesAndThenGivesTheLeaseBack() throws {
        let test = try TestLoop()
        let mark = "test-\(getpid())"
        // Tells how many of the killed processes were still alive.
        let returning = ReturnCommand(
            [
                "/bin/sh", "-c",
                "for i in $(cat $OUT/pids); do kill -0 $i && echo $i lives; done; echo \"$@\" > $OUT/new; mv $OUT/new $OUT/returned",
                "sh",
            ], environment: ["OUT": directory.path, ProcessTree.variable: mark + "-guard"])
        let guardian = try TreeGuard(
            loop: test.loop, mark: mark, ifKilled: returning.election("job", token: 7))
        let child = try ChildCommand(
            loop: test.loop,
            words: ["/bin/sh", "-c", "(setsid sh -c 'echo $$ > \(directory.path)/pids; sleep 60' &); sleep 60"],
            environment: [ProcessTree.variable: mark]
        ) { _ in }
        guardian.watch(leader: child.processID)
        guardian.expectNews(within: .seconds(3_600))
        #expect(test.run { directory.lines("pids").count == 1 && alive("pids").count == 1 })
        guardian.process.input?.close()
        #expect(test.run { ProcessTree(leader: child.processID, mark: mark).members().isEmpty })
        #expect(test.run { directory.lines("returned").count == 1 })
        #expect(directory.text("returned") == "election resign --force --token 7 job\n")
        #expect(alive("pids") == [])
        #expect(test.run { ProcessTree(leader: -1, mark: mark + "-guard").members().isEmpty }, "the timer is left")
    }
}
