// `coterie up`, `clusters` and `down`: several clusters of one user on one machine, none of them lost.
import Foundation
import TestSupport
import Testing
import Wire

extension Integration {
    @Suite struct Up {
        private func up(_ bench: TestBench, _ arguments: String...) async throws -> Outcome {
            let outcome = try await bench.run(["up", "--detach"] + arguments, within: 60)
            #expect(outcome.code == 0, "\(outcome)")
            return outcome
        }

        private func json(_ bench: TestBench, _ arguments: [String], cluster: String? = nil) async throws -> JSONValue {
            let extra = cluster.map { ["COTERIE_CLUSTER": $0] } ?? [:]
            return try await bench.run(["--json"] + arguments, extra: extra).json()
        }

        private func clusters(_ bench: TestBench) async throws -> [JSONValue] {
            try await json(bench, ["clusters"])["clusters"]?.arrayValue ?? []
        }

        /// The processes of a node of `up`.
        private func processes(_ node: String) -> [Int32] { ProcessTable.processes(running: "--data \(node) ") }

        private func kill9(_ node: String) async throws {
            // The console ends with its agent.
            let killed = processes(node) + ProcessTable.processes(running: "unix:\(node)/agent.sock --node")
            for pid in processes(node) { kill(pid, SIGKILL) }
            // A dying process loses its command line before its last thread has closed its ports.
            try await eventually("\(node) has closed its ports") {
                killed.allSatisfy { pid in
                    guard let status = try? String(contentsOfFile: "/proc/\(pid)/status", encoding: .utf8) else {
                        return true
                    }
                    return status.contains("State:\tZ") && status.contains("Threads:\t1\n")
                }
            }
            try await eventually("\(node) has ended") { self.processes(node).isEmpty }
        }

        @Test func aClosedPipeDoesNotInterruptTheStart() async throws {
            try await withBench { bench in
                let script = "set -o pipefail; \"$0\" up --detach | true"
                let outcome = try await bench.run(program: "/bin/bash", ["-c", script, Programs.coterie], within: 90)
                #expect(outcome.code == 0, "\(outcome)")
                #expect(try await clusters(bench).map { $0["alive"] } == [3])
                #expect(try await bench.run(["down"]).code == 0)
            }
        }

        @Test func aSecondClusterDoesNotHideTheFirst() async throws {
            try await withBench { bench in
                _ = try await up(bench, "--nodes", "1")
                let second = try await up(bench, "--nodes", "1")
                #expect(second.stderr.contains("coterie-2") && second.errorLines.count == 1, "\(second)")
                let both = try await clusters(bench)
                #expect(both.map { $0["name"] } == ["coterie", "coterie-2"], "\(both)")
                #expect(both.allSatisfy { $0["alive"] == 1 && $0["nodes"] == 1 }, "\(both)")
                #expect(both.map { $0["current"] } == [false, true], "\(both)")
                let data = both.compactMap { $0["data"]?.stringValue }

                // Without an address the one started last; by the variable any.
                let last = try await json(bench, ["status"])["cluster"]
                let first = try await json(bench, ["status"], cluster: "coterie")["cluster"]
                #expect(last?["name"] == "coterie-2" && first?["name"] == "coterie")
                #expect(last?["id"] != first?["id"], "two clusters have one id: \(last?.text() ?? "")")
                let none = try await bench.run(["status"], extra: ["COTERIE_CLUSTER": "none"])
                #expect(none.code == 3 && none.errorLines.count == 1, "\(none)")

                let down = try await bench.run(["down"])
                #expect(
                    down.code == 0 && down.stdout.contains("coterie-2") && down.stderr.contains("coterie"), "\(down)")
                #expect(try await json(bench, ["status"])["cluster"]?["name"] == "coterie")
                let all = try await bench.run(["--json", "down", "--all"])
                #expect(try all.json()["stopped"] == 1, "\(all)")
                #expect(try await clusters(bench).isEmpty)
                #expect(data.count == 2 && data.allSatisfy { !FileManager.default.fileExists(atPath: $0) })
                #expect(data.allSatisfy { ProcessTable.processes(running: $0).isEmpty })
            }
        }

        @Test func upWithTheNameOfARunningClusterStartsItsDeadNodesAgain() async throws {
            try await withBench { bench in
                let data = bench.directory + "/c"
                let first = try await up(bench, "--name", "shop", "--data", data)
                let ready = first.lines.filter { $0.contains("\"ready\":true") }
                #expect(ready.count == 3, "\(first)")
                let leader = try JSONValue(parsing: try #require(first.lines.last))
                #expect(leader["cluster"] == "ready" && leader["leader"]?["name"] != nil, "\(first)")
                let id = try await json(bench, ["status"])["cluster"]?["id"]
                #expect(id?.stringValue != nil)
                for node in 0..<3 {
                    let there = try await json(bench, ["status", "--address", "unix:\(data)/node\(node)/agent.sock"])
                    #expect(there["cluster"]?["id"] == id)
                }

                try await kill9(data + "/node1")
                #expect(try await clusters(bench).first?["alive"] == 2)
                // Every node is told again, and where it was.
                let again = try await up(bench, "--name", "shop")
                #expect(Set(again.lines.dropLast()) == Set(ready), "\(again)")
                // One more than there were joins them.
                let more = try await up(bench, "--data", data, "--nodes", "4")
                #expect(more.lines.count == 5, "\(more)")
                #expect(try await json(bench, ["status"])["members"]?["alive"] == 4)
                let fewer = try await bench.run(["up", "--name", "shop", "--nodes", "2", "--detach"])
                #expect(fewer.code == 1 && fewer.errorLines.count == 1 && fewer.stderr.contains("4 nodes"), "\(fewer)")

                // What was kept comes back under its name, and is the same cluster.
                let down = try await bench.run(["down", "shop"])
                #expect(down.code == 0 && ProcessTable.processes(running: data).isEmpty, "\(down)")
                let gone = try await bench.run(["status", "--address", "unix:\(data)/node0/agent.sock"])
                #expect(gone.code == 3 && gone.errorLines.count == 1, "\(gone)")
                _ = try await up(bench, "--data", data)
                #expect(
                    try await json(bench, ["status"])["cluster"] == ["name": "shop", "id": id ?? .null, "epoch": 0])
                _ = try await bench.run(["down"])
            }
        }

