// Act 4: a job's life through different nodes, and that nothing acknowledged is ever lost, whoever is killed.
import Foundation
import TestSupport
import Testing
import Wire

/// Puts of concurrent clients, each a process that retries by itself; keeps what was acknowledged.
actor PutLoad {
    private(set) var acknowledged: [Int64: String] = [:]
    private(set) var uncertain: Set<String> = []
    private(set) var isOver = false

    func stop() { isOver = true }
    func acknowledge(_ id: Int64, _ body: String) { acknowledged[id] = body }
    func doubt(_ body: String) { uncertain.insert(body) }
    var count: Int { acknowledged.count }

    /// Puts until it is stopped. Any end but "done" and "outcome unknown or no cluster in time" is an error.
    func run(_ cluster: TestCluster, tube: String, client: Int, addresses: String) async throws {
        var number = 0
        while !isOver {
            let bodies = (0..<5).map { "\(client)-\(number)-\($0)" }
            number += 1
            let outcome = try await cluster.run(
                ["--json", "queue", "put", tube, "--lines", "--timeout", "20s"],
                input: bodies.joined(separator: "\n") + "\n",
                extra: ["COTERIE_ADDRESS": addresses])
            guard outcome.code == 0 else {
                guard [1, 3, 6].contains(outcome.code) else { throw TestFailure("\(outcome)") }
                for body in bodies { doubt(body) }
                continue
            }
            let ids = (try outcome.json()["ids"]?.arrayValue ?? []).compactMap(\.intValue)
            guard ids.count == bodies.count else { throw TestFailure("\(bodies.count) ids expected: \(outcome)") }
            for (id, body) in zip(ids, bodies) { acknowledge(id, body) }
        }
    }

    /// Takes everything out of the tube by the queue protocol and compares: each acknowledged job once, under its id and with its
    /// body; of what was never acknowledged each at most once; nothing else.
    func check(_ cluster: TestCluster, tube: String) async throws {
        let node = try #require(cluster.running.first)
        let script = try cluster.file(
            "drain.py",
            """
            import sys, socket
            s = socket.create_connection(("127.0.0.1", int(sys.argv[1])), 20)
            f = s.makefile("rwb")
            def ask(line):
                f.write(line.encode() + b"\\r\\n"); f.flush()
                return f.readline().decode().split()
            ask("watch " + sys.argv[2]); ask("ignore default")
            while True:
                r = ask("reserve-with-timeout 0")
                if r[0] != "RESERVED": break
                body = f.read(int(r[2]) + 2)[:-2].decode()
                d = ask("delete " + r[1])
                assert d[0] == "DELETED", d
                print(r[1], body)
            print(r[0])
            """)
        let python = try #require(Programs.python())
        let drained = try await cluster.run(program: python, [script, "\(node.queuePort)", tube], within: 60)
        try #require(drained.code == 0 && drained.lines.last == "TIMED_OUT", "\(drained)")
        var found: [Int64: String] = [:]
        var bodies: [String: Int] = [:]
        for line in drained.lines.dropLast() {
            let words = line.split(separator: " ")
            try #require(words.count == 2)
            let id = try #require(Int64(words[0]))
            #expect(found[id] == nil, "job \(id) came twice")
            found[id] = String(words[1])
            bodies[String(words[1]), default: 0] += 1
        }
        for (id, body) in acknowledged {
            #expect(found[id] == body, "acknowledged job \(id) (\(body)) is \(found[id] ?? "lost")")
        }
        for (body, count) in bodies { #expect(count == 1, "\(body) was put \(count) times") }
        let known = Set(acknowledged.values).union(uncertain)
        #expect(Set(bodies.keys).isSubset(of: known))
        print("\(acknowledged.count) jobs acknowledged, \(uncertain.count) uncertain, \(found.count) found")
    }
}

extension Integration {
    @Suite struct Queue {
        @Test func jobLivesThroughDifferentNodes() async throws {
            try await withCluster(3) { cluster in
                let (a, b, c) = (cluster.nodes[0], cluster.nodes[1], cluster.nodes[2])
                let id = try #require(
                    try await cluster.json(["queue", "put", "t"], via: a, input: "hello")["ids"]?.arrayValue?.first?
                        .intValue)

                // Reserve elsewhere, release, reserve again: the old token is void.
                let first = try await cluster.json(["queue", "reserve", "t"], via: b)
                #expect(first["id"]?.intValue == id && first["body"] == "hello" && first["tube"] == "t")
                let token = try #require(first["lease"]?.intValue)
                let none = try await cluster.coterie(["queue", "reserve", "t"], via: c)
                #expect(none.code == 4 && none.errorLines.count == 1, "\(none)")
                try await cluster.ok(["queue", "release", "\(id)", "--lease", "\(token)"], via: c)
                let second = try await cluster.json(["queue", "reserve", "t"], via: a)
                let newer = try #require(second["lease"]?.intValue)
                #expect(newer != token && second["reserves"] == 2)
                let stale = try await cluster.coterie(["queue", "delete", "\(id)", "--lease", "\(token)"], via: b)
                #expect(stale.code == 1 && stale.errorLines.count == 1, "\(stale)")

                // Touch, bury, peek, kick, delete.
                try await cluster.ok(["queue", "touch", "\(id)", "--lease", "\(newer)"], via: b)
                try await cluster.ok(["queue", "bury", "\(id)", "--lease", "\(newer)"], via: c)
                #expect(try await cluster.json(["queue", "peek", "\(id)"], via: a)["state"] == "buried")
                #expect(try await cluster.json(["queue", "kick", "t", "10"], via: b)["kicked"] == 1)
                let third = try await cluster.json(["queue", "reserve", "t"], via: c)
                try await cluster.ok(
                    ["queue", "delete", "\(id)", "--lease", "\(third["lease"]?.intValue ?? 0)"], via: a)
                let gone = try await cluster.coterie(["queue", "peek", "\(id)"], via: b)
                #expect(gone.code == 4, "\(gone)")
            }
        }

        @Test func aPutOfLinesThatEndsEarlySaysWhatIsStored() async throws {
            try await withCluster(1) { cluster in
                let pipe = cluster.directory + "/lines"
                #expect(mkfifo(pipe, 0o600) == 0)
                // Both ends, so that opening waits for nobody and the reader sees no end.
                let writer = open(pipe, O_RDWR | O_CLOEXEC)
                defer { close(writer) }
                let put = try cluster.launch(["queue", "put", "jobs", "--lines", pipe])
                #expect(write(writer, "a\nb\nc\n", 6) == 6)
                try await eventually("the lines are put") { put.output.split(separator: "\n").count == 3 }
                put.signal(SIGINT)
                let outcome = try await cluster.finish(put)
                #expect(
                    outcome.code == 130
                        && outcome.stderr.contains(
                            "interrupted; 3 lines are stored, as jobs 1 to 3 (continue from line 4"),
                    "\(outcome)")

                // The third line is larger than a job may be: all before it is stored, and nothing behind it.
                let file = try cluster.file("lines.txt", "a\nb\n" + String(repeating: "x", count: 66_000) + "\nd\n")
                let refused = try await cluster.coterie(["queue", "put", "more", "--lines", file])
                #expect(
                    refused.code == 2 && refused.lines.count == 2 && refused.stderr.contains("line 3: ")
                        && refused.stderr.contains("2 of 4 lines are stored")
                        && refused.stderr.contains("tail -n +4 \(file) | coterie queue put more --lines"), "\(refused)")
            }
        }

        @Test func priorityDelayAndTimeToRunHold() async throws {
            try await withCluster(3) { cluster in
                // Smaller is sooner, whatever the order and node of the puts.
                for (index, priority) in [30, 10, 20].enumerated() {
                    try await cluster.ok(
                        ["queue", "put", "p", "--priority", "\(priority)"], via: cluster.nodes[index],
                        input: "p\(priority)")
                }
                for expected in ["p10", "p20", "p30"] {
                    let job = try await cluster.json(["queue", "reserve", "p"])
                    #expect(job["body"]?.stringValue == expected)
                }
                // A delayed job comes when its time has come, not before.
                let start = ContinuousClock.now
                try await cluster.ok(["queue", "put", "d", "--delay", "1500ms"], input: "later")
                #expect(try await cluster.coterie(["queue", "reserve", "d"]).code == 4)
                let delayed = try await cluster.json(["queue", "reserve", "d", "--wait", "10s"], via: cluster.nodes[1])
                #expect(delayed["body"] == "later")
                let spent = ContinuousClock.now - start
                #expect(spent >= .milliseconds(1_400), "it came after \(spent)")
                // A reservation that is not kept ends by itself.
                try await cluster.ok(["queue", "put", "r", "--ttr", "1s"], input: "again")
                let one = try await cluster.json(["queue", "reserve", "r"])
                let two = try await cluster.json(["queue", "reserve", "r", "--wait", "10s"], via: cluster.nodes[2])
                #expect(one["id"] == two["id"] && one["lease"] != two["lease"] && two["reserves"] == 2)
                // Nothing comes: the deadline has passed.
                let never = try await cluster.coterie(["queue", "reserve", "empty", "--wait", "300ms"])
                #expect(never.code == 6 && never.errorLines.count == 1, "\(never)")
            }
        }

        @Test func waitingReserveGetsWhatIsPutThroughAnotherNode() async throws {
            try await withCluster(3) { cluster in
                let waiter = try cluster.launch(
                    ["--json", "queue", "reserve", "w", "--wait", "10m"], via: cluster.nodes[1])
                // Waits are soft state of the leader. The other nodes ask it.
                for node in cluster.nodes {
                    try await eventually("\(node.name) counts the waiter") {
                        let tubes = try await cluster.json(["queue", "list"], via: node)["tubes"]?.arrayValue ?? []
                        return tubes.contains { $0["name"] == "w" && $0["waiting"] == 1 }
                    }
                }
                try await cluster.ok(["queue", "put", "w"], via: cluster.nodes[2], input: "now")
                let outcome = try await cluster.finish(waiter)
                #expect(try outcome.json()["body"] == "now", "\(outcome)")
            }
        }

        @Test func waitingReserveOutlivesTheLeader() async throws {
            try await withCluster(3) { cluster in
                let old = try await cluster.untilLeader()
                let node = try await cluster.follower()
                let waiter = try cluster.launch(["--json", "queue", "reserve", "w", "--wait", "10m"], via: node)
                try await eventually("the waiter is counted") {
                    let tubes = try await cluster.json(["queue", "list"], via: old)["tubes"]?.arrayValue ?? []
                    return tubes.contains { $0["name"] == "w" && $0["waiting"] == 1 }
                }
                try await cluster.kill9(old)
                try await cluster.untilLeader(within: 10, otherThan: old)
                try await cluster.ok(["queue", "put", "w"], input: "later")
                let outcome = try await cluster.finish(waiter)
                #expect(try outcome.json()["body"] == "later", "\(outcome)")
            }
        }

        @Test func acknowledgedJobsSurviveTheEndOfAllFiveNodes() async throws {
            try await withCluster(5) { cluster in
                let load = PutLoad()
                let addresses = cluster.nodes.map(\.socket).joined(separator: ",")
                try await withThrowingTaskGroup { group in
                    for client in 0..<3 {
                        group.addTask { try await load.run(cluster, tube: "q", client: client, addresses: addresses) }
                    }
                    try await eventually("many jobs are put", within: 30) { await load.count > 150 }
                    try await cluster.kill9(cluster.nodes)
                    await load.stop()
                    try await cluster.restart(cluster.nodes)
                    try await cluster.untilAgreed()
                    try await group.waitForAll()
                }
                #expect(await load.count > 150)
                try await load.check(cluster, tube: "q")
            }
        }

        @Test(.enabled(if: Programs.beaneater != nil, "ruby-beaneater is not installed"))
        func aStockClientWorksAgainstANodeThatDoesNotLead() async throws {
            try await withCluster(3) { cluster in
                let node = try await cluster.follower()
                let script = try cluster.file(
                    "life.rb",
                    #"""
                    require "beaneater"
                    def check(what, got, wanted) = got == wanted || abort("#{what}: #{got.inspect}, not #{wanted.inspect}")
                    def refused(what, error)
                      yield
                      abort("#{what} was not refused")
                    rescue error
                    end
                    connect = lambda do
                      Beaneater.new("127.0.0.1:#{ARGV[0]}").tap { |client| client.tubes.watch!("g") }
                    end
                    a, b = connect.(), connect.()
                    tube = a.tubes["g"]
                    one = tube.put("one", pri: 5)[:id]
                    two = tube.put("two", pri: 1, ttr: 60)[:id]
                    j = b.tubes.reserve(5)
                    check("the most urgent job", [j.id, j.body], [two, "two"])
                    k = a.tubes.reserve(5)
                    check("the other job", [k.id, k.body], [one, "one"])
                    refused("a job too many", Beaneater::TimedOutError) { b.tubes.reserve(0) }
                    refused("to delete what another holds", Beaneater::NotFoundError) { a.connection.transmit("delete #{j.id}") }
                    j.touch
                    j.bury
                    check("state", a.jobs.find(two).stats.state, "buried")
                    check("peek-buried", tube.peek(:buried).id, two)
                    tube.kick(10)
                    j = b.tubes.reserve(5)
                    check("the kicked job", j.id, two)
                    j.delete
                    k.release(delay: 0)
                    k = b.tubes.reserve(5)
                    check("the released job", k.id, one)
                    check("stats-tube", [tube.stats.total_jobs, tube.stats.current_jobs_reserved], [2, 1])
                    check("stats", a.stats.current_jobs_reserved, 1)
                    check("tubes", [a.tubes.all.map(&:name).include?("g"), a.tubes.used.name, a.tubes.watched.map(&:name)], [true, "g", ["g"]])
                    # The holder's connection goes: its job is ready again.
                    b.close
                    k = a.tubes.reserve(10)
                    check("the job of a connection that went", k.id, one)
                    check("it was reserved often", k.stats.reserves >= 3, true)
                    k.delete
                    # Two consumers share what a third puts.
                    b = connect.()
                    ids = 40.times.map { |i| tube.put("job #{i}")[:id] }
                    got = 20.times.flat_map { [a, b].map { |c| c.tubes.reserve(5).tap(&:delete).id } }
                    check("what two consumers got", got.sort, ids.sort)
                    late = tube.put("late", delay: 1)[:id]
                    check("state", a.jobs.find(late).stats.state, "delayed")
                    check("the delayed job", a.tubes.reserve(10).id, late)
                    puts "held"
                    """#)
                let outcome = try await cluster.run(
                    program: try #require(Programs.beaneater), [script, "\(node.queuePort)"], within: 60)
                #expect(outcome.code == 0 && outcome.stdout == "held\n", "\(outcome)")
            }
        }

        @Test func queueProtocolAnswersItsErrors() async throws {
            try await withCluster(1) { cluster in
                let connection = try RawConnection(port: cluster.nodes[0].queuePort)
                func ask(_ text: String) -> String {
                    connection.send(text)
                    return connection.receive { $0.hasSuffix("\r\n") }
                }
                #expect(ask("nonsense\r\n") == "UNKNOWN_COMMAND\r\n")
                #expect(ask("put 1 2\r\n") == "BAD_FORMAT\r\n")
                #expect(ask("put 0 0 10 2\r\nabcd\r\n").hasPrefix("EXPECTED_CRLF\r\n"))
            }
        }
    }
}
