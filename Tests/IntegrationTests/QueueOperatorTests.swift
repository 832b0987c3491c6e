// Operators and producers on the command line and in the library, and what queues do across restarts.
import CoterieClient
import Foundation
import TestSupport
import Testing
import Wire

extension Integration {
    @Suite struct QueueOperators {
        @Test func producersGetOutcomesAndOperatorsFindAndCancelJobs() async throws {
            try await withCluster(1) { cluster in
                let script =
                    #"case "$(cat)" in ok) echo 42 >$WORK_RESULT_FILE;; bad) echo oops >&2; exit 65;; *) sleep 600;; esac"#
                let worker = try cluster.launch(["work", "t", "--", script])
                let done = try await cluster.coterie(["queue", "put", "t", "--wait", "30s"], input: "ok")
                #expect(done.code == 0 && done.stdout == "42\n", "\(done)")
                #expect(try await cluster.json(["queue", "stats", "t"])["total-jobs"] == 1, "the tube is drained")
                let bad = try await cluster.coterie(["queue", "put", "t", "--wait", "30s"], input: "bad")
                #expect(bad.code == 1 && bad.stderr.contains("oops") && bad.stderr.contains("ended with 65"), "\(bad)")
                #expect(try await cluster.json(["queue", "peek", "2"])["failure"]?["standardError"] == "oops\n")
                try await cluster.ok(["queue", "put", "t", "--keep-result", "--ttr", "3s"], input: "hang")
                try await eventually("the job runs") {
                    try await cluster.json(["queue", "jobs", "t", "--state", "reserved"])["total"] == 1
                }
                #expect(try await cluster.json(["queue", "peek", "t", "--state", "reserved"])["body"] == "hang")
                #expect(try await cluster.coterie(["queue", "result", "3"]).code == 6)
                try await cluster.ok(["queue", "cancel", "3"])
                #expect(try await cluster.coterie(["queue", "result", "3"]).stderr.contains("cancelled"))
                #expect(try await cluster.coterie(["queue", "result", "99"]).code == 4)

                let client = try await Cluster.connect(to: cluster.nodes[0].socket)
                let queue = client.queue("t")
                let id = try await queue.submit("ok".utf8)
                #expect(try await queue.outcome(of: id, wait: .seconds(30)) == .done(result: Array("42\n".utf8)))
                #expect(try await queue.list(.buried).map(\.failure?.exitCode) == [65])
                try await queue.set(["max-attempts": "4", "backoff": "2s"])
                let settings = try await queue.settings()
                #expect(settings.maxAttempts == 4 && settings.backoff == .seconds(2))
                #expect(try await cluster.json(["queue", "settings", "t"])["settings"]?["max-attempts"] == 4)

                let own = client.queue("own")
                let ids = [try await own.submit([1]), try await own.submit([2]), try await own.submit([3])]
                #expect(try await own.outcome(of: ids[0]) == nil)
                try await own.reserve()?.complete(result: [0xFF])
                try await own.reserve()?.bury(reason: "no")
                try await own.cancel(ids[2])
                #expect(try await own.outcome(of: ids[0]) == .done(result: [0xFF]))
                #expect(try await own.list(.buried).map(\.failure?.reason) == ["no"])
                #expect(try await own.outcome(of: ids[2]) == .cancelled)
                await client.close()
                worker.signal(SIGTERM)
                try await worker.ended(within: 10)
            }
        }

        @Test func aWorkerFindsItsScriptAndExitsWhenTheQueueIsEmpty() async throws {
            try await withCluster(1) { cluster in
                try await cluster.ok(["queue", "put", "t", "--lines"], input: "a\nb\nc\n")
                chmod(try cluster.file("job.sh", "#!/bin/sh\ncat >> \(cluster.directory)/out\n"), 0o700)
                let work = try await cluster.run(
                    program: "/bin/sh",
                    [
                        "-c", #"cd "$1" && exec "$2" work t --until-empty -- ./job.sh"#, "sh", cluster.directory,
                        Programs.coterie,
                    ],
                    extra: ["COTERIE_ADDRESS": cluster.nodes[0].socket])
                #expect(work.code == 0 && work.stderr.contains("3 jobs done"), "\(work)")
                #expect(try String(contentsOfFile: cluster.directory + "/out", encoding: .utf8) == "abc")
            }
        }

