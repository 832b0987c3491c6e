// Finished work of a scatter job survives failed shards, its client, its root and any one node.
import Foundation
import TestSupport
import Testing
import Wire

extension TestCluster {
    func shell(_ script: String, within seconds: Double = 120) async throws -> Outcome {
        let address = running.map(\.socket).joined(separator: ",")
        return try await run(
            program: "/bin/bash", ["-ec", script], extra: ["COTERIE_ADDRESS": address], within: seconds)
    }

    @discardableResult
    func untilDone(_ shards: Int64, of id: String) async throws -> JSONValue {
        try await eventually("\(shards) shards of \(id) are done", within: 60) {
            let gather = try? await self.json(["gather", "show", id])
            return gather?["shards"]?["successful"]?.intValue ?? 0 >= shards ? gather : nil
        }
    }

    func storedFiles(on node: TestNode) -> [String] {
        let all = (try? FileManager.default.subpathsOfDirectory(atPath: node.data + "/content")) ?? []
        return all.filter { $0.contains("/") && !$0.contains("/.") }.map { node.data + "/content/" + $0 }
    }
}

extension Integration {
    @Suite(.enabled(if: Programs.canRunPods, "leaves run in pods"))
    struct DurableJobs {
        /// Prints a value that no second run of the shard would print.
        private let random = "echo $COTERIE_SHARD $(od -An -N8 -tx8 /dev/urandom)"

        @Test func aRetryRunsOnlyTheFailedShard() async throws {
            try await withCluster(1) { cluster in
                let input = (0..<20).map { "item\($0)\n" }.joined()
                // The memory of a small command is sampled, so it has to run for a moment.
                let leaf = "[ $1 != item1 ] || { echo no table >&2; sleep 1; exit 65; }; \(random)"
                let first = try await cluster.coterie(
                    ["scatter", "--name", "j", "--args", "--leaf", leaf], input: input)
                #expect(first.code == 7 && first.lines.count == 19, "\(first)")
                #expect(
                    first.stderr.contains("shard 1 (item1) on n0: exit code 65 (attempts: 1)\n    no table\n"),
                    "\(first)")
                let partial = try await cluster.coterie(["gather", "result", "j"])
                #expect(partial.code == 7 && partial.stdout == first.stdout, "\(partial)")
                let failed = try await cluster.json(["gather", "shards", "j", "--failed"])["shards"]?.arrayValue
                #expect(
                    failed?.count == 1 && failed?[0]["input"] == "item1" && failed?[0]["exitCode"] == 65,
                    "\(failed ?? [])")
                #expect(failed?.first?["peakMemoryBytes"]?.intValue ?? 0 > 0)

                let second = try await cluster.ok(["gather", "retry", "j", "--leaf", "echo repaired $1"])
                #expect(second.lines == first.lines[..<1] + ["repaired item1"] + first.lines[1...])
                #expect(try await cluster.ok(["gather", "result", "j", "--shard", "7"]).lines == [second.lines[7]])
                #expect(
                    try await cluster.ok(["gather", "retry", "j", "--merge", "tail -n 1"]).lines == [second.lines[19]])

