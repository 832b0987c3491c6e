// What a job keeps when room is short, and what its clients are told when data is gone.
import CoterieClient
import Foundation
import TestSupport
import Testing
import Wire

extension Integration {
    @Suite(.enabled(if: Programs.canRunPods, "leaves run in pods"))
    struct FinishedWork {
        private let smallBudget = ["--job-storage", "32MiB"]

        private func status(_ method: String, _ path: String, _ cluster: TestCluster) async throws -> String {
            let key = try #require(
                try await cluster.json(["credential", "create", "--role", "admin"])["key"]?.stringValue)
            let curl = "curl -s -o /dev/null -w '%{http_code}' -X \(method) -H 'Authorization: Bearer \(key)' "
            let url = "http://127.0.0.1:\(cluster.nodes[0].httpPort)/v1/gathers/\(path)"
            return try await eventually("the console answers") { () -> String? in
                let outcome = try await cluster.shell(curl + (method == "POST" ? "-d '{}' " : "") + url)
                return outcome.code == 0 && outcome.stdout != "503" ? outcome.stdout : nil
            }
        }

        @Test func anotherJobsDataCostsNoRetry() async throws {
            try await withCluster(1, extra: smallBudget) { cluster in
                let first = try await cluster.shell(
                    """
                    coterie scatter --name other --index 6 --leaf 'head -c 2000000 /dev/zero' --detach
                    coterie gather wait other
                    seq 6 | coterie scatter --name j --args --parallel 1 --leaf 'sleep .1; [ $1 != 5 ] || exit 65; seq $1 9999'
                    """)
                #expect(first.code == 7 && first.stderr.contains("finished shards are kept"), "\(first.stderr)")
                // The node has reclaimed what it can once a later, collected job is gone.
                try await cluster.ok(["scatter", "--name", "probe", "--index", "1", "--leaf", "echo"])
                // Results go only for a write that needs their room.
                let stream = try await cluster.shell(
                    "coterie scatter --index 12 --leaf 'head -c 2000000 /dev/zero' | wc -c")
                #expect(stream.stdout == "24000000\n", "\(stream)")
                try await eventually("the collected job is released", within: 60) {
                    try await cluster.coterie(["gather", "result", "probe"]).code == 4
                }
                let second = try await cluster.shell(
                    """
                    coterie gather retry j --leaf 'seq $1 9999' > result
                    for i in $(seq 6); do seq $i 9999; done | cmp - result
                    """)
                #expect(second.code == 0, "\(second)")
            }
        }

