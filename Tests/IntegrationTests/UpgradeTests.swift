// A rolling upgrade, and back, on real processes under load. One build plays both releases: with COTERIE_FEATURE_LEVEL an agent
// behaves like one of the previous release, as far as the log is concerned.
import Foundation
import Model
import TestSupport
import Testing
import Wire

extension Integration {
    @Suite struct Upgrades {
        /// Which nodes run the release before from their next start on.
        private final class Releases: @unchecked Sendable {
            private let lock = NSLock()
            private var old: Set<Int>

            init(old: Set<Int>) { self.old = old }

            func install(old isOld: Bool, on node: TestNode) {
                lock.withLock { if isOld { old.insert(node.index) } else { old.remove(node.index) } }
            }

            /// The words before those of the agent.
            func words(for node: Int) -> [String] {
                lock.withLock { old.contains(node) }
                    ? ["/usr/bin/env", "COTERIE_FEATURE_LEVEL=\(FeatureLevel.oldest)"] : []
            }
        }

        private func level(_ cluster: TestCluster, _ node: TestNode) async throws -> Int64? {
            try await cluster.status(node)["featureLevel"]?["cluster"]?.intValue
        }

        @Test func everyNodeIsReplacedUnderLoadAndNoCommandFails() async throws {
            let releases = Releases(old: [0, 1, 2])
            try await withCluster(3, tracer: { releases.words(for: $0) }) { cluster in
                let record = try await withFleet(cluster.nodes.map(\.socket)) { fleet in
                    try await fleet.untilMore(50)
                    // The first node returns to the release before once more.
                    for (index, isOld) in [(0, false), (0, true), (0, false), (1, false), (2, false)] {
                        let node = cluster.nodes[index]
                        #expect(try await level(cluster, node) == Int64(FeatureLevel.oldest))
                        releases.install(old: isOld, on: node)
                        try await cluster.terminate(node)
                        try await cluster.restart(node)
                        try await cluster.untilAgreed()
                        try await fleet.untilMore(50)
                    }
                    for node in cluster.nodes {
                        #expect(try await cluster.untilHighestLevel(node) > FeatureLevel.oldest)
                    }
                    try await fleet.untilMore(50)
                }
                #expect(record.troubles.isEmpty, "\(record.troubles)")
                try await judge(record, cluster.nodes.map(\.socket))
                try await theReleaseBeforeIsRefused(cluster, releases)
            }
        }

        private func theReleaseBeforeIsRefused(_ cluster: TestCluster, _ releases: Releases) async throws {
            let node = try await cluster.follower()
            let highest = try await cluster.untilHighestLevel(node)
            try await cluster.terminate(node)
            releases.install(old: true, on: node)
            // It may end before anybody sees that it was ready.
            _ = try? await cluster.restart(node)
            #expect(try await node.process.ended(within: 20) == .exited(5))
            node.forget()
            let said = node.process.errors
            #expect(said.contains("feature level \(highest)"), "\(said)")
            #expect(said.contains("the release that the other nodes run"), "\(said)")
            releases.install(old: false, on: node)
            try await cluster.restart(node)
            try await cluster.untilAgreed()
        }

        @Test func anOperatorHoldsTheLevel() async throws {
            try await withCluster(1) { cluster in
                let highest = try await cluster.untilHighestLevel(cluster.nodes[0])
                let held = try await cluster.ok(["upgrade", "hold"])
                #expect(held.stdout.contains("until: coterie upgrade finish"), "\(held)")
                #expect(try await cluster.ok(["status"]).stdout.contains("feature level \(highest): stays there until"))
                let finished = try await cluster.ok(["upgrade", "finish"])
                #expect(finished.stdout == "the cluster runs feature level \(highest)\n", "\(finished)")
            }
        }
    }
}
