// The client library for programs outside the package, against real nodes.
import CoterieClient
import Foundation
import TestSupport
import Testing

extension Integration {
    @Suite struct ClientLibrary {
        /// The addresses of all nodes, as a program would pass them.
        private func addresses(_ cluster: TestCluster) -> String {
            cluster.nodes.map(\.socket).joined(separator: ",")
        }

        @Test func aJobsWholeLife() async throws {
            try await withCluster(3) { cluster in
                let client = try await Cluster.connect(to: addresses(cluster))
                let queue = client.queue("images/raw")
                #expect(try await queue.reserve() == nil)
                #expect(try await queue.peek() == nil)
                #expect(try await queue.statistics().total == 0)

                let first = try await queue.put("one", key: "k")
                #expect(try await queue.put("one", key: "k") == first)
                try await queue.put(contentsOf: [Array("two".utf8), [0xFF, 0]])
                #expect(try await queue.statistics().ready == 3)
                #expect(try await client.queueNames() == ["images/raw"])

                let job = try #require(try await queue.reserve())
                #expect(job.id == first && job.text == "one" && job.attempt == 1)
                try await job.touch()
                try await job.release(delay: .seconds(600))
                let late = await #expect(throws: CoterieError.self) { try await job.delete() }
                #expect(late?.code == .conflict || late?.code == .notFound, "\(String(describing: late))")

                let second = try #require(try await queue.reserve(wait: .seconds(5)))
                try await second.bury()
                let third = try #require(try await queue.reserve())
                #expect(third.body == [0xFF, 0])
                try await third.delete()
                let now = try await queue.statistics()
                #expect(now.ready == 0 && now.delayed == 1 && now.buried == 1 && now.total == 3)
                #expect(try await queue.peek()?.state == .delayed)
                #expect(try await queue.kick(5) == 1)
                try await queue.delete(second.id)
                #expect(try await queue.purge() == 1)

                try await queue.set(["max-attempts": "1"])
                try await queue.put("once")
                let only = try #require(try await client.reserve(from: ["none", queue.name]))
                try await only.release()
                #expect(try await queue.peek()?.state == .buried)
                let unknown = await #expect(throws: CoterieError.self) { try await queue.set(["speed": "9"]) }
                #expect(unknown?.code == .badInput)
                await client.close()
                let closed = await #expect(throws: CoterieError.self) { try await client.status() }
                #expect(closed?.code == .interrupted)
            }
        }

        @Test func aWorkerThatIsCancelledEndsAndTakesNoJobAlong() async throws {
            try await withCluster(1) { cluster in
                let client = try await Cluster.connect(to: addresses(cluster))
                let queue = client.queue("q")
                let worker = Task {
                    var done = 0
                    for try await job in queue.jobs {
                        try await job.delete()
                        done += 1
                    }
                    return done
                }
                try await queue.put("work")
                try await eventually("the worker waits for more") {
                    let tubes = try await cluster.json(["queue", "list"])["tubes"]?.arrayValue ?? []
                    return tubes.first?["waiting"]?.intValue == 1 && tubes.first?["ready"]?.intValue == 0
                }
                worker.cancel()
                #expect(try await worker.value == 1)
                try await queue.put("more")
                #expect(try await queue.reserve()?.text == "more")

                let waiting = Task { try await client.election("e").campaign() }
                waiting.cancel()
                await #expect(throws: CancellationError.self) { try await waiting.value }
                #expect(try await client.election("e").leader() == nil)
            }
        }

        @Test func aLeaderIsToldWhenItsTimeIsOver() async throws {
            try await withCluster(3) { cluster in
                let client = try await Cluster.connect(to: addresses(cluster))
                let election = client.election("billing")
                let first = try await election.campaign(timeToLive: .seconds(2))
                #expect(first.isHeld)
                #expect(try await election.leader()?.token == first.token)
                // Longer than the lease lives without renewals.
                let renewed = ContinuousClock.now + .seconds(3)
                try await eventually("it is renewed") { ContinuousClock.now > renewed }
                #expect(first.isHeld)

                async let next = election.campaign(timeToLive: .seconds(2))
                try await cluster.ok(["election", "resign", "billing"])
                await first.ended()
                #expect(!first.isHeld)
                let second = try await next
                #expect(second.isHeld && second.token > first.token)
                await second.resign()

                let over = await #expect(throws: CoterieError.self) {
                    try await election.lead(timeToLive: .seconds(2)) { _ in
                        try await cluster.ok(["election", "resign", "billing"])
                        try await Task.sleep(for: .seconds(60))
                    }
                }
                #expect(over?.code == .conflict)
                #expect(try await election.lead { $0.token } > second.token)
                #expect(try await election.leader() == nil)
            }
        }

