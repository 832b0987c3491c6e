// What a shard can rely on. The cases are shell scripts in Tests/ShardContract.
import Foundation
import TestSupport
import Testing

extension Integration {
    @Suite(.enabled(if: Programs.canRunPods && Programs.python() != nil, "pods need root and namespaces"))
    struct ShardContract {
        private func run(_ group: String) async throws {
            let script = URL(fileURLWithPath: #filePath + "/../../ShardContract/main.py").standardized.path
            try await withBench { bench in
                let outcome = try await bench.run(
                    program: try #require(Programs.python()), [script, Programs.directory, group], within: 600)
                #expect(outcome.code == 0, "\(outcome)")
            }
        }

        @Test func answersBelongToTheirRequests() async throws { try await run("answers") }
        @Test func nothingIsLeftOverOrLeftOutInSilence() async throws { try await run("leftovers") }
        @Test func strictGivesTheWholeContract() async throws { try await run("strict") }
        @Test func jobsBuildOnJobs() async throws { try await run("chains") }
    }
}
