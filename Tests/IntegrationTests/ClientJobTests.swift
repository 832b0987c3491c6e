// Scatter jobs and manifests through the client library, against real nodes.
import CoterieClient
import Foundation
import TestSupport
import Testing

extension Integration {
    @Suite(.enabled(if: Programs.canRunPods, "leaves run in pods"))
    struct ClientJobs {
        @Test func everyKindOfInputGivesItsResults() async throws {
            try await withCluster(1) { cluster in
                let client = try await Cluster.connect(to: cluster.nodes[0].socket)
                let words: [String] = ["plain", "two\nlines", "", "it's $HOME\r", "日本"]
                let echo = try await client.scatter(
                    #"printf %s "$1"; echo "note $N" >&2"#, over: .arguments(words),
                    options: .init(environment: ["N": "7"]))
                var results: [ShardOutput] = []
                for try await result in echo.results { results.append(result) }
                #expect(results.map(\.text) == words && results.map(\.shard) == [0, 1, 2, 3, 4])
                #expect(results.allSatisfy { $0.standardError == "note 7\n" && $0.node == "n0" && $0.exitCode == 0 })
                #expect(try await cluster.json(["gather", "show", echo.id])["collected"] == true)

                let table = "name,note\r\na,\"x\r\ny\"\r\nb,2\r\nc,3\r\n"
                let copy = try await client.scatter("cat", over: .text(table, .lines(1), format: .csv))
                #expect(try await copy.output() == Array(table.utf8))
                #expect(try await copy.status().total == 3)

                _ = try await cluster.run(program: "/bin/sh", ["-c", "seq 1000 | gzip > numbers.gz"])
                let script = try cluster.file("sum.awk", "{ s += $1 } END { print s }\n")
                let sum = try await client.scatter(
                    "awk -f sum.awk", over: .file(cluster.directory + "/numbers.gz", .shards(4)),
                    options: ScatterOptions(name: "sum", merge: "awk -f sum.awk", files: [script]))
                #expect(try await sum.wait().state == .succeeded)
                let other = try await Cluster.connect(to: cluster.nodes[0].socket)
                #expect(try await other.gather("sum").output() == Array("500500\n".utf8))

                let sizes = try await client.scatter(#"wc -c < "$1""#, over: .files([script]))
                #expect(try await sizes.output() == Array("28\n".utf8))
                #expect(try await client.scatter("cat", over: .arguments([])).output() == [])

                func refusal(_ input: ScatterInput, _ options: ScatterOptions = .init()) async -> CoterieError? {
                    await #expect(throws: CoterieError.self) {
                        try await client.scatter("cat", over: input, options: options)
                    }
                }
                #expect(await refusal(.count(0))?.code == .badInput)
                #expect(await refusal(.text("x", .bytes(-1)))?.code == .badInput)
                #expect(await refusal(.arguments(["a\0b"]))?.code == .badInput)
                #expect(await refusal(.file("/no/such/file", .lines(1)))?.message.contains("/no/such/file") == true)
                #expect(await refusal(.count(1), .init(name: "sum"))?.code == .conflict)
                #expect(try await sum.status().state == .succeeded)
                try await sum.delete()
                #expect(await #expect(throws: CoterieError.self) { try await client.gather("sum") }?.code == .notFound)
            }
        }

        @Test func aJobIsStrictUnlessItsOptionsSayOtherwise() async throws {
            try await withCluster(1) { cluster in
                let client = try await Cluster.connect(to: cluster.nodes[0].socket)
                var options = ScatterOptions(retries: 0)
                #expect(options.strict)
                let strict = try await client.scatter("false | cat; echo done", over: .count(1), options: options)
                #expect(try await strict.wait().state == .failed)
                options.strict = false
                let lenient = try await client.scatter("false | cat; echo done", over: .count(1), options: options)
                #expect(try await lenient.output() == Array("done\n".utf8))
            }
        }

        @Test func aJobFailsIsRetriedAndIsCancelled() async throws {
            try await withCluster(1) { cluster in
                let client = try await Cluster.connect(to: cluster.nodes[0].socket)
                let job = try await client.scatter(
                    "[ $COTERIE_SHARD != 1 ] || { echo no table >&2; exit 65; }; echo first", over: .count(3))
                var shards: [Int] = []
                let error = await #expect(throws: CoterieError.self) {
                    for try await result in job.results { shards.append(result.shard) }
                }
                #expect(shards == [0, 2] && error?.code == .partial && error?.message.hasSuffix("no table") == true)
                let failed = try #require(try await job.result(ofShard: 1))
                #expect(failed.exitCode == 65 && failed.error != nil && failed.standardError == "no table\n")
                #expect(try await job.wait().failures.map(\.shard) == [1])
                #expect(try await job.retry(leaf: "echo second"))
                #expect(try await job.output() == Array("first\nsecond\nfirst\n".utf8))
                #expect(try await !job.retry())

                // The first result arrives while the job runs. Cancelling the reader leaves the job alone.
                let slow = try await client.scatter(
                    "[ $COTERIE_SHARD = 0 ] || sleep 600; echo x", over: .count(2), options: .init(parallel: 2))
                let (taken, signal) = AsyncStream.makeStream(of: Int.self)
                let reader = Task {
                    defer { signal.finish() }
                    for try await result in slow.results { signal.yield(result.shard) }
                }
                #expect(await taken.first { _ in true } == 0)
                reader.cancel()
                await #expect(throws: CancellationError.self) { try await reader.value }
                #expect(try await slow.status().state == .running)
                try await slow.cancel()
                let end = try await slow.wait()
                #expect(end.state == .cancelled && end.succeeded == 1)
                await #expect(throws: CoterieError.self) { try await slow.output() }
            }
        }

        @Test func resultsBeyondTheBudgetFlowToASlowReader() async throws {
            try await withCluster(1, extra: ["--job-storage", "32MiB"]) { cluster in
                let client = try await Cluster.connect(to: cluster.nodes[0].socket)
                let job = try await client.scatter("head -c 2000000 /dev/zero", over: .count(20))
                var total = 0
                for try await result in job.results { total += result.output.count }
                #expect(total == 40_000_000)
            }
        }

        @Test func manifestsAreAppliedAndDeleted() async throws {
            try await withCluster(1) { cluster in
                let client = try await Cluster.connect(to: cluster.nodes[0].socket)
                func manifest(_ value: String) -> String {
                    "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: shop}\ndata: {colour: \(value)}\n"
                }
                let created = try await client.apply(manifest("red"))
                #expect(created.objects.map { "\($0.kind) \($0.name) \($0.outcome)" } == ["ConfigMap shop created"])
                #expect(try await client.apply(manifest("red")).objects.first?.outcome == .unchanged)
                #expect(try await client.apply(manifest("blue")).objects.first?.outcome == .configured)
                let mistake = await #expect(throws: CoterieError.self) {
                    try await client.apply(manifest("[1]"), named: "shop.yaml")
                }
                #expect(mistake?.code == .badInput && mistake?.message.hasPrefix("shop.yaml:4:") == true)
                try await client.delete(manifest: manifest("blue"))
                let gone = await #expect(throws: CoterieError.self) {
                    try await client.delete(kind: "ConfigMap", name: "shop")
                }
                #expect(gone?.code == .notFound)
            }
        }
    }
}
