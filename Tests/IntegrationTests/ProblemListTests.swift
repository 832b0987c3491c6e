// The list of problems on a real node: each planted problem is named with a command that runs, and goes when it is mended.
import Foundation
import TestSupport
import Testing
import Wire

extension Integration {
    @Suite(.enabled(if: Programs.canRunPods && Programs.hasConsole, "needs pods and coterie-console"))
    struct Problems {
        private func deployment(_ name: String, _ script: String, probe: String = "", sidecar: String = "") -> String {
            """
            ---
            apiVersion: apps/v1
            kind: Deployment
            metadata: {name: \(name)}
            spec:
              selector: {matchLabels: {app: \(name)}}
              template:
                metadata: {labels: {app: \(name)}}
                spec:
                  terminationGracePeriodSeconds: 1
                  initContainers: [\(sidecar)]
                  containers: [{name: app, image: localhost/host, command: [sh, -c, '\(script)']\(probe)}]

            """
        }

        private static let others = """
            ---
            apiVersion: batch/v1
            kind: Job
            metadata: {name: report}
            spec:
              backoffLimit: 0
              template:
                spec:
                  restartPolicy: Never
                  containers: [{name: app, image: localhost/host, command: [sh, -c, 'echo no such table >&2; exit 2']}]
            ---
            apiVersion: coterie.internal/v1alpha1
            kind: WorkQueue
            metadata: {name: hungry}
            spec:
              queue: hungry
              workers: 1
              image: localhost/host
              command: [tail, /dev/zero]
              resources: {limits: {memory: 64Mi}}

            """

        /// By kind and the object's name.
        private func problems(_ document: JSONValue?) -> [String: JSONValue] {
            let items = document?["items"]?.arrayValue ?? []
            let names = items.map { "\($0["kind"]?.stringValue ?? "") \($0["object"]?["name"]?.stringValue ?? "")" }
            return Dictionary(zip(names, items)) { $1 }
        }

        @Test func plantedProblemsAreNamedAndGoWhenMended() async throws {
            try await withCluster(1, http: true) { cluster in
                func list() async throws -> [String: JSONValue] {
                    problems(try await cluster.json(["status"])["problems"])
                }
                let empty: JSONValue = ["total": 0, "items": [], "notices": ["total": 0, "items": []]]
                #expect(try await cluster.json(["status"])["problems"] == empty)
                let (buried, idle) = ("x$(id);y", "exec sleep 600")
                let shipper =
                    "{name: logs, image: localhost/host, restartPolicy: Always, command: [coterie, sidecar, logs, --to, 'tcp://127.0.0.1:5140']}"
                try await cluster.ok(
                    ["queue", "put", "lonely", "--lines"], input: String(repeating: "x\n", count: 500))
                try await cluster.ok([
                    "scatter", "--name", "stuck", "--on", "gpu=yes", "--index", "1", "--leaf", "true", "--detach",
                ])
                try await cluster.ok(
                    ["apply", "-f", "-"],
                    input: deployment("shop", #"printf "\033[2J<b>no</b> database\n" >&2; exit 3"#)
                        + deployment(
                            "api", idle,
                            probe: ", readinessProbe: {tcpSocket: {port: 81}, periodSeconds: 1, failureThreshold: 1}")
                        + deployment("quiet", "echo hello; " + idle, sidecar: shipper) + deployment("well", idle)
                        + Problems.others)
                try await cluster.ok(["queue", "put", "hungry"], input: "x")
                try await cluster.ok(["queue", "put", buried], input: "x")
                try await cluster.ok(["work", buried, "--until-empty", "--", "sh", "-c", "echo card 4111 >&2; exit 65"])
                let leaf = "[ $COTERIE_SHARD != 2 ] || { echo bad row >&2; exit 9; }"
                let scatter = [
                    "scatter", "--name", "sums", "--index", "4", "--retries", "0", "--parallel", "1", "--leaf", leaf,
                ]
                #expect(try await cluster.coterie(scatter).code == 7)

                let errors = [
                    "jobFailed report": "exit code 2: no such table", "crashLoop shop": "<b>no</b> database",
                    "scatterFailed sums": "shard 2: exit code 9: bad row", "buriedJobs \(buried)": "card 4111",
                    "noWorkers lonely": "", "failingProbe api": "readiness probe failed: ",
                    "outOfMemory hungry": "memory",
                    "cannotShip quiet": "127.0.0.1:5140", "scatterWaiting stuck": "gpu=yes",
                ]
                let found: [String: JSONValue] = try await eventually("all are named", within: 120, every: 1) {
                    let found = try await list()
                    guard Set(found.keys) == Set(errors.keys) else { throw TestFailure("\(found.keys.sorted())") }
                    return found
                }
                for (name, problem) in found {
                    let (error, wanted) = (problem["lastError"]?.stringValue ?? "", errors[name] ?? "")
                    #expect(wanted.isEmpty || error.contains(wanted), "\(problem.text())")
                    #expect(problem["since"]?.stringValue != nil && problem["remedy"] != "", "\(problem.text())")
                }
                let text = try await cluster.ok(["status"]).stdout
                #expect(text.contains("\n9 problems\n"), "\(text)")
                #expect(
                    !text.contains("\u{1B}") && text.contains("scatter job sums has failed in 1 of 4 shards"), "\(text)"
                )
                #expect(try await cluster.ok(["describe", "pod", "api-0"]).stdout.contains("connect to port 81"))

                // The HTTP API has the same list, cut to what the token may read.
                var caller = try await HTTPCaller(cluster, role: "runner")
                let shown = try await caller.ok("GET /v1/problems")
                #expect(Set(problems(shown.json).keys) == Set(errors.keys) && !shown.text.contains("card 4111"))
                let narrow = try await cluster.json(["credential", "create", "--allow", "queue:lonely:put"])
                caller.token = try #require(narrow["key"]?.stringValue)
                let own = try await caller.ok("GET /v1/problems").json
                #expect(Array(problems(own).keys) == ["noWorkers lonely"] && own["total"] == 1)

                for (name, problem) in found {
                    let command: String = try #require(problem["command"]?.stringValue)
                    // The retry runs the failed shard, which fails again.
                    let isRetry = name == "scatterFailed sums"
                    // A container that has just been restarted has no log yet.
                    try await eventually("the command of \(name) works", within: 60) { () -> Bool in
                        let outcome = try await cluster.run(
                            program: "/bin/sh", ["-c", command], extra: ["COTERIE_ADDRESS": cluster.nodes[0].socket])
                        let works: Bool =
                            isRetry ? outcome.stderr.contains("bad row") : outcome.code == 0 && !outcome.stdout.isEmpty
                        guard works else { throw TestFailure("\(outcome)") }
                        return true
                    }
                }

                let server =
                    "import socket; s = socket.create_server(('127.0.0.1', 5140)); s.accept()[0].makefile().read()"
                try await cluster.ok(["gather", "retry", "sums", "--leaf", "true"])
                try await cluster.ok(["gather", "cancel", "stuck"])
                try await cluster.ok(["delete", "job", "report"])
                try await cluster.ok(["delete", "workqueue", "hungry"])
                try await cluster.ok(["queue", "cancel", "501"])
                try await cluster.ok(["work", buried, "--until-empty", "--", "true"])
                try await cluster.ok(["queue", "purge", "lonely"])
                try await cluster.ok(["apply", "-f", "-"], input: deployment("shop", idle) + deployment("api", idle))
                // The sidecar's server starts, and the pod stays as it is.
                let listener = try cluster.launch(["exec", "quiet-0", "-c", "app", "--", "python3", "-c", server])
                defer { listener.signal(SIGKILL) }
                try await eventually("all are gone", within: 90, every: 0.5) {
                    let left = try await list()
                    guard left.isEmpty else { throw TestFailure("\(left.values.map { $0.text() })") }
                    return true
                }
            }
        }