        @Test func downByTheDirectoryRemovesWhatUpMadeItself() async throws {
            try await withBench { bench in
                _ = try await up(bench, "--nodes", "1")
                _ = try await up(bench, "--nodes", "1")
                let data = try #require(try await clusters(bench).first?["data"]?.stringValue)
                let down = try await bench.run(["down", "--data", data])
                #expect(down.code == 0 && !FileManager.default.fileExists(atPath: data), "\(down)")
                #expect(try await clusters(bench).map { $0["name"] } == ["coterie-2"])
                _ = try await bench.run(["down", "--all"])
            }
        }

        @Test func aClusterWhoseNodesWereKilledIsForgotten() async throws {
            try await withBench { bench in
                _ = try await up(bench, "--nodes", "1")
                let data = try #require(try await clusters(bench).first?["data"]?.stringValue)
                try await kill9(data + "/node0")
                let status = try await bench.run(["status", "--address", "127.0.0.1:\(try PortHolder.freePort())"])
                #expect(status.code == 3, "\(status)")
                #expect(try await clusters(bench).first?["alive"] == 0)
                // Its name is free again, and its directory goes, because that holds no work.
                _ = try await up(bench, "--nodes", "1")
                #expect(try await clusters(bench).map { $0["name"] } == ["coterie"])
                #expect(!FileManager.default.fileExists(atPath: data))
                _ = try await bench.run(["down"])
            }
        }

        @Test(.enabled(if: Programs.find("script") != nil, "script makes a terminal"))
        func onATerminalUpSpeaksToAPerson() async throws {
            try await withBench { bench in
                func onTerminal(_ command: String) async throws -> Outcome {
                    try await bench.run(
                        program: Programs.find("script") ?? "", ["-qec", command, "/dev/null"], extra: ["TERM": "xterm"]
                    )
                }
                let up = try await onTerminal("\(Programs.coterie) up --nodes 1 --detach")
                #expect(up.code == 0 && up.stdout.contains("The cluster coterie runs: 1 node, node0 leads."), "\(up)")
                #expect(up.stdout.contains("http://127.0.0.1:") && !up.stdout.contains("\"ready\""), "\(up)")
                // What it suggests works as it stands there.
                let lines = up.stdout.split(whereSeparator: \.isNewline).map(String.init)
                let start = try #require(lines.firstIndex(of: "Try:"))
                let suggested = lines[(start + 1)...].prefix { $0.hasPrefix("  ") }
                #expect(suggested.count == 3)
                for command in suggested where Programs.canRunPods || !command.contains("scatter") {
                    let outcome = try await bench.run(program: "/bin/sh", ["-c", command])
                    #expect(outcome.code == 0 && !outcome.stdout.isEmpty, "\(outcome)")
                }
                let json = try await onTerminal("\(Programs.coterie) up --name coterie --json")
                #expect(
                    json.stdout.contains("\"ready\":true") && json.stdout.contains("{\"cluster\":\"ready\""), "\(json)")
                _ = try await bench.run(["down"])
            }
        }

        @Test func commandsSayWhyTheyWaitWhenTheQuorumIsLost() async throws {
            try await withBench { bench in
                _ = try await up(bench)
                let data = try #require(try await clusters(bench).first?["data"]?.stringValue)
                for node in 1...2 { try await kill9(data + "/node\(node)") }
                try await eventually("the loss is known") {
                    let status = try await json(bench, ["status"])
                    return status["leader"]?.isNull == true
                        && status["quorum"] == ["alive": 1, "voters": 3, "needed": 2]
                }
                let status = try await bench.run(["status"])
                #expect(status.stdout.contains("1 of 3 voters alive, 2 needed"), "\(status)")
                let put = try bench.start(["queue", "put", "t", "--timeout", "120s"], input: "late")
                try await eventually("the command says why it waits", within: 60) {
                    put.errors.contains("coterie: waiting for a leader: 1 of 3 voters alive, 2 needed")
                }
                // With the quorum back it is done.
                _ = try await up(bench, "--name", "coterie")
                let done = try await bench.finish(put)
                // The command may also see the voters return and the election that follows, but speaks only of changes.
                let repeats = zip(done.errorLines, done.errorLines.dropFirst()).contains { $0 == $1 }
                #expect(done.code == 0 && !repeats, "\(done)")
                _ = try await bench.run(["down"])
            }
        }
    }
}
