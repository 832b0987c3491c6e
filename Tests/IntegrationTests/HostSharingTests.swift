// Jobs with `--here` and `--gpus`. The cases are in Tests/HostSharing, because their accounts need a mount namespace.
import Foundation
import TestSupport
import Testing

extension Integration {
    @Suite(.enabled(if: Programs.canRunPods && Programs.python() != nil, "pods need root and namespaces"))
    struct HostSharing {
        private func run(_ name: String) async throws {
            let script = URL(fileURLWithPath: #filePath + "/../../HostSharing/main.py").standardized.path
            try await withBench { bench in
                let outcome = try await bench.run(
                    program: try #require(Programs.python()), [script, Programs.directory, name], within: 400)
                #expect(outcome.code == 0, "\(outcome)")
            }
        }

        @Test func eachUserWritesAsItselfAndNobodyElseActsAsIt() async throws { try await run("two_users") }
        @Test func aNodeWithAnotherDirectoryGetsNoShard() async throws { try await run("other_directory") }
        @Test func aUsersOwnClusterEqualsASerialRunWithANodeKilled() async throws { try await run("own_cluster") }
        @Test func aPodNeverGetsTheIdOfAnAccount() async throws { try await run("taken_ids") }
        @Test func twoAttemptsNeverWriteAtOnce() async throws { try await run("one_writer") }
        @Test func noGPUIsSharedAcrossAnAgentRestart() async throws { try await run("gpus") }
    }
}