        @Test func applyAndStatusNameTheRemedyForAHostWithoutNftables() async throws {
            let hide =
                #"for f in /usr/sbin/nft /sbin/nft; do [ ! -e $f ] || mount --bind /dev/null $f; done; exec "$@""#
            let unshare = try #require(Programs.find("unshare"))
            try await withCluster(1, tracer: { _ in [unshare, "-m", "sh", "-c", hide, "sh"] }) { cluster in
                try await eventually("the node has noticed") {
                    try await cluster.json(["members"])["members"]?.arrayValue?.first?["lacksNftables"] == true
                }
                #expect(try await cluster.json(["status"])["problems"]?["total"] == 0)
                let service =
                    "{apiVersion: v1, kind: Service, metadata: {name: a}, spec: {selector: {a: b}, ports: [{port: 80}]}}"
                #expect(
                    try await cluster.ok(["apply", "-f", "-"], input: service).stderr.contains("apt install nftables"))
                #expect(try await cluster.ok(["status"]).stdout.contains("apt install nftables"))
            }
        }

        @Test func aReaderGetsNoLogOfARunningScatterJob() async throws {
            try await withCluster(1) { cluster in
                let key = cluster.directory + "/reader.key"
                try await cluster.ok(["credential", "create", "--role", "reader", "--file", key])
                try await cluster.ok([
                    "scatter", "--name", "j", "--index", "1", "--leaf", "seq 5000 >&2; sleep 600", "--detach",
                ])
                try await eventually("the operator sees it", within: 60) {
                    try await cluster.coterie(["gather", "logs", "j"]).stdout.contains("] 5000\n")
                }
                try await eventually("the cluster knows that the leaf runs") {
                    try await cluster.coterie(["get", "pod", "gather-j-leaf-0"]).stdout.contains("Running")
                }
                for words in [["gather", "logs", "j"], ["logs", "gather-j-leaf-0"]] {
                    let seen = try await cluster.run(words + ["--address", cluster.nodes[0].address, "--key", key])
                    #expect(seen.code == 5 && seen.stdout.isEmpty && seen.stderr.contains("--allow pods"), "\(seen)")
                }
            }
        }
    }
}
