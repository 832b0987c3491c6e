// Nothing that the previous release documented may disappear by accident. scripts/lib/release_pins.py has recorded the lists.
// ReleasedClientAPI.swift does the same for the Swift library.
import Foundation
import TestSupport
import Testing

extension Integration {
    @Suite struct Surface {
        private static let previous = "02bfb184"

        /// Only scripts/build-release gives a program its commit. In a debug build the key is there, but null.
        #if DEBUG
            private static let onlyInReleaseBuilds = ["json version: .commit = string"]
        #else
            private static let onlyInReleaseBuilds: [String] = []
        #endif

        private func expectNothingMissing(from part: String) async throws {
            try await withBench { bench in
                let listed = try await bench.run(
                    program: ReleaseFixture.repository + "/scripts/lib/release_surface.py", [Programs.directory, part],
                    within: 400)
                try #require(listed.code == 0, "\(listed)")
                // A key that was null in the release is pinned without a type.
                let offered = Set(listed.lines + listed.lines.map { $0.components(separatedBy: " = ")[0] })
                    .union(Surface.onlyInReleaseBuilds)
                let path = "\(ReleaseFixture.releases)/\(Surface.previous)/surface-\(part).txt"
                let pinned = try String(contentsOfFile: path, encoding: .utf8).split(separator: "\n")
                try #require(!pinned.isEmpty)
                let missing = pinned.filter { !offered.contains(String($0)) }
                #expect(missing.isEmpty, "\(Surface.previous) had:\n\(missing.joined(separator: "\n"))")
            }
        }

        @Test func releasedCommandsAndFlagsRemain() async throws { try await expectNothingMissing(from: "commands") }

        @Test(.enabled(if: Programs.canRunPods, "pods need root"))
        func releasedJSONKeysRoutesAndMetricsRemain() async throws { try await expectNothingMissing(from: "cluster") }
    }
}
