// scripts/check chaos and its judge. Long runs are started by people; these tests see that the script works, and that its judge finds
// what is wrong.
import Foundation
import TestSupport
import Testing

extension Integration {
    @Suite struct Chaos {
        private static let script = URL(fileURLWithPath: #filePath).resolvingSymlinksInPath()
            .deletingLastPathComponent().deletingLastPathComponent().deletingLastPathComponent()
            .appendingPathComponent("scripts/check").path

        @Test(.enabled(if: NamespaceHosts.blocker == nil, "\(NamespaceHosts.blocker ?? "")"))
        func aKilledLeaderCostsNoJob() async throws {
            try await withBench { bench in
                let outcome = try await bench.run(
                    program: Chaos.script, ["chaos", "--rounds", "1", "--only", "kill-leader", "--rate", "300"],
                    extra: ["COTERIE_BINARIES": Programs.directory], within: 120)
                #expect(outcome.code == 0, "\(outcome)")
                #expect(outcome.lines.last == "nothing lost, nothing doubled", "\(outcome)")
            }
        }

        @Test(.enabled(if: NamespaceHosts.blocker == nil, "\(NamespaceHosts.blocker ?? "")"))
        func aHostThatIsCutOffKeepsItsRunningWork() async throws {
            try await withBench { bench in
                let outcome = try await bench.run(
                    program: Chaos.script, ["grace", "--only", "partition", "--seconds", "0"],
                    extra: ["COTERIE_BINARIES": Programs.directory], within: 400)
                #expect(outcome.code == 0 && outcome.stdout.contains("commands restarted"), "\(outcome)")
            }
        }

        /// Records of two clients, and what the judge says of them.
        @Test(arguments: [
            (
                "P 0-0 1 5 6\nP 0-1 2 5 7\np 0-2\n",
                "R 1 0-0 8 9\nD 1 10 11\nR 3 0-2 8 9\nD 3 10 11\nR 2 0-1 12 13\nd 2\n", nil
            ),
            ("P 0-0 1 5 6\n", "", "acknowledged job 1 (0-0) is lost"),
            ("P 0-0 1 5 6\n", "R 1 0-0 8 9\nD 1 10 11\nR 1 0-0 12 13\n", "job 1 came again after it had been deleted"),
            (
                "P 0-0 1 5 6\n", "R 1 0-0 7 8\nD 1 9 10\nR 2 0-0 7 8\nD 2 9 10\n",
                "0-0 was put as job 1 and came as job 2"
            ),
            ("p 0-0\n", "R 1 0-0 7 8\nD 1 9 10\nR 2 0-0 7 8\nD 2 9 10\n", "0-0 came as jobs 1 and 2"),
            ("P 0-0 1 5 6\nP 0-1 1 5 6\n", "R 1 0-0 7 8\nD 1 9 10\n", "job 1 is 0-0 and 0-1"),
            ("", "R 1 0-0 7 8\nD 1 9 10\n", "nobody put 0-0, which came as job 1"),
            ("P 0-0 1 5 6\n", "R 1 0-0 7 8\nD 1 9 10\nD 1 11 12\n", "job 1 was deleted twice"),
        ])
        func theJudgeFinds(writer: String, reader: String, wrong: String?) async throws {
            try await withBench { bench in
                try writer.write(toFile: bench.directory + "/write-h1", atomically: true, encoding: .utf8)
                try reader.write(toFile: bench.directory + "/read-h1", atomically: true, encoding: .utf8)
                let outcome = try await bench.run(
                    program: Chaos.script, ["chaos", "--judge", bench.directory], within: 30)
                #expect(outcome.code == (wrong == nil ? 0 : 1), "\(outcome)")
                if let wrong { #expect(outcome.lines.contains("WRONG: " + wrong), "\(outcome)") }
            }
        }
    }
}