        @Test(.enabled(if: Programs.canRunPods, "pods need root, coterie-init and a kernel that gives namespaces"))
        func scalingDownKeepsTheBusyWorkerOfPodsThatEndWithTheirAgent() async throws {
            try await withCluster(1, extra: ["--pods-on-exit", "end"]) { cluster in
                let manifest = """
                    apiVersion: coterie.internal/v1alpha1
                    kind: WorkQueue
                    metadata: {name: w}
                    spec:
                      workers: 2
                      image: localhost/host
                      terminationGracePeriodSeconds: 3
                      command: [/bin/sh, -c, 'sleep 600']
                    """
                try await cluster.ok(["apply", "-f", "-"], input: manifest)
                try await cluster.ok(["rollout", "status", "workqueue/w"])
                try await cluster.ok(["queue", "put", "w", "--lines", "--ttr", "6s"], input: "a\nb\n")
                @Sendable func jobs() async throws -> [JSONValue] {
                    try await cluster.json(["queue", "jobs", "w"])["jobs"]?.arrayValue ?? []
                }
                try await eventually("both work", within: 40) {
                    try await jobs().compactMap { $0["pod"]?.stringValue }.sorted() == ["w-0", "w-1"]
                }
                // A pod counts as ready after a second, and the first touches come after two.
                try await eventually("both have renewed") {
                    try await cluster.json(["queue", "stats"])["cmd-touch"]?.intValue ?? 0 >= 2
                }
                let first = try #require(try await jobs().first { $0["pod"] == "w-0" }?["id"]?.intValue)
                try await cluster.ok(["queue", "cancel", "\(first)"])
                try await cluster.ok(["scale", "workqueue/w", "--replicas", "1"])
                try await eventually("the idle worker is gone", within: 40) {
                    try await cluster.json(["get", "pods"])["items"]?.arrayValue?.map { $0["metadata"]?["name"] } == [
                        "w-1"
                    ]
                }
                try await cluster.ok(["rollout", "status", "workqueue/w"])
                let left = try await jobs()
                #expect(left.count == 1 && left[0]["pod"] == "w-1" && left[0]["attempts"] == 1, "\(left)")
            }
        }

        @Test func downtimeAgesJobs() async throws {
            try await withCluster(1) { cluster in
                try await cluster.ok(["queue", "put", "t", "--delay", "1h"], input: "x")
                try await cluster.kill9(cluster.nodes[0])
                // The passing of time is the input.
                try await Task.sleep(for: .seconds(3))
                try await cluster.restart(cluster.nodes[0])
                let stats = try await cluster.json(["queue", "stats", "--job", "1"])
                #expect(stats["age"]?.intValue ?? 0 >= 3 && stats["time-left"]?.intValue ?? .max <= 3_597)
            }
        }

        @Test func aPipelineSharesLogEntries() async throws {
            try await withCluster(3) { cluster in
                try await cluster.ok(
                    ["queue", "put", "default", "--lines"], input: String(repeating: "x\n", count: 200))
                let node = try await cluster.follower()
                try await cluster.untilHighestLevel(node)
                let before = try await cluster.status(node)["appliedIndex"]?.intValue ?? 0
                let client = try RawConnection(port: node.queuePort)
                client.send(String(repeating: "reserve\r\n", count: 200))
                #expect(client.receive { $0.contains("RESERVED 200 1\r\nx") }.hasPrefix("RESERVED 1 1"))
                client.send((1...200).map { "delete \($0)\r\n" }.joined() + "list-tube-used\r\n")
                #expect(client.receive { $0.contains("USING") }.ranges(of: "DELETED").count == 200)
                #expect(try await cluster.status(node)["appliedIndex"]?.intValue ?? .max < before + 20)
            }
        }

        @Test func memoryReturnsAfterAPurge() async throws {
            try await withCluster(1) { cluster in
                let pid = cluster.nodes[0].process.pid
                @Sendable func residentKiB() throws -> Int {
                    let status = try String(contentsOfFile: "/proc/\(pid)/status", encoding: .utf8)
                    let line = try #require(status.split(separator: "\n").first { $0.hasPrefix("RssAnon:") })
                    return try #require(Int(String(line.filter(\.isNumber))))
                }
                try await cluster.ok(["queue", "put", "stays"], input: "x")
                let before = try residentKiB()
                let line = String(repeating: "x", count: 50_000) + "\n"
                try await cluster.ok(["queue", "put", "t", "--lines"], input: String(repeating: line, count: 1_000))
                #expect(try residentKiB() > before + 45_000)
                try await cluster.ok(["queue", "purge", "t"])
                try await eventually("the memory has returned", within: 30) { try residentKiB() < before + 20_000 }
            }
        }
    }
}
