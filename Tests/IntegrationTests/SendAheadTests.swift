// Leaves hold shards ahead, and give back those that have not reached their program.
import TestSupport
import Testing
import Wire

extension Integration {
    @Suite(.enabled(if: Programs.canRunPods, "leaves run in pods"))
    struct SendAhead {
        /// Answers with its process's name and the number of lines that it has seen. Its sleeps stand for slow work.
        private let counter = #"""
            import os, sys, time
            name = os.urandom(8).hex()
            for seen, line in enumerate(sys.stdin, 1):
                if line.startswith("slow"): time.sleep(0.2)
                print(line.strip(), name, seen, flush=True)
            """#

        @Test func linesThatAreTakenBackFromStreamLeavesRunOnce() async throws {
            try await withCluster(1) { cluster in
                let lines = (0..<4_008).map { ((3_000..<3_008).contains($0) ? "slow" : "quick") + "\($0)" }
                let flags = ["--name", "j", "--stream-leaf", "--lines", "1", "--parallel", "4"]
                let outcome = try await cluster.coterie(
                    ["scatter"] + flags + ["--leaf", "/usr/bin/python3 -c '\(counter)'"],
                    input: lines.map { $0 + "\n" }.joined())
                let answers = outcome.lines.map { $0.split(separator: " ").map(String.init) }
                try #require(outcome.code == 0 && answers.map(\.first) == lines, "\(outcome.stderr)")
                let byProcess = Dictionary(grouping: answers) { $0[1] }.values
                #expect(byProcess.allSatisfy { $0.compactMap { Int($0[2]) }.sorted() == Array(1...$0.count) })
                #expect(try await cluster.json(["gather", "show", "j"])["retried"] == 0)
            }
        }

        @Test func noShardWaitsBehindOneThatDoesNotEnd() async throws {
            try await withCluster(1) { cluster in
                let leaf = "[ $COTERIE_SHARD != 40 ] || sleep 1000; echo $COTERIE_ATTEMPT"
                try await cluster.ok([
                    "scatter", "--name", "j", "--index", "100", "--parallel", "2", "--leaf", leaf, "--detach",
                ])
                let job = try await cluster.untilDone(99, of: "j")
                #expect(job["shards"]?["running"] == 1 && job["retried"] == 0, "\(job)")
            }
        }

        /// The answers just before the endless line are held too, and their number depends on the machine's speed. So the
        /// programs record what they have answered.
        @Test func onlyLinesThatHaveReachedTheProgramWaitBehindOneThatDoesNotEnd() async throws {
            try await withCluster(1) { cluster in
                // Each pod has a user id of its own.
                #expect(try await cluster.shell("mkdir -m 777 seen").code == 0)
                let template = try cluster.file(
                    "leaf.yaml",
                    """
                    spec:
                      containers: [{name: leaf, image: localhost/host, volumeMounts: [{name: seen, mountPath: /var/seen}]}]
                      volumes: [{name: seen, hostPath: {path: \(cluster.directory)/seen}}]

                    """)
                let leaf = """
                    while read line; do
                        [ $line != 4000 ] || sleep 1000
                        echo $line >>/var/seen/$HOSTNAME; echo $line
                    done
                    """
                let flags = ["--name", "j", "--stream-leaf", "--lines", "1", "--parallel", "2", "--detach"]
                try await cluster.ok(
                    ["scatter", "--template", template] + flags + ["--leaf", leaf],
                    input: (0..<6_000).map { "\($0)\n" }.joined())
                try await eventually("at most 32 lines are unanswered", within: 60) {
                    let answered = try await cluster.shell("sort -u seen/* | wc -l").lines.first.flatMap { Int($0) }
                    return answered ?? 0 >= 6_000 - 32
                }
                try await eventually("one shard runs") {
                    try await cluster.json(["gather", "show", "j"])["shards"]?["running"] == 1
                }
            }
        }

        @Test func framedAnswersDoNotWaitForARequestThatDoesNotEnd() async throws {
            try await withCluster(1) { cluster in
                let echo = """
                    import sys, time
                    while length := sys.stdin.buffer.read(4):
                        body = sys.stdin.buffer.read(int.from_bytes(length, "big"))
                        if body.startswith(b"endless"): time.sleep(1000)
                        sys.stdout.buffer.write(length + body); sys.stdout.flush()
                    """
                let flags = ["--name", "j", "--stream-leaf", "--frames", "--lines", "1", "--parallel", "2", "--detach"]
                try await cluster.ok(
                    ["scatter"] + flags + ["--leaf", "/usr/bin/python3 -c '\(echo)'"],
                    input: (0..<6_000).map { $0 == 4_000 ? "endless\n" : "quick\n" }.joined())
                try await cluster.untilDone(6_000 - 32, of: "j")
            }
        }

        @Test func theDefaultSharderGivesEverySlotSeveralShards() async throws {
            try await withCluster(1, extra: ["--cores", "40"]) { cluster in
                // The job's 40 pods need not start.
                let script =
                    "coterie cordon n0; seq 100000 >in; coterie scatter --name j --input in --leaf cat --detach"
                #expect(try await cluster.shell(script).code == 0)
                let total = try await cluster.json(["gather", "show", "j"])["shards"]?["total"]?.intValue
                #expect((160...320).contains(total ?? 0))
            }
        }
    }
}