        @Test func aJobThatStreamedThroughTheBudgetSaysSoAndRefusesItsRetry() async throws {
            try await withCluster(1, http: true, extra: smallBudget) { cluster in
                let first = try await cluster.shell(
                    """
                    coterie scatter --name j --index 21 --leaf '[ $COTERIE_SHARD != 20 ] || exit 65; head -c 2000000 /dev/zero' | wc -c
                    """)
                #expect(first.stdout == "40000000\n" && first.stderr.contains("cannot be retried"), "\(first)")
                #expect(!first.stderr.contains("are kept") && !first.stderr.contains("waits"), "\(first)")
                let retry = try await cluster.coterie(["gather", "retry", "j", "--leaf", "echo late"])
                #expect(
                    retry.code == 1 && retry.stdout.isEmpty && retry.stderr.contains("make room"), "\(retry.stderr)")
                #expect(try await status("POST", "j/retry", cluster) == "409")
                let job = try await Cluster.connect(to: cluster.nodes[0].socket).gather("j")
                #expect(await #expect(throws: CoterieError.self) { try await job.retry() }?.code == .conflict)
                let shown = try await cluster.json(["gather", "show", "j"])
                #expect(shown["state"] == "failed" && shown["run"] == 1 && shown["resultsRemoved"] == true, "\(shown)")
            }
        }

        @Test(arguments: [
            "--index 20 --leaf 'head -c 2000000 /dev/zero'", "--bytes 1MiB --leaf cat --input in --detach",
        ])
        func aMergeBeyondTheBudgetFails(flags: String) async throws {
            try await withCluster(1, extra: smallBudget) { cluster in
                let outcome = try await cluster.shell(
                    "yes 0123456789 | head -c 40000000 > in; coterie scatter --name j --merge 'wc -c' \(flags)")
                #expect(outcome.code == 1 && outcome.stderr.contains("a merge needs all results"), "\(outcome)")
                #expect(outcome.stderr.contains("--job-storage") && !outcome.stderr.contains("finished jobs"))
                #expect(outcome.errorLines.count { $0.contains("waits") } <= 1, "\(outcome)")
                #expect(try await cluster.json(["gather", "show", "j"])["state"] == "failed")
            }
        }

        @Test func dataThatARestoreLacksIsReportedAsLost() async throws {
            try await withCluster(1, http: true) { cluster in
                let (node, file) = (cluster.nodes[0], cluster.directory + "/saved")
                let made = try await cluster.shell(
                    """
                    coterie scatter --name done --index 3 --leaf 'echo sum; echo note >&2' --detach
                    coterie gather wait done
                    seq 3 | coterie scatter --name failed --args --leaf '[ $1 != 2 ] || exit 65' || true
                    seq 3 | coterie scatter --name running --args --leaf 'sleep 999' --detach
                    coterie snapshot save \(file)
                    """)
                #expect(made.code == 0, "\(made)")
                try await cluster.terminate(node)
                try FileManager.default.removeItem(atPath: node.data + "/content")
                try await cluster.ok(["snapshot", "restore", file, "--force", "--data", node.data], via: node)
                try await cluster.restart(node)

                for words in [
                    "result done", "shards done", "logs done", "attach done", "retry done", "retry failed",
                    "result running",
                ] {
                    let outcome = try await cluster.shell("coterie gather " + words, within: 60)
                    #expect(outcome.code == 4 && outcome.stdout.isEmpty, "\(words): \(outcome)")
                    #expect(outcome.stderr.contains("is lost") && !outcome.stderr.contains("are kept"), "\(outcome)")
                }
                #expect(try await cluster.json(["gather", "show", "running"])["state"] == "failed")
                #expect(try await cluster.json(["gather", "show", "failed"])["run"] == 1)
                #expect(try await cluster.json(["gather", "show", "done"])["dataLost"] != nil)
                #expect(try await status("GET", "done/output", cluster) == "404")
                #expect(try await status("GET", "done/shards/0/output", cluster) == "404")
                #expect(try await status("POST", "failed/retry", cluster) == "404")
                let job = try await Cluster.connect(to: node.socket).gather("done")
                #expect(await #expect(throws: CoterieError.self) { try await job.output() }?.code == .notFound)
            }
        }

        @Test func dataOnANodeThatIsDownIsNotLostUntilTheNodeIsRemoved() async throws {
            try await withCluster(3) { cluster in
                try await cluster.ok(["scatter", "--name", "j", "--index", "1", "--copies", "1", "--leaf", "echo a"])
                let holder = try #require(cluster.nodes.first { !cluster.storedFiles(on: $0).isEmpty })
                try await cluster.kill9(holder)
                _ = try await cluster.untilLeader()
                for verb in ["result", "shards"] {
                    // On a busy machine, the time can be over before the node has said why.
                    let outcome: Outcome = try await eventually("the node answers", within: 60) { () -> Outcome? in
                        let tried: Outcome = try await cluster.coterie(["--timeout", "2s", "gather", verb, "j"])
                        let isLate: Bool = [3, 6].contains(tried.code) && !tried.stderr.contains("no running node has")
                        if isLate { throw TestFailure("\(tried)") }
                        return tried
                    }
                    #expect(outcome.code == 6 && outcome.stderr.contains("no running node has"), "\(outcome)")
                }
                try await cluster.ok(["remove", holder.name])
                let outcome = try await cluster.coterie(["gather", "result", "j"])
                #expect(outcome.code == 4 && outcome.stderr.contains("is lost"), "\(outcome)")
            }
        }
    }
}
