// What chains of jobs and reruns cost. The cases are in Tests/Chains, because they need namespaces of their own.
import Foundation
import TestSupport
import Testing

extension Integration {
    @Suite(.enabled(if: Programs.canRunPods && Programs.python() != nil, "pods need root and namespaces"))
    struct Chains {
        private func run(_ name: String) async throws {
            let script = URL(fileURLWithPath: #filePath + "/../../Chains/main.py").standardized.path
            try await withBench { bench in
                let outcome = try await bench.run(
                    program: try #require(Programs.python()), [script, Programs.directory, name], within: 400)
                #expect(outcome.code == 0, "\(outcome)")
            }
        }

        @Test func threeStagesEqualASerialRun() async throws { try await run("pipeline") }
        @Test func dataStaysInTheCluster() async throws { try await run("link") }
        @Test func oneChangedSampleRunsOneShardInEachStage() async throws { try await run("one_changed") }
        @Test func aRerunReadsOnceAndStoresLittle() async throws { try await run("shuffled") }
        @Test func reusedResultsHaveTheNewJobsCopies() async throws { try await run("copies") }
        @Test func aSourceSurvivesTheBudget() async throws { try await run("budget") }
        @Test func credentialsShareNeitherCacheNorSources() async throws { try await run("credentials") }
        @Test func anEditedProjectArrivesAsItIs() async throws { try await run("edits") }
    }
}
