// How scatter jobs get leaves, and share the nodes with other credentials.
import Foundation
import TestSupport
import Testing
import Wire

extension Integration {
    @Suite(.enabled(if: Programs.canRunPods, "pods need root and namespaces"))
    struct FairShares {
        private func document(_ id: String, in cluster: TestCluster) async throws -> JSONValue {
            try await cluster.json(["gather", "show", id])
        }

        @Test func leavesFollowTheInput() async throws {
            try await withCluster(1, extra: ["--cores", "64"]) { cluster in
                let words = ["scatter", "--args", "--detach", "--leaf", "sleep 600 #", "--name"]
                for (id, lines) in [("one", 1), ("five", 5)] {
                    try await cluster.ok(words + [id], input: String(repeating: "a\n", count: lines))
                    try await eventually("all shards run", within: 60) {
                        try await document(id, in: cluster)["shards"]?["running"] == JSONValue(lines)
                    }
                    #expect(try await document(id, in: cluster)["pods"]?.arrayValue?.count == lines + 1)
                }
            }
        }

        @Test func aSmallJobLeavesANodeThatCannotRunIt() async throws {
            try await withCluster(3) { cluster in
                // The first node that gets the shard is the unfit one. A strict job would remove its mark.
                let leaf = #"[ $COTERIE_ATTEMPT = 1 ] && touch /tmp/unfit; [ -e /tmp/unfit ] && exit 75; echo "$1""#
                let outcome = try await cluster.ok(["scatter", "--no-strict", "--args", "--leaf", leaf], input: "a\n")
                #expect(outcome.stdout == "a\n")
            }
        }

        @Test func aJobBehindLongShardsSaysWhoHoldsTheCores() async throws {
            try await withCluster(1, extra: ["--cores", "1"]) { cluster in
                try await cluster.ok(["scatter", "--index", "2", "--leaf", "sleep 600", "--detach", "--name", "long"])
                try await eventually("a shard runs", within: 60) {
                    try await document("long", in: cluster)["shards"]?["running"] == 1
                }
                let small = try cluster.launch(["scatter", "--index", "1", "--leaf", "echo hi"])
                try await eventually("the reason", within: 60) {
                    small.errors.contains("waits: jobs of the operator hold the cores of node")
                }
                try await cluster.ok(["gather", "cancel", "long"])
                #expect(try await cluster.finish(small).stdout == "hi\n")
            }
        }

        @Test func jobsThatReserveAllMemoryTakeTurns() async throws {
            try await withCluster(1, extra: ["--cores", "2"]) { cluster in
                // Placement says how much the node has.
                let probe = [
                    "scatter", "--index", "1", "--memory", "1000GiB", "--leaf", "true", "--detach", "--name", "probe",
                ]
                try await cluster.ok(probe)
                let gibibytes: Double = try await eventually("the node's memory", within: 60) {
                    let reason = try await document("probe", in: cluster)["waiting"]?.arrayValue?.last?.stringValue
                    return reason?.firstMatch(of: /with ([0-9.]+) GiB/).flatMap { Double($0.1) }
                }
                let memory = ["--memory", "\(Int(gibibytes * 600))MiB"]
                try await cluster.ok(
                    ["scatter", "--index", "9999", "--leaf", "sleep 0.1", "--detach", "--name", "big"] + memory)
                _ = try await cluster.untilDone(1, of: "big")
                #expect(
                    try await cluster.ok(["scatter", "--index", "1", "--leaf", "echo hi"] + memory).stdout == "hi\n")
                let done = try await document("big", in: cluster)["shards"]?["successful"]?.intValue ?? 0
                let later = try await cluster.untilDone(done + 3, of: "big")
                #expect(later["retried"] == 0, "a dismissed leaf costs no attempt")
            }
        }
    }
}
