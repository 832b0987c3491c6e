// Seeing what the shards of a job do, and mending a job that has failed, from the command line, HTTP and Swift.
import CoterieClient
import Foundation
import TestSupport
import Testing
import Wire

extension Integration {
    @Suite(.enabled(if: Programs.canRunPods, "leaves run in pods"))
    struct Mending {
        @Test func aFailedShardKeepsItsOutputAndFilesApartFromResults() async throws {
            try await withCluster(1) { cluster in
                let leaf = """
                    echo "test $1 of attempt $COTERIE_ATTEMPT"; echo $1 > $COTERIE_OUT/$1.xml
                    [ $1 != b ] || { head -c 3000000 /dev/zero > $COTERIE_OUT/core; echo '1 failed'; exit 1; }
                    """
                let run = try await cluster.coterie(
                    [
                        "scatter", "--name", "j", "--args", "--retries", "1", "--leaf", leaf, "--out",
                        cluster.directory + "/o",
                    ],
                    input: "a\nb\nc\n")
                #expect(run.code == 7 && run.lines == ["test a of attempt 1", "test c of attempt 1"], "\(run)")
                #expect(run.stderr.contains("standard output:\n    test b of attempt 2\n    1 failed\n"), "\(run)")
                #expect(!run.stderr.contains("--ok-exit"))
                #expect(try await cluster.coterie(["gather", "wait", "j"]).stderr.contains("    1 failed\n"))
                #expect(
                    try await cluster.ok(["gather", "logs", "j"]).lines == [
                        "[shard 1 on n0, stdout] test b of attempt 2", "[shard 1 on n0, stdout] 1 failed",
                        "[shard 1 on n0] exit code 1 (attempts: 2)",
                    ])
                #expect(try await cluster.coterie(["gather", "result", "j", "--shard", "1"]).stdout == "")
                let files = try await cluster.shell(
                    "coterie gather result j --failed --out f; ls o; cat f/failed-1/b.xml; wc -c < f/failed-1/core")
                #expect(files.lines == ["f/failed-1", "a.xml", "c.xml", "b", "3000000"], "\(files)")

                let job = try await Cluster.connect(to: cluster.nodes[0].socket).gather("j")
                #expect(try await job.result(ofShard: 1)?.failedOutput == "test b of attempt 2\n1 failed\n")
                #expect(try await job.saveFailedFiles(to: cluster.directory + "/swift") == [1])

                let key = cluster.directory + "/reader.key"
                try await cluster.ok(["credential", "create", "--role", "reader", "--file", key])
                for words in [
                    ["logs"], ["wait"], ["show"], ["logs", "--follow"], ["result", "--failed", "--out", "r"],
                ] {
                    let seen = try await cluster.run(
                        ["gather", words[0], "j"] + words.dropFirst() + [
                            "--address", cluster.nodes[0].address, "--key", key,
                        ])
                    #expect(
                        !(seen.stdout + seen.stderr).contains("test b of") && (words.count == 1 || seen.code == 5),
                        "\(seen)")
                }
            }
        }

        @Test func runningShardsAreSeenFollowedAndCancelled() async throws {
            try await withCluster(1) { cluster in
                let leaf = "echo out $1; echo err $1 >&2; until [ -e /tmp/go ]; do sleep 0.05; done; echo last $1"
                try await cluster.ok(
                    ["scatter", "--name", "j", "--args", "--parallel", "1", "--detach", "--leaf", leaf],
                    input: "a\nb\nc\n")
                let follower = try cluster.launch(["gather", "logs", "j", "--follow"])
                try await eventually("the first shard writes", within: 60) { follower.output.contains("err a") }
                let running = try await cluster.json(["gather", "shards", "j", "--running"])["shards"]?.arrayValue
                #expect(
                    running?.map { $0["input"] } == ["a"] && running?.first?["outputBytes"] == 6, "\(running ?? [])")

                let job = try await Cluster.connect(to: cluster.nodes[0].socket).gather("j")
                #expect(try await job.cancel(shards: [2]) == [2])
                try await cluster.ok(["gather", "cancel", "j", "--shard", "0"])
                try await eventually("the next shard writes", within: 60) { follower.output.contains("err b") }
                #expect(try await job.running().map(\.shard) == [1])
                #expect(try await cluster.coterie(["gather", "cancel", "j", "--shard", "3"]).code == 4)
                _ = try await cluster.coterie(["exec", "gather-j-leaf-0", "--", "touch", "/tmp/go"])
                let lines = try await cluster.finish(follower, within: 60).lines
                #expect(
                    lines.filter { $0.hasPrefix("[shard 1") } == [
                        "[shard 1 on n0, stdout] out b", "[shard 1 on n0] err b", "[shard 1 on n0, stdout] last b",
                    ], "\(lines)")
                #expect(lines.contains("[shard 0 on n0] cancelled (attempts: 1)"))
                #expect(try await cluster.coterie(["gather", "cancel", "j", "--shard", "1"]).code == 1)
                #expect(
                    try await cluster.ok(["gather", "retry", "j", "--leaf", "echo $1"]).lines == [
                        "a", "out b", "last b", "c",
                    ])
            }
        }

        @Test func aRetryChangesLimitsEnvironmentAndSetup() async throws {
            try await withCluster(1) { cluster in
                let leaf = """
                    [ $COTERIE_SHARD = 0 ] || [ -n "$B" ] || { trap 'echo 5 > $COTERIE_OUT/step; echo saved; exit 1' TERM; sleep 600 & wait; }
                    echo $A ${B-} $(cat made) $OMP_NUM_THREADS $MKL_NUM_THREADS $((${COTERIE_DEADLINE_MILLISECONDS:-0} / 1000))
                    """
                let first = try await cluster.coterie([
                    "scatter", "--name", "j", "--index", "2", "--shard-timeout", "15s", "--retries", "0", "--cpus",
                    "0.5",
                    "--env", "A=1", "--env", "MKL_NUM_THREADS=7", "--setup", "echo old > made", "--leaf", leaf,
                ])
                #expect(
                    first.code == 7 && first.lines == ["1 old 1 7 15"] && first.stderr.contains("    saved\n"),
                    "\(first)")
                #expect(
                    try await cluster.shell("coterie gather result j --failed --out f; cat f/*/step").lines.last == "5")
                #expect(try await cluster.coterie(["gather", "retry", "j", "--env", "=x"]).code == 2)
                let second = try await cluster.ok([
                    "gather", "retry", "j", "--shard-timeout", "2h", "--cpus", "1.5", "--env", "B=2", "--setup",
                    "echo new > made",
                ])
                #expect(second.lines == ["1 old 1 7 15", "1 2 new 2 7 7200"], "\(second)")
            }
        }

        @Test func aRetryMovesTheLeavesToOtherNodes() async throws {
            try await withCluster(1, extra: ["--tag", "zone=a"]) { cluster in
                try await cluster.addNode(extra: ["--tag", "zone=b"])
                let leaf = "echo $COTERIE_NODE; [ $COTERIE_SHARD = 0 ] || [ $COTERIE_NODE = n1 ] || exit 65"
                let first = try await cluster.coterie([
                    "scatter", "--name", "j", "--index", "2", "--on", "zone=a", "--leaf", leaf,
                ])
                #expect(first.code == 7 && first.lines == ["n0"], "\(first)")
                let failure = try await cluster.json(["gather", "show", "j"])["failures"]?.arrayValue?.first
                #expect(failure?["cause"] == "exit-65")
                #expect(try await cluster.ok(["gather", "retry", "j", "--on", "zone=b"]).lines == ["n0", "n1"])
            }
        }

        @Test func theAnswersOfAStreamLeafThatAddedALineAreNeverUsedAgain() async throws {
            try await withCluster(1) { cluster in
                let words = [
                    "scatter", "--stream-leaf", "--parallel", "1", "--cache", "--leaf",
                    #"while read -r n; do if [ $n = 3 ]; then printf 'note\n3\n'; else echo $n; fi; done"#,
                ]
                let first = try await cluster.coterie(words + ["--name", "j"], input: "1\n2\n3\n")
                #expect(first.code == 1 && first.stderr.contains("answers no request"), "\(first)")
                let retry = try await cluster.coterie(["gather", "retry", "j", "--leaf", "cat"])
                // Only a job that has committed none of the program's answers can be retried.
                if first.stderr.contains("the job cannot be retried") {
                    #expect(retry.code == 1 && retry.stdout == "" && retry.stderr.contains("wrong shards"), "\(retry)")
                } else {
                    #expect(retry.code == 0 && retry.stdout == "1\n2\n3\n", "\(retry)")
                }
                try await cluster.ok(words + ["--name", "k"], input: "1\n2\n")
                #expect(try await cluster.json(["gather", "show", "k"])["reused"] ?? 0 == 0)
            }
        }

        @Test func failFastStopsTheRestAndKeepsFinishedWork() async throws {
            try await withCluster(1) { cluster in
                let first = try await cluster.coterie([
                    "scatter", "--name", "j", "--index", "4", "--parallel", "1", "--fail-fast", "--leaf",
                    "case $COTERIE_SHARD in 0) echo kept;; 1) exit 65;; *) sleep 600;; esac",
                ])
                #expect(first.code == 7 && first.stdout == "kept\n", "\(first)")
                #expect(first.stderr.contains("1 of 4 shards succeeded, 1 failed, 2 were not run to their end"))
                #expect(
                    try await cluster.ok(["gather", "retry", "j", "--leaf", "echo new"]).lines == [
                        "kept", "new", "new", "new",
                    ])
            }
        }

        @Test func aRepeatedNameFailsTheDeliveryButAllOtherFilesArrive() async throws {
            try await withCluster(1, http: Programs.hasConsole) { cluster in
                let run = try await cluster.coterie([
                    "scatter", "--name", "j", "--index", "4", "--min-success", "0.5", "--out", cluster.directory + "/o",
                    "--leaf",
                    "n=$COTERIE_SHARD; [ $n != 3 ] || exit 65; echo $n | tee $COTERIE_OUT/run.log $COTERIE_OUT/$n",
                ])
                #expect(run.code == 1 && run.lines == ["0", "1", "2"], "\(run)")
                #expect(
                    run.stderr.contains("shard 0 and shard 1 both wrote") && run.stderr.contains("1 more file clashes"))
                let job = try await Cluster.connect(to: cluster.nodes[0].socket).gather("j")
                await #expect(throws: (any Error).self) { try await job.saveFiles(to: cluster.directory + "/swift") }
                for folder in ["o", "swift"] {
                    #expect(try await cluster.shell("ls \(folder)").lines == ["0", "1", "2", "run.log"])
                }
                guard Programs.hasConsole, Programs.find("curl") != nil else { return }
                try await cluster.ok([
                    "credential", "create", "--role", "operator", "--file", cluster.directory + "/key",
                ])
                let fetched = try await cluster.shell(
                    """
                    get() { curl -s -H "Authorization: Bearer $(cat key)" "${@:2}" "http://127.0.0.1:\(cluster.nodes[0].httpPort)/v1/gathers/j/out$1"; }
                    get '' -o /dev/null -w '%{http_code}\\n'
                    get '?skipClashes=1' -D headers | tar -t | sort
                    grep -c -e 'Warning: the output is partial' -e 'Warning: .* both wrote' headers
                    """)
                #expect(fetched.lines == ["409", "0", "1", "2", "run.log", "2"], "\(fetched)")
            }
        }
    }
}