        @Test func workOnAJobOutlastsItsTimeToRunButNotItsReservation() async throws {
            try await withCluster(1) { cluster in
                let queue = try await Cluster.connect(to: addresses(cluster)).queue("q")
                try await queue.put("x", timeToRun: .seconds(3))
                let job = try #require(try await queue.reserve())
                let rival = try await job.whileReserved { try await queue.reserve(wait: .seconds(4)) }
                #expect(rival == nil)
                let loss = await #expect(throws: CoterieError.self) {
                    try await job.whileReserved {
                        cluster.freeze(cluster.nodes[0])
                        try await Task.sleep(for: .seconds(60))
                    }
                }
                cluster.thaw(cluster.nodes[0])
                #expect(loss?.message.contains("could not be renewed") == true)
            }
        }

        @Test func manyShortLeadershipsEndWithTheirWork() async throws {
            try await withCluster(1) { cluster in
                let client = try await Cluster.connect(to: addresses(cluster))
                let tokens = try await withThrowingTaskGroup(of: [UInt64].self) { group in
                    for name in 0..<4 {
                        group.addTask {
                            var tokens: [UInt64] = []
                            for _ in 0..<100 {
                                // The wait for the end of the term is cancelled as soon as it has begun.
                                tokens.append(try await client.election("e\(name)").lead { $0.token })
                            }
                            return tokens
                        }
                    }
                    return try await group.reduce(into: []) { $0.append($1) }
                }
                #expect(tokens.count == 4)
                #expect(tokens.allSatisfy { $0 == $0.sorted() && Set($0).count == 100 })
            }
        }

        @Test func statusAndMembersAreValues() async throws {
            try await withCluster(3) { cluster in
                let client = try await Cluster.connect(to: addresses(cluster))
                let status = try await client.status()
                #expect(status.voters.sorted() == ["n0", "n1", "n2"] && status.leader != nil)
                let members = try await client.members()
                #expect(members.map(\.name) == ["n0", "n1", "n2"])
                #expect(members.allSatisfy { $0.state == .alive })
                #expect(members.filter { $0.role == .leader }.map(\.name) == [status.leader])
            }
        }

        // MARK: - The example

        private static let root = URL(fileURLWithPath: #filePath).resolvingSymlinksInPath().deletingLastPathComponent()
            .deletingLastPathComponent().deletingLastPathComponent()

        @Test func theExampleDoesWhatItsPageSays() async throws {
            try await withCluster(1) { cluster in
                let address = ["COTERIE_ADDRESS": cluster.nodes[0].socket]
                let program = Programs.directory + "/invoices"
                let outcome = try await cluster.run(program: program, [], extra: address)
                #expect(outcome.code == 0, "\(outcome)")
                #expect(outcome.lines.first?.hasPrefix("this copy leads, with token ") == true, "\(outcome)")
                #expect(
                    Array(outcome.lines.dropFirst()) == (1...5).map { "invoice for customer \($0)" } + [
                        "no invoices are left"
                    ],
                    "\(outcome)")
            }
        }

        @Test func withoutAClusterTheExampleSaysWhatToDo() async throws {
            try await withBench { bench in
                let outcome = try await bench.run(
                    program: Programs.directory + "/invoices", [], extra: ["COTERIE_ADDRESS": "127.0.0.1:1"], within: 20
                )
                #expect(outcome.code == 1)
                #expect(
                    outcome.stdout
                        == "invoices: no cluster answers at 127.0.0.1:1 (connection refused); the address comes from "
                        + "COTERIE_ADDRESS (start one with: coterie up)\n")
            }
        }

        @Test func thePageShowsTheExampleAsItIs() throws {
            let root = ClientLibrary.root
            let page = try String(
                contentsOf: root.appendingPathComponent("docs/guides/swift-client.md"), encoding: .utf8)
            let source = try String(
                contentsOf: root.appendingPathComponent("Examples/invoices/main.swift"), encoding: .utf8)
            #expect(page.contains("```swift\n" + source + "```"))
        }
    }
}
