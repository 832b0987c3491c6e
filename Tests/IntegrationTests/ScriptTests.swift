// Runs the Python tests in Tests/Scripts, which cover the scripts that decide whether CI passes.
import Foundation
import TestSupport
import Testing

private let repository = URL(fileURLWithPath: #filePath + "/../../..").standardized.path
private let hasLinters = access(repository + "/.build/linters/versions", F_OK) == 0

extension Integration {
    @Suite(.enabled(if: Programs.python() != nil, "python3 is missing")) struct Scripts {
        private func run(_ file: String) async throws {
            try await withBench { bench in
                let outcome = try await bench.run(
                    program: try #require(Programs.python()), ["\(repository)/Tests/Scripts/\(file)"], within: 180)
                #expect(outcome.code == 0 && outcome.stderr.hasSuffix("\nOK\n"), "\(outcome)")
            }
        }

        @Test func theTestRunnerCountsFailuresAndSkips() async throws { try await run("test_run_tests.py") }

        @Test func everyBenchmarkAndCheckLoadsAndTheReleaseCheckContinues() async throws {
            try await run("test_dispatch.py")
        }

        @Test func aFailureBesideTheTestsFailsCI() async throws { try await run("test_fresh.py") }

        @Test func aReleaseBuildIsNotRepeatedOnATerminal() async throws { try await run("test_swift_build.py") }

        @Test func theWheelAndTheExamplesHaveTheProgramsVersion() async throws {
            try await withBench { bench in
                let outcome = try await bench.run(
                    program: try #require(Programs.python()), ["\(repository)/scripts/lib/version.py"])
                #expect(outcome.code == 0, "these have another version: \(outcome)")
            }
        }

        @Test(.enabled(if: hasLinters, "the linters are missing: scripts/lint installs them"))
        func theLintChecksOnlyNewScripts() async throws { try await run("test_lint.py") }
    }
}
