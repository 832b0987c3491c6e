// Nothing that a release offered may disappear by accident. The lists are the output of scripts/lib/release_surface.py for the programs of that release.
// ReleasedClientAPI.swift does the same for the Swift library.
import Foundation
import TestSupport
import Testing

extension Integration {
    @Suite struct Surface {
        private static let releases = [
            "cf94399", "f179d1b", "998d45ee", "7b2c6727", "ce0d12e9", "7e7d89d6", "02bfb184",
        ]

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
                for release in Surface.releases {
                    let path = "\(ReleaseFixture.releases)/\(release)/surface-\(part).txt"
                    let pinned = try String(contentsOfFile: path, encoding: .utf8).split(separator: "\n")
                    try #require(!pinned.isEmpty)
                    let missing = pinned.filter { !offered.contains(String($0)) }
                    #expect(missing.isEmpty, "\(release) had:\n\(missing.joined(separator: "\n"))")
                }
            }
        }

        @Test func releasedCommandsAndFlagsRemain() async throws { try await expectNothingMissing(from: "commands") }

        @Test(.enabled(if: Programs.canRunPods, "pods need root"))
        func releasedJSONKeysRoutesAndMetricsRemain() async throws { try await expectNothingMissing(from: "cluster") }
    }
}
