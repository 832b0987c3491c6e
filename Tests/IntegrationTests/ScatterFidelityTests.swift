// A scatter job does what the same commands do when they run one after another.
import Foundation
import TestSupport
import Testing
import Wire

extension Integration {
    @Suite(.enabled(if: Programs.canRunPods, "leaves run in pods"))
    struct ScatterFidelity {
        @Test func commandsArriveAsTyped() async throws {
            try await withCluster(1) { cluster in
                let text = "$$ $$$ $(PATH) $$(HOME) $(HOSTNAME) $(nothing) $ a$"
                let outcome = try await cluster.ok(
                    ["scatter", "--index", "1", "--leaf", "echo '\(text)'", "--merge", "cat; echo '\(text)'"],
                    within: 60)
                #expect(outcome.lines == [text, text])
            }
        }

        @Test func aShardCannotChangeTheFilesOfAnother() async throws {
            try await withCluster(1) { cluster in
                let changes = [
                    "echo more >> conf", "chmod 000 conf", "rm conf", ": > conf", "printf X 1<> conf",
                    "cp -p conf old; sleep 0.05; printf X 1<> conf; touch -r old conf", "true",
                ]
                let outcome = try await cluster.ok(
                    [
                        "scatter", "--args", "--parallel", "1", "--file", try cluster.file("conf", "base\n"), "--leaf",
                        #"cat conf; eval "$1""#,
                    ], input: changes.joined(separator: "\n"), within: 60)
                #expect(outcome.lines == changes.map { _ in "base" })
            }
        }

        @Test func aSlowShardRunsOnceUnlessHedgingIsRequested() async throws {
            try await withCluster(1) { cluster in
                let summary = cluster.directory + "/summary"
                func hedged(_ seconds: Int, _ flags: [String]) async throws -> Int64? {
                    let leaf = "[ $COTERIE_SHARD.$COTERIE_ATTEMPT != 11.1 ] || sleep \(seconds)"
                    try await cluster.ok(
                        ["scatter", "--index", "12", "--leaf", leaf, "--summary", summary] + flags, within: 60)
                    return try JSONValue(parsing: String(contentsOfFile: summary, encoding: .utf8))["hedged"]?.intValue
                }
                let byDefault = try await hedged(2, [])
                #expect(byDefault == 0)
                #expect(try await hedged(100, ["--hedge", "auto"]) ?? 0 > 0)
            }
        }

        @Test func grepWithoutAMatchIsAcceptedOnRequest() async throws {
            try await withCluster(1) { cluster in
                let log = "a 200\nb 500\nc 200\nd 200\n"
                let grep = ["scatter", "--lines", "1", "--retries", "0", "--leaf", #"grep " 500$""#]
                let refused = try await cluster.coterie(grep, input: log, within: 60)
                #expect(refused.code == 7 && refused.stderr.contains("--ok-exit 0,1"), "\(refused)")
                let accepted = try await cluster.ok(grep + ["--ok-exit", "0,1"], input: log, within: 60)
                #expect(accepted.stdout == "b 500\n" && accepted.stderr.isEmpty, "\(accepted)")
                let counts = try await cluster.ok(
                    ["scatter", "--lines", "2", "--ok-exit", "0,1", "--leaf", "grep -c 500"], input: log, within: 60)
                #expect(counts.lines == ["1", "0"])
                let broken = try await cluster.coterie(
                    ["scatter", "--index", "1", "--retries", "0", "--ok-exit", "0,1", "--leaf", "grep x /none"],
                    within: 60)
                #expect(broken.code == 1 && !broken.stderr.contains("--ok-exit"), "\(broken)")
                #expect(try await cluster.coterie(grep + ["--ok-exit", "0,x"]).code == 2)
            }
        }
    }
}