                try await cluster.ok(["gather", "delete", "j"])
                #expect(try await cluster.coterie(["gather", "result", "j"]).code == 4)
                try await eventually("its data is removed") { cluster.storedFiles(on: cluster.nodes[0]).isEmpty }
            }
        }

        @Test func everyFailureIsKeptAndAFailedMergeRunsAgain() async throws {
            try await withCluster(1) { cluster in
                let many = try await cluster.coterie([
                    "scatter", "--name", "many", "--index", "151", "--leaf", "[ $COTERIE_SHARD = 0 ] || exit 65",
                ])
                #expect(many.code == 7, "\(many)")
                #expect(
                    try await cluster.json(["gather", "shards", "many", "--failed"])["shards"]?.arrayValue?.count == 150
                )

                let merge = [
                    "scatter", "--name", "m", "--index", "3", "--leaf", random, "--merge", "cat >/dev/null; exit 3",
                ]
                #expect(try await cluster.coterie(merge).code == 1)
                let kept = try await cluster.coterie(["gather", "result", "m", "--unmerged"]).lines
                #expect(
                    try await cluster.ok(["gather", "retry", "m", "--merge", "tac"]).lines == kept.reversed()
                        && kept.count == 3)

                let noisy = try await cluster.ok([
                    "scatter", "--no-strict", "--name", "e", "--index", "2", "--leaf", "echo a >&2; nosuchtool | sort",
                ])
                #expect(
                    noisy.errorLines.prefix(4).map { $0.prefix(15) } == [0, 0, 1, 1].map { "[shard \($0) on n0]" },
                    "\(noisy)")
                #expect(noisy.stderr.contains("--workdir"))
                #expect(
                    try await cluster.ok(["gather", "logs", "e", "--shard", "1"]).lines.first == "[shard 1 on n0] a")
            }
        }

        @Test(arguments: [false, true]) func nothingThatWasPrintedChangesWhenTheRootsNodeDies(unordered: Bool)
            async throws
        {
            try await withCluster(3) { cluster in
                let flags = ["--name", "j", "--index", "40", "--parallel", "3", "--leaf", "sleep 0.2; " + random]
                let scatter = try cluster.launch(["scatter"] + flags + (unordered ? ["--unordered"] : []))
                try await eventually("results arrive", within: 60) { scatter.output.count { $0 == "\n" } >= 6 }
                let name = try await eventually("the root runs") { try await cluster.nodes(running: "j-root").first }
                let victim = try #require(cluster.nodes.first { $0.name == name })
                try await cluster.kill9(victim)
                try FileManager.default.removeItem(atPath: victim.data + "/content")
                let outcome = try await cluster.finish(scatter, within: 120)
                #expect(outcome.code == 0, "\(outcome)")
                let shards = outcome.lines.compactMap { Int($0.prefix { $0 != " " }) }
                #expect((unordered ? shards.sorted() : shards) == Array(0..<40))
                #expect(try await cluster.ok(["gather", "result", "j"]).stdout == outcome.stdout)
                #expect(try await cluster.json(["gather", "show", "j"])["roots"]?.intValue ?? 0 >= 2)
            }
        }

        @Test func aNewRootAdoptsTheShardsThatRun() async throws {
            try await withCluster(1) { cluster in
                // It ends when the test has put a file beside it.
                let leaf = "date +%s%N; echo began >&2; until [ -e /tmp/go ]; do sleep 0.05; done"
                try await cluster.ok(["scatter", "--name", "j", "--index", "1", "--detach", "--leaf", leaf])
                try await eventually("the shard runs", within: 60) {
                    try await cluster.coterie(["logs", "gather-j-leaf-0"]).stdout.contains("began")
                }
                let replaced = Date().timeIntervalSince1970
                try await cluster.ok(["delete", "pod", "gather-j-root"])
                try await eventually("a new root has the shard", within: 60) {
                    let gather = try await cluster.json(["gather", "show", "j"])
                    return gather["roots"] == 2 && gather["shards"]?["running"] == 1
                }
                _ = try await cluster.coterie(["exec", "gather-j-leaf-0", "--", "touch", "/tmp/go"])
                let began = try #require(Double(try await cluster.ok(["gather", "result", "j"]).lines.joined()))
                #expect(began / 1e9 < replaced)
            }
        }

        @Test func aJobOutlivesItsClientAndAttachContinuesItsOutput() async throws {
            try await withCluster(1) { cluster in
                let input = (1...30).map { "\($0)\n" }.joined()
                let scatter = try cluster.launch(
                    ["scatter", "--name", "j", "--lines", "1", "--leaf", "sleep 0.1; cat"], input: input)
                try await eventually("results arrive", within: 60) { !scatter.output.isEmpty }
                scatter.signal(SIGHUP)
                let first = try await cluster.finish(scatter)
                let rest = try await cluster.ok(["gather", "attach", "j"])
                #expect(first.stdout + rest.stdout == input, "\(first) \(rest)")

                let head = try await cluster.shell(
                    "coterie scatter --name h --index 9999 --leaf 'seq 99999' | head -n 1; echo ${PIPESTATUS[0]}")
                #expect(head.stdout == "1\n141\n" && head.stderr.isEmpty, "\(head)")
                #expect(try await cluster.json(["gather", "show", "h"])["state"] == "cancelled")
            }
        }

        @Test func damagedAndLostCopiesAreRepaired() async throws {
            try await withCluster(3) { cluster in
                let made = try await cluster.shell(
                    "head -c 6000000 /dev/urandom | base64 > in; coterie scatter --name j --bytes 1500000 --leaf cat --detach --input in; coterie gather wait j"
                )
                #expect(made.code == 0, "\(made)")
                func copies() -> Set<Int> {
                    let names = cluster.running.flatMap(cluster.storedFiles).map { ($0 as NSString).lastPathComponent }
                    return Set(Dictionary(grouping: names) { $0 }.values.map(\.count))
                }
                #expect(copies() == [2])
                let damaged = try #require(
                    cluster.nodes.max { cluster.storedFiles(on: $0).count < cluster.storedFiles(on: $1).count })
                let files = cluster.storedFiles(on: damaged)
                try await cluster.kill9(damaged)
                for file in files { try Data("damaged".utf8).write(to: URL(fileURLWithPath: file)) }
                try await cluster.restart(damaged)
                try await eventually("the copies are whole again", within: 60) {
                    files.allSatisfy { FileManager.default.contents(atPath: $0)?.count ?? 0 > 7 }
                }
                try await cluster.kill9(damaged)
                try await cluster.ok(["remove", damaged.name])
                try await eventually("the other nodes have two copies", within: 60) { copies() == [2] }
                #expect(try await cluster.shell("coterie gather result j | cmp - in").code == 0)
            }
        }

        @Test func shortJobsThatAreDeletedLeaveNoData() async throws {
            try await withCluster(1) { cluster in
                let made = try await cluster.shell(
                    "for i in 1 2 3; do echo $i | coterie scatter --name j --leaf cat && coterie gather delete j || exit; done"
                )
                #expect(made.code == 0, "\(made)")
                try await eventually("the data is gone", within: 30) {
                    cluster.running.flatMap(cluster.storedFiles).isEmpty
                }
            }
        }

        @Test func aJobWaitsForItsCopiesAndSaysSo() async throws {
            try await withCluster(1) { cluster in
                let scatter = try cluster.launch(
                    ["scatter", "--copies", "2", "--lines", "1", "--leaf", "cat"], input: "a\n")
                try await eventually("it says why", within: 30) {
                    scatter.errors.contains("needs 2 copies, and 1 node can take one")
                }
                #expect(scatter.output.isEmpty)
                try await cluster.addNode()
                #expect(try await cluster.finish(scatter).stdout == "a\n")
            }
        }

        @Test func theBudgetPassesStreamsAndNeverEvictsUncollectedResults() async throws {
            try await withCluster(1, extra: ["--job-storage", "32MiB"]) { cluster in
                let stream = try await cluster.shell(
                    "yes 0123456789abcdef0123456789abcdef | head -c 49500000 > in; coterie scatter --bytes 1MiB --leaf cat < in | cmp - in"
                )
                #expect(stream.code == 0 && stream.stderr.isEmpty, "\(stream)")
                let large = ["--index", "11", "--detach", "--leaf", "head -c 2000000 /dev/zero"]
                try await cluster.ok(["scatter", "--name", "kept"] + large)
                try await cluster.ok(["gather", "wait", "kept"])
                let refused = try await cluster.coterie(["scatter", "--index", "1", "--leaf", "true"])
                #expect(refused.code != 0 && refused.stderr.contains("--job-storage"), "\(refused)")
                #expect(try await cluster.shell("coterie gather result kept | wc -c").stdout == "22000000\n")
                try await cluster.ok(["scatter", "--index", "1", "--leaf", "true"])
            }
        }

        @Test func thePermissionReadRevealsNoInputResultOrVariable() async throws {
            try await withCluster(1) { cluster in
                let flags = [
                    "--name", "j", "--args", "--env", "TOKEN=hidden-value", "--leaf",
                    "[ $1 = hidden-1 ] && echo $1 || exit 65",
                ]
                #expect(try await cluster.coterie(["scatter"] + flags, input: "hidden-1\nhidden-2\n").code == 7)
                let key = cluster.directory + "/reader.key"
                try await cluster.ok(["credential", "create", "--role", "reader", "--file", key])
                func asReader(_ words: [String]) async throws -> Outcome {
                    try await cluster.run(words + ["--address", cluster.nodes[0].address, "--key", key])
                }
                for words in [
                    ["gather", "show", "j"], ["gather", "list", "--json"], ["gather", "logs", "j"],
                    ["events", "--json"],
                ] {
                    let seen = try await asReader(words)
                    #expect(
                        seen.code == 0 && !seen.stdout.contains("hidden-value") && !seen.stdout.contains("hidden-2"),
                        "\(seen)")
                }
                for verb in ["result", "attach", "shards", "retry", "delete"] {
                    let refused = try await asReader(["gather", verb, "j"])
                    #expect(refused.code == 5 && refused.stdout.isEmpty, "\(refused)")
                }
            }
        }

        @Test func anExpandedJobAppliedByHandGivesTheSameResult() async throws {
            try await withCluster(1) { cluster in
                let manifest = try cluster.file(
                    "job.yaml",
                    """
                    apiVersion: coterie.internal/v1alpha1
                    kind: ScatterGather
                    metadata: {name: words}
                    spec:
                      leaf: sh step.sh
                      merge: sort; cat step.sh
                      lines: 1
                      env: {WORD: $(x)}
                      files: {step.sh: "sed \\"s/$/ $WORD/\\""}
                      input: "b\\na\\n"
                    """)
                try await cluster.ok(["apply", "-f", manifest])
                let applied = try await cluster.ok(["gather", "result", "words"])
                #expect(applied.lines.prefix(2) == ["a $(x)", "b $(x)"], "\(applied)")
                try await cluster.ok(["delete", "-f", manifest])
                try await eventually("its pods are gone") {
                    try await cluster.json(["get", "pods"])["items"]?.arrayValue?.isEmpty == true
                }
                try await cluster.ok(
                    ["apply", "-f", "-"], input: try await cluster.ok(["expand", "-f", manifest]).stdout)
                try await cluster.untilDone(2, of: "words")
                #expect(try await cluster.ok(["gather", "result", "words"]).stdout == applied.stdout)
            }
        }
    }
}
