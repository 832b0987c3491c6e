// Hosts that come, go and differ. The cases are in Tests/HostChanges, because they need namespaces of their own.
import Foundation
import TestSupport
import Testing

extension Integration {
    @Suite(.enabled(if: Programs.canRunPods && Programs.python() != nil, "pods need root and namespaces"))
    struct HostChanges {
        private func run(_ name: String) async throws {
            let script = URL(fileURLWithPath: #filePath + "/../../HostChanges/main.py").standardized.path
            try await withBench { bench in
                let outcome = try await bench.run(
                    program: try #require(Programs.python()), [script, Programs.directory, name], within: 400)
                #expect(outcome.code == 0, "\(outcome)")
            }
        }

        @Test func replacingAllHostsLosesNothing() async throws { try await run("replace_all") }
        @Test func aRemovalThatLosesDataNeedsForce() async throws { try await run("no_home") }
        @Test func workersComeAndGo() async throws { try await run("workers") }
        @Test func aMemberBecomesAWorker() async throws { try await run("become_worker") }
        @Test func aWorkerThatReturnsBrieflyIsNoProblem() async throws { try await run("brief_return") }
        @Test func aFirewalledHostIsNamedAndGetsNoWork() async throws { try await run("firewall") }
        @Test func soIsOneWhoseFirewallComesLater() async throws { try await run("late_firewall") }
        @Test func anUnfitNodeIsLeftOut() async throws { try await run("unfit") }
        @Test func aDrainCanLetWorkFinish() async throws { try await run("finish") }
        @Test func anEqualLocalDiskIsNotShared() async throws { try await run("equal_disks") }
        @Test func directoriesAndGPUsMayComeLate() async throws { try await run("late_boot") }
        @Test func anAgentStartsOnAFullDisk() async throws { try await run("full_disk") }
    }
}
