// Ordinary users' clusters on hosts with ssh and a shared home. The cases are in Tests/SSHHosts, because they need namespaces.
import Foundation
import TestSupport
import Testing

extension Integration {
    @Suite(.enabled(if: Programs.canRunPods && Programs.python() != nil, "pods need root and namespaces"))
    struct SSHHosts {
        private func run(_ name: String) async throws {
            let script = URL(fileURLWithPath: #filePath + "/../../SSHHosts/main.py").standardized.path
            try await withBench { bench in
                let outcome = try await bench.run(
                    program: try #require(Programs.python()), [script, Programs.directory, name], within: 400)
                #expect(outcome.code == 0, "\(outcome)")
            }
        }

        @Test func aClusterGrowsRestartsAndIsDeleted() async throws { try await run("life") }
        @Test func aRemovedHostIsForgotten() async throws { try await run("removed") }
        @Test func aRemovedHostReturnsWhenItIsNamed() async throws { try await run("returning") }
        @Test func twoUsersShareHostsButNothingElse() async throws { try await run("two_users") }
        @Test func aFailedStartNamesItsCauseAndLeavesNothing() async throws { try await run("failures") }
        @Test func initAndJoinAreSafeInASharedHome() async throws { try await run("by_hand") }
    }
}
